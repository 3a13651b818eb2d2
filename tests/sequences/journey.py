"""One combination of `table.py`: the real commands, from a user's files to the metrics.

Each step types its commands, tells the reference what they do, and compares the two.
"""

import json
import logging
import math
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager, suppress
from dataclasses import replace
from fnmatch import fnmatch
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import numpy as np

import vsodpipe as vp
from sequences import checks, files, footage, probe, reference, seen, shell
from sequences import reference_metrics as metrics
from sequences.checks import Expected, Inference, Sampling
from sequences.model import Video, require
from sequences.table import IMPORTED, IN_DATA_ROOT
from vsodpipe.flows.compute import compute_video
from vsodpipe.runtime import hints, plugins, progress
from vsodpipe.store import hdf5_format
from vsodpipe.store import schema as store_schema

MAIN = "W_train"
OTHER = "X_train"
"""The dataset that a mixture adds."""
WEIGHT = 2
"""That of OTHER in a mixture."""
SHORT = Video(0, frames=tuple(range(7)), size=(30, 50))
"""At none of the sizes here does the centre of a new pixel fall on the edge of an old one."""
BRIEF = replace(SHORT, frames=SHORT.frames[:5])
CUT = Video(2, has_cut=True, size=SHORT.size)
WORLD = {
    MAIN: {
        "cat_cut": CUT,
        "cat_pan": replace(SHORT, recording=1, empty_masks=(4,)),
        "dog_sparse": replace(SHORT, recording=6, size=(42, 70), without_masks=(2, 3, 5)),
        "dog_twin": replace(SHORT, recording=1, brightness=8),
    },
    OTHER: {
        "cat_pan": replace(BRIEF, recording=5),
        "cow_still": replace(BRIEF, recording=4),
        "cow_walk": replace(BRIEF, recording=11),
    },
}
WITH_DUPLICATE = ("--sample", "no duplicates")
"""The selections for which, as for a split, the world has `dog_twin`."""
SEED = 3
"""That of a sample and of a split; with the default, both have other videos."""
HELD_OUT_SHARE = 0.3
INFERENCE_BATCH = 3
ENGINE = Path(__file__).with_name("engine.py")
SERVED_ENGINE = "known"
"""The same engine as a plug-in, since a server takes no files with code."""
NETWORK = Path(probe.__file__)
MASKS = "far/from/frames"
"""Where no command finds the masks without --masks."""
READINGS = {"black": ("--masks-as", "black"), "chosen values": ("--class", 1, "--class", 2)}
"""The options that some values of the choice `masks` need."""
RUN = Path("run")
MEAN = (0.5, 0.4, 0.3)
STD = (0.5, 0.75, 1.25)
COPY_SIZE = (28, 28)
SHARD_BYTES = 3 * 20 * 36 * 8
"""Makes shards of a few frames, so that they begin and end inside the videos."""
INTERRUPTED_AFTER = {"flow": 3, "pack": 6, "train": 1, "test": 3}
"""The frames, or the steps of a training, after which the user presses Ctrl-C."""
SETTINGS = {
    "frames": {"data.sample": "frame"},
    "clips": {"data.clip": 3},
    "clips at a step": {"data.clip": 2},
    "groups": {"data.sample": "group", "data.clip": 3},
    "references": {"data.sample": "frame", "data.references": 2},
    "stretched": {"maps.steps": ["sigmoid", "min-max", "resize"], "maps.aligned": True},
    "resized first": {"maps.steps": ["resize", "sigmoid"], "maps.twice": "first"},
    "own shape": {"data.keep_shape": True},
}
"""The recipe keys for values of the choices `sample` and `inference`."""
_find_entry_points = cache(plugins.entry_points)  # which reads the files of all packages


