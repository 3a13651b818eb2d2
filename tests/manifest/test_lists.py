"""A list is a dataset: its videos, its columns, and the way from `img gt` to `img gt flow`."""

import shlex
from pathlib import Path

import cv2
import numpy as np
import pytest

from helpers.videos import SIZE, SPEEDS, render_shot
from vsodpipe import VideoDataset, record_files
from vsodpipe.datasets.discovery import local_videos
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.reader import Store

FRAMES = 4
DAVIS = {"img": "pets/JPEGImages/480p/{v}/{n}.jpg", "gt": "pets/Annotations/480p/{v}/{n}.png"}
FLAT = {"img": "pets/RGB/{v}_{n}.jpg", "gt": "pets/GT/{v}_{n}.png"}
KNOWN = [
    DAVIS,
    FLAT,
    {"img": "pets/{v}/Imgs/{v}_{n}.jpg", "gt": "pets/{v}/ground-truth/{v}_{n}.png"},
    {"img": "pets/frames/{v}/{n}.jpg", "gt": "pets/masks/{v}/{n}.png"},
    {"img": "pets/{v}/image/{n}.jpg", "gt": "pets/{v}/mask/{n}.png"},
    {"img": "pets/{v}/{n}.jpg", "gt": "truth/{v}/{n}.png"},
]
"""Layouts that are also read as the folder `pets`."""
OTHERS = [
    {"img": "images/train/{v}/{n}.jpg", "gt": "masks/train/{v}/{n}.png"},
    {"img": "pets/{v}/left/{n}.jpg", "gt": "pets/{v}/truth/{n}.png"},
    {"img": "pets/{v}/{n}.jpg", "gt": "pets/{v}/{n}.png"},
    {"img": "all/{v}-{n}.jpg", "gt": "all/{v}-{n}.png"},
]


@pytest.fixture(autouse=True)
def run(vsodpipe):
    """Return a function that runs commands joined by &&, and returns what they print."""

    def run_line(line, code=0):
        said = ""
        for command in line.split(" && "):
            ended, out, err = vsodpipe(*shlex.split(command.removeprefix("vsodpipe ")))
            assert ended == code, err
            said += out + err
        return " ".join(said.split())

    return run_line


def save(path, image):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    cv2.imwrite(path, image)


def write_list(columns, file="train.txt"):
    """Write the videos cat and dog, and their list; `columns` has a pattern for each content."""
    mask = np.zeros(SIZE, np.uint8)
    mask[12:30, 8:30] = 255
    ramps = np.indices(SIZE, np.float32).transpose(1, 2, 0)
    contents = {"gt": mask, "edge": cv2.Canny(mask, 1, 2), "flow": flow_to_picture(ramps - 20)}
    contents["depth"] = ramps.sum(2).astype(np.uint8)
    rows = []
    for seed, video in enumerate(("cat", "dog")):
        for number, frame in enumerate(render_shot(2 * seed, FRAMES)):
            paths = [pattern.format(v=video, n=f"{number:05d}") for pattern in columns.values()]
            for content, path in zip(columns, paths, strict=True):
                save(path, contents.get(content, frame))
            rows.append(" ".join(paths) + "\n")
    Path(file).write_text("".join(rows))
    return rows


def read_split(name="train.txt"):
    (split,) = open_source(name, Reporter()).manifest.datasets
    return split


@pytest.mark.slow
@pytest.mark.parametrize("columns", KNOWN + OTHERS, ids=lambda columns: columns["img"])
def test_two_columns_become_three(run, columns):
    rows = write_list(columns)
    run(run("flow train.txt --engine dis").partition("Next: ")[2])
    assert Path("train.txt").read_text() == "".join(rows)
    written = [row.split() for row in Path("manifests/train.txt").read_text().splitlines()]
    for row, (img, gt, flow) in zip(rows, written, strict=True):
        assert all(map(Path.samefile, map(Path, (img, gt)), row.split(), strict=True))
        assert Path(flow).stem == Path(img).stem
    assert len({flow for _, _, flow in written}) == len(rows)
    for name in ("manifests/train.json", "manifests/train.txt"):
        split = read_split(name)
        assert {v.name: len(v.frames) for v in split.videos} == {"cat": FRAMES, "dog": FRAMES}
        assert split.flow["engine"]["engine"] == "dis"
    run("manifest --check --quick")


