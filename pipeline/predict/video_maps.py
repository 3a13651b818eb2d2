"""Saliency maps of any video, computing the flow on the fly, and what is rendered from them.

    NAME_maps/00000.png ...      the maps; with several networks, NAME_maps-LABEL for each
    NAME.vsod.mp4                overlay: frame, flow and maps side by side
    NAME.tint.vsod.mp4 ...       see `exports`

Results appear only when complete. An interrupted run continues with the frames that have no map.
"""

import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import cached_property, partial
from itertools import chain, islice
from pathlib import Path
from typing import Any, NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.errors import UsageError
from vsodpipe.flows.compute import video_plan as flow_video
from vsodpipe.flows.flow_options import JPEG_QUALITY
from vsodpipe.io import derived
from vsodpipe.io import images as io_images
from vsodpipe.io.files import make_relative, remove, shorten_path
from vsodpipe.io.image_arrays import Image
from vsodpipe.io.set_aside import FileKeeper
from vsodpipe.predict.inference import video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask, PredictedFrame
from vsodpipe.predict.inference.tracking_state import StateRelay
from vsodpipe.predict.inputs import scene, scene_check, video_source
from vsodpipe.predict.manifest_maps import CRF_BYTES_PER_PIXEL
from vsodpipe.predict.options import PredictOptions
from vsodpipe.predict.outputs import overlay
from vsodpipe.predict.outputs.exports import SIGNATURE_PREFIX, SUFFIXES, Export, WriteFrame
from vsodpipe.predict.predictor import Predictor
from vsodpipe.runtime.background import write_in_order
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.map_records import MapSettings, get_details

MIN_QUEUED_FRAMES = 4
"""Frames that may wait to be written while inference goes on, however large they are."""
MAX_QUEUED_BYTES = 2**28
"""Memory up to which more frames may wait."""


class _EncodedFrame(NamedTuple):
    """A frame that is ready to be written."""

    frame: PredictedFrame
    maps: dict[str, Image]
    """Its saliency maps in 8 bits, by network."""
    files: dict[Path, bytes]


def make_jobs(
    videos: Sequence[VideoFiles],
    networks: Mapping[str, Predictor],
    forms: Sequence[str],
    options: PredictOptions,
) -> list[VideoJob]:
    """Return the job of each video; its results go next to it, or to the folder `options.out`.

    `forms` are keys of `exports.SUFFIXES`. Raises UsageError for a video of a dataset without
    `out`, and if two videos get the same paths.
    """
    by_path: dict[Path, VideoFiles] = {}
    for video in videos:
        base = shorten_path(
            options.out / video.name if options.out is not None else _path_beside(video)
        )
        if base in by_path:
            first = by_path[base]
            raise UsageError(
                f"{video.file or video.name} and {first.file or first.name} would write to the "
                f"same folder {base}_maps. Use --out FOLDER."
            )
        by_path[base] = video
    return [VideoJob(video, base, networks, forms, options) for base, video in by_path.items()]


def _path_beside(video: VideoFiles) -> Path:
    """Return the path of a video's results without their suffix."""
    if video.file is not None:
        return video.file.with_name(video.file.stem)
    if video.pattern and video.flow_base.name == f"{video.name}_FLOW":
        return video.flow_base.with_name(video.name)
    folder = video.frames[0].img.parent
    if video.flow_base != folder.with_name(f"{folder.name}_FLOW"):
        raise UsageError(
            f"{video.name}: is part of a dataset. Choose a folder for its maps with --out."
        )
    return folder


