"""Labels as other tools write them give the right masks, object IDs and ignored pixels."""

import json
import shutil
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest
from PIL import Image

import vsodpipe
from helpers import videos as video_helpers
from helpers.label_files import (
    FIRST,
    IDS,
    POLYGONS,
    SECOND,
    H,
    W,
    format_yolo,
    write_json,
    write_mask,
    write_roboflow,
)
from helpers.moving_discs import KeptLines, render_discs, save_image
from vsodpipe import commands
from vsodpipe.curate import job as manifest_job
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.importing.user_videos import import_own
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.errors import DataError
from vsodpipe.flows.files import write_flo
from vsodpipe.io.files import write_bytes
from vsodpipe.io.text import parse_toml
from vsodpipe.manifest import build
from vsodpipe.manifest.layouts.read import read_layout
from vsodpipe.manifest.txt import read_txt_manifest
from vsodpipe.provenance import video_search
from vsodpipe.score import match_maps


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write_frames(folder: str, count: int = 4, seed: int = 0) -> None:
    for n, (frame, _) in enumerate(render_discs(seed, count, (H, W))):
        save_image(Path(folder, f"{n:05d}.jpg"), frame)


def run_import(source: str, masks: str | None = None, **options: Any) -> KeptLines:
    lines = KeptLines()
    settings = ImportSettings(masks=Path(masks) if masks else None, **options)
    import_own("mine", [source], Path("datasets"), lines, settings)
    return lines


def read(video: str, folder: str = "GT") -> dict[str, np.ndarray]:
    files = sorted(Path("datasets/mine", video, folder).glob("*.png"))
    return {file.stem: np.array(Image.open(file)) for file in files}


def list_videos() -> list[str]:
    return [video.name for video in catalogue.find("mine", Path("datasets")).videos]


def encode_rle(mask: np.ndarray) -> dict[str, Any]:
    ends = np.flatnonzero(np.diff(mask.T.ravel().astype(int))) + 1
    return {"size": [H, W], "counts": np.diff([0, *ends, mask.size]).tolist()}


@pytest.mark.parametrize("form", ["coco", "yolo", "png"])
def test_roboflow_clips_are_joined_in_order_with_their_masks(form: str) -> None:
    write_roboflow(form)
    (warning,) = run_import("export").warnings
    assert "leaks" in warning
    videos = catalogue.find("mine", Path("datasets")).videos
    for video, mask in zip(videos, (FIRST, SECOND), strict=True):
        assert [f.name.split("_jpg")[0] for f in video.frames] == [
            f"{video.name}-{n:04d}" for n in range(4)
        ]
        assert np.array_equal(list(read(video.name).values()), [mask * 255] * 4)
    assert list_videos() == ["cat_mp4", "horse_mp4"]
    listed = video_search.discover_sources(["export"], Path("datasets"), KeptLines()).videos
    assert [(v.name, len(v.frames)) for v in listed] == [("cat_mp4", 4), ("horse_mp4", 4)]


def test_augmented_copies_of_roboflow_are_refused() -> None:
    write_roboflow("coco")
    frame = min(Path("export/train").glob("*.jpg"))
    shutil.copy(frame, frame.with_name(f"{frame.stem[:-4]}0000.jpg"))
    with pytest.raises(DataError, match="without augmentation"):
        run_import("export")


@pytest.mark.parametrize("form", ["{video}/{n:03d}/00000.png", "{video}/00000_{n}.png"])
def test_files_of_objects(form: str) -> None:
    for video in ("001", "002"):  # named like the objects
        write_frames(f"frames/{video}")
        for n in (1, 2):
            write_mask("painted/" + form.format(video=video, n=n), IDS == n)
    run_import("frames", "painted")
    for video in ("001", "002"):
        assert list(read(video)) == ["00000"]
        assert np.array_equal(read(video, "OBJECT_IDS")["00000"], IDS)


@pytest.mark.slow
def test_pack_reads_folders_of_objects() -> None:
    write_frames("clip")
    for n in (1, 2):
        write_mask(f"painted/clip/{n:03d}/00000.png", IDS == n)
    commands.pack("clip", masks="painted", out="s.zarr", size="native")
    sample = vsodpipe.VideoDataset("s.zarr", keys=("img", "object_ids"))[0]
    assert np.array_equal(sample["object_ids"].numpy().squeeze(), IDS)


def test_numbers_of_objects_are_not_those_of_frames() -> None:
    def match(frames: list[str], *names: str) -> dict[str, str]:
        return frame_pairing.match_names(frames, names).frames

    padded = [f"{n:05d}" for n in range(6)]
    assert set(match(padded, "00000_1", "00000_2").values()) == {"00000"}
    assert len(match(padded, "00000_1", "00000_2", "00004_1")) == 3
    assert list(match(padded, *(f"00001_{n}" for n in range(6))).values()) == padded