@pytest.mark.parametrize("columns", KNOWN, ids=lambda columns: columns["img"])
def test_a_list_and_its_folder_share_their_flow(columns):
    write_list(columns, "pairs.lst")
    listed, folder = (
        {
            v.name: v.flow_folder
            for v in local_videos.find_videos([n], Path("x"), takes_lists=True).videos
        }
        for n in ("pairs.lst", "./pets")
    )
    assert listed == folder


@pytest.mark.parametrize("columns", [DAVIS, FLAT])
def test_a_part_never_replaces_the_flow_of_the_whole(run, columns):
    Path("part.txt").write_text("".join(write_list(columns)[::2]))
    assert "4 frames that the list leaves out" in run("flow part.txt --engine dis")
    assert "2 videos (up to date)" in run("flow ./pets --engine dis")
    assert read_split("part.txt").videos[0].frames == read_split().videos[0].frames[::2]
    assert "skips frames of cat, dog" in run("pack part.txt --engine dis --dry-run")


@pytest.mark.parametrize("fault", ["video", "frame"])
def test_flow_that_does_not_fit_is_not_used(run, fault):
    write_list(DAVIS)
    run("flow train.txt --engine dis --preset fast" + " --video cat" * (fault == "video"))
    if fault == "frame":
        save("pets/JPEGImages/480p/dog/00001.jpg", render_shot(4, 1)[0])
    said = run("manifest train.txt")
    assert "is not used" in said and read_split("manifests/train.json").flow is None
    run(said.partition("Next: ")[2])
    assert read_split("manifests/train.json").flow["engine"]["preset"] == "fast"


def test_the_second_split_is_advised_the_flow_of_the_first(run):
    Path("val.txt").write_text("".join(write_list(DAVIS)[FRAMES:]))
    run("flow train.txt --video cat --engine dis --preset fast")
    assert "Next: vsodpipe flow val.txt --engine dis --preset fast &&" in run("manifest val.txt")


def test_a_list_needs_no_import(run):
    write_list(DAVIS)
    assert "vsodpipe manifest train.txt" in run("import --own pets train.txt", code=2)


def test_an_outdated_manifest_does_not_take_its_list_for_a_folder(run):
    write_list(DAVIS)
    run("flow train.txt --engine dis && manifest train.txt")
    run("flow train.txt --engine dis --preset fast --force")
    assert "run: vsodpipe update manifests/train.json" in run("pack manifests/train.json", code=2)


def test_a_cut_moves_to_the_next_listed_frame(run):
    for number, frame in enumerate([*render_shot(0, 7), *render_shot(1, 7)]):
        save(f"cat/RGB/{number}.png", frame)
    Path("train.txt").write_text("".join(f"cat/RGB/{n}.png\n" for n in range(0, 14, 2)))
    run("flow train.txt --engine dis")
    assert read_split().videos[0].cuts == (4,)
    Path("cat/RGB", record_files.INHERITED).write_text('{"cuts": ["4"]}')
    assert read_split().videos[0].cuts == (2, 4), "the cuts of an export stay beside those of flow"


def test_flow_of_another_program_is_found():
    write_list({**DAVIS, "flow": "pets/JPEGFlows/480p/{v}/{n}.png"}, "three.txt")
    write_list(DAVIS)
    assert read_split().videos == read_split("three.txt").videos
    Path("pets/JPEGFlows/480p/dog/00003.png").unlink()
    split = read_split()
    assert [int(Path(frame.flow).stem) for frame in split.videos[1].frames] == [0, 1, 2, 2]
    assert split.flow["tail"] == "repeat"


