"""Masks from labelling tools, videos and arrays: each form gives the right mask for each frame."""

import base64
import json
import shutil
import zlib
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest
from PIL import Image

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing.annotations import image_names
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.importing.user_videos import import_own
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter

H, W, COUNT = 40, 56, 5
ROWS, COLUMNS = np.mgrid[:H, :W]
DOGS = [(COLUMNS - 12 - 6 * n) ** 2 + (ROWS - 18) ** 2 < 64 for n in range(COUNT)]
CATS = [(np.abs(COLUMNS - 40) < 5) & (np.abs(ROWS - 34 + n) < 4) for n in range(COUNT)]
NAMES = [f"shot_{n + 7:03d}" for n in range(COUNT)]
"""Numbered neither from 0 nor from 1, so that a wrong match is noticed."""


def white(mask: np.ndarray) -> np.ndarray:
    return mask.astype(np.uint8) * 255


def png(mask: np.ndarray) -> bytes:
    return images.encode_png(white(mask))


def outline(mask: np.ndarray) -> list[list[int]]:
    ways, _ = cv2.findContours(mask.astype(np.uint8), cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_NONE)
    return ways[0][:, 0].tolist()


def corners(mask: np.ndarray) -> list[list[int]]:
    """Return the polygon along the outer edges of the pixels of a convex mask."""
    rows = [(int(y), np.flatnonzero(mask[y])) for y in np.flatnonzero(mask.any(axis=1))]
    left = [[int(xs[0]), y + down] for y, xs in rows for down in (0, 1)]
    right = [[int(xs[-1]) + 1, y + down] for y, xs in rows for down in (0, 1)]
    return left + right[::-1]


def runs(mask: np.ndarray) -> list[int]:
    """Return the lengths of the runs in a flat mask, beginning with the background."""
    ends = np.flatnonzero(np.diff(mask.astype(int).ravel())) + 1
    lengths = np.diff([0, *ends, mask.size]).tolist()
    return [0, *lengths] if mask.flat[0] else lengths


def labelme(folder: Path, kind: str = "polygon") -> None:
    for name, *shown in zip(NAMES, DOGS, CATS, strict=True):
        shapes: list[dict[str, Any]] = []
        for label, mask in zip(("dog", "cat"), shown, strict=True):
            shape = {"label": label, "shape_type": kind, "points": outline(mask)}
            if kind == "mask":
                rows, columns = np.nonzero(mask)
                top, left = rows.min(), columns.min()
                part = mask[top : rows.max() + 1, left : columns.max() + 1]
                shape["points"] = [[int(left), int(top)], [int(columns.max()), int(rows.max())]]
                shape["mask"] = base64.b64encode(png(part)).decode()
            shapes.append(shape)
        box = {"label": "box", "shape_type": "rectangle", "points": [[0, 0], [W, H]]}
        about = {"shapes": [*shapes, box], "imageHeight": H, "imageWidth": W}
        write_bytes(folder / f"{name}.json", json.dumps(about).encode())


def coco(folder: Path, code: Callable[[np.ndarray], Any]) -> None:
    whole = {
        "images": [
            {"id": n, "file_name": f"images/{name}.png", "height": H, "width": W}
            for n, name in enumerate(NAMES)
        ],
        "categories": [{"id": 1, "name": "dog"}, {"id": 2, "name": "cat"}],
        "annotations": [
            {"id": n, "image_id": n, "category_id": 1 + kind, "segmentation": code(mask)}
            for kind, several in enumerate((DOGS, CATS))
            for n, mask in enumerate(several)
        ],
    }
    write_bytes(folder / "annotations/instances_default.json", json.dumps(whole).encode())


def cvat(folder: Path, by_track: bool) -> None:
    def polygon(mask: np.ndarray, **more: Any) -> str:
        points = ";".join(f"{x},{y}" for x, y in corners(mask))
        values = " ".join(f'{key}="{value}"' for key, value in more.items())
        return f'<polygon points="{points}" {values}/>'

    def bitmap(mask: np.ndarray) -> str:
        return (
            f'<mask label="cat" left="0" top="0" width="{W}" height="{H}" '
            f'rle="{", ".join(map(str, runs(mask)))}"/>'
        )

    if by_track:
        size = f"<original_size><width>{W}</width><height>{H}</height></original_size>"
        tracks = [
            f'<track id="{k}" label="{label}">'
            + "".join(polygon(mask, frame=n, outside=0) for n, mask in enumerate(several))
            + "</track>"
            for k, (label, several) in enumerate((("dog", DOGS), ("cat", CATS)))
        ]
        body = f"<meta><task>{size}</task></meta>{''.join(tracks)}"
    else:
        body = "<meta/>" + "".join(
            f'<image id="{n}" name="{name}.png" width="{W}" height="{H}">'
            f"{polygon(DOGS[n], label='dog')}{bitmap(CATS[n])}</image>"
            for n, name in enumerate(NAMES)
        )
    write_bytes(folder / "annotations.xml", f"<annotations>{body}</annotations>".encode())


