"""The tracking state that each clip of a video hands over to the next one.

A handover is named by the frame that both clips share. With a folder, the latest ones are also
written there, so that an interrupted run continues with the same saliency maps.
"""

from collections.abc import Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from vsodpipe.io import torch_file
from vsodpipe.io.files import remove, replace_atomically
from vsodpipe.models import Tracker, outputs

Handover = Future[Any]
"""A serialised tracking state, which another thread may still be computing."""

KEPT_FRAMES = 512
"""Frames for which the files are kept: saliency maps are written later than they are computed."""


class StateRelay:
    """The handovers of one network in one video; may be used by several threads."""

    def __init__(self, folder: Path | None = None) -> None:
        self._folder = folder
        self._handovers: dict[int, Handover] = {}

    def restore(self, frames: range) -> bool:
        """Read what an interrupted run handed over at some frames; return whether all is there."""
        if self._folder is None:
            return False
        try:
            contents = {
                frame: torch_file.load_safely(self._folder / f"{frame}.pt") for frame in frames
            }
        except Exception:  # a damaged file raises anything; the run then starts a clip earlier
            return False
        self._handovers = {frame: Future() for frame in frames}
        for frame, content in contents.items():
            self._handovers[frame].set_result(content)
        return True

    @contextmanager
    def exchange(self, frames: range) -> Iterator[tuple[Handover | None, Handover]]:
        """Yield what a clip gets, None at the start of the video, and what it has to hand over.

        `frames` are its own, without the first one of the next clip.
        """
        shared = frames[-1] + frames.step
        before = self._get_handover(frames[0]) if frames[0] >= frames.step else None
        after = self._get_handover(shared)
        try:
            yield before, after
        except BaseException as error:
            if not after.done():  # else the next clip would wait forever
                after.set_exception(error)
            raise
        self._handovers.pop(frames[0], None)
        if self._folder is not None:
            self._folder.mkdir(exist_ok=True)
            with replace_atomically(self._folder / f"{shared}.pt") as partial:
                torch.save(after.result(), partial)
            for frame in frames:
                remove(self._folder / f"{frame - KEPT_FRAMES}.pt")

    def _get_handover(self, frame: int) -> Handover:
        return self._handovers.setdefault(frame, Future())


def track_clip(
    network: nn.Module, batch: Mapping[str, Tensor], before: Handover | None, after: Handover
) -> outputs.Output:
    """Return the logits of a `batch` of one clip; the handovers are from `StateRelay.exchange`."""
    if not isinstance(network, Tracker):  # its forward deals with the handovers itself
        output: outputs.Output = network(**batch, before=before, after=after)
        return output
    clip = {key: value[0] for key, value in batch.items()}
    detections = network.detect(**clip, is_continued=before is not None)
    state = network.init_state(before.result()) if before else network.init_state()
    tracks, state = network.track(detections, state)
    after.set_result(state.serialise())
    return network.propagate(tracks)[None]