def test_no_list_is_overwritten(run):
    Path("manifests").mkdir()
    for file in ("manifests/train.txt", "train.txt", "train.csv"):
        rows = write_list(DAVIS, file)
    for words in ("manifests/train.txt", "train.txt --out .", "train.csv --out ."):
        assert "would be overwritten" in run(f"manifest {words}", code=2)
    run(run("flow manifests/train.txt --engine dis").partition("Next: ")[2])
    assert Path("manifests/train.txt").read_text() == Path("train.txt").read_text() == "".join(rows)


@pytest.mark.slow
@pytest.mark.parametrize("columns", [DAVIS, FLAT, OTHERS[-1]])
@pytest.mark.parametrize(
    "line",
    [
        "pack val.txt --engine dis",
        "flow val.txt --engine dis --format vectors && pack val.txt --flow vectors",
    ],
)
def test_a_list_is_packed_with_flow(run, columns, line):
    write_list(columns, "val.txt")
    run(f"{line} --size native --out s.zarr")
    store = Store("s.zarr")
    assert (store.videos, store.metadata["split"]) == (["cat", "dog"], "val")
    assert len(store) == store.has("gt").sum() == 2 * FRAMES
    flow = VideoDataset(store, flow="vectors")[1]["flow"]
    assert flow[0].median().round() == SPEEDS[1]


@pytest.mark.slow
def test_a_part_never_replaces_the_store_of_the_whole(run):
    rows = write_list({"img": "datasets/pets/{v}/RGB/{n}.jpg"})
    Path("pets.txt").write_text("".join(rows[:FRAMES]))
    run("pack pets --engine dis --size 16")
    assert "must not replace it" in run("pack pets.txt --engine dis --force", code=2)


@pytest.mark.parametrize(
    ("contents", "words"),
    [
        ("img gt flow", ""),
        ("img flow gt", "flow in column 2, gt in column 3"),
        ("gt img", "gt in column 1, img in column 2"),
        ("img flow", "flow in column 2"),
        ("img gt edge", "column 3 is ignored: it has edge maps"),
        ("img edge gt", "column 2 is ignored: it has edge maps"),
        ("img gt edge flow", "column 3 is ignored: it has edge maps"),
        ("img gt depth", "column 3 is ignored: it has grey images"),
        ("img next gt", "column 2 is ignored: it has colour images"),
    ],
)
def test_columns_are_told_by_their_files(capsys, contents, words):
    columns = {content: f"{{v}}/{n}/{{n}}.png" for n, content in enumerate(contents.split())}
    write_list(columns)
    kinds = columns.keys() & {"img", "gt", "flow"}
    expected = {kind: columns[kind].format(v="cat", n="00000") for kind in kinds}
    assert read_split().videos[0].frames[0].files() == expected
    said = " ".join(capsys.readouterr().err.split())
    assert words in said and (" column " in said) == bool(words)


def test_a_header_decides_and_a_folder_is_doubted(run):
    rows = write_list({**DAVIS, "edge": "flow/{v}/{n}.png"})
    assert "of flow, but looks like edge maps" in run("manifest train.txt", code=2)
    for name in ("flow", "other"):
        Path("train.txt").write_text("".join([f"img gt {name}\n", *rows]))
        assert "looks like" not in run("manifest train.txt")
        assert read_split().has_any("flow") == (name == "flow")


def test_images_of_many_sizes_are_still_images():
    names = [f"photos/{group}_{number}.jpg" for group in ("sun", "net") for number in range(4)]
    for number, name in enumerate(names):
        save(name, render_shot(0, 1)[0, number:])
    Path("train.txt").write_text("\n".join(names))
    assert [video.size[0] for video in read_split().videos] == list(range(SIZE[0], 40, -1))


@pytest.mark.parametrize(("options", "count"), [("", 4), ("--tail none --gap 2", 2)])
def test_only_the_tail_may_lack_flow(run, options, count):
    write_list(DAVIS)
    run(f"flow train.txt --engine dis {options}")
    flows = [frame.flow for frame in read_split().videos[1].frames]
    assert flows == [f"JPEGFlows/480p/dog/{n:05d}.jpg" if n < count else None for n in range(4)]
    Path("pets", flows[count - 1]).unlink()
    assert read_split().flow is None
