"""A split does not leak silently."""

from pathlib import Path

import pytest

from sequences import files, footage
from sequences.model import LENGTH, Video
from sequences.shell import succeed
from vsodpipe.manifest.source import read_manifest


def read_sides() -> dict[str, str | None]:
    """Return the side of each video of the manifest `split`."""
    splits = read_manifest(Path("manifests/split.json")).manifest.datasets
    return {video.name: split.split for split in splits for video in split.videos}


@pytest.mark.slow
def test_copies_in_two_datasets_stay_on_one_side() -> None:
    for number in range(5):
        files.add_video("datasets/X_train", f"x{number}", Video(number))
        files.add_video("datasets/Y_train", f"y{number}", Video(number))
    succeed("manifest X_train Y_train --hold-out 0.4 --name split")
    sides = read_sides()
    assert set(sides.values()) == {"train", "val"}
    assert [sides[f"x{n}"] for n in range(5)] == [sides[f"y{n}"] for n in range(5)]


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["v_Walk_g0{whole}_c0{piece}", "{piece}{whole}take"])
def test_pieces_of_a_recording_stay_on_one_side(pattern: str) -> None:
    names = [[pattern.format(whole=whole, piece=piece) for piece in (0, 1)] for whole in range(4)]
    for whole, pieces in enumerate(names):
        for piece, name in enumerate(pieces):
            start = 1 + piece * LENGTH  # between these pieces, the bar code changes little
            files.add_video("datasets/A_train", name, Video(whole, start=start))
    succeed("manifest A_train --hold-out 0.5 --name split")
    sides = read_sides()
    assert set(sides.values()) == {"train", "val"}
    assert [sides[first] for first, _ in names] == [sides[second] for _, second in names]


def test_a_shared_intro_does_not_make_videos_one() -> None:
    files.add_dataset("datasets/A_train", 6)
    for folder in Path("datasets/A_train").iterdir():
        for frame in range(3):
            files.save_image(
                folder / f"RGB/{frame:05d}.png", footage.render_image(Video(77), frame)
            )
    result = succeed("manifest A_train --hold-out 0.3 --name split")
    assert set(read_sides().values()) == {"train", "val"}
    assert result.names("intro")


def test_odd_frames_in_validation_are_named() -> None:
    for side, start in (("train", 0), ("val", 1)):
        files.add_video(f"datasets/A_{side}", "walk", Video(1))
        for kind in ("RGB", "GT"):
            for file in sorted(Path(f"datasets/A_{side}/walk", kind).iterdir())[start::2]:
                file.unlink()
    assert succeed("manifest").names("its splits leak: A_val/walk")
