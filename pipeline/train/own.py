"""Train your own network from Python, like `vsodpipe train my_network.py`."""

import json
import math
import os
from collections.abc import Callable, Sequence
from numbers import Real
from pathlib import Path
from typing import Any

from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import Interrupted, UsageError, check_path, check_whole, names_of, shell
from vsodpipe.models import contract, own_file, recipe
from vsodpipe.runtime.progress import Reporter, is_main_process
from vsodpipe.store.reader import Store
from vsodpipe.stream.sources import is_store
from vsodpipe.train import job


def fit(
    network: type[nn.Module] | str | os.PathLike[str],
    source: str | os.PathLike[str],
    *,
    loss: Callable[[Any, Tensor], Tensor] | None = None,
    run: str | os.PathLike[str] | None = None,
    size: tuple[int, int] = (384, 384),
    epochs: int = 10,
    batch_size: int = 8,
    lr: float = 1e-4,
    device: str = "auto",
    threads: int = 2,
    settings: Sequence[str] = (),
    quiet: bool = False,
) -> Path:
    """Train your own network on the train splits of a manifest; return the run folder.

        run = fit(TwoStream, "manifests/davis.json", epochs=20)
        maps = Predictor(run, network=TwoStream)("surf.mp4")

    Call it again with the same `run` to continue an interrupted training.

    Args:
        network: The class (not an instance) or its file, `my_network.py`. The argument names of
            `forward` select the inputs: img, flow, depth, thermal.
        source: A manifest (.json, .txt or a URL), a folder of data, the name of a dataset, or a
            store next to its dataset, such as `datasets/DAVIS_train.zarr`.
        loss: A function loss(logits, gt) of two tensors (N, 1, H, W) that returns a scalar.
            Default: the function `loss` in the module of the network, else binary cross-entropy.
        run: Output folder (default: runs/NAME-TIME).
        size: Training size of the frames, (height, width).
        epochs: Number of epochs.
        batch_size: Frames or clips per step, over all ranks.
        lr: Initial learning rate of the cosine schedule.
        device: auto, cpu, cuda, cuda:1, xpu or mps.
        threads: Data loading threads.
        settings: Other recipe keys, such as `["augment.flip=0.5", "ema=0.99"]`.
        quiet: Print only warnings.

    Raises UsageError for an unsuitable network, and DataError for missing data.
    """
    _check_arguments(source, loss, run, size, lr)
    check_whole("epochs", epochs, 1)
    check_whole("batch_size", batch_size, 1)
    check_whole("threads", threads, 0)
    settings = names_of("settings", settings, '["augment.flip=0.5"]')
    name = _register_network(network, loss)
    assignments = [f"data.size=[{size[0]}, {size[1]}]", f"optim.lr={float(lr)}"]
    assignments += [f"epochs={epochs}", f"batch={batch_size}"]
    if is_store(source):
        source, dataset = _locate_dataset(os.fspath(source))
        assignments += [f"data.datasets={json.dumps([dataset])}", "data.source=store"]
    stage = recipe.override(models.stages(name)["train"], [*assignments, *settings])
    options = job.TrainOptions(
        model=name,
        manifest=os.fspath(source),
        recipe=(stage,),
        run=None if run is None else Path(run),
        from_python=True,
        workers=threads,
        device=device,
    )
    reporter = Reporter(quiet or not is_main_process())
    try:
        return Path(job.run(options, reporter).value["run"])
    except Interrupted as error:
        reporter.say(str(error))
        raise KeyboardInterrupt from error


def _check_arguments(source: Any, loss: Any, run: Any, size: Any, lr: float) -> None:
    """Raise UsageError for unsuitable arguments of `fit`."""
    if isinstance(source, (list, tuple)):
        raise UsageError(
            "source: expected one manifest or data folder, got several. Join them first: "
            "vsodpipe manifest A.json B.json --name both"
        )
    check_path("source", source, "a manifest or a data folder")
    if loss is not None and not callable(loss):
        raise UsageError(f"loss: expected a function loss(logits, gt), got {loss!r}.")
    if run is not None:
        check_path("run", run, "a folder")
    if not recipe.is_size(size):
        raise UsageError(f"size: expected (height, width) in pixels, got {size!r}.")
    if not isinstance(lr, Real) or not 0 < lr < math.inf:
        raise UsageError(f"lr: expected a number above 0, got {lr!r}.")


def _locate_dataset(store: str) -> tuple[str, str]:
    """Return the folder and the name of the dataset beside a store, since training reads both."""
    dataset = Store(store).dataset
    folder = Path(os.path.abspath(store)).with_name(dataset)
    if "://" in store or Path(store).stem != dataset or not folder.is_dir():
        raise UsageError(
            f"source: {store} is not in the same folder as its dataset {dataset}. Pass the "
            'manifest of the dataset instead, and settings=["data.source=store"].'
        )
    return str(folder), dataset


def _register_network(network: Any, loss: Callable[[Any, Tensor], Tensor] | None) -> str:
    """Register the class or file `network` with its `loss`; return its name."""
    if isinstance(network, nn.Module):
        kind = type(network).__name__
        raise UsageError(f"network: expected a class, got an instance. Pass {kind}, not {kind}().")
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
