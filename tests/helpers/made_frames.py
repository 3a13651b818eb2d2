"""A dataset in memory, for tests that need no files."""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from vsodpipe.flows.shot_ends import ClassifiedFlow, FlowRule
from vsodpipe.stream.reading.readers import Reader


@dataclass(frozen=True)
class Made(Reader):
    """Videos with `lengths` frames; the pixels encode video and frame."""

    lengths: tuple[int, ...]
    dataset: str = "MADE_train"
    shape: tuple[int, int] = (12, 16)
    every: int = 1
    """Step between frames with ground truth."""

    @property
    def videos(self) -> list[str]:
        return [f"v{number}" for number in range(len(self.lengths))]

    @property
    def is_still(self) -> bool:
        return False

    def holds(self, key: str) -> bool:
        return True

    def frames(self, video: int) -> list[str]:
        return [f"{frame:05d}" for frame in range(self.lengths[video])]

    def annotated(self, video: int) -> list[bool]:
        return [frame % self.every == 0 for frame in range(self.lengths[video])]

    def size(self, video: int) -> tuple[int, int]:
        return self.shape

    def classify_flow(self, video: int, key: str, flow: str) -> ClassifiedFlow:
        rule = FlowRule.from_record(None, key, stops_at_cuts=False)
        cuts = self.cuts(video)
        return ClassifiedFlow(rule.classify_frames(self.lengths[video], cuts), rule.stride, cuts)

    def read(self, video: int, frame: int, key: str, *, soft: bool = False) -> NDArray[np.uint8]:
        rng = np.random.default_rng([video, frame, len(key)])
        channels = () if key == "gt" else (3,)
        image = rng.integers(0, 2 if key == "gt" else 256, (*self.shape, *channels), np.uint8)
        if key == "img":
            image[..., 0], image[..., 1] = video, frame
        return image
