"""One picture of a frame, its flow and masks, from arrays, tensors and samples."""

from typing import Any

import numpy as np
import pytest
import torch

from vsodpipe.errors import DataError
from vsodpipe.manifest.source import Source
from vsodpipe.predict.outputs.draw import draw
from vsodpipe.stream.dataset import VideoDataset

FRAME = np.random.default_rng(0).integers(0, 256, (48, 64, 3), np.uint8)
MASK = np.zeros((48, 64), bool)
MASK[10:30, 20:40] = True


def test_arrays_and_tensors_give_the_same_picture() -> None:
    flow = np.random.default_rng(1).normal(size=(48, 64, 2)).astype(np.float32)
    want = np.asarray(draw(FRAME, flow, gt=MASK))
    frame = torch.from_numpy(FRAME).permute(2, 0, 1)
    for mask in (MASK[None].astype(np.float32), MASK.astype(np.uint8), torch.from_numpy(MASK)):
        found = draw(frame / 255, torch.from_numpy(flow).permute(2, 0, 1), gt=mask)
        np.testing.assert_array_equal(np.asarray(found), want)
    assert draw(FRAME).width < draw(FRAME, gt=MASK).width < want.shape[1]


def test_samples_and_clips(source: Source) -> None:
    frame = draw(VideoDataset(source.file, "train")[0], predicted=MASK)
    clip = VideoDataset(source.file, "train", frames_per_clip=3)[0]
    assert draw(clip).height == 3 * draw({k: v[0] for k, v in clip.items() if k != "size"}).height
    assert frame.size == draw(FRAME, FRAME, gt=MASK, predicted=MASK).size
    with pytest.raises(DataError, match="predicted: expected one per frame"):
        draw(clip, predicted=[MASK])


@pytest.mark.parametrize(
    "options, words",
    [
        ({"saliency": MASK[::2]}, "saliency: expected 64x48 like the frame, got 64x24"),
        ({"saliency": np.full((48, 64), 4.0)}, "saliency: .*sigmoid"),
        ({"saliency": np.zeros((2, 48, 64))}, r"saliency: expected a mask \(H, W\)"),
        ({"flow": FRAME[:, :32]}, "flow: expected 64x48 like the frame, got 32x48"),
    ],
)
def test_mismatched_inputs_are_named(options: dict[str, Any], words: str) -> None:
    with pytest.raises(DataError, match=words):
        draw(FRAME, **options)
