"""Saliency maps of any video, computing the flow on the fly, and what is drawn from them.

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
from typing import Any

from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.folders import MAPS_RECORD
from vsodpipe.errors import UsageError
from vsodpipe.flows import video as flow_video
from vsodpipe.flows.formats import JPEG_QUALITY
from vsodpipe.io import derived
from vsodpipe.io import images as io_images
from vsodpipe.io.files import near, remove
from vsodpipe.io.memory import Image
from vsodpipe.predict.inference import video_pass as one_pass
from vsodpipe.predict.inference.tracking_state import Relay
from vsodpipe.predict.inputs import scene, scene_check
from vsodpipe.predict.inputs import video_source as film
from vsodpipe.predict.options import PredictOptions
from vsodpipe.predict.outputs import overlay
from vsodpipe.predict.outputs.exports import ENDINGS, MARK, Draw, Export
from vsodpipe.predict.predictor import Predictor
from vsodpipe.runtime.background import run_behind
from vsodpipe.runtime.progress import Reporter

IN_FLIGHT, IN_FLIGHT_BYTES = 4, 2**28
"""What may wait to be written while the network goes on: so many frames, more if they are small."""
FLOW = ".flow"
"""Folder in unfinished maps: flow pictures for the overlay, should the run be interrupted."""
HANDOVERS = ".handovers"
"""Likewise: what the latest clips handed over."""


def jobs(
    videos: Sequence[VideoFiles],
    networks: Mapping[str, Predictor],
    forms: Sequence[str],
    options: PredictOptions,
) -> list["VideoJob"]:
    """Return the job of each video; its results go next to it, or to the folder `options.out`.

    `forms` are keys of `exports.ENDINGS`. Raises UsageError for a video of a data set without
    `out`, and if two videos get the same paths.
    """
    by_path: dict[Path, VideoFiles] = {}
    for video in videos:
        base = near(options.out / video.name if options.out is not None else _beside(video))
        if base in by_path:
            first = by_path[base]
            raise UsageError(
                f"{video.file or video.name} and {first.file or first.name} would write to the "
                f"same folder {base}_maps. Use --out FOLDER."
            )
        by_path[base] = video
    return [VideoJob(video, base, networks, forms, options) for base, video in by_path.items()]


def _beside(video: VideoFiles) -> Path:
    """Return the path of a video's results without their suffix."""
    if video.file is not None:
        return video.file.with_name(video.file.stem)
    folder = video.frames[0].img.parent
    if video.flow_base != folder.with_name(f"{folder.name}_FLOW"):
        raise UsageError(
            f"{video.name}: is part of a data set. Choose a folder for its maps with --out."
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
        self.video, self.networks, self.options = video, networks, options
        endings = {label: f"-{label}" if len(networks) > 1 else "" for label in networks}
        self.folders = {
            label: base.with_name(f"{base.name}_maps{ending}") for label, ending in endings.items()
        }
        source = flow_video.source(video)
        self.records = {
            label: derived.Record("vsodpipe predict", _settings(network), source)
            for label, network in networks.items()
        }
        for label, network in networks.items():
            if pretrained := network.pretrained_weights:
                self.records[label].made["pretrained_weights"] = pretrained
        self.exports: list[Export] = []
        for form in forms:
            groups = {"": tuple(networks)}
            if form != "overlay":  # which shows all networks
                groups = {endings[label]: (label,) for label in networks}
            for ending, labels in groups.items():
                path = base.with_name(f"{base.name}{ending}{ENDINGS[form]}")
                self.exports.append(Export(form, path, labels, self._mark(labels)))

    def _mark(self, labels: Sequence[str]) -> str:
        records = [self.records[label] for label in labels]
        made_from = [[record.settings, record.inputs] for record in records]
        about = [list(labels), made_from, self.options.audio, self.options.fps]
        return MARK + hashlib.sha256(json.dumps(about, sort_keys=True).encode()).hexdigest()[:16]

    def check(self) -> None:
        """Raise DataError if other files are in the way, or results of other networks."""
        for label, record in self.records.items():
            derived.keeps(self._note(label), record, **self._rules(label))
        self._missing_exports()

    def run(self, reporter: Reporter) -> dict[str, Any]:
        """Write what is missing; return the result as plain JSON.

        Raises DataError for videos that cannot be decoded or are too short for flow.
        """
        video = self.video
        inputs = partial(flow_video.source, video)
        with ExitStack() as stack:
            drafts = {}
            for label in sorted(self.folders):  # two processes lock them in the same order
                rules = {**self._rules(label), "say": reporter.say, "resume": True}
                if label in self._outdated:
                    rules["anew"] = True
                    reporter.say(f"{self.folders[label]}: recreating it, {scene.OUTDATED}.")
                draft = derived.draft(self._note(label), self.records[label], inputs, **rules)
                drafts[label] = stack.enter_context(draft)
            exports = self._missing_exports()
            if not exports and not any(drafts.values()):
                return self._result(_count(next(iter(self.folders.values()))), computed=False)
            source = film.of_files(video, self.options.fps)
            draws = {
                export: stack.enter_context(export.writer(source, self.options.audio, reporter))
                for export in exports
            }
            count = self._write(source, drafts, draws, reporter)
            for record in self.records.values():
                record.made["frames"] = count
        return self._result(count, computed=True)

    def _result(self, frames: int, *, computed: bool) -> dict[str, Any]:
        files = {export.form: str(export.path) for export in self.exports}
        return {
            "video": self.video.name,
            "frames": frames,
            "computed": computed,
            "maps": {label: str(folder) for label, folder in self.folders.items()},
            "guessed_frames": {label: self._guessed_frames(label) for label in self.folders},
            "overlay": files.get("overlay"),
            "files": [str(export.path) for export in self.exports],
        }

    def _note(self, label: str) -> Path:
        return self.folders[label] / MAPS_RECORD

    def _rules(self, label: str) -> dict[str, Any]:
        """Return the rules of `derived.keeps` for the maps of a network."""
        folder = self.folders[label]
        return {
            "force": self.options.force,
            "chosen": self.options.out is not None,
            "is_whole": lambda record: _count(folder) == record.made.get("frames"),
        }

    def _missing_exports(self) -> list[Export]:
        return [
            export
            for export in self.exports
            if not export.is_there(self.options.force) or self._outdated & set(export.labels)
        ]

    @cached_property
    def _outdated(self) -> set[str]:
        """The networks whose existing maps were misled by the bars or repeats of this video."""
        labels = {
            label
            for label, network in self.networks.items()
            if network.flow and scene.is_unchecked(self._note(label))
        }

        def images() -> Iterator[Image]:
            return (frame.img for frame in film.of_files(self.video).frames())

        return labels if labels and scene.has_bars_or_repeats(images) else set()

    def _guessed_frames(self, label: str) -> list[list[str]]:
        """Return first and last frame of each range in which the finished maps are guesses."""
        record = derived.read(self._note(label))
        findings = record.made.get(scene_check.METADATA) if record else None
        return list(findings.get("guessed_frames", [])) if isinstance(findings, dict) else []

    def _write(
        self,
        source: film.Film,
        drafts: Mapping[str, Path | None],
        draws: Mapping[Export, Draw],
        reporter: Reporter,
    ) -> int:
        """Write the frames of all results; return their number."""
        missing = {n: draft for n in self.networks if (draft := drafts[n]) is not None}
        flows = [network.flow for network in self.networks.values() if network.flow]
        has_panel = bool(flows) and any(export.form == "overlay" for export in draws)
        store = next(iter(missing.values())) / FLOW if missing and has_panel else None
        finished = min((_finished(draft, source) for draft in missing.values()), default=0)
        if store is not None:
            store.mkdir(exist_ok=True)
            finished = min(finished, _finished(store, source, "jpg"))

        def put(frame: one_pass.PredictedFrame) -> None:
            name, maps = source.name(frame.number), {}
            predicted = dict(zip(missing, frame.maps, strict=False))
            for label, network in self.networks.items():
                file = missing.get(label, self.folders[label]) / f"{name}.png"
                if label in predicted:
                    maps[label] = network.finished(frame, 0, frame.number, predicted[label])
                    file.write_bytes(io_images.encode_png(maps[label]))
                elif draws:
                    maps[label] = io_images.read_map(file)
            if store is not None:
                file = store / f"{name}.jpg"
                if frame.flow is not None:
                    picture = overlay.flow_panel(frame.flow)
                    file.write_bytes(io_images.encode_jpeg(picture, JPEG_QUALITY))
                frame = replace(frame, flow=io_images.read_image(file))
            for export, draw in draws.items():
                draw(frame, [maps[label] for label in export.labels])
            counter.advance()

        count = 0
        networks = [network for label, network in self.networks.items() if label in missing]
        panel = flows[0] if has_panel else None
        relays = [Relay(draft / HANDOVERS) for draft in missing.values()]
        logs = [
            scene_check.SceneLog(
                label if len(self.networks) > 1 else "",
                self.records[label].made,
                partial(_read_map, draft, source),
            )
            for label, draft in missing.items()
        ]
        finished = max(0, finished - 1)  # the last file of a killed run may be incomplete
        frames = one_pass.predict(source, networks, reporter, panel, finished, relays, logs)
        title = f"predict {source.video.name}"
        with ExitStack() as stack:
            stack.enter_context(closing(frames))
            counter = stack.enter_context(reporter.task(title, source.length, "frame"))
            first = next(frames)
            waiting = max(IN_FLIGHT, IN_FLIGHT_BYTES // (3 * first.img.nbytes))
            run = stack.enter_context(run_behind(1, waiting))
            for frame in chain((first,), frames):
                if not count and frame.number:
                    reporter.say(f"{source.video.name}: continuing at frame {frame.number}")
                    for number, (time, img) in enumerate(islice(source.frames(), frame.number)):
                        run(partial(put, one_pass.PredictedFrame(number, time, img, (), None)))
                run(partial(put, frame))
                count = frame.number + 1
        for draft in missing.values():
            remove(draft / FLOW)
            remove(draft / HANDOVERS)
        return count


def _settings(network: Predictor) -> dict[str, Any]:
    """Return everything but the video that affects the maps."""
    kind = network.flow.fingerprint if network.flow else None
    return {**network.settings, "flow_kind": kind}


def _read_map(folder: Path, source: film.Film, frame: int) -> Image:
    return io_images.read_map(folder / f"{source.name(frame)}.png")


def _count(folder: Path) -> int:
    return sum(1 for _ in folder.glob("*.png"))


def _finished(folder: Path, source: film.Film, suffix: str = "png") -> int:
    """Return how many of the first frames have a file in `folder`, without a gap."""
    names = {file.stem for file in folder.glob(f"*.{suffix}")}
    return next((n for n in range(len(names)) if source.name(n) not in names), len(names))