class VideoJob:
    """All results of one video."""

    def __init__(
        self,
        video: VideoFiles,
        base: Path,
        networks: Mapping[str, Predictor],
        forms: Sequence[str],
        options: PredictOptions,
    ) -> None:
        self.video = video
        self.networks = networks
        self.options = options
        suffixes = {label: f"-{label}" if len(networks) > 1 else "" for label in networks}
        self.folders = {
            label: base.with_name(f"{base.name}_maps{suffix}") for label, suffix in suffixes.items()
        }
        source = flow_video.hash_sources(video)
        self.records = {
            label: derived.Record("vsodpipe predict", _collect_settings(network), source)
            for label, network in networks.items()
        }
        for label, network in networks.items():
            details = get_details(self.records[label])
            details["checkpoint"] = make_relative(network.saved.file, self.folders[label])
            if network.pretrained_weights:
                details["pretrained_weights"] = network.pretrained_weights
        self.exports: list[Export] = []
        for form in forms:
            groups = {"": tuple(networks)}
            if form != "overlay":  # which shows all networks
                groups = {suffixes[label]: (label,) for label in networks}
            for suffix, labels in groups.items():
                path = base.with_name(f"{base.name}{suffix}{SUFFIXES[form]}")
                self.exports.append(Export(form, path, labels, self._sign(labels)))

    def _sign(self, labels: Sequence[str]) -> str:
        records = [self.records[label] for label in labels]
        made_from = [[record.settings, record.inputs] for record in records]
        provenance = [list(labels), made_from, self.options.audio, self.options.fps]
        digest = hashlib.sha256(json.dumps(provenance, sort_keys=True).encode()).hexdigest()
        return SIGNATURE_PREFIX + digest[:16]

    def check(self) -> None:
        """Raise DataError if other files are in the way, or results of other networks."""
        for label, record in self.records.items():
            derived.can_reuse_result(self._metadata_file(label), record, **self._reuse_rules(label))
        self._list_missing_exports()

    def run(self, reporter: Reporter) -> dict[str, Any]:
        """Write what is missing; return the result as plain JSON.

        Raises DataError for videos that cannot be decoded or are too short for flow.
        """
        with ExitStack() as stack:
            drafts = self._open_drafts(stack, reporter)
            exports = self._list_missing_exports()
            if not exports and not drafts:
                finished = derived.read_record(self._metadata_file(next(iter(self.folders))))
                assert finished is not None
                return self._summarise(get_details(finished)["frames"], computed=False)
            source = video_source.open_video(self.video, self.options.fps)
            writers = {
                export: stack.enter_context(
                    export.open_writer(source, self.options.audio, reporter)
                )
                for export in exports
            }
            count = self._write_frames(source, drafts, writers, reporter)
            for record in self.records.values():
                get_details(record)["frames"] = count
        return self._summarise(count, computed=True)

    def _open_drafts(self, stack: ExitStack, reporter: Reporter) -> dict[str, Path]:
        """Return a folder to fill for each network whose saliency maps are missing.

        The folders are locked until `stack` closes, and then get their final names.
        """
        inputs = partial(flow_video.hash_sources, self.video)
        drafts = {}
        for label in sorted(self.folders):  # two processes lock them in the same order
            rules = {**self._reuse_rules(label), "say": reporter.say, "resume": True}
            rules["keeper"] = stack.enter_context(FileKeeper(self.folders[label], reporter))
            if label in self._outdated:
                rules["anew"] = True
                reporter.say(f"{self.folders[label]}: recreating it, {scene.OUTDATED}.")
            draft = derived.build_result(
                self._metadata_file(label), self.records[label], inputs, **rules
            )
            folder = stack.enter_context(draft)
            if folder is not None:
                drafts[label] = folder
        return {label: drafts[label] for label in self.networks if label in drafts}

    def _summarise(self, frames: int, *, computed: bool) -> dict[str, Any]:
        files = {export.form: str(export.path) for export in self.exports}
        return {
            "video": self.video.name,
            "frames": frames,
            "computed": computed,
            "maps": {label: str(folder) for label, folder in self.folders.items()},
            "guessed_frames": {label: self._read_guessed_frames(label) for label in self.folders},
            "overlay": files.get("overlay"),
            "files": [str(export.path) for export in self.exports],
        }

    def _metadata_file(self, label: str) -> Path:
        return self.folders[label] / record_files.MAPS

    def _reuse_rules(self, label: str) -> dict[str, Any]:
        """Return the rules of `derived.can_reuse_result` for the maps of a network."""
        folder = self.folders[label]
        return {
            "force": self.options.force,
            "chosen": self.options.out is not None,
            "is_whole": lambda record: self._has_all_maps(folder, record),
        }

    def _has_all_maps(self, folder: Path, record: derived.Record) -> bool:
        count = get_details(record).get("frames")
        if not isinstance(count, int):
            return False
        names = [frame.name for frame in self.video.frames] or (f"{n:05d}" for n in range(count))
        return {file.stem for file in folder.glob("*.png")}.issuperset(names)

    def _list_missing_exports(self) -> list[Export]:
        return [
            export
            for export in self.exports
            if not export.is_up_to_date(self.options.force) or self._outdated & set(export.labels)
        ]

    @cached_property
    def _outdated(self) -> set[str]:
        """The networks whose existing maps were misled by the bars or repeats of this video."""
        labels = {
            label
            for label, network in self.networks.items()
            if network.flow and scene.is_unchecked(self._metadata_file(label))
        }

        def read_images() -> Iterator[Image]:
            return (frame.img for frame in video_source.open_video(self.video).frames())

        return labels if labels and scene.has_bars_or_repeats(read_images) else set()

    def _read_guessed_frames(self, label: str) -> list[list[str]]:
        """Return first and last frame of each range in which the finished maps are guesses."""
        record = derived.read_record(self._metadata_file(label))
        findings = get_details(record).get("scene") if record else None
        return list(findings.get("guessed_frames", [])) if isinstance(findings, dict) else []

    def _write_frames(
        self,
        source: video_source.VideoSource,
        drafts: Mapping[str, Path],
        writers: Mapping[Export, WriteFrame],
        reporter: Reporter,
    ) -> int:
        """Write the frames of all results; return their number.

        `drafts` has the unfinished folder of each network whose saliency maps are missing.
        """
        overlay_flow = None
        if any(export.form == "overlay" for export in writers):
            overlay_flow = next((each.flow for each in self.networks.values() if each.flow), None)
        flow_folder = None
        finished = min((_count_finished(draft, source) for draft in drafts.values()), default=0)
        if drafts and overlay_flow:
            flow_folder = next(iter(drafts.values())) / record_files.OVERLAY_FLOW_FOLDER
            flow_folder.mkdir(exist_ok=True)
            finished = min(finished, _count_finished(flow_folder, source, "jpg"))
        finished = max(0, finished - 1)  # the last file of a killed run may be incomplete

        def encode(frame: PredictedFrame) -> _EncodedFrame:
            name = source.frame_name(frame.number)
            encoded = self._encode_maps(frame, name, drafts, reads_others=bool(writers))
            if flow_folder is not None:
                encoded = _encode_flow(encoded, flow_folder / f"{name}.jpg")
            _add_to_exports(encoded, writers, in_order=False)
            return encoded

        def write(encoded: _EncodedFrame) -> None:
            for file, data in encoded.files.items():
                file.write_bytes(data)
            _add_to_exports(encoded, writers, in_order=True)
            counter.advance()

        tasks = [self._make_task(label, draft, source) for label, draft in drafts.items()]
        frames = video_pass.predict_video(source, tasks, reporter, overlay_flow, finished)
        title = f"predict {source.video.name}"
        with closing(frames), reporter.task(title, source.length, "frame") as counter:
            first = next(frames)
            queued = max(MIN_QUEUED_FRAMES, MAX_QUEUED_BYTES // (3 * first.img.nbytes))
            if first.number:
                reporter.say(f"{source.video.name}: continuing at frame {first.number}")
            skipped = (
                PredictedFrame(number, time, img, (), None)
                for number, (time, img) in enumerate(islice(source.frames(), first.number))
            )
            # One thread writes the files in order, so that a kill leaves at most one incomplete.
            with write_in_order(encode, write, self._choose_threads(first.img), queued) as submit:
                for frame in chain(skipped if first.number else (), (first,), frames):
                    submit(frame)
        for draft in drafts.values():
            remove(draft / record_files.OVERLAY_FLOW_FOLDER)
            remove(draft / record_files.TRACKING_FOLDER)
        return frame.number + 1

    def _make_task(self, label: str, draft: Path, source: video_source.VideoSource) -> NetworkTask:
        log = scene_check.SceneLog(
            label=label if len(self.networks) > 1 else "",
            metadata=get_details(self.records[label]),
            read_map=partial(_read_map, draft, source),
        )
        network = self.networks[label]
        return NetworkTask(
            network, network.flow, StateRelay(draft / record_files.TRACKING_FOLDER), log
        )

    def _choose_threads(self, img: Image) -> int:
        """Return how many threads refine and encode frames like `img`."""
        has_crf = any(network.crf for network in self.networks.values())
        pixel_bytes = CRF_BYTES_PER_PIXEL if has_crf else THREAD_BYTES_PER_PIXEL
        return choose_threads(pixel_bytes * img.shape[0] * img.shape[1])

    def _encode_maps(
        self, frame: PredictedFrame, name: str, drafts: Mapping[str, Path], reads_others: bool
    ) -> _EncodedFrame:
        """Return a `frame` with its new saliency maps.

        With `reads_others`, it also gets those that an earlier run has written.
        """
        predicted = dict(zip(drafts, frame.maps, strict=False))  # none in a skipped frame
        maps = {}
        files = {}
        for label, network in self.networks.items():
            file = drafts.get(label, self.folders[label]) / f"{name}.png"
            if label in predicted:
                maps[label] = network.finished(frame, 0, frame.number, predicted[label])
                files[file] = io_images.encode_png(maps[label])
            elif reads_others:
                maps[label] = io_images.read_map(file)
        return _EncodedFrame(frame, maps, files)


def _encode_flow(encoded: _EncodedFrame, file: Path) -> _EncodedFrame:
    """Return a frame with its flow image as the `file` has it, which may be of an earlier run."""
    frame, maps, files = encoded
    if frame.flow is None:
        return _EncodedFrame(replace(frame, flow=io_images.read_image(file)), maps, files)
    data = io_images.encode_jpeg(overlay.to_flow_image(frame.flow), JPEG_QUALITY)
    frame = replace(frame, flow=io_images.decode_image(file, data))
    return _EncodedFrame(frame, maps, {**files, file: data})


def _add_to_exports(
    encoded: _EncodedFrame, writers: Mapping[Export, WriteFrame], *, in_order: bool
) -> None:
    """Add a frame to those exports that need their frames `in_order`, or else to the others."""
    for export, write_frame in writers.items():
        if export.needs_order == in_order:
            write_frame(encoded.frame, [encoded.maps[label] for label in export.labels])


def _collect_settings(network: Predictor) -> MapSettings:
    """Return everything but the video that affects the maps."""
    kind = network.flow.fingerprint if network.flow else None
    return {**network.settings, "flow_kind": kind}


def _read_map(folder: Path, source: video_source.VideoSource, frame: int) -> Image:
    return io_images.read_map(folder / f"{source.frame_name(frame)}.png")


def _count_finished(folder: Path, source: video_source.VideoSource, suffix: str = "png") -> int:
    """Return how many of the first frames have a file in `folder`, without a gap."""
    names = {file.stem for file in folder.glob(f"*.{suffix}")}
    return next((n for n in range(len(names)) if source.frame_name(n) not in names), len(names))