def travel(choices: dict[str, object]) -> None:
    """Take the world through all commands. Raises Fault, with the commands as a note."""
    journey = Journey(choices)
    with ExitStack() as stack:
        folder = os.path.realpath(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(chdir(folder))
        stack.enter_context(mock.patch.dict(os.environ, XDG_CACHE_HOME=f"{folder}/.cache"))
        os.environ.pop("VSODPIPE_DATA", None)
        stack.enter_context(mock.patch.object(hints, "has_gpu", lambda: False))
        stack.enter_context(mock.patch.object(plugins, "entry_points", _find_entry_points))
        stack.enter_context(mock.patch.object(compute_video, "CHECKPOINT_PAIRS", 2))
        stack.enter_context(mock.patch.object(store_schema, "SHARD_BYTES", SHARD_BYTES))
        # a guard against damaged files, whose process would double the time of a journey
        stack.enter_context(mock.patch.object(hdf5_format, "_probe_in_subprocess"))
        try:
            journey.travel()
        except Exception as error:
            error.add_note("\n".join([str(choices), *journey.log]))
            raise


@contextmanager
def press_ctrl_c(command: str) -> Iterator[None]:
    """Interrupt a command in the middle of its work."""
    advance = progress.Counter.advance
    is_pressed = False

    def advance_or_stop(counter, *arguments, **options):
        nonlocal is_pressed
        advance(counter, *arguments, **options)
        is_due = counter.title.startswith(command) and counter.done >= INTERRUPTED_AFTER[command]
        if is_due and not is_pressed:
            is_pressed = True
            if command != "train":
                raise KeyboardInterrupt
            signal.raise_signal(signal.SIGINT)  # a training finishes its step

    with mock.patch.object(progress.Counter, "advance", advance_or_stop):
        yield
    assert is_pressed, f"{command} was too short to be interrupted"


class Journey:
    """A user in an empty working folder, who has made `choices`."""

    def __init__(self, choices: dict[str, object]) -> None:
        self.choices = SimpleNamespace(**choices)
        if (choices["way"], choices["stored_flow"]) == ("pack --engine", "images"):
            self.choices.direction = "forward"  # both directions are stored as vectors
        self.segment_ends: dict[Path, float] | None = {} if choices.get("segments") else None
        """If video files go on past their videos: the second at which each video ends."""
        self.server = choices.get("server")
        """The URL of a server that computes the flow, and packs video files."""
        self.log: list[str] = []
        self.names = [MAIN, OTHER] if self.choices.mixture else [MAIN]
        self.files: dict[str, Expected] = {}
        """The image files of each dataset, if the user's manifest lists files."""
        self.stores: dict[str, Expected] = {}
        """The store that the user has packed of each dataset."""
        self.sources: dict[str, str] = {}
        """What names each dataset in the next command."""
        self.originals = {name: dict(videos) for name, videos in WORLD.items()}
        """The whole videos that each dataset is made of."""
        if self.choices.selection not in WITH_DUPLICATE and not self.choices.hold_out:
            del self.originals[MAIN]["dog_twin"]
        if choices.get("without_object"):
            self.originals[MAIN]["eel_none"] = replace(SHORT, recording=14, is_only_void=True)
        self.is_mixed_first = self.choices.mixture == "before the selection"
        if not self.is_mixed_first:
            del self.originals[OTHER]["cow_walk"]
        if self.choices.gap == 2 and self.choices.stride != 1:  # that flow needs four frames
            videos = self.originals[OTHER].items()
            self.originals[OTHER] = {k: replace(video, frames=SHORT.frames) for k, video in videos}
        self._interruption = self.choices.interruption

    def travel(self) -> None:
        """Run and check all steps."""
        for name in self.names:
            self.prepare(name)
        self.select()
        self.copy()
        self.write_manifest()
        self.load()
        self.train()
        self.evaluate(self.test())
        self.predict()
        if self.choices.arrays == "objects":
            self.evaluate_objects("davis17")
            self.evaluate_objects("davis17-unsupervised")

    @property
    def maps(self) -> dict[str, str]:
        """The keys that samples have on request, as `Sampling.inputs`."""
        has_void = self.choices.masks != "a file per object"
        keys = {"none": [], "objects": ["object_ids", *(["ignore"] * has_void)]}
        return {key: key for key in keys.get(self.choices.arrays, ["edge", "height"])}

    @property
    def times(self) -> list[str]:
        """The key `time`, unless the user's frames are images."""
        return ["time"] * (self.choices.form in ("imported videos", "video files", "write_store"))

    @property
    def engine(self) -> dict[str, str]:
        """The argument of `write_store` for the engine; empty if the flow is given."""
        return {"engine": str(ENGINE)} if self.choices.origin == "engine" else {}

    @property
    def given_flow(self) -> dict[str, str]:
        """The keys of the flow that the user gives, with their names in the reference."""
        keys = {} if self.engine else {"flow": "vectors"}
        if self.choices.origin == "given to pack":
            keys |= (
                {"flow_backward": "backward_vectors"} if self.choices.direction == "both" else {}
            )
            keys |= {"occlusion": "occlusion"} if self.choices.occlusion else {}
        return keys

    def render_given_flow(self, video: Video) -> dict[str, list[np.ndarray]]:
        """Return the user's flow: for `pack`, that of each shot; for `import`, N - 1 fields."""
        frames = reference.record_video(video, ())
        if self.choices.origin == "given to import":
            frames = reference.add_flow(video, frames)[:-1]
        elif self.given_flow:
            shots = reference.split_into_shots(frames)
            frames = sum((reference.add_flow(video, shot) for shot in shots), [])
        keys = self.given_flow.items()
        return {key: [frame.arrays[name].squeeze() for frame in frames] for key, name in keys}

    def type(self, *words: object) -> shell.Result:
        """Run a command that has to work; the first time, the chosen one is interrupted."""
        command = [str(word) for word in words]
        if self.server and self.is_for_server(command):
            if command[0] == "flow":  # the name of a dataset would mean that of the server
                command[1] = self.locate_files(command[1])
            names = {str(ENGINE): SERVED_ENGINE}
            command = [
                names.get(word, word.removeprefix(f"{self.server}/data/")) for word in command
            ]
            command += ["--server", self.server]
        if command[0] == self._interruption:
            self._interruption = None
            self.log.append(f"# Ctrl-C in {command[0]}")
            with press_ctrl_c(command[0]):
                shell.run_command(command, codes=(0, 130))  # a training may be at its last step
        self.log.append(f"vsodpipe {' '.join(command)}")
        result = shell.run_command(command)
        self.log += [f"    {line}" for line in result.text.splitlines()]
        require(result.value is not None, "refused", result.error)
        return result

    def is_for_server(self, command: list[str]) -> bool:
        """Return whether a command computes flow, or writes a store of the server."""
        is_served = command[0] == "pack" and any(self.server in word for word in command[2:])
        return command[0] == "flow" or is_served

    # From the user's files to flow and stores

    def prepare(self, name: str) -> None:
        """Import a dataset, compute its flow and pack it; with an update, twice."""
        videos = self.originals[name]
        update = self.choices.update if name == MAIN else "none"
        before = {
            "none": videos,
            "added video": {key: video for key, video in videos.items() if key != "cat_cut"},
            "removed video": videos | {"cat_gone": replace(SHORT, recording=9)},
            "corrected masks": videos | {"cat_cut": replace(CUT, empty_masks=(1, 2, 6))},
            "other frames": videos | {"cat_cut": replace(CUT, recording=12, has_cut=False)},
        }[update]
        self.add_videos(name, before)
        if update == "removed video":
            files.remove_video(".", "cat_gone")
            if self.choices.form == "write_store":
                options = {**self.engine, "remove": ["cat_gone"], "quiet": True}
                vp.write_store(self.locate_store(name), {}, **options)
            elif self.choices.size:
                self.type("pack", self.locate_store(name), "--remove", "cat_gone")
        if update != "none":
            changed = {
                title: video for title, video in videos.items() if before.get(title) != video
            }
            self.add_videos(name, changed, is_update=True)
        self.expect_dataset(name)

    def add_videos(self, name: str, videos: dict[str, Video], is_update: bool = False) -> None:
        """Hand new or changed videos to the program, as files or as arrays."""
        if self.choices.form != "write_store":
            self.write_files(name, videos)
            self.process(name, is_update)
        elif videos:
            self.write_store(name, videos, is_update)

    def write_store(self, name: str, videos: dict[str, Video], is_update: bool) -> None:
        """Call `vp.write_store`. An update repeats none of the settings."""
        choices = self.choices
        keys = ["img", *(["object_ids", "ignore"] if choices.masks == "IDs" else ["gt"])]
        keys += ["edge:mask", "height:float"] if choices.arrays == "pack --map" else []
        arrays = {title: _record_arrays(video, keys) for title, video in videos.items()}
        for title, video in videos.items():
            arrays[title] |= self.render_given_flow(video)
            arrays[title]["time"] = np.divide(video.frames, footage.FPS)
        options = {**self.engine, "quiet": True}
        if not is_update:
            named = ("size", "compression", *(("direction", "occlusion") if self.engine else ()))
            options |= {key: getattr(choices, key) for key in named} | {"flow": choices.stored_flow}
        self.log.append(f"write_store({self.locate_store(name)!r}, {list(videos)}, **{options})")
        if self._interruption == "pack":
            self._interruption = None
            with press_ctrl_c("pack"), suppress(KeyboardInterrupt):
                vp.write_store(self.locate_store(name), arrays, **options)
        vp.write_store(self.locate_store(name), arrays, **options)

    def locate_store(self, name: str) -> str:
        """Return the path of the store that the user packs of a dataset."""
        folder = "datasets/" if self.choices.form in IN_DATA_ROOT else ""
        if self.server and self.choices.form == "video files":
            folder = f"{self.server}/data/"
        return f"{folder}{name}.{'h5' if self.choices.compression == 'hdf5' else 'zarr'}"

    def write_files(self, name: str, videos: dict[str, Video]) -> None:
        """Write some videos of a dataset in the chosen form."""
        form = self.choices.form
        is_laid_out = form in files.LAYOUTS or form == "list"
        folder = self.locate_files(name) if is_laid_out else name
        for title, video in videos.items():
            if form in ("imported videos", "video files"):
                file = Path(folder, f"{title}.avi")
                files.save_video_file(file, video, repeats=1 if self.segment_ends is None else 3)
                if self.segment_ends is not None:
                    self.segment_ends[file] = len(video.frames) / 25
            for key, fields in self.render_given_flow(video).items():
                Path(f"given/{key}/{name}").mkdir(parents=True, exist_ok=True)
                for number, field in enumerate(fields, 1):
                    np.save(f"given/{key}/{name}/{title}_{number:02d}.npy", field)
            for frame in video.frames:
                place = self.layout, title, frame
                if form not in ("imported videos", "video files"):
                    image = footage.render_image(video, frame)
                    files.save_image(_locate(folder, "RGB", *place), image)
                if self.choices.depth:
                    depth = footage.render_depth(video, frame)
                    files.save_image(_locate(folder, "Depth", *place), depth)
                if self.choices.arrays.endswith("--map"):
                    for key, own in footage.render_own_maps(video, frame).items():
                        files.save_image(Path(f"{key}/{name}/{title}/{frame:05d}.png"), own)
                if frame in video.annotated:
                    file = Path(f"{MASKS}/{name}/{title}/{frame:05d}.png")
                    file = _locate(folder, "GT", *place) if is_laid_out else file
                    files.save_labels(file, footage.render_labels(video, frame), self.choices.masks)
        if form == "list":
            images = sorted(Path(folder).glob("*/RGB/*.png"))
            masks = (image.parents[1] / "GT" / image.name for image in images)
            rows = (f"{a} {b if b.exists() else '-'}\n" for a, b in zip(images, masks, strict=True))
            Path(f"{name}.txt").write_text("".join(rows))

    @property
    def layout(self) -> str:
        """The layout of the datasets in the data root."""
        return self.choices.form if self.choices.form in files.LAYOUTS else "nested"

    def name_files(self, name: str) -> str:
        """Return what names the files of a dataset in a command."""
        return {"list": f"{name}.txt", "video files": f"./{name}"}.get(self.choices.form, name)

    def locate_files(self, name: str) -> str:
        """Return the folder that has the frames of a dataset, and gets its flow files."""
        return f"{'listed' if self.choices.form == 'list' else 'datasets'}/{name}"

    def process(self, name: str, is_update: bool = False) -> None:
        """Type `import`, `flow` and `pack`. An update of a store repeats none of its settings."""
        choices = self.choices
        masks = ("--masks", f"{MASKS}/{name}")
        masks_as = READINGS.get(choices.masks, ())
        maps = ("--map", f"edge=edge/{name}", "--map", f"height=height/{name}")
        given = tuple(
            f"--map={key}=given/{key}/{name}/{{video}}_{{frame+1}}.npy" for key in self.given_flow
        )
        is_replaced = is_update and choices.update == "other frames"
        confirm = ("--confirm", "cat_cut") if is_replaced else ()  # some of its labels are equal
        if choices.form in IMPORTED:
            masks += given if choices.origin == "given to import" else ()
            masks += maps if choices.arrays == "import --map" else ()
            stride = ("--stride", 2) if choices.stride == "import --stride" else ()
            force = ("--force", *confirm) if is_replaced else ()
            self.type("import", "--own", name, name, *masks, *masks_as, *stride, *force)
        both = ("--direction", choices.direction, *(("--occlusion",) if choices.occlusion else ()))
        if choices.way != "pack --engine" and self.engine:
            self.type(
                *("flow", self.name_files(name), "--engine", ENGINE, *both),
                *("--gap", choices.gap, "--tail", choices.tail, "--colour", choices.colour),
                *("--format", choices.image_format, "--format", choices.vector_format),
            )
        if choices.way == "flow":
            return
        options = ["--format", "hdf5"] if choices.compression == "hdf5" else []
        options += [*masks, *confirm] if choices.form == "video files" else []
        if self.segment_ends:
            recordings = sorted(Path(name).glob("*.avi"))
            rows = (f"{f.name},0,{self.segment_ends[f]},{f.stem}\n" for f in recordings)
            Path(f"{name}.csv").write_text("video,start,end,name\n" + "".join(rows))
            options += [] if is_update else ["--segments", f"{name}.csv"]
        if choices.form not in IN_DATA_ROOT:
            options += ["--out", self.locate_store(name)]
        if choices.way == "pack --engine" and self.engine:
            options += ["--engine", ENGINE]
        if not is_update:
            compression = "lossless" if choices.compression == "hdf5" else choices.compression
            options += ["--size", choices.size, "--compression", compression]
            options += ["--flow", choices.stored_flow]
            options += maps if choices.arrays == "pack --map" else ()
            options += masks_as if choices.form not in IMPORTED else ()
        if not is_update and choices.way == "pack --engine":
            strides = {"pack --stride": ("--stride", 2), "pack --fps": ("--fps", 12.5)}
            options += [*(given or both), *strides.get(choices.stride, ())]
        self.type("pack", self.name_files(name), *options)

    def expect_dataset(self, name: str) -> None:
        """Compute what the files and the store of a dataset have to hold, and check both."""
        choices = self.choices
        videos = self.originals[name]
        stride = 1 if choices.stride == 1 else 2
        keys = ("img", "gt", *["depth"] * choices.depth, *self.maps)
        dataset = Expected({k: reference.record_video(v, keys, stride) for k, v in videos.items()})
        dataset = dataset.compress("img") if choices.form == "imported videos" else dataset
        is_decoded = choices.form in ("video files", "write_store")
        for title, frames in dataset.videos.items():
            if choices.way == "pack --engine":  # its flow stops at cuts
                shots = reference.split_into_shots(frames)
                frames = sum((reference.add_flow(videos[title], shot) for shot in shots), [])
                frames = frames if self.engine else reference.mark_given_flow(frames)
            else:
                frames = reference.add_flow(videos[title], frames, choices.gap, choices.tail)
                frames = reference.add_flow_images(frames, choices.colour)
                if self.engine:
                    self.check_flow_files(name, title, frames)
            if not (self.engine or is_decoded or choices.selection in ("frames", "no duplicates")):
                frames = reference.overlook_cuts(frames)  # no step looks for them
            dataset.videos[title] = frames
        self.files[name] = dataset.compress("flow") if choices.image_format == "jpg" else dataset
        self.sources[name] = self.name_files(name)
        if choices.size:
            is_rendered = choices.way == "pack --engine" or choices.stored_flow == "vectors"
            store = self.expect_store(name, self.files[name], choices.size, is_rendered)
            self.stores[name] = store = self.compress(store, choices.compression)
            knows_cuts = self.engine or is_decoded
            checked = store if knows_cuts else store.apply(reference.overlook_cuts)
            self.check_store(self.locate_store(name), checked)
        if choices.reading == "store":
            self.sources[name] = self.locate_store(name)
            del self.files[name]
        elif choices.masks in READINGS and choices.form not in IMPORTED:
            self.type("manifest", self.sources[name], *READINGS[choices.masks], "--name", name[0])
            self.sources[name] = f"manifests/{name[0]}.json"

    def check_flow_files(self, name: str, title: str, frames: list[reference.Frame]) -> None:
        """Compare all files that `flow` has written for a video with the reference."""
        choices = self.choices
        ways = {"FLOW": frames}
        if choices.direction == "both":
            flows = reference.add_flow(WORLD[name][title], frames[::-1], choices.gap, choices.tail)
            ways["FLOW_BACKWARD"] = reference.add_flow_images(flows[::-1], choices.colour)
        suffix = {"vectors": "_RAW", "flo": "_FLO", "kitti": "_KITTI"}[choices.vector_format]
        formats = {"": (choices.image_format, "flow"), suffix: (choices.vector_format, "vectors")}
        formats |= {"_OCCLUSION": ("occlusion", "occlusion")} if choices.occlusion else {}
        for way, expected in ways.items():
            for ending, (form, key) in formats.items():
                inner = way.replace("FLOW", "JPEGFlows") if self.layout == "davis" else way
                # of a flat dataset, only the forward flow images share a folder
                layout = (
                    "davis" if self.layout == "flat" and way + ending != "FLOW" else self.layout
                )
                file = _locate(self.locate_files(name), inner + ending, layout, title, 0)
                pattern = file.with_name(file.name.replace("00000.png", "*"))
                checks.check_flow_files(pattern, form, key, expected)

    def expect_store(self, name: str, source: Expected, size, is_rendered: bool) -> Expected:
        """Return a dataset at a stored `size`. Its flow images may be rendered from the vectors."""
        videos = {}
        rule = self.choices.colour or "frame"
        for title, frames in source.videos.items():
            native = self.originals[name][title].size
            own = _parse_size(size, frames[0].arrays["img"].shape[:2])
            videos[title] = reference.resize_for_store(frames, own)
            if self.choices.stored_flow == "vectors":
                videos[title] = reference.round_vectors(videos[title])
            if is_rendered:
                videos[title] = reference.add_flow_images(videos[title], rule, native)
        return replace(source, videos=videos)

    def compress(self, store: Expected, compression: str) -> Expected:
        """Return a store with the arrays marked that a compression changes."""
        if compression == "video":
            return store.compress("img", "flow", *reference.VECTORS)
        return store.compress("img", "flow") if compression == "jpeg" else store

    def check_store(self, path: str, store: Expected) -> None:
        """Compare every array of the annotated frames of a store with the reference."""
        choices = self.choices
        is_copy_of_hdf5 = choices.compression == "hdf5" and path.endswith(".zarr")
        compression = "lossless" if is_copy_of_hdf5 else choices.compression
        checks.check_store_format(path, compression, choices.stored_flow)
        inputs = {"img": "img", "gt": "gt", "flow": "flow"}
        options = {}
        inputs |= {"depth": "depth"} if choices.depth else {}
        if choices.stored_flow != "images":
            inputs["flow_vectors"] = "vectors"
            options["flow"] = "both"
        if choices.way == "pack --engine" and choices.occlusion:
            inputs["occlusion"] = "occlusion"
        if choices.way == "pack --engine" and choices.direction == "both":
            inputs["flow_backward_vectors"] = "backward_vectors"
            options["direction"] = "both"
        if self.maps or self.times:
            keys = [key.removesuffix("_vectors") for key in inputs | self.maps]
            options["keys"] = keys + self.times
            inputs |= self.maps
        self.log.append(f"VideoDataset({path!r}, **{options})")
        sampling = Sampling(inputs, gap=choices.gap or 1)
        checks.check_dataset(vp.VideoDataset(path, **options), store, sampling)

    # Selections, copies, splits and mixtures

    def keep_frames(self, name: str, numbers: dict[str, list[int]], new_name: str = "") -> None:
        """Note that only some videos and frames are left of a dataset, or make a new one."""
        self.originals[new_name or name] = self.originals[name]
        for datasets in (self.files, self.stores):
            if name in datasets:
                whole = datasets[name].videos
                videos = {k: reference.select_frames(whole[k], own) for k, own in numbers.items()}
                datasets[new_name or name] = replace(datasets[name], videos=videos)

    def list_frames(self, name: str) -> dict[str, list[int]]:
        """Return the numbers of the frames of each video of a dataset."""
        videos = (self.files.get(name) or self.stores[name]).videos
        return {title: [frame.number for frame in frames] for title, frames in videos.items()}

    def select(self) -> None:
        """Write a manifest with a part of the main dataset, or of the whole mixture."""
        selection = self.choices.selection
        if selection == "none":
            return
        names = [MAIN]
        patterns = ["dog_s*", "cat_cut"]
        if self.is_mixed_first:  # later commands have to keep the weight
            names.append(OTHER)
            patterns.append("cow_*")
            sources = [self.sources.pop(name) for name in names]
            self.type("manifest", *sources, "--weight", f"{OTHER}={WEIGHT}", "--name", "mixed")
            self.sources[MAIN] = "manifests/mixed.json"
        options = {
            "--video": [word for pattern in patterns for word in ("--video", pattern)],
            "--sample": ("--sample", 3, "--seed", SEED),
            "frames": ("--where", "frame != 2"),
            "no duplicates": ("--where", "not duplicate"),
        }[selection]
        self.type("manifest", self.sources[MAIN], *options, "--name", "part")
        self.sources[MAIN] = "manifests/part.json"
        left_out = 2 if selection == "frames" else None
        for name in names:
            frames = self.list_frames(name)
            kept = {
                "--video": [title for title in frames if any(fnmatch(title, p) for p in patterns)],
                "--sample": reference.sample_videos(name, list(frames), 3, SEED),
                "no duplicates": [title for title in frames if title != "dog_twin"],
            }.get(selection, frames)
            self.keep_frames(name, {k: [n for n in frames[k] if n != left_out] for k in kept})

    def copy(self) -> None:
        """Go on with a copy of the main dataset, or of its part."""
        source = self.sources[MAIN]
        if self.choices.copy in ("pack", "unpack") and source.endswith(".json"):
            self.type("pack", source, "--out", f"part/{MAIN}.zarr")
            source = f"part/{MAIN}.zarr"
        if self.choices.copy == "pack":
            size = "x".join(map(str, COPY_SIZE))
            self.type("pack", source, "--size", size, "--out", f"copy/{MAIN}.zarr")
            is_rendered = self.choices.stored_flow == "vectors"
            self.stores[MAIN] = self.expect_store(MAIN, self.stores[MAIN], COPY_SIZE, is_rendered)
            self.sources[MAIN] = f"copy/{MAIN}.zarr"
            self.check_store(self.sources[MAIN], self.stores[MAIN])
        elif self.choices.copy == "unpack":
            self.type("unpack", source, "--out", "copy")
            self.files[MAIN] = replace(self.stores.pop(MAIN), knows_ends=False)
            self.sources[MAIN] = f"copy/{MAIN}"
        elif self.choices.copy == "export":
            self.type("export", source, "--layout", "dpa", "--out", "copy")
            self.stores.pop(MAIN, None)
            self.sources[MAIN] = "copy"
            annotated = self.files[MAIN].apply(lambda all: [f for f in all if "gt" in f.arrays])
            long_enough = {name: f for name, f in annotated.videos.items() if len(f) >= 4}
            self.files[MAIN] = replace(
                annotated, videos=_rename_for_dpa(long_enough), knows_ends=False
            )
            self.originals[MAIN] = _rename_for_dpa(self.originals[MAIN])

    def write_manifest(self) -> None:
        """Write the manifest for the training, with the chosen split and mixture."""
        options = ["--name", "final"]
        options += ["--hold-out", HELD_OUT_SHARE, "--seed", SEED] if self.choices.hold_out else []
        options += ["--weight", f"{OTHER}={WEIGHT}"] if OTHER in self.sources else []
        self.type("manifest", *self.sources.values(), *options)
        for name in list(self.names) if self.choices.hold_out else ():
            frames = self.list_frames(name)
            videos = {title: self.originals[name][title] for title in frames}
            if self.segment_ends:  # a segment follows its own file, even if that is a duplicate
                videos = {title: Video(number) for number, title in enumerate(videos)}
            held_out = reference.hold_out_videos(videos, HELD_OUT_SHARE, SEED)
            self.names.append(name.replace("train", "val"))
            self.keep_frames(name, {title: frames.pop(title) for title in held_out}, self.names[-1])
            self.keep_frames(name, frames)
        expected = {name: sorted(self.list_frames(name)) for name in self.names}
        listed = _read_videos("final")
        require(listed == expected, "other videos", f"{listed}, not {expected}")

    # Loading, training, inference and evaluation

    def describe_sampling(self) -> Sampling:
        """Return how the chosen samples are made, without flips and normalisation."""
        choices = self.choices
        inputs = {"img": "img", "flow": "flow" if choices.flow == "images" else "vectors"}
        if choices.flow == "vectors of both directions":
            inputs["flow_backward"] = "backward_vectors"
        length = SETTINGS[choices.sample].get("data.clip", 1)
        step = 2 if choices.sample == "clips at a step" else 1
        references = SETTINGS[choices.sample].get("data.references", 0)
        return Sampling(inputs, choices.sample, length, step, choices.gap or 1, references)

    def load(self) -> None:
        """Read the first dataset of the manifest as in a training script of one's own."""
        name = self.names[0]
        sampling = self.describe_sampling()
        inputs = sampling.inputs if name not in self.files else {"img": "img", "flow": "flow"}
        inputs = inputs | {"gt": "gt"} | self.maps
        options = {"frames_per_clip": sampling.length, "frame_step": sampling.step}
        options["flow"] = "images" if inputs["flow"] == "flow" else "vectors"
        options["direction"] = "both" if "flow_backward" in inputs else "forward"
        options |= {"keys": [*inputs, *self.times]} if self.maps or self.times else {}
        self.log.append(f"VideoDataset('manifests/final.json', {name!r}, **{options})")
        logging.disable(logging.WARNING)  # such as that a store beside the files is not read
        try:
            dataset = vp.VideoDataset("manifests/final.json", name, weighted=False, **options)
        finally:
            logging.disable(logging.NOTSET)
        expected = self.files.get(name) or self.stores[name]
        checks.check_dataset(dataset, expected, replace(sampling, inputs=inputs))

    def expect_training_data(self, name: str) -> Expected:
        """Return the frames of a dataset that `train` reads, before it resizes them."""
        choices = self.choices
        if name not in self.files:
            has_other_size = choices.size != "20x36" or (choices.copy == "pack" and name[0] == "W")
            if choices.features and has_other_size:  # they are cached in a copy of that size
                return self.expect_store(name, self.stores[name], probe.INPUT_SIZE, False)
            return self.stores[name]
        if choices.reading == "files":
            return self.files[name]
        has_arrays = choices.flow == "images" or choices.stored_flow != "images"
        is_beside = name in self.stores and choices.form in IN_DATA_ROOT
        fits = is_beside and choices.size == "20x36" and has_arrays
        if choices.reading == "store beside files" or fits:
            return self.stores[name]
        return self.expect_store(name, self.files[name], probe.INPUT_SIZE, is_rendered=False)

    def train(self) -> None:
        """Train the probe, and compare all that it gets with the reference."""
        choices = self.choices
        sampling = self.describe_sampling()
        names = [name for name in self.names if name.endswith("_train")]
        inputs = [*sampling.inputs, *(("ref_img", "ref_flow") * (choices.sample == "references"))]
        inputs += [f"{key}_valid" for key in sampling.inputs if key != "img"]
        settings = {
            **SETTINGS[choices.sample],
            "data.inputs": inputs,
            "network.inputs": inputs,
            "data.aux_inputs": list(self.maps),
            "data.flow": "picture" if choices.flow == "images" else "vectors",
            "data.source": {"files": "files", "store beside files": "store"}.get(
                choices.reading, "auto"
            ),
            "data.features": choices.features,
            "augment.flip": float(choices.flip),
            "augment.turn_flow": False,
            **{f"data.frame_steps.{name}": [sampling.step] for name in names},
            **SETTINGS.get(choices.inference, {}),
        }
        if choices.normalisation:
            settings |= {"data.mean": MEAN, "data.std": STD, "data.normalise_flow": True}
            sampling = replace(sampling, mean=MEAN, std=STD)
        self.sampling = sampling
        options = [word for k, v in settings.items() for word in ("--set", f"{k}={json.dumps(v)}")]
        options += ["--stage", "first"] if choices.stages == 1 else []
        seen.training_batches.clear()
        self.type(
            "train", NETWORK, "--manifest", "final", "--run", RUN, "--device", "cpu", *options
        )
        datasets = {
            name: self.expect_training_data(name).apply(
                lambda frames: reference.resize_for_network(frames, probe.INPUT_SIZE)
            )
            for name in names
        }
        sampling = replace(
            sampling, inputs=sampling.inputs | {"gt": "gt"} | self.maps, is_flipped=choices.flip
        )
        batches = seen.training_batches
        self.steps = checks.check_training(
            batches, datasets, {OTHER: WEIGHT}, sampling, choices.stages
        )
        has_features = all(("features" in batch) == choices.features for batch in batches)
        require(has_features, "other features", "cached features were not used as chosen")

    def test(self) -> dict[str, dict[Path, np.ndarray]]:
        """Write the saliency maps of the last dataset; check and return them by video."""
        choices = self.choices
        name = self.tested = next((n for n in self.names if n.endswith("_val")), self.names[0])
        seen.inference_batches.clear()
        self.type(
            *("test", NETWORK, "--checkpoint", RUN, "--manifest", "final", "--dataset", name),
            *(
                "--device",
                "cpu",
                *(("--batch", INFERENCE_BATCH) if choices.inference == "--batch" else ()),
            ),
        )
        listed = self.files.get(name) or self.stores[name]
        source = listed if choices.flow == "images" else self.expect_stored_vectors(name)
        self.check_batch_size(source)
        maps = {}
        for title, frames in source.videos.items():
            size = listed.videos[title][0].arrays["img"].shape[:2]
            maps[title] = self.check_maps(RUN / "maps" / name / title, frames, size, source)
        return maps

    def predict(self) -> None:
        """Segment a new video. Only the engine's file is named: all else is as in the training."""
        choices = self.choices
        if choices.prediction == "none":
            return
        video = replace(SHORT, recording=3) if choices.prediction == "frames" else CUT
        if choices.prediction == "frames":
            for frame in video.frames:
                files.save_image(Path(f"new/{frame:05d}.png"), footage.render_image(video, frame))
        else:
            files.save_video_file(Path("new.avi"), video)
        seen.inference_batches.clear()
        self.type(
            *("predict", "./new" if choices.prediction == "frames" else "new.avi", "--no-overlay"),
            *("--checkpoint", RUN, "--network", NETWORK, "--engine", ENGINE, "--device", "cpu"),
            *(("--batch", INFERENCE_BATCH) if choices.inference == "--batch" else ()),
        )
        tail = choices.tail or "backward"
        if choices.origin == "given to import" and choices.copy == "export" and not choices.mixture:
            tail = "backward"  # an export has flow for every frame, and does not mark a repeat
        takes_vectors = choices.flow != "images"
        tail = "repeat" if takes_vectors and not self.engine else tail
        frames = reference.record_video(video, ("img",))
        is_by_shot = takes_vectors or "flow_backward" not in self.sampling.inputs
        stops_at_cuts = is_by_shot and self.engine and choices.way == "pack --engine"
        shots = reference.split_into_shots(frames) if stops_at_cuts else [frames]
        frames = sum((reference.add_flow(video, own, choices.gap or 1, tail) for own in shots), [])
        frames = reference.add_flow_images(frames, choices.colour or "frame")
        self.check_batch_size(Expected({"new": frames}))
        is_unpacked_as_jpeg = choices.copy == "unpack" and choices.compression == "jpeg"
        lossy = {"flow"} if choices.image_format == "jpg" or is_unpacked_as_jpeg else set()
        self.check_maps(
            Path("new_maps"), frames, video.size, Expected({}, lossy), may_stretch=False
        )

    def check_batch_size(self, dataset: Expected) -> None:
        """Raise Fault unless inference has taken as many clips at a time as the user chose."""
        chosen = INFERENCE_BATCH if self.choices.inference == "--batch" else 1
        most_clips = math.ceil(max(map(len, dataset.videos.values())) / self.sampling.length)
        largest = max(len(batch["img"]) for batch in seen.inference_batches)
        require(largest == min(chosen, most_clips), "other batch", f"{largest} clips at a time")

    def check_maps(
        self,
        folder: Path,
        frames: list[reference.Frame],
        size,
        dataset: Expected,
        may_stretch: bool = True,
    ) -> dict[Path, np.ndarray]:
        """Compare the inputs of the network and the saliency maps of a video; return the maps."""
        settings = SETTINGS.get(self.choices.inference, {})
        steps = settings.get("maps.steps", ("sigmoid", "resize"))
        inference = Inference(
            bias=probe.STEP * self.steps,
            length=self.sampling.length,
            steps=[step for step in steps if may_stretch or step != "min-max"],
            is_aligned=settings.get("maps.aligned", False),
            keeps_first=settings.get("maps.twice") == "first",
        )
        input_size = _keep_shape(size) if settings.get("data.keep_shape") else probe.INPUT_SIZE
        frames = reference.resize_for_network(frames, input_size)
        expected = checks.predict_maps(
            folder.name, seen.inference_batches, frames, size, self.sampling, inference, dataset
        )
        return checks.check_maps(folder, frames, expected)

    def expect_stored_vectors(self, name: str) -> Expected:
        """Return the frames that `test` reads for a network that takes flow vectors."""
        return self.stores[name] if name not in self.files else self.expect_training_data(name)

    def evaluate(self, maps: dict[str, dict[Path, np.ndarray]]) -> None:
        """Evaluate the saliency maps in the chosen encoding, and compare every metric."""
        choices = self.choices
        name = self.tested
        place, maps = _save_maps(name, maps, choices.maps)
        resize = ("--resize",) if choices.maps == "half size" else ()
        result = self.type(
            *("eval", place, "--manifest", "manifests/final.json", "--protocol", choices.protocol),
            *("--workers", 1, *resize),
        )
        rule = metrics.PROTOCOLS[choices.protocol][0]
        pairs = {}
        for title, frames in (self.files.get(name) or self.stores[name]).videos.items():
            pairs[title] = [
                (saliency, frame.arrays["gt"][..., 0] > 0)
                for saliency, frame in zip(maps[title], frames, strict=True)
                if "gt" in frame.arrays
                and (rule != "trim" or self.is_inside(title, frame))
                and (rule != "non-empty" or frame.arrays["gt"].any())
            ]
        (method,) = result.value["methods"].values()
        checks.check_scores(method["datasets"][name], pairs, choices.protocol)

    def is_inside(self, title: str, frame: reference.Frame) -> bool:
        """Return whether a tested frame lies between the first and the last mask of its video."""
        whole = self.originals[self.tested][title].annotated
        if self.choices.stride == "import --stride":  # what was not imported does not exist
            whole = [number for number in whole if number % 2 == 0]
        return whole[0] < frame.number < whole[-1]

    def evaluate_objects(self, protocol: str) -> None:
        """Evaluate the ground truth, shifted and with other IDs, and compare each object's row."""
        name = self.tested
        is_assigned = protocol == "davis17-unsupervised"
        expected = {}
        for title, frames in (self.files.get(name) or self.stores[name]).videos.items():
            pairs = []
            for frame in (frame for frame in frames if "gt" in frame.arrays):
                ids = frame.arrays["object_ids"][..., 0].astype(np.uint8)
                predicted = np.roll(np.uint8([0, 3, 1])[ids] if is_assigned else ids, 1, axis=1)
                predicted[-3:, :12] = 2  # a false alarm, partly in the void
                predicted[-1, :3] = 1  # a proposal that counts reaches into the void, too
                files.save_labels(
                    Path(f"{protocol}/{title}/{frame.number:05d}.png"), predicted, "palette"
                )
                if is_assigned and "ignore" in self.maps:
                    predicted = predicted * (frame.arrays["ignore"][..., 0] == 0)
                if is_assigned or self.is_inside(title, frame):
                    pairs.append((predicted, ids))
            if self.originals[name][title].is_only_void:
                continue
            rows = metrics.measure_objects(pairs, [1, 2], [1, 2, 3] if is_assigned else [])
            expected |= {f"{title}_{number}": row for number, row in enumerate(rows, 1)}
        place = Path(f"by_{protocol}/{name}")
        shutil.move(protocol, place)
        result = self.type(
            *("eval", place.parent, "--manifest", "manifests/final.json", "--protocol", protocol),
            *("--workers", 1),
        )
        (method,) = result.value["methods"].values()
        checks.check_object_scores(method["datasets"][name], expected)


def _locate(folder: str, kind: str, layout: str, video: str, frame: int) -> Path:
    return files.locate_file(folder, layout, kind, video, frame)


def _record_arrays(video: Video, keys: list[str]) -> dict[str, object]:
    """Return a video as `write_store` takes it: a list of frames, and the other keys by frame."""
    arrays = {}
    for key in keys:
        name = key.partition(":")[0]
        dtype = np.float32 if name == "height" else np.uint8
        frames = [frame for frame in reference.record_video(video, (name,)) if frame.arrays]
        arrays[key] = {frame.number: frame.arrays[name].squeeze().astype(dtype) for frame in frames}
    return arrays | {"img": list(arrays["img"].values())}


def _rename_for_dpa(videos: dict) -> dict:
    """Its loader takes the text before the first underscore as the name of the video."""
    return {title.replace("_", "-"): video for title, video in videos.items()}


def _parse_size(size, native: tuple[int, int]) -> tuple[int, int]:
    """Return the stored size of a video for a value of `--size`."""
    if size == "native" or isinstance(size, tuple):
        return native if size == "native" else size
    if size.startswith("short:"):
        return tuple(round(side * int(size[6:]) / min(native)) for side in native)
    return tuple(map(int, size.split("x")))


def _keep_shape(size: tuple[int, int]) -> tuple[int, int]:
    """Return the even size with the shape of `size` and about the pixels of the probe's input."""
    scale = math.sqrt(math.prod(probe.INPUT_SIZE) / math.prod(size))
    scale = 1 if abs(scale - 1) < 0.05 else scale  # which would only blur
    return tuple(2 * round(side * scale / 2) for side in size)


def _read_videos(manifest: str) -> dict[str, list[str]]:
    """Return the names of the videos in each dataset of a manifest."""
    datasets = json.loads(Path(f"manifests/{manifest}.json").read_text())["datasets"]
    return {own["dataset"]: sorted(video["name"] for video in own["videos"]) for own in datasets}


def _save_maps(name: str, written: dict, encoding: str) -> tuple[str, dict[str, list[np.ndarray]]]:
    """Save maps as another program would; return their place, and what they mean by video."""
    if encoding == "as written":
        return str(RUN / "maps"), {title: [*maps.values()] for title, maps in written.items()}
    meant: dict[str, list[np.ndarray]] = {title: [] for title in written}
    for title, maps in written.items():
        for source, saliency in maps.items():
            number = checks.parse_number(source.stem)
            file = Path(
                f"method/{name}/{title}{'_' if encoding == 'flat RGB' else '/'}{number:05d}.png"
            )
            if encoding in ("0 and 1", "palette"):
                files.save_labels(file, np.uint8(saliency >= 128), encoding)
                saliency = np.uint8(255) * (saliency >= 128)
            elif encoding == "half size":
                small = saliency[::2, ::2] & 0xF0  # so that no interpolated level is a tie
                files.save_image(file, small)
                saliency = np.uint8(np.rint(reference.resize_bilinearly(small, saliency.shape)))
            else:
                files.save_image(
                    file, np.dstack([saliency] * 3) if encoding == "flat RGB" else saliency
                )
            meant[title].append(saliency)
    return shutil.make_archive("method", "zip", "method") if encoding == "zip" else "method", meant
