"""Importing official DAVIS folders: links, merged palette masks, comparison with the card."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers import files_below
from helpers.moving_discs import save_image
from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing.import_types import ImportSettings
from vsodpipe.datasets.importing.official import import_dataset
from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter

FRAME = images.encode_jpeg(np.zeros((6, 8, 3), np.uint8))


def palette_png(index: np.ndarray) -> bytes:
    import io

    picture = Image.frombytes("P", index.shape[::-1], index.astype(np.uint8).tobytes())
    picture.putpalette([0, 0, 0, 128, 0, 0, 0, 128, 0] + [0] * 759)
    buffer = io.BytesIO()
    picture.save(buffer, "PNG")
    return buffer.getvalue()


@pytest.fixture
def official(tmp_path: Path) -> Path:
    """A 2017 package with `bear` (palette masks) and `bus` (grey masks) of 2 frames each."""
    base = tmp_path / "DAVIS"
    index = np.zeros((6, 8))
    index[0, :3] = (1, 2, 255)
    grey = images.encode_png((index > 0).astype(np.uint8) * 255)
    for t in range(2):
        for video, mask in (("bear", palette_png(index)), ("bus", grey)):
            write_bytes(base / f"JPEGImages/480p/{video}/{t:05d}.jpg", FRAME)
            write_bytes(base / f"Annotations/480p/{video}/{t:05d}.png", mask)
    write_bytes(base / "ImageSets/2016/train.txt", b"bear\nbus\nelephant\n")
    return base


def test_import_links_frames_and_merges_palette_masks(official: Path, quiet: Reporter) -> None:
    root = official.parent / "datasets"
    (done,) = import_dataset("davis", official, root, quiet)
    assert (done.dataset, done.videos, done.frames) == ("DAVIS_train", 2, 4)
    assert "28 of the 30 official videos are missing" in done.notes
    assert "bear has 2 frames instead of 82" in done.notes
    bear, bus = catalogue.find("DAVIS_train", root).videos
    assert bear.frames[0].img.is_symlink() and not bus.frames[0].gt.is_symlink()  # type: ignore[union-attr]
    values = np.asarray(Image.open(str(bear.frames[1].gt)))
    assert values[0, :4].tolist() == [255, 255, 0, 0], (
        "objects are merged, void (255) is background"
    )


def test_rows_of_the_2016_package_are_read(official: Path, quiet: Reporter) -> None:
    (official / "ImageSets/2016/train.txt").unlink()
    rows = "/JPEGImages/480p/bus/00000.jpg /Annotations/480p/bus/00000.png \n"
    write_bytes(official / "ImageSets/480p/train.txt", rows.encode())
    (done,) = import_dataset("davis", official.parent, official.parent / "data", quiet)
    assert (done.videos, done.frames) == (1, 2)


def test_a_second_import_keeps_flow_and_restores_what_is_missing(
    official: Path, quiet: Reporter
) -> None:
    root = official.parent / "datasets"
    import_dataset("davis", official, root, quiet)
    flow = root / "DAVIS_train/bear/FLOW/flow.json"
    write_bytes(flow, b"{}")
    (root / "DAVIS_train/bear/RGB/00001.jpg").unlink()
    before = files_below(root / "DAVIS_train/bus")
    import_dataset("davis", official, root, quiet)
    assert (root / "DAVIS_train/bear/RGB/00001.jpg").exists() and flow.exists()
    assert files_below(root / "DAVIS_train/bus") == before


def test_a_second_import_follows_a_moved_download(official: Path, quiet: Reporter) -> None:
    root = official.parent / "datasets"
    import_dataset("davis", official, root, quiet)
    moved = official.rename(official.with_name("moved"))
    import_dataset("davis", moved, root, quiet)
    for video in catalogue.find("DAVIS_train", root).videos:
        for frame in video.frames:
            assert frame.img.exists() and frame.gt is not None and frame.gt.exists()


def test_a_missing_merged_mask_is_recreated(official: Path, quiet: Reporter) -> None:
    root = official.parent / "datasets"
    import_dataset("davis", official, root, quiet)
    mask = root / "DAVIS_train/bear/GT/00001.png"
    mask.rename(mask.with_name("other.png"))
    import_dataset("davis", official, root, quiet)
    names = {path.name for path in mask.parent.glob("*.png")}
    assert names == {"00000.png", "00001.png", "other.png"}


def test_frames_are_read_as_the_catalogue_reads_them(official: Path, quiet: Reporter) -> None:
    root, bus = official.parent / "datasets", official / "JPEGImages/480p/bus"
    (bus / "00001.jpg").rename(bus / "00001.JPG")
    (bus / "._00000.jpg").write_bytes(b"mac")
    (done,) = import_dataset("davis", official, root, quiet)
    assert (done.videos, done.frames) == (2, 4)
    (bus / "1.jpg").write_bytes(FRAME)
    with pytest.raises(DataError, match="frame 1 appears twice"):
        import_dataset("davis", official, root, quiet)


def test_a_split_without_videos_is_left_out_with_a_note(
    official: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    root = official.parent / "datasets"
    (official / "ImageSets/2016/val.txt").write_text("blackswan\n")
    (done,) = import_dataset("davis", official, root, Reporter())
    assert done.dataset == "DAVIS_train"
    assert "DAVIS_test is left out" in capsys.readouterr().err
    (official / "ImageSets/2016/train.txt").write_text("elephant\n")
    with pytest.raises(DataError, match="not their frames"):
        import_dataset("davis", official, root, Reporter())


def test_a_list_that_is_not_utf8(official: Path, quiet: Reporter) -> None:
    (official / "ImageSets/2016/train.txt").write_bytes("b\u00e4r\n".encode("latin-1"))
    with pytest.raises(DataError, match=r"train\.txt: is not UTF-8 text"):
        import_dataset("davis", official, official.parent / "datasets", quiet)


@pytest.mark.parametrize("row", ["../../etc", ".."])
def test_a_list_cannot_reach_outside(official: Path, quiet: Reporter, row: str) -> None:
    (official / "ImageSets/2016/train.txt").write_text(row + "\n")
    with pytest.raises(DataError):
        import_dataset("davis", official, official.parent / "datasets", quiet)
    assert not (official.parent / "datasets").exists()


def test_errors_name_the_file_and_leave_nothing(official: Path, quiet: Reporter) -> None:
    root = official.parent / "datasets"
    mask = official / "Annotations/480p/bus/00001.png"
    mask.write_bytes(images.encode_png(np.zeros((6, 7), np.uint8)))
    with pytest.raises(DataError, match="mask of 7x6 for a frame of 8x6") as error:
        import_dataset("davis", official, root, quiet)
    assert str(mask) in str(error.value)
    with pytest.raises(DataError, match="not the official DAVIS folder"):
        import_dataset("davis", official / "JPEGImages", root, quiet)
    with pytest.raises(UsageError, match="Did you mean davis"):
        import_dataset("davs", official, root, quiet)
    assert not root.exists()


def test_a_damaged_mask_leaves_no_empty_folder(official: Path, quiet: Reporter) -> None:
    root = official.parent / "datasets"
    mask = official / "Annotations/480p/bus/00001.png"
    whole = palette_png(np.ones((6, 8)))
    mask.write_bytes(whole[:-28])
    with pytest.raises(DataError, match=r"bus/00001\.png"):
        import_dataset("davis", official, root, quiet)
    assert {path.name for path in (root / "DAVIS_train").iterdir()} == {
        "bear",
        record_files.UNFINISHED_IMPORT,
    }
    with pytest.raises(DataError, match="the import did not finish"):
        catalogue.find("DAVIS_train", root)
    mask.write_bytes(whole)
    import_dataset("davis", official, root, quiet)
    assert [v.name for v in catalogue.find("DAVIS_train", root).videos] == ["bear", "bus"]


@pytest.mark.slow
def test_real_davis(davis: Path, tmp_path: Path, quiet: Reporter) -> None:
    done = import_dataset("davis", davis, tmp_path / "datasets", quiet)
    counts = {d.dataset: (d.videos, d.frames) for d in done}
    assert counts == {"DAVIS_train": (4, 210), "DAVIS_test": (2, 110)}
    dog = catalogue.find("DAVIS_test", tmp_path / "datasets").videos[1]
    share = np.mean(
        [mask_decoding.read_mask(str(f.gt), WHITE_ON_BLACK).mean() for f in dog.frames[:5]]
    )
    assert 0.05 < share < 0.15


def test_a_painted_mask_leaves_with_the_copied_frames_that_it_shows(official: Path, quiet) -> None:
    root = official.parent / "datasets"
    import_dataset("davis", official, root, quiet)
    video = root / "DAVIS_train/bear"
    painted = video / "GT/00000.png"
    for file, other in ((video / "RGB/00000.jpg", b"another frame"), (painted, b"painted")):
        content = file.read_bytes() + other
        file.unlink()
        file.write_bytes(content)
    import_dataset("davis", official, root, quiet)
    assert not painted.read_bytes().endswith(b"painted")
    assert [file.read_bytes() for file in root.glob(".set-aside/files-*/*/GT/*")] == [content]


def write_flow(official: Path, *videos: str) -> None:
    for video in videos:
        write_bytes(official / f"JPEGFlows/480p/{video}/00000.jpg", FRAME)


def test_flow_of_the_download_is_linked_and_follows_a_move(official: Path, quiet: Reporter) -> None:
    root = official.parent / "datasets"
    write_flow(official, "bear", "bus")
    import_dataset("davis", official, root, quiet)
    moved = official.rename(official.with_name("moved"))
    import_dataset("davis", moved, root, quiet)
    flow = root / "DAVIS_train/bus/FLOW/00000.jpg"
    assert flow.samefile(moved / "JPEGFlows/480p/bus/00000.jpg")
    (done,) = import_dataset("davis", moved, root, quiet, ImportSettings(stride=2))
    assert "it leads to other frames" in done.notes[-1]
    assert not flow.parent.exists()


def test_flow_of_the_download_is_taken_whole_and_replaces_none(
    official: Path, quiet: Reporter
) -> None:
    root = official.parent / "datasets"
    write_flow(official, "bear")
    (done,) = import_dataset("davis", official, root, quiet)
    assert done.notes[-1].endswith("missing or incomplete for bus")
    write_flow(official, "bus")
    write_bytes(root / "DAVIS_train/bus/FLOW/00000.jpg", b"computed")
    (done,) = import_dataset("davis", official, root, quiet)
    assert done.notes[-1].endswith("the dataset has flow of its own")
    assert [file.read_bytes() for file in root.glob("*/*/FLOW/*")] == [b"computed"]


@pytest.mark.parametrize("flow_folder", ["JPEGFlows/480p", "JPEGFlows"])
def test_forced_flow_replaces_the_links_for_good(vsodpipe, tmp_path: Path, flow_folder) -> None:
    download, root = tmp_path / "D", tmp_path / "data"
    for number, frame in enumerate(np.random.default_rng(0).integers(0, 255, (2, 32, 48, 3), "u1")):
        save_image(download / f"JPEGImages/480p/bear/{number:05d}.jpg", frame)
        save_image(download / f"{flow_folder}/bear/{number:05d}.jpg", frame)
        mask = np.eye(32, 48, dtype=np.uint8) * 255
        save_image(download / f"Annotations/480p/bear/{number:05d}.png", mask)
    write_bytes(download / "ImageSets/2016/train.txt", b"bear\n")
    write_bytes(download / "ImageSets/2016/val.txt", b"")
    original = {file: file.read_bytes() for file in download.rglob("*.*")}
    assert vsodpipe("import", "davis", download, "--data", root)[0] == 0
    flow = root / "DAVIS_train/bear/FLOW/00000.jpg"
    assert flow.samefile(download / flow_folder / "bear/00000.jpg")
    command = ("flow", "DAVIS_train", "--engine", "dis", "--data", root)
    code, _, err = vsodpipe(*command)
    assert code == 2 and "with --force" in err
    write_bytes(own_file := flow.with_name("00002.jpg"), b"of the user")
    assert vsodpipe(*command, "--force")[0] == 2
    own_file.unlink()
    code, _, err = vsodpipe(*command, "--force")
    assert code == 0 and "another program" not in err
    computed = flow.read_bytes()
    assert vsodpipe("import", "davis", download, "--data", root)[0] == 0
    assert vsodpipe(*command)[0] == 0
    assert not flow.is_symlink() and flow.read_bytes() == computed
    assert {file: file.read_bytes() for file in download.rglob("*.*")} == original
    assert not list(root.rglob(".set-aside"))


def test_flow_mirrors_the_folders_of_classes_and_is_imported(vsodpipe, tmp_path: Path) -> None:
    videos = ("bird/0001", "bird/0002", "dog/0001")
    for video in videos:
        for number, frame in enumerate(np.random.default_rng(0).integers(0, 255, (2, 32, 48, 3))):
            save_image(tmp_path / f"Y/JPEGImages/{video}/{number}.jpg", frame.astype(np.uint8))
        save_image(tmp_path / f"Y/Annotations/{video}/0.png", np.eye(32, 48, dtype=np.uint8) * 255)
    assert vsodpipe("flow", tmp_path / "Y/JPEGImages", "--engine", "dis")[0] == 0
    glob = tmp_path / "Y/JPEGImages/*/*"
    assert vsodpipe("flow", glob, "--engine", "dis", "--out", tmp_path / "out")[0] == 0
    assert files_below(tmp_path / "out") == files_below(tmp_path / "Y/JPEGFlows")
    assert vsodpipe("import", "ytobj", tmp_path / "Y", "--data", tmp_path / "data")[0] == 0
    for name, root in (("YouTube-Objects_test", tmp_path / "data"), ("Y", tmp_path)):
        flows = {v.name: v.frames[1].flow.resolve() for v in catalogue.find(name, root).videos}
        assert flows == {v.replace("/", "_"): tmp_path / f"Y/JPEGFlows/{v}/1.jpg" for v in videos}


def test_a_jpeg_beside_the_png_mask_of_an_image_is_ignored(tmp_path: Path, quiet: Reporter) -> None:
    mask = np.eye(6, 8, dtype=np.uint8) * 255
    for name, stray in (("same", FRAME), ("other", images.encode_jpeg(np.zeros((9, 9, 3), "u1")))):
        write_bytes(tmp_path / f"DUTS-TE/DUTS-TE-Image/{name}.jpg", FRAME)
        write_bytes(tmp_path / f"DUTS-TE/DUTS-TE-Mask/{name}.png", images.encode_png(mask))
        write_bytes(tmp_path / f"DUTS-TE/DUTS-TE-Mask/{name}.jpg", stray)
    (done,) = import_dataset("duts", tmp_path / "DUTS-TE", tmp_path / "data", quiet)
    masks = [np.asarray(Image.open(file)) for file in done.folder.glob("GT/*.png")]
    assert np.array_equal(masks, [mask, mask])
    Image.fromarray(mask).save(tmp_path / "DUTS-TE/DUTS-TE-Mask/same.bmp")
    with pytest.raises(DataError, match="appears twice"):
        import_dataset("duts", tmp_path / "DUTS-TE", tmp_path / "data", quiet)
