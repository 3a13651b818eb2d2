"""`vsodpipe.fit`: train the user's own network from Python, like `vsodpipe train my_network.py`.

`fit` registers the network, joins its data arguments into one manifest, turns the other arguments
into a recipe with a single stage, and runs the same job as the command.
"""

import hashlib
import math
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from numbers import Real
from pathlib import Path
from typing import Any, NamedTuple

from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import (
    WRITE_LOCALLY,
    Interrupted,
    UsageError,
    check_local,
    check_path,
    check_whole,
    shell,
)
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest import hashing, saving, subset
from vsodpipe.manifest.source import Source
from vsodpipe.models import contract, own_file, recipe
from vsodpipe.models.choose import check_losses_and_metric
from vsodpipe.models.recipe_toml import list_assignments
from vsodpipe.resolve import compact, names
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.runtime.global_state import keep_global_state
from vsodpipe.runtime.launcher import read_launch
from vsodpipe.runtime.progress import Reporter
from vsodpipe.runtime.python_call import name_keywords
from vsodpipe.store.reader import Store
from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.train import job

DEFAULT_SIZE = (384, 384)
"""Training size of frames, unless an argument or a VideoDataset has another."""

DataArgument = str | os.PathLike[str] | Store | VideoDataset


class _TrainingData(NamedTuple):
    """The data of a call of `fit`."""

    manifest: str | Source
    stage: recipe.Stage
    """The network's stage, with the sampling settings of any training VideoDataset."""
    size: tuple[int, int]


@name_keywords(set="settings", manifest="source")
@keep_global_state()
def fit(
    network: type[nn.Module] | str | os.PathLike[str],
    source: DataArgument | Sequence[DataArgument],
    *,
    validation: DataArgument | Sequence[DataArgument] | None = None,
    loss: Callable[..., Tensor] | None = None,
    run: str | os.PathLike[str] | None = None,
    size: tuple[int, int] | None = None,
    epochs: int = 10,
    batch_size: int = 8,
    lr: float = 1e-4,
    device: str = "auto",
    threads: int = 2,
    settings: Sequence[str] | Mapping[str, Any] = (),
    quiet: bool = False,
    allow_outdated: bool = False,
) -> Path:
    """Train your own network on a manifest, store or VideoDataset; return the run folder.

    Call it again with the same `run` to continue an interrupted training. Data that is more than
    one name or path is listed in `manifests/fit-HASH.json`, for `test` and `report`.

    Args:
        network: The class (not an instance) or its file, `my_network.py`. The argument names of
            `forward` select the inputs: img, flow, and maps such as depth or your own.
        source: A manifest (.json, .txt or a URL), whose train splits are used; a store, a folder of
            data, the name of a dataset, or a VideoDataset; or a list of these. A VideoDataset gives
            its videos, size, steps and form of flow. A transform belongs into the class of the
            network, as `sample_transform`, and so does a `clip_sampler`.
        validation: Data in the same forms, which selects the best checkpoint (default: the val
            splits of `source`).
        loss: A function loss(logits, gt) of two tensors (N, 1, H, W) that returns a scalar.
            Further arguments get maps by name, as in loss(logits, gt, edge).
            Default: the function `loss` in the module of the network, else binary cross-entropy.
        run: Output folder (default: runs/NAME-TIME).
        size: Training size of the frames, (height, width) (default: that of a VideoDataset, else
            384x384).
        epochs: Number of epochs.
        batch_size: Frames or clips per step, over all ranks.
        lr: Initial learning rate of the cosine schedule.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        threads: Data loading threads.
        settings: Other recipe keys, such as `{"augment.flip": 0.5}` or `["ema=0.99"]`.
        quiet: Print only warnings.
        allow_outdated: Train on the data as it is stored, even if its sources have changed.

    Examples:
        >>> import torch
        >>> import vsodpipe as vp
        >>> class OneLayer(torch.nn.Conv2d):
        ...     def __init__(self):
        ...         super().__init__(3, 1, 3, padding=1)
        ...     def forward(self, flow):
        ...         return super().forward(flow)
        >>> run = vp.fit(OneLayer, "manifests/demo.json", size=(32, 64), epochs=1, quiet=True)
        >>> maps = list(vp.Predictor(run, network=OneLayer)("video.mp4"))
    """
    _check_arguments(loss, run, size, lr)
    check_whole("epochs", epochs, 1)
    check_whole("batch_size", batch_size, 1)
    check_whole("threads", threads, 0)
    settings = list_assignments(settings)
    name = _register_network(network, loss)
    data = _choose_data(name, source, validation, size)
    assignments = [f"data.size=[{data.size[0]}, {data.size[1]}]", f"optim.lr={float(lr)}"]
    assignments += [f"epochs={epochs}", f"batch={batch_size}", *settings]
    check_losses_and_metric(name, [recipe.override(data.stage, assignments)])
    options = job.TrainOptions(
        model=name,
        manifest=data.manifest,
        recipe=(data.stage,),
        assignments=assignments,
        run=None if run is None else Path(run),
        from_python=True,
        workers=threads,
        device=device,
        allow_outdated=allow_outdated,
    )
    return _run_training(options, quiet)


