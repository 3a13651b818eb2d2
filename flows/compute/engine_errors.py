"""Naming the video and the frame on which a flow engine has failed.

An `EngineError` concerns one video, which a job may skip. A fault of the device would hit the next
videos too, so it keeps its type, and only gets a note.
"""

import re
import traceback
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import CancelledError
from contextlib import closing
from dataclasses import dataclass
from functools import partial

from vsodpipe.errors import DataError, VsodpipeError
from vsodpipe.flows.interface import Flow, Image, NotFiniteError
from vsodpipe.flows.pipeline import PendingFlow, PendingPair
from vsodpipe.runtime import environment, own_code
from vsodpipe.runtime.python_call import spell_options

_DEVICE_FAULT = re.compile(
    r"cuda|cudnn|cublas|\b(hip|mps|xpu|gpu)\b|memoryerror|out ?of ?memory|insufficient memory"
    r"|(n't|not|failed to|unable to) allocate|resource_?exhausted|bad_alloc|device.?lost"
    r"|can't start new thread",
    re.IGNORECASE,
)
"""What torch, OpenCV, ONNX Runtime and JAX say of a broken or full device, or of a full host."""


class EngineError(VsodpipeError):
    """An engine cannot compute the flow of the video with the name `video`."""

    video = ""
    reason = ""
    """The message, without the name of a worker or a remedy that is added later."""

    def propose_skipping(self) -> None:
        """Add the remedy of a command that has `--skip-bad`."""
        self.args = (f"{self} To go on without bad videos: {spell_options(skip_bad=True)}.",)


class EngineDataError(EngineError, DataError):
    """An engine has refused its frames, or has returned flow of a wrong shape."""


@dataclass(frozen=True)
class FramePlace:
    """Where the frames that an engine gets come from."""

    video: str
    name_frame: Callable[[int], object]
    """Returns the name or number in the video for a position among these frames."""


def locate_errors(
    launch: Callable[[Iterator[Image]], Generator[PendingPair]],
    images: Iterable[Image],
    place: FramePlace,
    first_position: int,
) -> Generator[PendingPair]:
    """Yield the pairs of `launch(images)`, the first of which belongs to `first_position`.

    Errors of the engine name their place, also those of a pending flow. Errors of `images` stay as
    they are. An engine that computes batches fails at the first frame of a batch.
    """
    image_errors: list[Exception] = []

    def take_images() -> Iterator[Image]:
        try:
            yield from images
        except Exception as error:
            image_errors.append(error)
            raise

    def finish_flow(pending: PendingFlow, position: int) -> Flow:
        try:
            return pending()
        except Exception as error:
            _raise_with_place(error, place, position)
            raise

    position = first_position
    try:
        with closing(launch(take_images())) as pairs:
            for pair in pairs:
                yield tuple(partial(finish_flow, pending, position) for pending in pair)
                position += 1
    except Exception as error:
        if error not in image_errors:
            _raise_with_place(error, place, position)
        raise


def _raise_with_place(error: Exception, place: FramePlace, position: int) -> None:
    """Raise an EngineError for `error`; or, if that must stop the job, add the place to it."""
    if isinstance(error, CancelledError):
        return
    where = f"video {place.video}, frame {place.name_frame(position)}"
    if isinstance(error, DataError | NotFiniteError):
        error_type = EngineDataError if isinstance(error, DataError) else EngineError
        located = error_type(f"{where}: {error}")
    elif isinstance(error, VsodpipeError):
        error.args = (f"{where}: {error}",)
        return
    elif _DEVICE_FAULT.search(f"{type(error).__name__} {error}"):
        error.add_note(f"at {where}")
        return
    else:
        if environment.DEBUG.read():
            traceback.print_exception(error)
        line = own_code.locate_error(error)
        located = EngineError(
            f"{where}: the flow engine has raised {type(error).__name__}: {error} "
            f"({f'{line}; ' if line else ''}VSODPIPE_DEBUG=1 shows the traceback)."
        )
    located.video = place.video
    located.reason = str(located)
    raise located from error
