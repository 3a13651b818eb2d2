"""A score says what it is of."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from sequences import files, footage
from sequences.model import LENGTH, Video
from sequences.shell import succeed
from vsodpipe.score.tables import describe_selection


def write_maps(folder: str, videos: int, missed: tuple[int, ...] = ()) -> None:
    """Write the masks of `files.add_dataset` as saliency maps, with some frames left black."""
    for number in range(videos):
        for frame in range(LENGTH):
            mask = footage.render_mask(Video(number), frame) * np.uint8(frame not in missed)
            files.save_image(Path(f"maps/{folder}/v{number}/{frame:05d}.png"), mask)


def evaluate(place: str, dataset: str) -> dict[str, Any]:
    result = succeed(f"eval maps --manifest {place} --workers 1")
    (method,) = result.value["methods"].values()
    return method["datasets"][dataset]


@pytest.mark.slow
@pytest.mark.parametrize(
    "where, j, frames", [("2 <= frame <= 5", 2 / 4, 4), ("frame < 4", 2 / 3, 3)]
)
def test_a_selection_is_trimmed_and_marked_in_every_copy(where: str, j: float, frames: int) -> None:
    files.add_dataset("datasets/B_test", 1)
    write_maps("B_test", 1, missed=(2, 5))
    succeed(f"manifest B_test --where '{where}' --name part")
    succeed("pack part --size native --out packed/B_test.zarr")
    succeed("pack packed/B_test.zarr --compression lossless --out copy/B_test.zarr")
    succeed("unpack copy/B_test.zarr --out unpacked")
    for place in ("part", "packed/B_test.zarr", "copy/B_test.zarr", "unpacked/B_test"):
        scores = evaluate(place, "B_test")
        assert (scores["total"]["j_mean"], scores["total"]["frames"]) == (pytest.approx(j), frames)
        assert describe_selection(scores) == f"filtered to 4 of 8 frames where {where}"


@pytest.mark.slow
@pytest.mark.parametrize(
    "where, note",
    [
        ("frame >= 0", ""),
        ("frame > 1", "filtered to 6 of 16 frames where frame > 1, then --hold-out 0.1 --seed 0"),
    ],
)
def test_the_validation_side_of_a_selection_says_what_removed_frames(where: str, note: str) -> None:
    files.add_dataset("datasets/A_train", 2)
    write_maps("A_val", 2, missed=(3,))
    succeed(f"manifest A_train --where '{where}' --hold-out 0.1 --name split")
    assert describe_selection(evaluate("split", "A_val")) == note