def _choose_data(
    name: str,
    source: DataArgument | Sequence[DataArgument],
    validation: DataArgument | Sequence[DataArgument] | None,
    size: tuple[int, int] | None,
) -> _TrainingData:
    """Turn the data arguments of `fit` into what the job of the network `name` takes."""
    stage = models.stages(name)["train"]
    training_data = _list_data("source", source)
    validation_data = [] if validation is None else _list_data("validation", validation)
    _check_samplers(training_data, getattr(models.load(name), "clip_sampler", None))
    manifest: str | Source
    if isinstance(source, (str, os.PathLike)) and validation is None:
        manifest = os.fspath(source)
    else:
        manifest, stage = _join_data(training_data, validation_data, stage)
    return _TrainingData(manifest, stage, size or _choose_size([*training_data, *validation_data]))


def _run_training(options: job.TrainOptions, quiet: bool) -> Path:
    """Run the job and return its folder. An interruption reaches the caller as Ctrl-C."""
    reporter = Reporter(quiet or read_launch().rank > 0)
    try:
        return Path(job.run(options, reporter).value["run"])
    except Interrupted as error:
        reporter.say(str(error))
        raise KeyboardInterrupt from error


def _check_arguments(loss: Any, run: Any, size: Any, lr: float) -> None:
    """Raise UsageError for unsuitable arguments of `fit`."""
    if loss is not None and not callable(loss):
        raise UsageError(f"loss: expected a function loss(logits, gt), got {loss!r}.")
    if run is not None:
        check_path("run", run, "a folder")
        check_local("run", run, WRITE_LOCALLY)
    if size is not None and not recipe.is_size(size):
        raise UsageError(f"size: expected (height, width) in pixels, got {size!r}.")
    if not isinstance(lr, Real) or not 0 < lr < math.inf:
        raise UsageError(f"lr: expected a number above 0, got {lr!r}.")


def _list_data(argument: str, value: Any) -> list[DataArgument]:
    """Return the items of `source` or `validation`. Raises UsageError for unsuitable ones."""
    items = list(value) if isinstance(value, (list, tuple)) and value else [value]
    for item in items:
        if not isinstance(item, (Store, VideoDataset)):
            check_path(argument, item, "a manifest, a store, a folder or a VideoDataset")
        elif isinstance(item, VideoDataset) and (item.transform or item.overrides("__getitem__")):
            raise UsageError(
                f"{argument}: fit cannot run the transform or __getitem__ of a VideoDataset. "
                "Give the class of the network a sample_transform, augment with "
                'settings=["augment.flip=0.5"], or write a loop with VideoLoader.'
            )
    return items


def _check_samplers(items: Sequence[DataArgument], network_sampler: object) -> None:
    """Raise UsageError if a VideoDataset has a clip sampler that training would not use."""
    for item in items:
        if not isinstance(item, VideoDataset):
            continue
        if item.get_clip_sampler() not in (None, network_sampler):
            raise UsageError(
                "source: fit takes the clip_sampler of the network, not that of a VideoDataset. "
                "Give the class of the network the attributes clip_sampler and frames_per_clip."
            )


def _choose_size(items: Sequence[DataArgument]) -> tuple[int, int]:
    """Return the size of the VideoDatasets among `items`. Raises UsageError if they differ."""
    sizes = set()
    for item in items:
        if isinstance(item, VideoDataset):
            _, size = item.describe_samples()
            if size:
                sizes.add(size)
    if len(sizes) > 1:
        raise UsageError(f"size: the datasets have the sizes {sorted(sizes)}. Pass one as size.")
    return sizes.pop() if sizes else DEFAULT_SIZE


def _join_data(
    training: Sequence[DataArgument], validation: Sequence[DataArgument], stage: recipe.Stage
) -> tuple[Source, recipe.Stage]:
    """Write one manifest of all the data.

    Returns:
        The manifest, and `stage` with the sampling settings of any training VideoDataset.
    """
    parts: list[Source] = []
    for role, items in (("train", training), ("val", validation)):
        for item in items:
            for dataset in _open_datasets(item, role, with_val=not validation):
                split = dataset.split
                if any(split.dataset in part.names() for part in parts):
                    # Names must be unique, also if a dataset serves for training and validation.
                    name = f"{split.dataset}_{role}"
                    split = split.model_copy(
                        update={"dataset": name, "origin": split.original_name}
                    )
                manifest = dataset.source.manifest.model_copy(update={"datasets": (split,)})
                parts.append(replace(dataset.source, manifest=manifest, roots={}))
                if isinstance(item, VideoDataset) and role == "train":
                    stage = _adopt_sampling(stage, item, split.dataset)
    return _save_joined_manifest(parts), stage