def brush(mask: np.ndarray) -> list[int]:
    """Return RGBA pixels in the code of Label Studio, each run as a word of its own."""
    values = np.repeat(white(mask).ravel(), 4)
    bits = f"{values.size:032b}{7:05b}" + f"{15:04b}" * 4
    ends = [*(np.flatnonzero(np.diff(values.astype(int))) + 1), values.size]
    for start, end in zip([0, *ends], ends, strict=False):
        bits += f"1{0:02b}{end - start - 1:016b}{values[start]:08b}"
    bits += "0" * (-len(bits) % 8)
    return [int(bits[at : at + 8], 2) for at in range(0, len(bits), 8)]


def label_studio(folder: Path) -> None:
    def result(kind: str, mask: np.ndarray, label: str) -> dict[str, Any]:
        points = [[100 * x / W, 100 * y / H] for x, y in corners(mask)]
        shape = (
            {"points": points} if kind == "polygonlabels" else {"format": "rle", "rle": brush(mask)}
        )
        size = {"original_height": H, "original_width": W}
        return {"type": kind, **size, "value": {kind: [label], **shape}}

    tasks = [
        {
            "id": 300 - n,
            "data": {"image": f"/data/upload/3/9f2c1b{n}a-{name}.png"},
            "annotations": [
                {"result": [result("polygonlabels", DOGS[n], "dog")], "was_cancelled": True},
                {
                    "result": [
                        result("brushlabels", DOGS[n], "dog"),
                        result("polygonlabels", CATS[n], "cat"),
                    ]
                },
            ],
        }
        for n, name in enumerate(NAMES)
    ]
    write_bytes(folder / "project-3.json", json.dumps(tasks).encode())