@pytest.mark.parametrize(("layers", "prefix"), [([FIRST], ""), ([[FIRST], [SECOND]], "mask_")])
def test_an_array_for_each_frame(layers: list[Any], prefix: str) -> None:
    write_frames("clip")
    Path("arrays").mkdir()
    for n in range(4):
        np.save(f"arrays/{prefix}{n:05d}.npy", np.array(layers))
    run_import("clip", "arrays")
    expected = np.where(IDS <= len(layers), IDS, 0)
    assert np.array_equal(list(read("clip", "OBJECT_IDS").values()), [expected] * 4)


def test_youtube_vis_has_tracks() -> None:
    write_frames("JPEGImages/cat", 2)
    video = dict(id=7, height=H, width=W, file_names=["cat/00000.jpg", "cat/00001.jpg"])
    tracks = ([[POLYGONS[0]], None], [encode_rle(SECOND)] * 2)
    annotations = [dict(video_id=7, category_id=1, segmentations=track) for track in tracks]
    categories = [{"id": 1, "name": "animal"}]
    write_json("train.json", dict(videos=[video], annotations=annotations, categories=categories))
    run_import("JPEGImages", "train.json")
    assert np.array_equal(list(read("cat", "OBJECT_IDS").values()), [IDS, 2 * SECOND])


def test_sav_annotates_every_fourth_frame() -> None:
    write_frames("sav_000001", 6)
    masklet = [[encode_rle(FIRST), encode_rle(SECOND)]] * 2
    content = {"video_id": "sav_000001", "video_frame_count": 6.0, "masklet": masklet}
    write_json("sav/sav_000001_manual.json", content)
    write_json("sav/sav_000001_auto.json", {**content, "masklet": [[encode_rle(~FIRST)]] * 2})
    (warning,) = run_import("sav_000001", "sav").warnings
    assert "sav_000001_auto.json: not read" in warning
    ids = read("sav_000001", "OBJECT_IDS")
    assert list(ids) == ["00000", "00004"] and np.array_equal(ids["00004"], IDS)


def test_yolo_has_named_classes_and_boxes_are_reported() -> None:
    write_frames("clip")
    write_bytes(Path("clip/00000.txt"), f"{format_yolo(0)}\n{format_yolo(1)} 0.9\n".encode())
    write_bytes(Path("clip/00001.txt"), b"0 0.5 0.5 0.1 0.1\n")
    write_bytes(Path("data.yaml"), b"names: [cat, dog]\n")
    (warning,) = run_import("clip", classes=["dog"]).warnings
    assert "00001.txt: not read: only boxes" in warning
    assert np.array_equal(list(read("clip").values()), [SECOND * 255])


def test_labels_that_are_not_read_are_named() -> None:
    write_frames("clip")
    box = {"label": "cat", "shape_type": "rectangle", "points": [[0, 0], [9, 9]]}
    write_json("clip/00000.json", {"shapes": [box], "imageHeight": H, "imageWidth": W})
    write_json("clip/00001.json", {"regions": []})
    write_json("clip/camera.json", {"fps": 24})
    boxes, unknown = run_import("clip").warnings
    assert "00000.json: not read: no polygons" in boxes
    assert "00001.json: not read: not in the format" in unknown and "camera" not in unknown


@pytest.mark.parametrize("classes", [(), ("tyre",)])
def test_background_cuts_holes_and_ignore_is_void(classes: tuple[str, ...]) -> None:
    write_frames("clip")
    shapes = (
        '<polygon label="background" points="8,10;16,10;16,20;8,20" z_order="1"/>'
        '<polygon label="tyre" points="0,0;32,0;32,40;0,40" z_order="0"/>'
        '<polygon label="__ignore__" points="40,15;53,15;53,22;40,22"/>'
    )
    image = f'<image name="00000" width="{W}" height="{H}">{shapes}</image>'
    Path("labels.xml").write_text(f"<annotations><meta/>{image}</annotations>")
    run_import("clip", "labels.xml", classes=classes)
    ring = (np.arange(W) < 32) & ~FIRST
    assert np.array_equal(read("clip")["00000"] > 0, ring)
    assert np.array_equal(read("clip", "OBJECT_IDS")["00000"], ring)
    assert np.array_equal(read("clip", "IGNORED_PIXELS")["00000"] > 0, SECOND)


