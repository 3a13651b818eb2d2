"""Apply a trained network to any video: a file, a folder, or frames in memory."""

import os
import threading
from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, Final, get_args

import numpy as np
import torch
from torch import nn

from vsodpipe import flows, models
from vsodpipe.datasets import video_frames
from vsodpipe.errors import UsageError, check_path, check_whole, unknown
from vsodpipe.flows.flow_options import Cuts, FlowOptions
from vsodpipe.flows.function import Function
from vsodpipe.flows.records.record import is_given
from vsodpipe.models import checkpoint, contract, own_file, recipe, trained
from vsodpipe.predict import crf as dense_crf
from vsodpipe.predict import default
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.predict.flow.live import LiveFlow
from vsodpipe.predict.inference import video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inference.frame_predictor import FramePredictor, Saliency, group_length
from vsodpipe.predict.inputs import video_source
from vsodpipe.runtime import devices
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import keep_keywords, name_keywords
from vsodpipe.score.map_records import MapSettings

_DATA_KEYS: Final = (
    "size",
    "resize",
    "inputs",
    "references",
    "flow",
    "normalise_flow",
    "mean",
    "std",
)
"""The keys of a recipe's table `data` that the record of saliency maps has."""


class Predictor(FramePredictor):
    """Predicts saliency maps for videos with a trained network.

    The maps are the same as from `vsodpipe predict`, before rounding to 8 bits.

    Args:
        model: A run folder, a checkpoint, a file of published weights, or your own `nn.Module`; by
            default `objects`. The network `motion` needs no download.
        network: If `model` is a run of your own network: its file, `my_network.py`, or its class.
            Runs do not contain code.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        size: Input size of the network, (height, width); by default that of its training, and
            (384, 384) for an `nn.Module`.
        engine: Flow engine, if the network uses flow: a name such as dis, FILE.py or a function of
            two frames; by default the engine used for training, or raft_large.
        crf: Refine the maps with a dense CRF: dss or a2s.
        batch_size: Clips or frames at once; 0 chooses by device. The frames of an iterator, such
            as a camera, then wait for no batch.
        cuts: "none" says that the videos have no cuts, and "auto" detects them; by default as in
            the training data.
        **engine_options: Options of the engine, such as `weights` or `max_side`.

    Examples:
        >>> import vsodpipe as vp
        >>> predict = vp.Predictor("run")  # without an argument: the pretrained network
        >>> masks = [saliency > 0.5 for saliency in predict("video.mp4")]
    """

    @name_keywords(weights="weights", preset="preset")
    def __init__(
        self,
        model: str | os.PathLike[str] | nn.Module | checkpoint.Checkpoint | None = None,
        *,
        network: str | os.PathLike[str] | type[nn.Module] | None = None,
        device: str = "auto",
        size: tuple[int, int] | None = None,
        engine: str | Function | flows.Engine | None = None,
        crf: str | None = None,
        batch_size: int = 0,
        cuts: str | None = None,
        **engine_options: Any,
    ) -> None:
        if size is not None and not recipe.is_size(size):
            raise UsageError(f"size: expected (height, width) in pixels, got {size!r}.")
        if cuts not in (None, *get_args(Cuts)):
            raise unknown("value of cuts", cuts, get_args(Cuts))
        check_whole("batch_size", batch_size, 0)
        if crf is not None:
            dense_crf.find(crf)
        resolved_device = devices.resolve_device(device)
        if model is None:
            model = default.fetch_network(f"Predictor({default.OFFLINE!r})")
        with torch.random.fork_rng(devices=[]):  # a network is initialised before its weights load
            saved, built = _load_model(model, network)
        if isinstance(model, nn.Module) and device == "auto":  # leave it on its device
            resolved_device = str(next((p.device for p in model.parameters()), resolved_device))
        if size is not None:
            data = replace(saved.stage.data, size=size)
            saved = replace(saved, stage=replace(saved.stage, data=data))
        devices.move_network(built, resolved_device)
        super().__init__(
            model=saved.model,
            network=built,
            stage=saved.stage,
            device=resolved_device,
            batch=batch_size,
            crf=crf,
            stop=threading.Event(),
            say=Reporter().warn,
            stretches=False,
            is_strict=engine_options.get("precision") == "fp32",
            keeps_bars=bool(saved.provenance.get("keeps_bars")),
            detects_cuts=(cuts or saved.provenance.get("cuts")) != "none",
        )
        if hasattr(self.network, "detects_cuts"):  # it splits its clips into shots by itself
            self.network.detects_cuts = self.detects_cuts  # type: ignore[assignment]
        self.saved = saved
        self._has_compared_flow = False
        self._engine = engine
        self._engine_options = engine_options
        if engine is not None or engine_options:
            if not self.takes_flow:
                raise UsageError(
                    f"engine: {saved.model} does not use flow. Remove engine and its options."
                )
            _ = self.engine  # fail early for unknown names and options

    def __repr__(self) -> str:
        height, width = self.stage.data.size
        inputs = ", ".join(self.stage.data.inputs)
        return f"<Predictor {self.model}: takes {inputs} at {height}x{width}, on {self.device}>"

    @property
    def takes_flow(self) -> bool:
        """Whether the network uses flow."""
        return self.stage.data.takes_flow

    @cached_property
    def look(self) -> FlowOptions | None:
        """Flow options, as in training if known; None if the network does not use flow."""
        return flow_settings.choose_options(self.saved, None, None) if self.takes_flow else None

    @cached_property
    def engine(self) -> flows.Engine | None:
        """The flow engine; None if the network does not use flow."""
        if not self.takes_flow:
            return None
        if self._engine is None or isinstance(self._engine, str):
            return flow_settings.prepare_engine(
                self.saved, self._engine, self._engine_options, self.device, self.measure_memory
            )
        if isinstance(self._engine, flows.Engine):
            return self._engine
        return flows.create(self._engine, **self._engine_options)

    @cached_property
    def flow(self) -> LiveFlow | None:
        """The flow that the network takes, if any."""
        if not (self.engine and self.look):
            return None
        return LiveFlow(
            self.engine,
            self.look,
            is_adaptive=flow_settings.chooses_own_flow(self.saved),
            stops_at_cuts=bool(self.saved.provenance.get("flow_stops_at_cuts")),
            has_flags=any(key in recipe.FLOW_FLAGS for key in self.stage.data.inputs),
            detects_cuts=self.detects_cuts,
        )

    @cached_property
    def settings(self) -> MapSettings:
        """Everything except the video and its flow that affects the maps, as plain JSON."""
        data = recipe.to_dict(self.stage.data)
        code = models.code(self.model)
        settings: MapSettings = {
            "model": self.model,
            "weights_sha256": trained.weights_sha256(self.saved.state_dict),
        }
        if code:
            settings["code_sha256"] = code["sha256"]
        if "modules_sha256" in code:
            settings["modules_sha256"] = code["modules_sha256"]
        if revision := getattr(models.load(self.model), "REVISION", None):
            settings["revision"] = revision
        settings["network"] = recipe.to_dict(self.stage.network)
        for key in _DATA_KEYS:
            settings[key] = data[key]
        if self.stage.data.keep_shape:
            settings["keep_shape"] = True
        if self.fixed_camera:
            settings["fixed_camera"] = True
        if not self.detects_cuts:
            settings["cuts"] = "none"
        settings["frames"] = group_length(self.stage.data)
        settings["maps"] = recipe.to_dict(self.maps)
        settings["crf"] = self.crf
        return settings

    @property
    def pretrained_weights(self) -> dict[str, str]:
        """The SHA-256 of each downloaded network that this one uses, by its id on the hub."""
        # of the class, as a layer of the user's own network may have this name
        method = getattr(type(self.network), "pretrained_weights", None)
        return dict(method(self.network)) if callable(method) else {}

    def warn_of_other_flow(self, label: str) -> None:
        """Warn once if the flow is not that of the training; `label` names the network."""
        if self.flow is not None and not self._has_compared_flow:
            self._has_compared_flow = True
            if changes := flow_settings.describe_difference(self.saved, self.flow.record):
                problem = "the flow has other settings than in training"
                if is_given(flow_settings.read_trained_flow(self.saved)):
                    problem = "was trained on given flow, so other flow has to be computed"
                self.say(f"{label}: {problem}: {changes}.")

    @name_keywords(advises_command=True)
    def __call__(self, video: video_frames.Video) -> Iterator[Saliency]:
        """Yield the saliency map of each frame: float32 (H, W) in 0..1, at the size of the frame.

        Args:
            video: A file, a folder of frames, or frames in memory, as `read_frames` takes them.
                For a static camera, pass no generator: background subtraction reads a video twice.

        Raises:
            DataError: If a frame cannot be decoded, or if the video is too short for flow.
        """
        check_inputs(self.saved)
        self.warn_of_other_flow(self.model)
        if isinstance(video, (str, os.PathLike)):
            source = video_source.open_video(video_frames.find_single_video(video))
        else:
            source = video_source.wrap_frames(video)
        return keep_keywords(self.of_video(source))

    def of_video(
        self, shown: video_source.VideoSource, *, refined: bool = True
    ) -> Generator[Saliency]:
        """Yield the saliency map of each frame of the video `shown`, computing the flow on the fly.

        With `refined`, the CRF is applied if there is one.
        """
        tasks = [NetworkTask(self, self.flow)]
        with closing(video_pass.predict_video(shown, tasks, Reporter(quiet=True))) as frames:
            for frame in frames:
                (saliency,) = frame.maps
                if refined and self.crf is not None:
                    levels = self.finished(frame, 0, frame.number, saliency)
                    saliency = levels.astype(np.float32) / np.float32(255)
                yield saliency