def _save_joined_manifest(parts: list[Source]) -> Source:
    """Join the manifests `parts`, write the result as manifests/fit-HASH.json, and open that."""
    joined = subset.join_sources(parts, "fit")
    joined = replace(joined, manifest=hashing.add_fingerprints(joined))
    content = compact.encode_manifest(
        saving.relocate_manifest(joined, names.MANIFESTS), names.MANIFESTS
    )
    file = names.MANIFESTS / f"fit-{hashlib.sha256(content).hexdigest()[:8]}.json"
    write_bytes(file, content)
    return compact.load_manifest(file)


def _open_datasets(item: DataArgument, role: str, with_val: bool) -> list[Dataset]:
    """Return the datasets that a data argument contributes.

    Args:
        item: One item of the argument `source` or `validation` of `fit`.
        role: "train" or "val". Of a manifest with several splits, only this split is taken.
        with_val: Whether to take the val splits of such a manifest, too.
    """
    if isinstance(item, VideoDataset):
        datasets = _list_selected_videos(item)
    elif isinstance(item, Store):
        datasets = [StoreReader(item).origin]
    else:
        item_source = names.open_source(item)
        datasets = list_datasets(item_source)
        if len({dataset.split.split for dataset in datasets}) > 1:
            if not any(dataset.split.split == role for dataset in datasets):
                raise UsageError(
                    f"{item}: has no split {role}, only {', '.join(item_source.names())}. Choose "
                    f"one: VideoDataset({os.fspath(item)!r}, {item_source.names()[-1]!r})"
                )
            split_names = {role, "val"} if with_val else {role}
            return [dataset for dataset in datasets if dataset.split.split in split_names]
    # Data without a choice of splits is used whole, and relabelled as `role`.
    if tests := [dataset.name for dataset in datasets if dataset.split.split == "test"]:
        Reporter().warn(
            f"{', '.join(tests)} is test data but serves as {role}: its scores will be biased."
        )
    return [dataset.replace_entry(split=role) for dataset in datasets]


def _list_selected_videos(dataset: VideoDataset) -> list[Dataset]:
    """Return the datasets of a VideoDataset, with only the videos in use."""
    datasets = []
    video_names = set(dataset.videos)
    for reader in dataset.readers:
        origin = reader.origin
        videos = tuple(v for v in origin.videos if f"{origin.name}/{v.name}" in video_names)
        if videos:
            datasets.append(origin.select_videos(videos))
    return datasets


def _adopt_sampling(stage: recipe.Stage, dataset: VideoDataset, name: str) -> recipe.Stage:
    """Copy the frame steps, stride and flow settings of a VideoDataset into the recipe `stage`.

    `name` is the dataset's name in the manifest. Raises UsageError if the clip lengths of the
    VideoDataset and the network differ.
    """
    sampling, _ = dataset.describe_samples()
    data = stage.data
    uses_default_clips = sampling.sample != "frame" and dataset.get_clip_sampler() is None
    if uses_default_clips and (data.sample == "frame" or data.clip != sampling.clip):
        raise UsageError(
            f"source: has clips of {sampling.clip} frames, unlike the network. Give its class the "
            f"attribute frames_per_clip = {sampling.clip}, or remove frames_per_clip here."
        )
    if (steps := sampling.frame_steps.get(name, (1,))) != (1,):
        data = replace(data, frame_steps={**data.frame_steps, name: steps})
    if (stride := sampling.anchor_stride.get(name, 1)) != 1:
        data = replace(data, anchor_stride={**data.anchor_stride, name: stride})
    if sampling.without_flow == "zero":
        data = replace(data, without_flow="zero")
    return replace(stage, data=replace(data, flow=sampling.flow))


def _register_network(network: Any, loss: Callable[[Any, Tensor], Tensor] | None) -> str:
    """Register the class or file `network` with its `loss`; return its name."""
    if isinstance(network, nn.Module):
        class_name = type(network).__name__
        raise UsageError(
            f"network: expected a class, got an instance. Pass {class_name}, not {class_name}()."
        )
    if isinstance(network, type) and issubclass(network, nn.Module):
        models.register(network.__name__, contract.wrap_class(network, loss=loss))
        return network.__name__
    if not isinstance(network, (str, os.PathLike)):
        raise UsageError(f"network: expected a subclass of nn.Module or a file, got {network!r}.")
    name = own_file.register_network(os.fspath(network))
    model = models.load(name)
    if not isinstance(model, contract.ModuleModel):
        raise UsageError(
            f"{network}: has its own recipes. Run: {shell('vsodpipe', 'train', network)}"
        )
    if loss is not None:
        model.criterion = loss
    return name
