"""The flow that a network needs, computed while a video is read.

The flow images that `vsodpipe flow` has written for the video are read instead.
"""

from collections.abc import Collection, Generator, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from itertools import islice, repeat, tee
from pathlib import Path
from typing import Any, Self

import numpy as np
from numpy.typing import NDArray

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import DataError
from vsodpipe.flows import Engine, Flow, shots
from vsodpipe.flows.colour import flow_to_picture, measure_largest_motion
from vsodpipe.flows.compute import pairs as flow_pairs
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.compute.compute_video import locate_frames
from vsodpipe.flows.engines.resized import skip_upscaling
from vsodpipe.flows.flow_options import JPEG_QUALITY
from vsodpipe.flows.pipeline import finish_ahead
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata
from vsodpipe.io import images as io_images
from vsodpipe.io.image_arrays import Image
from vsodpipe.predict.flow import shot_vectors
from vsodpipe.predict.inputs.video_source import VideoSource
from vsodpipe.runtime.cores import choose_threads
from vsodpipe.runtime.progress import Reporter

MAX_FINISHING_THREADS = 4
"""Threads that finish flow for the networks. A flow image of 1080p takes one up to 0.1 s."""
MIN_MOTION = 1 / 448
"""Motion per frame below which it counts as slow, as a fraction of the frame width."""
MAX_GAP = 8
"""Largest distance between the frames that are compared in slow motion."""
MIN_PROBED_FRAMES = 8
"""Shorter videos keep their gap."""
PROBE_PAIRS = 5
"""Pairs of frames whose flow tells whether the motion is slow."""

FlowInputs = dict[str, NDArray[Any]]
"""The `flow` of a frame; its `flow_backward` and their flags if the network takes these."""