def classes_by_colour(folder: Path) -> None:
    for name, dog, cat in zip(NAMES, DOGS, CATS, strict=True):
        picture = np.zeros((H, W, 3), np.uint8)
        picture[dog], picture[cat] = (128, 0, 0), (0, 128, 0)
        write_bytes(folder / f"SegmentationClass/{name}.png", images.encode_png(picture))
        write_bytes(folder / f"SegmentationObject/{name}.png", images.encode_png(picture // 2))
        write_bytes(folder / f"JPEGImages/{name}.png", images.encode_png(picture))
    rows = "# label:color_rgb:parts:actions\nbackground:0,0,0::\ncat:0,128,0::\ndog:128,0,0::\n"
    write_bytes(folder / "labelmap.txt", rows.encode())


def task_pictures(folder: Path) -> None:
    for n in range(COUNT):
        for label, several in (("dog", DOGS), ("cat", CATS)):
            name = f"task-{n + 41}-annotation-{n + 900}-by-1-tag-{label}-0.png"
            write_bytes(folder / name, png(several[n]))


EXPORTS: dict[str, Callable[[Path], None]] = {
    "LabelMe outlines": labelme,
    "LabelMe masks": lambda folder: labelme(folder, "mask"),
    "COCO outlines": lambda folder: coco(folder, lambda m: [np.ravel(corners(m)).tolist()]),
    "COCO runs": lambda folder: coco(folder, lambda m: {"size": [H, W], "counts": runs(m.T)}),
    "CVAT images": lambda folder: cvat(folder, by_track=False),
    "CVAT video": lambda folder: cvat(folder, by_track=True),
    "Label Studio": label_studio,
    "Label Studio images": task_pictures,
    "VOC classes": classes_by_colour,
}


@pytest.fixture
def frames(tmp_path: Path) -> Path:
    noise = np.random.default_rng(0).integers(0, 255, (COUNT, H, W, 3), np.uint8)
    for name, frame in zip(NAMES, noise, strict=True):
        write_bytes(tmp_path / f"clip/{name}.png", images.encode_png(frame))
    return tmp_path / "clip"


def imported(frames: Path, source: Path | None, *classes: str) -> list[np.ndarray | None]:
    """Return the mask of each frame after an import."""
    root = frames.parent / "data"
    shutil.rmtree(root, ignore_errors=True)
    quiet = Reporter(quiet=True)
    import_own("mine", [str(frames)], root, quiet, ImportSettings(masks=source, classes=classes))
    (video,) = catalogue.find("mine", root).videos
    return [
        mask_decoding.read_mask(frame.gt, WHITE_ON_BLACK) if frame.gt else None
        for frame in video.frames
    ]


def check(found: Sequence[np.ndarray | None], right: Sequence[np.ndarray]) -> None:
    for mask, wanted in zip(found, right, strict=True):
        assert mask is not None
        np.testing.assert_array_equal(mask, wanted)


@pytest.mark.parametrize("tool", EXPORTS)
def test_exports_of_labelling_tools(frames: Path, tool: str) -> None:
    """As a folder and as the zip that the tool gives, with all classes or one."""
    export = frames.parent / "export"
    EXPORTS[tool](export)
    both = [dog | cat for dog, cat in zip(DOGS, CATS, strict=True)]
    check(imported(frames, export), both)
    shutil.make_archive(str(export), "zip", export)
    check(imported(frames, export.with_suffix(".zip"), "Dog"), DOGS)
    with pytest.raises(DataError, match=r"--class horse: .* has only .*cat.*dog"):
        imported(frames, export, "horse")


def test_exports_beside_the_frames_are_used(frames: Path) -> None:
    labelme(frames)
    check(imported(frames, None, "cat"), CATS)


def test_a_circle_of_labelme_is_its_centre_and_a_point_of_its_edge(frames: Path) -> None:
    circle = {"label": "ball", "shape_type": "circle", "points": [[12, 10], [15, 14]]}
    about = {"shapes": [circle], "imageHeight": H, "imageWidth": W}
    write_bytes(frames / f"{NAMES[0]}.json", json.dumps(about).encode())
    mask = imported(frames, None)[0]
    distance = np.hypot(*(np.indices((H, W)) - np.reshape([10, 12], (2, 1, 1))))
    assert mask[distance < 4].all() and not mask[distance > 6].any()


def test_masks_as_video_and_arrays(frames: Path) -> None:
    place = frames.parent
    first, *others = (Image.fromarray(white(mask)) for mask in DOGS)
    first.save(place / "a.tif", save_all=True, append_images=others)
    first.save(place / "a.gif", save_all=True, append_images=others, duration=50)
    np.save(place / "b.npy", np.stack(DOGS))
    np.savez(place / "c.npz", masks=np.stack(DOGS).astype(np.float32))
    np.savez(place / "d.npz", **dict(zip(NAMES, DOGS, strict=True)))  # type: ignore[arg-type]
    for name in ("a.tif", "a.gif", "b.npy", "c.npz", "d.npz"):
        check(imported(frames, place / name), DOGS)
    np.save(place / "e.npy", np.zeros((2, 3, 4, 5)))
    with pytest.raises(DataError, match=r"expected masks as \(frame, height, width\)"):
        imported(frames, place / "e.npy")


def test_numbers_of_tasks_are_no_numbers_of_frames(frames: Path) -> None:
    export = frames.parent / "export"
    task_pictures(export)
    for file in export.glob("task-43-*"):
        file.unlink()
    with pytest.raises(DataError, match="4 tasks for 5 frames. Export them as JSON"):
        imported(frames, export)


def test_cvat_counts_the_frames_of_a_video_from_0(frames: Path) -> None:
    export = frames.parent / "export/SegmentationClass"
    for n in (1, 2, 3):
        write_bytes(export / f"frame_{n:06d}.png", png(DOGS[n]))
    for first in (1, 7):
        for n, file in enumerate(sorted(frames.iterdir())):
            file.rename(frames / f"{n + first:05d}.png")
        found = imported(frames, export.parent)
        assert [mask is not None for mask in found] == [False, True, True, True, False]
        check(found[1:4], DOGS[1:4])
    for n, file in enumerate(sorted(frames.iterdir())):
        file.rename(frames / f"frame_{n + 1:06d}.png")
    with pytest.raises(DataError, match="may belong to frame frame_000001 or frame_000002"):
        imported(frames, export.parent)


def test_a_gif_for_each_mask(frames: Path) -> None:
    for name, dog in zip(NAMES, DOGS, strict=True):
        write_bytes(frames.parent / f"gifs/{name}.gif", b"")
        Image.fromarray(white(dog)).save(frames.parent / f"gifs/{name}.gif")
    check(imported(frames, frames.parent / "gifs"), DOGS)


@pytest.mark.parametrize("text", ['{"shapes": [{}], "imageHeight": 4}', "[{"])
def test_damaged_exports_are_named(frames: Path, text: str) -> None:
    write_bytes(frames.parent / "export/a.json", text.encode())
    with pytest.raises(DataError, match="export"):
        imported(frames, frames.parent / "export")


def write_coco_of_size(folder: Path, height: int, width: int) -> None:
    coco(folder, lambda mask: {"size": [height, width], "counts": [0, height * width]})


def write_cvat_of_size(folder: Path, height: int, width: int) -> None:
    size = f'width="{width}" height="{height}"'
    mask = f'<mask label="cat" left="0" top="0" {size} rle="0, {height * width}"/>'
    image = f'<image id="0" name="{NAMES[0]}.png" width="{W}" height="{H}">{mask}</image>'
    write_bytes(folder / "annotations.xml", f"<annotations><meta/>{image}</annotations>".encode())


def write_labelme_of_size(folder: Path, height: int, width: int) -> None:
    small = png(DOGS[0])
    header = b"IHDR" + width.to_bytes(4) + height.to_bytes(4) + small[24:29]
    content = small[:12] + header + zlib.crc32(header).to_bytes(4) + small[33:]
    shape = {"label": "dog", "shape_type": "mask", "points": [[0, 0], [1, 1]]}
    shape["mask"] = base64.b64encode(content).decode()
    about = {"shapes": [shape], "imageHeight": H, "imageWidth": W}
    write_bytes(folder / f"{NAMES[0]}.json", json.dumps(about).encode())


def write_brush_of_size(folder: Path, height: int, width: int) -> None:
    value = {"format": "rle", "rle": brush(DOGS[0])}
    regions = [
        {"original_height": size[0], "original_width": size[1], "value": value}
        for size in ((H, W), (height, width))
    ]
    task = {"data": {"image": f"{NAMES[0]}.png"}, "annotations": [{"result": regions}]}
    write_bytes(folder / "tasks.json", json.dumps([task]).encode())


@pytest.mark.parametrize(
    ("write", "height", "width"),
    [
        (write_coco_of_size, 2 * 10**6, 10**6),
        (write_coco_of_size, W, H),
        (write_coco_of_size, H // 2, W // 2),
        (write_cvat_of_size, 2 * 10**6, 10**6),
        (write_labelme_of_size, 2 * 10**6, 10**6),
        (write_brush_of_size, W, H),
    ],
)
def test_a_bitmap_is_compared_with_its_image_before_it_is_decoded(
    frames: Path, write: Callable[[Path, int, int], None], height: int, width: int
) -> None:
    write(frames.parent / "export", height, width)
    with pytest.raises(DataError, match=f"mask of {width}x{height} pixels in an image of {W}x{H}"):
        imported(frames, frames.parent / "export")


def test_a_damaged_bitmap_of_labelme_is_named(frames: Path) -> None:
    write_labelme_of_size(frames.parent / "export", H, W + 1)
    with pytest.raises(DataError, match=f"{NAMES[0]}.json: .*damaged PNG"):
        imported(frames, frames.parent / "export")


def cvat_video(folder, tracks, meta=""):
    """Write tracks, each a list of (frame, outside), whose shape is the dog of the first frame."""
    points = ";".join(f"{x},{y}" for x, y in corners(DOGS[0]))
    shape = '<polygon frame="{}" outside="{}" keyframe="1" points="' + points + '"/>'
    body = "".join(
        f'<track label="dog">{"".join(shape.format(*entry) for entry in track)}</track>'
        for track in tracks
    )
    size = f"<original_size><width>{W}</width><height>{H}</height></original_size>"
    text = f"<annotations><meta>{meta or f'<task>{size}</task>'}</meta>{body}</annotations>"
    write_bytes(folder / "annotations.xml", text.encode())
    return folder


@pytest.mark.parametrize(
    ("tracks", "labelled"),
    [
        ([[(0, 0), (1, 1)], [(3, 0), (4, 1)]], [0, 3]),
        ([[(0, 0), (2, 1)], [(2, 0), (4, 1)]], [0, 2]),  # a task with a step of 2
        ([[(1, 0), (2, 0), (3, 1)], [(4, 0)]], [1, 2, 4]),
    ],
)
def test_the_end_of_a_cvat_track_is_no_label(frames, tracks, labelled):
    found = imported(frames, cvat_video(frames.parent / "export", tracks))
    assert [n for n, mask in enumerate(found) if mask is not None] == labelled
    check([found[n] for n in labelled], [DOGS[0]] * len(labelled))


@pytest.mark.parametrize(
    ("numbers", "frame", "position"), [(range(10, 20, 2), 14, 2), (range(1, 6), 3, 3)]
)
def test_cvat_tracks_on_numbered_frames(frames, numbers, frame, position):
    """CVAT exports frames under their numbers in the video; FFmpeg counts from 1."""
    for number, file in zip(numbers, sorted(frames.iterdir()), strict=True):
        file.rename(frames / f"frame_{number:06d}.png")
    found = imported(frames, cvat_video(frames.parent / "export", [[(frame, 0)]]))
    assert [n for n, mask in enumerate(found) if mask is not None] == [position]


@pytest.mark.parametrize(
    ("meta", "remedy"),
    [("<project><tasks><task/><task/></tasks></project>", "each task"), ("<task/>", "for images")],
)
def test_cvat_tracks_without_one_video_are_refused(frames, meta, remedy):
    with pytest.raises(DataError, match=remedy):
        imported(frames, cvat_video(frames.parent / "export", [[(0, 0)]], meta))


def import_two_videos(frames, export):
    """Return the masks of the videos `park` and `yard`, which have the same frame names."""
    for video in ("park", "yard"):
        shutil.copytree(frames, frames.parent / "videos" / video)
    root, settings = frames.parent / "data", ImportSettings(masks=export)
    import_own("mine", [str(frames.parent / "videos")], root, Reporter(quiet=True), settings)
    videos = catalogue.find("mine", root).videos
    return [
        [mask_decoding.read_mask(f.gt, WHITE_ON_BLACK) if f.gt else None for f in v.frames]
        for v in videos
    ]


def label_studio_project(file, location):
    size = {"original_height": H, "original_width": W, "type": "brushlabels"}
    tasks = [
        {
            "data": {"note": "v1.2", "img": location(video, name)},
            "annotations": [{"result": [{**size, "value": {"format": "rle", "rle": brush(mask)}}]}],
        }
        for video, shown in (("park", DOGS), ("yard", CATS))
        for name, mask in zip(NAMES, shown, strict=True)
    ]
    write_bytes(file, json.dumps(tasks).encode())
    return file


@pytest.mark.parametrize(
    "pattern",
    [
        "http://localhost:8081/{}/{}.png",
        "s3://bucket/upload/{}/RGB/{}.png",
        "https://example.org/{}/left/{}.png?Signature=a/b.c&Expires=1",
        "/data/local-files/?d=videos%2F{}%2F{}.png",
        "D:\\videos\\{}\\images\\{}.png",
    ],
)
def test_label_studio_keeps_videos_apart(frames, pattern):
    export = label_studio_project(frames.parent / "project.json", pattern.format)
    park, yard = import_two_videos(frames, export)
    check(park, DOGS)
    check(yard, CATS)


def test_uploads_of_the_same_name_are_not_joined(frames):
    def upload(video, name):
        return f"/data/upload/3/{video.encode().hex()}-{name}.png"

    with pytest.raises(DataError, match="both be frame shot_007. Export each video"):
        import_two_videos(frames, label_studio_project(frames.parent / "project.json", upload))


def test_a_cvat_export_for_each_video(frames):
    cvat_video(frames.parent / "export/park", [[(1, 0)]])
    cvat_video(frames.parent / "export/yard", [[(3, 0)]])
    found = import_two_videos(frames, frames.parent / "export")
    assert [[n for n, m in enumerate(video) if m is not None] for video in found] == [[1], [3]]


def test_names_of_images():
    proxy = "/tasks/1/resolve/?fileuri=" + base64.urlsafe_b64encode(b"gs://b/park/1.png").decode()
    expected = {
        proxy: "park/1",
        "../../yard/2.png": "yard/2",
        "train/images/3.png": "3",
        "cam/20240131-4.png": "cam/20240131-4",
    }
    assert image_names.assign_frame_names(expected) == expected


@pytest.mark.parametrize(("control", "user"), [("brush", ""), ("my-brush", "ada@example.org")])
def test_label_studio_images_with_any_control(frames, control, user):
    """The cat is only in one task, and the first task was annotated twice."""
    export = frames.parent / "export"

    def write(task, annotation, label, mask):
        name = f"task-{task}-annotation-{annotation}-by-{user}-{control}-{label}-0.png"
        write_bytes(export / name, png(mask))

    for n, dog in enumerate(DOGS):
        write(n + 8, n + 20, "sheep-dog", dog)
    write(8, 3, "sheep-dog", DOGS[4])
    write(9, 21, "cat", CATS[1])
    check(imported(frames, export), [DOGS[0], DOGS[1] | CATS[1], *DOGS[2:]])
    check(imported(frames, export, "sheep-dog"), DOGS)
    check(imported(frames, export, "cat"), [cat & (n == 1) for n, cat in enumerate(CATS)])