def check_inputs(saved: checkpoint.Checkpoint) -> None:
    """Raise UsageError for a network with other inputs than frames and flow."""
    data = saved.stage.data
    available = ("img", *recipe.FLOW_KEYS, *recipe.FLOW_FLAGS)
    missing = [key for key in data.inputs if key.removeprefix("ref_") not in available]
    if missing:
        raise UsageError(
            f"{saved.file}: {saved.model} also needs {missing[0]}, which videos do not have. "
            "Use vsodpipe test."
        )


def _load_model(model: Any, network: Any) -> tuple[checkpoint.Checkpoint, nn.Module]:
    """Return a trained network and its recipe, from any value of the argument `model`."""
    if isinstance(model, nn.Module):
        if network is not None:
            raise UsageError(
                "network: only needed for a run. Remove it, as model is already a network."
            )
        return _describe_module(model), model
    if isinstance(model, type):
        raise UsageError(
            f"model: expected a network, got a class. Pass an instance: {model.__name__}()."
        )
    if isinstance(model, checkpoint.Checkpoint):
        return model, checkpoint.build(model)
    check_path("model", model, "a run, a checkpoint or a network")
    names: tuple[str, ...] = ()
    if isinstance(network, type):
        models.register(network.__name__, contract.wrap_class(network))
        names = (network.__name__,)
    elif network is not None:
        check_path("network", network, "a file, such as 'my_network.py', or a class")
        names = own_file.register_networks(os.fspath(network))
    saved = checkpoint.read(Path(model), names[0] if names else None, names[1:])
    trained.check_inference_recipe(saved)
    return saved, checkpoint.build(saved)


def _describe_module(network: nn.Module) -> checkpoint.Checkpoint:
    """Return the recipe of a network in memory: that of its file, or defaults for its class."""
    kind = type(network)
    name = kind.__module__.rpartition(".")[2]
    if kind.__module__ != f"{models.networks.__name__}.{name}":
        name = kind.__name__
        models.register(name, contract.wrap_class(kind))
    module = models.load(name)
    stage = models.stages(name)[module.CHAIN[-1]]
    return checkpoint.Checkpoint(Path(name), name, stage, {}, {}, {})