def test_the_ignore_region_of_mots_is_void() -> None:
    write_frames("clip")
    save_image(Path("instances/00000.png"), (FIRST * 2001 + SECOND * 10000).astype(np.uint16))
    run_import("clip", "instances")
    assert np.array_equal(read("clip", "OBJECT_IDS")["00000"], FIRST * 2001)
    assert np.array_equal(read("clip", "IGNORED_PIXELS")["00000"] > 0, SECOND)


def test_the_first_entry_of_a_palette_need_not_be_black() -> None:
    write_frames("clip")
    ids = np.tile(np.repeat(np.arange(4, dtype=np.uint8), W // 4), (H, 1))
    mask = Image.fromarray(ids)
    mask.putpalette([255, 0, 0, 0, 0, 140, 250, 250, 80, 0, 250, 0])
    Path("painted").mkdir()
    mask.save("painted/00000.png")
    run_import("clip", "painted")
    assert np.array_equal(read("clip", "OBJECT_IDS")["00000"], ids)


def test_masks_named_like_their_videos_are_of_the_first_frame() -> None:
    for video, mask in (("sample2", FIRST), ("sample3", SECOND)):
        write_frames(f"frames/{video}")
        write_mask(f"painted/{video}.png", mask)
    run_import("frames", "painted")
    assert list(read("sample2")) == ["00000"]
    assert np.array_equal(read("sample3")["00000"] > 0, SECOND)


def test_a_sibling_is_masks_only_if_its_pixels_agree() -> None:
    for video in ("cat", "face", "face_mask"):
        write_frames(f"inputs/{video}")
    for n in range(4):
        write_mask(f"inputs/cat_mask/{n:05d}.png", FIRST)
    run_import("inputs")
    assert list_videos() == ["cat", "face", "face_mask"]
    assert len(read("cat")) == 4 and not read("face")


@pytest.mark.parametrize("source", ["baseline", "baseline/*/input"])
def test_videos_with_one_inner_name(source: str) -> None:
    for video in ("highway", "office"):
        write_frames(f"baseline/{video}/input")
        write_mask(f"baseline/{video}/groundtruth/gt00002.png", FIRST)
        write_mask(f"baseline/{video}/ROI.bmp", FIRST)
    run_import(source)
    assert list_videos() == ["highway", "office"] and list(read("office")) == ["00002"]


def test_video_files_with_one_name_are_called_like_their_folders() -> None:
    for video in ("cat", "dog"):
        Path("examples", video).mkdir(parents=True)
        frames = [frame for frame, _ in render_discs(0, 3, (H, W))]
        video_helpers.write_file(Path("examples", video, "video.mp4"), frames)
    run_import("examples")
    assert list_videos() == ["cat", "dog"]


def test_a_bad_dataset_does_not_stop_the_others() -> None:
    write_frames("export/JPEGImages")
    write_mask("export/SegmentationClass/00000.png", FIRST)
    run_import("export/JPEGImages", "export/SegmentationClass")
    write_frames("datasets/bad/clip/RGB")
    write_mask("datasets/bad/clip/GT/00009.png", FIRST)
    with pytest.raises(DataError, match="00009.png"):
        manifest_job.run(manifest_job.ManifestOptions(), KeptLines())
    assert [file.name for file in Path("manifests").glob("*.json")] == ["mine.json"]


def test_a_caption_may_have_line_breaks() -> None:
    Path("videos.csv").write_text('path,caption\na.mp4,"One.\n\n""Two"", b.mp4"\nc.mp4,Three\n')
    listed = video_search.discover_sources(["videos.csv"], Path("datasets"), KeptLines()).videos
    assert [video.name for video in listed] == ["a", "c"]


@pytest.mark.parametrize("form", ["{n:03d}/{frame:05d}.png", "{frame:05d}_{n}.png"])
def test_predictions_of_objects_are_merged(form: str) -> None:
    write_frames("datasets/my_test/pair/RGB", 2)
    for frame, n in ((0, 1), (0, 2), (1, 2)):
        write_mask("maps/pair/" + form.format(frame=frame, n=n), IDS == n)
    root = Path("datasets")
    split = build.build_folder_split(catalogue.find("my_test", root), root, KeptLines())
    matched = match_maps.match_frames(Path("maps"), split)
    merged = [np.array(Image.open(matched.files["pair", f"{n:05d}"])) for n in (0, 1)]
    assert np.array_equal(merged, [IDS, 2 * SECOND]) and not matched.extra


def test_padded_flow_images_are_cropped_once() -> None:
    flow = np.random.default_rng(0).integers(0, 255, (37, 61, 3), dtype=np.uint8)
    padded = cv2.copyMakeBorder(flow, 1, 2, 1, 2, cv2.BORDER_CONSTANT)
    for n, (frame, _) in enumerate(render_discs(0, 3, (37, 61))):
        for video, image in (("padded", padded), ("exact", flow)):
            save_image(Path(f"datasets/my_train/{video}/RGB/{n:05d}.jpg"), frame)
            save_image(Path(f"datasets/my_train/{video}/FLOW/{n:05d}.png"), image)
    lines = KeptLines()
    root = Path("datasets")
    split = build.build_folder_split(catalogue.find("my_train", root), root, lines)
    assert sum("cropped" in note for note in lines.notes) == 1
    for video in split.videos:
        assert np.array_equal(cv2.imread(str(root / str(video.frames[0].flow))), flow)


@pytest.mark.slow
def test_pack_keeps_the_clips_of_roboflow_apart(capsys: pytest.CaptureFixture[str]) -> None:
    write_roboflow("coco")
    commands.pack("export", engine="dis", out="s.zarr", size="native")
    commands.store("s.zarr", check=True)
    (dataset,) = json.loads(Path("manifests/s.json").read_text())["datasets"]
    assert [video["name"] for video in dataset["videos"]] == ["cat_mp4", "horse_mp4"]
    warnings = [line for line in capsys.readouterr().err.splitlines() if "warning" in line]
    assert all("leaks" in line for line in warnings)


@pytest.mark.parametrize("form", ["layout", "list"])
@pytest.mark.parametrize("flows", [3, 2])
def test_padded_flow_of_layouts_and_lists_is_cropped(form: str, flows: int) -> None:
    flow = np.random.default_rng(0).integers(0, 255, (37, 61, 3), dtype=np.uint8)
    rows = []
    for n, (frame, mask) in enumerate(render_discs(0, 3, (37, 61))):
        folder = Path("data/TrainSet_Video")
        row = [
            save_image(folder / f"Imgs/bear_{n:05d}.jpg", frame),
            save_image(folder / f"ground-truth/bear_{n:05d}.png", mask),
        ]
        padded = cv2.copyMakeBorder(flow, 1, 2, 1, 2, cv2.BORDER_CONSTANT)
        row.append(save_image(folder / f"Flow/bear_{n:05d}.png", padded) if n < flows else "-")
        rows.append(" ".join(row))
    Path("rows.txt").write_text("\n".join(rows))
    manifests = []
    for _ in range(2):  # the copies are not taken for further flow
        lines = KeptLines()
        manifests.append(
            read_layout(Path("data"), "smcf", lines)
            if form == "layout"
            else read_txt_manifest(Path("rows.txt"), None, None, None, lines)
        )
        assert sum("cropped" in note for note in lines.notes) == 1
    assert manifests[0] == manifests[1]
    (video,) = manifests[0].datasets[0].videos
    for frame in video.frames:
        assert np.array_equal(cv2.imread(f"{manifests[0].root}/{frame.flow}"), flow)


def test_flow_of_both_directions_in_one_folder() -> None:
    write_frames("datasets/my_train/clip/RGB", 3)
    folder = Path("datasets/my_train/clip/FLOW")
    flow = np.full((H, W, 2), (-1, 0), np.float32)
    for n in range(2):
        write_flo(folder / f"{n:05d}_{n + 1:05d}_f.flo", flow)
        write_flo(folder / f"{n + 1:05d}_{n:05d}_b.flo", -flow)
    lines = KeptLines()
    build.build_folder_split(catalogue.find("my_train", Path("datasets")), Path("datasets"), lines)
    assert any("the forward one is used" in note for note in lines.notes) and not lines.warnings
    record = json.loads(Path(f"{folder}_COLOUR/flow.json").read_text())
    assert list(record["inputs"]) == ["00000_00001_f.flo", "00001_00002_f.flo"]
    assert Path(f"{folder}_COLOUR/00000.jpg").is_file()


def test_the_boxes_of_moca_are_named() -> None:
    write_frames("MoCA/JPEGImages/crab")
    header = b"# CSV_HEADER = metadata_id,file_list,flags,spatial_coordinates,metadata\n"
    write_bytes(Path("MoCA/Annotations/annotations.csv"), header)
    (warning,) = run_import("MoCA").warnings
    assert "annotations.csv: not read" in warning and "boxes are not masks" in warning


def test_a_lone_header_and_a_no_break_space_are_named() -> None:
    Path("videos.csv").write_text("path,caption\n")
    with pytest.raises(DataError, match="got only the header"):
        read_txt_manifest(Path("videos.csv"), None, None, None, KeptLines())
    with pytest.raises(DataError, match="a no-break space is no blank"):
        parse_toml("# é\nepochs =\u00a01\n", "recipe.toml")
