"""A user who types commands and follows their advice, and the model of what should result."""

import json
import os
import shlex
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from sequences import compare, files, footage, model, shell
from sequences.model import NATIVE, Dataset, Manifest, Model, require
from sequences.shell import Result, Words
from vsodpipe.manifest.schema import Split
from vsodpipe.manifest.source import read_manifest
from vsodpipe.resolve.names import open_source
from vsodpipe.store.reader import Store

MAX_STEPS = 6
"""Pieces of advice after which the user has to be where they wanted."""
DEFAULT_SIZE = (384, 384)
NETWORK_COMMANDS = ("train", "predict")
"""Commands whose networks take minutes. A tiny one is trained in their place, once a sequence."""
UNCHECKED = ("store", "test", "predict", "report", "update")
"""Commands that only have to work; `eval` checks the saliency maps of `test`."""
RUN = "runs/tiny"


class Player:
    """Runs commands in the working folder. Each method raises Fault for a wrong result."""

    def __init__(self) -> None:
        self.model = Model()
        self.log: list[str] = []
        self._evaluated = Dataset("", None, {})
        self._trained_manifest = ""

    def play(self, *words: object) -> None:
        """Type a command, and then each `Next:` command."""
        command = tuple(map(str, words))
        result = self._insist(command)
        if result.value is None:
            return
        wanted = self._list_training_data(command, result)
        for better in result.list_better_seeds():
            again = self._insist(better)
            is_same = again.value == result.value
            require(is_same, "advice forgets options", f"{shlex.join(better)} writes {again.value}")
            wanted = self._list_training_data(better, again)
        self._follow_next(result, wanted)

    def force_over_whole(self, part: str, whole: str) -> None:
        """Try to pack a selection into the store of its whole dataset."""
        command = ("pack", part, "--out", whole, "--force")
        self.log.append(f"vsodpipe {shlex.join(command)}")
        result = shell.run_command(command)
        require(result.value is None, "a part replaces the whole", result.text)

    def _follow_next(self, result: Result, wanted: set[tuple[str, str]] | None) -> None:
        followed: list[object] = []
        while commands := result.list_next():
            for command in commands:
                step = command, [dataset.preset for dataset in self.model.folders.values()]
                require(step not in followed, "advice goes in a circle", shlex.join(command))
                followed.append(step)
                if command[0] in NETWORK_COMMANDS:
                    self._check_training_data(command, wanted)
                    self._run_network(command)
                    return
                result = self._insist(command)
                if result.value is None:  # an error that needs a decision of the user
                    return

    def _run_network(self, command: Words) -> None:
        """Train the tiny network, or predict with it, and follow the advice to the report."""
        if command[0] == "train" and not os.path.exists(RUN):
            command = (*shell.TRAIN, *command[2:], "--run", RUN)
        elif command[0] == "predict" and os.path.exists(RUN):
            shutil.rmtree("maps", ignore_errors=True)
            command = (*command, "--checkpoint", RUN, "--network", shell.TRAIN[1], "--no-overlay")
        else:
            return
        result = self._insist(command)
        require(result.value is not None, "advice does not run", result.error)
        self._follow_next(result, None)

    def _insist(self, command: Words, depth: int = 0) -> Result:
        """Run a command, and after each error its remedy. No error may come twice."""
        if command[0] == "update":  # the model follows each of its commands
            plan = shell.run_command((*command, "--dry-run"), codes=(0,)).value["commands"]
            for line in plan:
                if (result := self._insist(tuple(shlex.split(line)[1:]), depth)).value is None:
                    return result
        errors: list[str] = []
        while (result := self._run(command)).value is None:
            require(result.error not in errors, "advice goes in a circle", result.error)
            errors.append(result.error)
            require(len(errors) + depth < MAX_STEPS, "advice has no end", result.error)
            if remedies := result.list_remedies():
                if any(self._insist(remedy, depth + 1).value is None for remedy in remedies):
                    break
            elif "--force" in result.error and "--force" not in command:
                command = (*command, "--force")
            elif "--skip-bad" in result.error and "--skip-bad" not in command:
                command = (*command, "--skip-bad")
            else:
                break
        return result

    def _run(self, command: Words) -> Result:
        self.log.append(f"vsodpipe {shlex.join(command)}")
        options = shell.parse_options(command)
        result = shell.run_command(command)
        self.log += [f"    {line}" for line in result.text.splitlines()]
        if "--skip-bad" in command:
            require("dangling" not in result.error, "bad video not skipped", result.error)
        self._read_flow_files()
        if result.value is not None and command[0] not in UNCHECKED:
            getattr(self, f"_check_{command[0]}")(command, options, result)
        return result

    def _read_flow_files(self) -> None:
        """Note the flow of the folders, which also `pack` and a command that fails may write."""
        for path, dataset in self.model.folders.items():
            self.model.folders[path] = replace(dataset, preset=files.read_preset(path))

    def _resolve(self, name: str, data: object = None) -> list[Dataset]:
        """Return the datasets that a command gets for `name`."""
        root = os.path.relpath(str(data or "datasets"))
        name = os.path.relpath(name)
        in_root = self._list_root(root)
        if group := [d for d in in_root if name in (d.name, d.name.lower().partition("_")[0])]:
            return group
        for file in (name, f"manifests/{name}.json"):
            if file in self.model.manifests:
                return list(self.model.manifests[file].datasets)
        if name in self.model.folders:
            return [self.model.folders[name]]
        require(name in self.model.stores, "unknown data", name)
        return [self.model.stores[name]]

    def _list_root(self, root: str) -> list[Dataset]:
        """Return the datasets of a data root. Stores of its folders and of their parts are none."""
        folders = [d for path, d in self.model.folders.items() if Path(path).parent == Path(root)]
        stores = [d for path, d in self.model.stores.items() if path == f"{root}/clips.zarr"]
        return folders if f"{root}/clips" in self.model.folders else [*folders, *stores]

    def _list_training_data(self, command: Words, result: Result) -> set[tuple[str, str]] | None:
        """Return the videos that a training after `command` is to use; None if it is open."""
        options = shell.parse_options(command)
        if command[0] == "manifest" and options["name"]:
            (written,) = result.value.values()
            return _name_training_videos(self.model.manifests[os.path.relpath(written[0])].datasets)
        if command[0] == "pack" and options["name"].startswith("manifests/"):
            return _name_training_videos(self._resolve(options["name"]))
        return None

    def _check_training_data(self, command: Words, wanted: set[tuple[str, str]] | None) -> None:
        self.log.append(f"(vsodpipe {shlex.join(command)})")
        options = shell.parse_options(command)
        if command[0] != "train":
            return
        splits = open_source(options["manifest"]).manifest.datasets
        training = [split for split in splits if split.split in ("train", None)]
        require(all(split.flow for split in training), "advice trains without flow", str(command))
        videos = {(split.dataset, video.name) for split in training for video in split.videos}
        if wanted is not None:
            detail = f"{options['manifest']} has {sorted(videos)}, not {sorted(wanted)}"
            require(videos <= wanted, "advice forgets options", detail)

    def _check_train(self, command: Words, options: dict[str, Any], result: Result) -> None:
        self._trained_manifest = options["manifest"]
        stages = json.loads(Path(RUN, "run.json").read_text())["trained_on"]
        videos = {(name, video) for name, own in stages["train"].items() for video in own}
        wanted = _name_training_videos(self._resolve(options["manifest"]))
        require(videos <= wanted, "videos differ", f"trained on {sorted(videos - wanted)}")

    def _check_flow(self, command: Words, options: dict[str, Any], result: Result) -> None:
        for name in options["names"]:
            for dataset in self._resolve(name, options["data"]):
                videos = {
                    name: video.find_cut() if name in result.value["cuts"] else video
                    for name, video in dataset.videos.items()
                }
                self.model.folders[dataset.folder] = replace(dataset, videos=videos)

    def _check_manifest(self, command: Words, options: dict[str, Any], result: Result) -> None:
        names = options["names"] or ()
        datasets = [d for name in names for d in self._resolve(name, options["data"])]
        datasets = datasets or self._list_root(os.path.relpath(str(options["data"] or "datasets")))
        if options["where"]:
            datasets = [model.select_frames(dataset, options["where"]) for dataset in datasets]
        expected = {dataset.name: dataset for dataset in datasets if dataset.videos}
        for written in result.value.values():
            file = os.path.relpath(written[0])
            splits = read_manifest(Path(file)).manifest.datasets
            if options["hold_out"]:
                parts = self._check_sides(splits, expected, result)
            elif options["sample"]:
                parts = [_keep_listed(expected[split.dataset], split) for split in splits]
                is_sampled = all(len(part.videos) == options["sample"] for part in parts)
                require(is_sampled, "videos differ", file)
            else:
                earlier = self.model.manifests.get(file, Manifest((), ())).datasets
                known = {dataset.name: dataset for dataset in earlier} | expected
                unknown = [split.dataset for split in splits if split.dataset not in known]
                require(not unknown, "a part became a dataset", f"{file} has {unknown}")
                parts = [known[split.dataset] for split in splits]
            for split, part in zip(splits, parts, strict=True):
                compare.compare_split(split, part)
            self.model.manifests[file] = Manifest(tuple(parts), command)

    def _check_sides(
        self, splits: Sequence[Split], expected: dict[str, Dataset], result: Result
    ) -> list[Dataset]:
        """Return the model of each dataset of a hold-out."""
        parts = []
        recordings: dict[str | None, set[int]] = {"train": set(), "val": set()}
        for split in splits:
            stem = split.dataset.rpartition("_")[0]
            if split.dataset in expected and expected[split.dataset].side in ("val", "test"):
                parts.append(expected[split.dataset])
                continue
            whole = expected.get(f"{stem}_train") or expected[stem]
            part = replace(_keep_listed(whole, split), name=split.dataset, side=split.split)
            parts.append(replace(part, is_selection=whole.is_selection))
            recordings[split.split] |= {video.recording for video in part.videos.values()}
        count = sum(len(dataset.videos) for dataset in expected.values())
        require(sum(len(part.videos) for part in parts) == count, "videos differ", "hold-out")
        shared = recordings["train"] & recordings["val"]
        is_whole = all(not dataset.is_selection for dataset in expected.values())
        is_named = result.names("They are split")
        require(not (shared and is_whole) or is_named, "leak", f"recordings {shared} on both sides")
        return parts

    def _check_pack(self, command: Words, options: dict[str, Any], result: Result) -> None:
        if options["dry_run"]:
            return
        values = [result.value] if "path" in result.value else list(result.value.values())
        paths = [os.path.relpath(value["path"]) for value in values]
        if options["name"] == "./clips":
            sources = [self._list_clips(self.model.stores.get(paths[0]), options)]
        else:
            sources = self._resolve(options["name"], options["data"])
        for path, source, value in zip(paths, sources, values, strict=True):
            stored = self.model.stores.get(path)
            if stored is not None and options["name"].startswith("manifests/"):
                is_cut = not stored.is_selection and source.videos.keys() < stored.videos.keys()
                is_whole_store = path == f"{source.folder}.zarr"
                is_selection = self._is_selection(options["name"])
                is_replaced = is_cut and is_whole_store and is_selection
                require(not is_replaced, "a part replaces the whole", path)
            expected = self._expect_store(source, stored, options)
            if expected.preset is None and source.folder and "flow" in Store(path).arrays:
                expected = replace(expected, preset=files.read_preset(source.folder, "FLOW_RAW"))
            self.model.stores[path] = replace(
                compare.compare_store(Store(path), expected, result), folder="", store=path
            )
            if value["manifest"]:
                manifest = Manifest((self.model.stores[path],), command)
                self.model.manifests[os.path.relpath(value["manifest"])] = manifest

    def _is_selection(self, file: str) -> bool:
        return "--name" in self.model.manifests[file].words

    def _list_clips(self, stored: Dataset | None, options: dict[str, Any]) -> Dataset:
        """Return the videos that a store gets from the video files; it knows them by content."""
        packed = {video.recording: name for name, video in self.model.clips.items()}
        before = stored.videos if stored else {}
        known = {old.recording for old in before.values()}
        new = {n: v.find_cut() for n, v in self.model.clips.items() if v.recording not in known}
        videos = {}
        for name, old in before.items():
            videos[name] = model.Video(old.recording, has_cut=old.has_cut).find_cut()
            if old.recording not in packed:  # it was replaced, if a new video has its file
                videos[name] = new.pop(self.model.packed_files[old.recording], videos[name])
        for name, video in new.items():
            names = (name, f"clips-{name}", *(f"clips-{name}-{n}" for n in range(2, 99)))
            videos[next(free for free in names if free not in videos)] = video
        self.model.packed_files |= packed
        name = Path(options["out"] or "clips").stem
        return Dataset(name, None, videos)

    def _expect_store(
        self, source: Dataset, stored: Dataset | None, options: dict[str, Any]
    ) -> Dataset:
        """Return what a store must have: the options, else its own settings, else the source's."""
        size = stored.size if stored else source.size if source.store else DEFAULT_SIZE
        if options["size"] == "native":
            size = source.size
        elif options["size"]:
            size = tuple(map(int, options["size"].split("x")))
        preset = source.preset
        if source.folder and options["name"].startswith("manifests/"):
            preset = preset and self.model.folders[source.folder].preset
        elif stored is not None and not source.store:
            preset = stored.preset or preset
        if options["engine"]:
            preset = options["preset"] or preset or "medium"
        is_listed = source.store or options["name"].startswith("manifests/")
        stride = options["stride"] or (stored.stride if stored and not is_listed else 1)
        has_vectors = (stored or source).has_vectors
        origin = stored if stored and not is_listed else source
        has_backward_flow = options["direction"] == "both" or origin.has_backward_flow
        return replace(
            source,
            has_backward_flow=has_backward_flow,
            videos={name: video.take_every(stride) for name, video in source.videos.items()},
            preset=preset,
            has_vectors=options["flow"] != "images" if options["flow"] else has_vectors,
            size=size,
            compression=options["compression"] or (stored or source).compression or "raw",
            stride=stride,
            is_selection=source.is_selection or stride > 1,
        )

    def _check_stats(self, command: Words, options: dict[str, Any], result: Result) -> None:
        datasets = self._resolve(command[1], options["data"])
        count = sum(map(model.count_frames, datasets))
        require(result.value["frames"] == count, "frames differ", f"stats: not {count} frames")

    def _check_unpack(self, command: Words, options: dict[str, Any], result: Result) -> None:
        folder = os.path.relpath(result.value["folder"])
        (source,) = self._resolve(options["url"])
        changes = {"store": "", "compression": None, "stride": 1, "has_vectors": False}
        self.model.folders[folder] = replace(
            source, name=Path(folder).name, folder=folder, has_backward_flow=False, **changes
        )
        (split,) = open_source(Path(folder).name, data=Path(folder).parent).manifest.datasets
        compare.compare_split(split, self.model.folders[folder])

    def _check_export(self, command: Words, options: dict[str, Any], result: Result) -> None:
        for dataset in self._resolve(options["names"][0], options["data"]):
            count = model.count_frames(dataset)
            frames = result.value["sets"][dataset.name]["frames"]
            require(frames == count, "frames differ", f"export: {frames}, not {count}")
            if dataset.side == "test":
                self.evaluate(str(options["out"]), dataset)

    def evaluate(self, place: str, dataset: Dataset) -> None:
        """Write a saliency map for each frame of a dataset at `place`, and evaluate them."""
        shutil.rmtree("maps", ignore_errors=True)
        for name, video in dataset.videos.items():
            for frame in video.frames:
                mask = np.roll(footage.render_mask(video, frame), 2, 0)
                files.save_image(Path(f"maps/{dataset.name}/{name}/{name}_{frame:05d}.png"), mask)
        self._evaluated = dataset
        resize = () if dataset.size == NATIVE else ("--resize",)
        self.play("eval", "maps", "--manifest", place, "--workers", 1, *resize)

    def _check_eval(self, command: Words, options: dict[str, Any], result: Result) -> None:
        (method,) = result.value["methods"].values()
        (place,) = options["manifest"] or [self._trained_manifest]
        is_run = command[1] != "maps"
        # a remedy may have written a manifest again
        known = self._resolve(place) if is_run or place in self.model.manifests else ()
        for name, scores in method["datasets"].items():
            dataset = next((dataset for dataset in known if dataset.name == name), self._evaluated)
            frames = scores["total"]["frames"]
            count = model.count_evaluated(dataset)
            require(frames == count, "wrong frames evaluated", f"{frames} frames, not {count}")
            is_marked = bool(scores.get("selections"))
            require(is_marked or not dataset.is_selection, "selection passes for the whole", place)


def _keep_listed(dataset: Dataset, split: Split) -> Dataset:
    names = [video.name for video in split.videos]
    require(set(names) <= dataset.videos.keys(), "videos differ", f"{split.dataset} has {names}")
    return model.keep_videos(dataset, {name: dataset.videos[name] for name in names})


def _name_training_videos(datasets: Sequence[Dataset]) -> set[tuple[str, str]]:
    training = [dataset for dataset in datasets if dataset.side in ("train", None)]
    return {(dataset.name, video) for dataset in training for video in dataset.videos}