@dataclass(frozen=True)
class LiveFlow:
    """An engine, and what it computes for a network."""

    engine: Engine = field(hash=False)
    options: flow_video.FlowOptions
    is_adaptive: bool = True
    """Whether vectors follow `settings.chooses_own_flow`, and not the training."""
    stops_at_cuts: bool = False
    """Whether the flow of the training had the tail rule at the end of each shot."""
    has_flags: bool = False
    """Whether the network takes `flow_valid` or `flow_backward_valid`."""
    detects_cuts: bool = True

    def describe_output(self, video: VideoFiles) -> flow_video.Output:
        """Return the folder and record of the flow that `vsodpipe flow` would write."""
        return flow_video.list_outputs(video, self.engine.fingerprint, self.options)[0]

    @property
    def record(self) -> FlowMetadata:
        """The settings of this flow, as in flow.json."""
        return self.describe_output(VideoFiles("any", Path("FLOW"))).metadata

    @property
    def fingerprint(self) -> str:
        """What identifies this kind of flow in records."""
        return self.record["fingerprint"]

    @property
    def step(self) -> int:
        """Distance between the frames that a network compares: an adaptive gap, else 1."""
        return 1 if self.options.is_flow_image or not self.is_adaptive else self.options.gap

    def adapt_gap(self, probes: Mapping[int, Image], length: int) -> Self:
        """Return this flow, with a larger gap if the motion in a video is slow.

        `probes` has pairs of frames from its first `length`. Motion below `MIN_MOTION` per frame
        would be hidden by noise. Flow images always have the gap of the training.
        """
        if self.options.is_flow_image or not self.is_adaptive or length < MIN_PROBED_FRAMES:
            return self
        fastest = 0.0
        for number in probes:
            if number + 1 in probes:
                (flow,) = self.engine.clip([probes[number], probes[number + 1]])
                motion = np.hypot(flow[..., 0], flow[..., 1]) / flow.shape[1]
                fastest = max(fastest, float(np.percentile(motion, 98)))
                if fastest >= MIN_MOTION:
                    return self
        gap = min(MAX_GAP, length // 4, round(2 * MIN_MOTION / max(fastest, 1e-6)))
        return replace(self, options=replace(self.options, gap=max(self.options.gap, gap)))


class VideoFlowStream:
    """The flow of one video: flow images as uint8 (H, W, 3), or vectors, (h, w, 2), in pixels.

    Vectors are smaller than the frames if the engine shrinks these.
    """

    def __init__(self, source: VideoSource, flow: LiveFlow, reporter: Reporter) -> None:
        self._source = source
        self._engine = flow.engine
        self._options = flow.options
        self._threads = 0 if source.is_stream else min(choose_threads(), MAX_FINISHING_THREADS)
        self._folder: Path | None = None
        self._has_backward = flow.options.direction == "both"
        self._stops_at_cuts = flow.stops_at_cuts
        self._has_flags = flow.has_flags
        self._detects_cuts = flow.detects_cuts
        video = source.video
        if flow.options.is_flow_image and not self._has_backward and (video.file or video.frames):
            output = flow.describe_output(video)
            record = flow_record.read_metadata(output.folder, output.shared_video_name)
            if record is not None and record["fingerprint"] == output.metadata["fingerprint"]:
                is_whole = flow_video.is_done(video, output)
                self._folder = output.folder if is_whole and source.is_original() else None
        # Flow images stop at cuts as those of the training did. A camera's frames cannot wait for
        # the later ones that show a cut.
        splits_images = flow.stops_at_cuts and flow.detects_cuts and not source.is_stream
        if splits_images and self._folder is not None and flow_record.read_cuts(video).frames:
            self._folder = None  # these files cross the cuts
        splits_images &= self._folder is None and not self._has_backward
        self._is_by_shot = splits_images if flow.options.is_flow_image else not flow.is_adaptive
        """Whether it has the flow of a sample, which ends with each shot."""
        self._context = 0
        """The frames on either side of a pair in which cuts matter."""
        if self._is_by_shot or flow.has_flags:
            self._context = flow.options.gap + shots.CUT_CONTEXT
        self.lead_in = max(self._context, flow.options.gap * self._has_backward)
        """How many of the frames before it the flow of a frame needs."""
        self._max_motion = 0.0
        """The largest motion of the video in pixels, for the colour rule `video`."""
        if flow.options.colour == "video" and self._folder is None:
            with (
                reporter.task(f"measure {video.name}", source.length, "frame") as counter,
                source.decode_ahead(source.frames()) as frames,
            ):
                launched = self._launch_flows(frame.img for frame in frames)
                for motion in finish_ahead(_measure_motion, launched, self._threads):
                    self._max_motion = max(self._max_motion, motion)
                    counter.advance()

    def stream(self, images: Iterable[Image], start: int = 0) -> Generator[FlowInputs]:
        """Yield the flow of the frames from number `start` on; `images` are read as needed."""
        options = self._options
        flags: Iterable[FlowInputs] = repeat({})
        if self._is_by_shot or self._has_flags:
            by_shot = shots.number_shots(images) if self._detects_cuts else zip(repeat(0), images)
            numbered, for_flags = tee(by_shot)
            flags = shot_vectors.flag_measured((shot for shot, _ in for_flags), options.gap)
            images = (image for _, image in numbered)
        if self._is_by_shot:
            vectors = shot_vectors.compute_vectors(
                self._engine,
                numbered,
                options,
                self._stops_at_cuts,
                self._check_length,
                self._source.is_stream,
                locate_frames(self._source.video),
            )
            flows = finish_ahead(self._finish_inputs, vectors, self._threads)
        elif self._folder is None:
            flows = finish_ahead(self._make_inputs, self._launch_flows(images), self._threads)
        else:
            frames = (frame for frame in enumerate(images, start))
            flows = finish_ahead(lambda frame: self._read_stored(*frame), frames, self._threads)
        with closing(flows):
            for flow, frame_flags in zip(flows, flags, strict=False):
                yield flow | frame_flags

    def read_by_number(self, numbers: Collection[int]) -> dict[int, tuple[Image, FlowInputs]]:
        """Return some frames of a video of known length, each with its flow."""
        count = self._source.length
        gap = self._options.gap
        if self._folder is not None:
            images = self._source.read_by_number(numbers)
            return {n: (images[n], self._read_stored(n, images[n])) for n in numbers}
        # the flow of the last frames follows the tail rule, so include the end of the video
        parts = {
            n: range(n, n + gap + 1) if n + gap < count else range(max(0, count - 2 * gap), count)
            for n in numbers
        }
        parts = {
            n: range(max(0, part.start - self.lead_in), min(count, part.stop + self._context))
            for n, part in parts.items()
        }
        images = self._source.read_by_number({number for part in parts.values() for number in part})
        pairs = {}
        for number, part in parts.items():
            with closing(self.stream(images[n] for n in part)) as flows:
                (flow,) = islice(flows, number - part.start, number - part.start + 1)
            pairs[number] = images[number], flow
        return pairs

    def _check_length(self, length: int) -> None:
        flow_video.check_length(self._source.video, length, self._options)

    def _launch_flows(self, images: Iterable[Image]) -> Generator[flow_pairs.FrameFlow]:
        options = self._options
        # a network resizes vectors anyway, so leave them as small as they are computed
        engine = self._engine if options.is_flow_image else skip_upscaling(self._engine)
        gap = options.gap
        flows = flow_pairs.compute_frame_flows(
            engine,
            images,
            ("forward",),
            gap,
            options.tail,
            self._check_length,
            locate_frames(self._source.video),
            with_reverse=self._has_backward,
            is_live=self._source.is_stream,
        )
        with closing(flows):
            yield from flow_pairs.add_backward_flow(flows, gap) if self._has_backward else flows

    def _make_inputs(self, motion: flow_pairs.FrameFlow) -> FlowInputs:
        inputs = {"flow": self._to_network_input(motion.flow)}
        if motion.backward is not None:
            inputs["flow_backward"] = self._to_network_input(motion.backward)
        return inputs

    def _finish_inputs(self, vectors: shot_vectors.PendingInputs) -> FlowInputs:
        return {key: self._to_network_input(finish()) for key, finish in vectors.items()}

    def _to_network_input(self, vectors: Flow) -> Image | Flow:
        """Return the form that the network takes.

        JPEG images are encoded and decoded, because networks are trained on such images.
        """
        options = self._options
        if not options.is_flow_image:
            return vectors
        # without motion, any radius gives white
        radius = (self._max_motion or 1.0) if options.colour == "video" else options.parse_radius()
        flow_image = flow_to_picture(vectors, radius, measure_largest_motion(vectors))
        if options.formats[0] == "png":
            return flow_image
        return io_images.decode_image("flow", io_images.encode_jpeg(flow_image, JPEG_QUALITY))

    def _read_stored(self, number: int, image: Image) -> FlowInputs:
        assert self._folder is not None
        path = self._folder / f"{self._source.frame_name(number)}.{self._options.formats[0]}"
        flow_image = io_images.read_image(path)
        if flow_image.shape != image.shape:
            raise DataError(f"{path}: differs in size from its frame. Delete {self._folder}.")
        return {"flow": flow_image}


def _measure_motion(motion: flow_pairs.FrameFlow) -> float:
    return measure_largest_motion(motion.flow)


def choose_probe_frames(length: int) -> Sequence[int]:
    """Return the frames of `LiveFlow.adapt_gap`: pairs from a video of this `length`."""
    starts = {int(number) for number in np.linspace(0, max(0, length - 2), PROBE_PAIRS)}
    return sorted(starts | {number + 1 for number in starts})
