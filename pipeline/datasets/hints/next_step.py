"""Propose the command that comes next on the way from a download to saliency maps.

Every command describes its datasets as they are now, and asks `propose_command`.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from vsodpipe.datasets import catalogue, file_model
from vsodpipe.datasets.card import Card
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.importing import locate
from vsodpipe.datasets.naming import file_tree
from vsodpipe.errors import shell
from vsodpipe.io.files import is_read_only
from vsodpipe.runtime import hints

_ANY_DATASETS = ("--set", "data.datasets=[]")
"""Lets a recipe that names its datasets take the training splits of the manifest."""


@dataclass(frozen=True)
class DatasetProgress:
    """How far a dataset is prepared for training."""

    name: str
    split: str | None
    """The split, such as `train` or `test`; None if neither a card nor the name tells it."""
    has_videos: bool
    """False for still images."""
    has_masks: bool
    flow: Literal["none", "vectors", "partial", "images"]
    """Which flow exists.

    - none: some videos have no flow.
    - vectors: vector files only, which have to be packed before a training can read them.
    - partial: flow images, except for the last frame of some videos.
    - images: flow images for all videos.
    """
    root: Path | None = None
    """The data root, if the dataset is a folder there that commands find by `name`."""
    store: str | None = None
    """The path or URL of the store, if the dataset is a store."""

    @property
    def lacks_flow(self) -> bool:
        """Whether these are videos, and some have no flow images."""
        return self.has_videos and self.flow in ("none", "vectors")


def inspect_folder(name: str, root: Path) -> DatasetProgress:
    """Return the progress of a folder in the data root."""
    videos = catalogue.find(name, root).videos
    flow: Literal["none", "vectors", "images"] = "none"
    if all(v.has_flow_images for v in videos) or all(v.has_backward_images for v in videos):
        flow = "images"
    elif _all_have_vectors(videos):
        flow = "vectors"
    _, split = catalogue.get_group_and_split(catalogue.load_cards(root), name)
    return DatasetProgress(
        name,
        split,
        has_videos=any(len(video.frames) > 1 for video in videos),
        has_masks=any(frame.gt for video in videos for frame in video.frames),
        flow=flow,
        root=root,
    )


def _all_have_vectors(videos: Sequence[file_model.VideoFiles]) -> bool:
    """Return whether there is a format of flow vectors for which every video has a folder."""
    return any(
        all(v.flow_beside(suffix).is_dir() for v in videos) for suffix in flow_hints.VECTOR_FOLDERS
    )


def propose_command(
    datasets: Sequence[DatasetProgress],
    manifest: str | None = None,
    *,
    network: Sequence[str] = (),
) -> str:
    """Return the next shell command for `datasets`; empty if none fits.

    That is the first of these steps that is still to do: flow, manifest, training where there is
    ground truth for it, and inference.

    Args:
        datasets: The datasets that a command has worked on.
        manifest: The value of `--manifest` for them, if they have one.
        network: The user's arguments for `train`, if any, such as `("dbsnet", "--stage", "debug")`.
    """
    if not network and any(dataset.lacks_flow for dataset in datasets):
        return _propose_missing_flow([d for d in datasets if d.lacks_flow], manifest)
    if manifest is None:
        return _propose_manifest(datasets)
    network = network or _choose_train_arguments(datasets)
    if network:
        return shell("vsodpipe", "train", *network, "--manifest", manifest)
    for dataset in datasets:  # nothing can be trained
        if command := _propose_viewing(dataset):
            return command
    return ""


def _propose_manifest(datasets: Sequence[DatasetProgress]) -> str:
    """Renew a selection if there is one, as the whole datasets include its held-out videos."""
    root = datasets[0].root or catalogue.data_root(None)
    selection = manifest_commands.find_selection([dataset.name for dataset in datasets], root)
    renewal = selection and manifest_commands.format_command(selection)
    return renewal or shell("vsodpipe", "manifest", *_list_data_option(datasets[0]))


def _list_data_option(dataset: DatasetProgress) -> tuple[str, ...]:
    """Return `("--data", ROOT)` if the dataset is in another data root than the default."""
    return () if dataset.root is None else catalogue.data_option(dataset.root)


def _propose_missing_flow(datasets: Sequence[DatasetProgress], manifest: str | None) -> str:
    """Return the command that gives `datasets` flow that a training can read."""
    first = datasets[0]
    if first.root is None:  # `vsodpipe flow` cannot find this dataset by its name
        return _propose_viewing(first)
    is_selection = manifest and "made_by" in manifest_commands.read_head(Path(manifest))
    if first.flow == "vectors":
        if is_selection:
            return shell("vsodpipe", "pack", manifest, "--flow", "vectors")
        return shell("vsodpipe", "pack", first.name, "--flow", "vectors", *_list_data_option(first))
    folders = {d.name: d.root / d.name for d in datasets if d.root is not None}
    if read_only := {name: [str(path)] for name, path in folders.items() if is_read_only(path)}:
        return propose_import(read_only)
    flow_command = _propose_flow(datasets, first.root)
    if not (manifest and is_selection):
        return flow_command
    newest = manifest_commands.find_selection(folders, first.root)
    if newest and newest.samefile(manifest):  # `flow` itself leads on to that one
        return flow_command
    return f"{flow_command} && {manifest_commands.format_command(Path(manifest))}"


def propose_import(sources_by_name: Mapping[str, Sequence[str]]) -> str:
    """Return the commands that import read-only datasets into a data root that can take flow."""
    roots = (catalogue.data_root(None), Path("datasets"), Path("my_datasets"))
    root = next((root for root in roots if not is_read_only(root)), Path.home() / "datasets")
    cards = catalogue.load_cards(root)
    keys = {word.lower(): card.key for card in cards.values() for word in (card.name, card.key)}
    commands = []
    for name, sources in sources_by_name.items():
        name = re.sub(r"\W+", "_", name)
        key = keys.get(catalogue.get_group_and_split(cards, name)[0])
        if len(sources) == 1 and (folder := Path(sources[0])).is_dir():
            # Only its card keeps the splits of a benchmark, and the names that recipes know.
            matches = [key] if key else _match_cards(folder, cards)
        else:
            matches = []
        own_name = f"my_{name}" if key or (root / name).exists() else name
        words = matches[:1] or ["--own", own_name]
        commands.append(shell("vsodpipe", "import", *words, *sources, *catalogue.data_option(root)))
    return " && ".join(commands)


def _match_cards(folder: Path, cards: Mapping[str, Card]) -> list[str]:
    """Return the benchmarks whose layout and video names a folder has."""
    with_names = [card for card in cards.values() if card.pattern or card.list_videos()]
    return locate.find_matching_cards(file_tree.scan_folder(folder), folder.name, with_names)


def _propose_flow(datasets: Sequence[DatasetProgress], root: Path) -> str:
    """Return the flow command for the first dataset and all others that need the same options."""
    first = datasets[0]
    options = flow_hints.propose_options(first.name, root)
    names = [
        dataset.name
        for dataset in datasets
        if (dataset.root, dataset.flow) == (root, first.flow)
        and flow_hints.propose_options(dataset.name, root) == options
    ]
    return shell("vsodpipe", "flow", *dict.fromkeys(names), *options, *_list_data_option(first))


def _choose_train_arguments(datasets: Sequence[DatasetProgress]) -> tuple[str, ...]:
    """Return a network and its options for `vsodpipe train`; empty if `datasets` suit none.

    Data with masks and flow images gets DBSNet. Still images without flow get DPA's pretraining.
    """
    train_sets = [dataset for dataset in datasets if dataset.split == "train"]
    train_sets = train_sets or [dataset for dataset in datasets if dataset.split is None]
    # a network that takes flow leaves still images out
    train_sets = [dataset for dataset in train_sets if dataset.has_videos] or train_sets
    if not train_sets or not all(dataset.has_masks for dataset in train_sets):
        return ()
    if all(dataset.flow == "images" for dataset in train_sets):
        return ("dbsnet",)
    if any(dataset.has_videos for dataset in train_sets):
        return ()
    # Unlike DBSNet, dpa_pretrain has no stage that is useful on a CPU.
    stage_option = () if hints.has_gpu() else ("--stage", "debug")
    return "dpa_pretrain", *stage_option, *_ANY_DATASETS


def _propose_viewing(dataset: DatasetProgress) -> str:
    """Return a command that shows a dataset that is not for training; empty if there is none."""
    if dataset.store is not None:
        return shell("vsodpipe", "store", dataset.store, "--preview", f"{dataset.name}.jpg")
    if not dataset.has_videos or dataset.root is None:
        return ""
    out = Path("maps", dataset.name)
    return shell("vsodpipe", "predict", dataset.name, "--out", out, *_list_data_option(dataset))


def propose_test(
    datasets: Sequence[DatasetProgress], manifest: Path | None, test_command: str
) -> str:
    """Return the `test_command` of a finished run, with what else it needs.

    If test sets lack flow, the commands for flow and manifest come first. Without any test set, the
    command runs on the first training set.
    """
    test_sets = [dataset for dataset in datasets if dataset.split != "train"]
    if not test_sets:
        return f"{test_command} {shell('--dataset', datasets[0].name)}"
    without_flow = [
        d for d in test_sets if d.lacks_flow and d.flow == "none" and d.root is not None
    ]
    if not without_flow or manifest is None or without_flow[0].root is None:
        return test_command
    flow_command = _propose_flow(without_flow, without_flow[0].root)
    return f"{flow_command} && {manifest_commands.format_command(manifest)} && {test_command}"
