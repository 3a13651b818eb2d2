"""What `vsodpipe manifest` does: write, select and combine manifests, or check existing ones."""

import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.datasets import catalogue
from vsodpipe.errors import UsageError, counted, shell
from vsodpipe.flows import record as flow_record
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.manifest import build, current, mask_reading, next_step, subset
from vsodpipe.manifest import check as manifest_check
from vsodpipe.manifest.layouts import read as layouts_read
from vsodpipe.manifest.open import FILES, open_manifest
from vsodpipe.manifest.schema import Manifest, Source
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter


@dataclass(frozen=True)
class ManifestOptions:
    """What goes into manifests, and where they are written."""

    names: Sequence[str] = ()
    """Datasets and their groups, folders in a published layout, .json and .txt manifests."""
    name: str | None = None
    """Write a single manifest with this name."""
    split: str | None = None
    """Select one split. Like the next four options, it needs a `name`."""
    video: Sequence[str] = ()
    sample: int | None = None
    seed: int | None = None
    weight: Sequence[str] = ()
    start: Path | None = None
    """Folder that the paths in txt files are relative to."""
    layout: str | None = None
    """The published layout of a folder; by default it is detected."""
    masks_as: str | None = None
    preview: int | None = None
    """Frames per dataset on a contact sheet."""
    out: Path = Path("manifests")
    data: Path | None = None
    check: bool = False
    """Check the manifests `names` (default: all in `out`) instead of writing any."""
    quick: bool = False
    """Only read the headers of some images in a check."""

    @property
    def selects_subset(self) -> bool:
        """Whether a subset of the data is selected, or datasets are weighted."""
        return any((self.split, self.video, self.sample, self.weight))


def run(options: ManifestOptions, reporter: Reporter) -> Outcome:
    """Write manifests and return their files by name, or check manifests.

    Raises UsageError for options that exclude each other, and DataError for files that do not fit.
    """
    root = catalogue.data_root(options.data)
    if options.seed is not None and options.sample is None:
        raise UsageError("--seed needs --sample N.")
    if options.check:
        return _run_check(options, root, reporter)
    if options.quick:
        raise UsageError("--quick needs --check.")
    files: dict[str, list[str]] = {}
    next_steps = []
    for manifest, base in _collect_manifests(options, root, reporter):
        written = build.write_manifest(current.add_fingerprints(manifest, base), options.out, base)
        if options.preview is not None:
            from vsodpipe.manifest import preview

            written.append(options.out / f"{manifest.name}.jpg")
            preview.write_preview(written[-1], manifest, base, options.preview)
        files[manifest.name] = [str(file) for file in written]
        _report_manifest(manifest, base, files[manifest.name], reporter)
        next_steps.append(next_step.propose_command(manifest, base, files[manifest.name][0]))
    return Outcome(files, next=next(filter(None, next_steps), ""))


def _run_check(options: ManifestOptions, root: Path, reporter: Reporter) -> Outcome:
    """Check the manifests that `options` name."""
    if options.preview is not None:
        raise UsageError("--check writes nothing. Remove --preview.")
    if options.selects_subset or options.name or options.layout or options.masks_as:
        raise UsageError("--check only works on whole manifests. Remove the other options.")
    locations = [_locate_manifest(name, options.out) for name in options.names]
    locations = locations or sorted(map(str, options.out.glob("*.json")))
    if not locations:
        raise UsageError(f"no manifest in {options.out}. Write one with vsodpipe manifest.")
    sources = [open_manifest(location, reporter, options.start, root) for location in locations]
    verdict = manifest_check.check_manifests(sources, reporter, quick=options.quick, data=root)
    if not verdict.ok:
        fault = f"{', '.join(locations)}: {verdict.summarise()}."
        return Outcome(verdict.as_dict(), tuple(verdict.format_faults()), fault=fault)
    lines = [
        *verdict.format_faults(),
        *(f"warning: {n} {kind}" for kind, n in verdict.warnings.items()),
    ]
    return Outcome(verdict.as_dict(), (*lines, f"ok: {verdict.summarise()}"))


def _locate_manifest(name: str, out: Path) -> str:
    """Return the manifest `name` in `out`, or else `name` itself: a file, folder or URL."""
    file = out / f"{name}.json"
    in_out = "://" not in name and not Path(name).exists() and file.is_file()
    return str(file) if in_out else name


def _collect_manifests(
    options: ManifestOptions, root: Path, reporter: Reporter
) -> list[tuple[Manifest, Path | str]]:
    """Return the manifests to write, each with the folder or URL of its files."""
    names = options.names
    layout = options.layout
    lists = [Path(name) for name in names if name.lower().endswith(LIST_SUFFIXES)]
    if options.start is not None and not lists:
        raise UsageError("--root is only for txt files. Remove it.")
    if options.name is not None:
        if layout is not None:
            raise UsageError("--layout does not go with --name. Write the folder's manifest first.")
        return [_build_mixture(options, options.name, root, reporter)]
    if options.selects_subset or any(name.endswith(".json") for name in names):
        raise UsageError("a selection or mixture needs a new name. Add --name NAME.")
    if lists:
        return [_convert_lists(options, lists, root, reporter)]
    if folder := layouts_read.find_layout_folder(names, root, layout):
        manifest = layouts_read.read_layout(folder, layout, reporter, root, options.masks_as)
        return [(manifest, Path(manifest.root))]
    built = build.build_manifests([*names], root, options.out, reporter, masks_as=options.masks_as)
    return [(manifest, root) for manifest in built.values()]


def _convert_lists(
    options: ManifestOptions, lists: Sequence[Path], root: Path, reporter: Reporter
) -> tuple[Manifest, Path]:
    """Return one manifest of the datasets in txt `lists`, and the folder of its files."""
    if options.layout is not None:
        raise UsageError("--layout is for folders, not for txt files. Remove it.")
    if len(lists) < len(options.names):
        raise UsageError(
            f"{lists[0]}: txt files cannot be mixed with other names. Add --name NAME to mix them."
        )
    parts = [open_manifest(f, reporter, options.start, root, options.masks_as) for f in lists]
    manifest, base = subset.merge_manifests(
        parts, "_".join(sorted({p.manifest.name for p in parts}))
    )
    written = {file.resolve() for file in build.row_files(manifest, options.out).values()}
    for file in lists:
        if file.resolve() in written:
            raise UsageError(f"{file} would be overwritten. Choose another folder with --out.")
    build.warn_of_lost(manifest, options.out, reporter)
    relative_root = build.relative_root(Path(base), options.out)
    return manifest.model_copy(update={"root": relative_root}), Path(base)


def _build_mixture(
    options: ManifestOptions, name: str, root: Path, reporter: Reporter
) -> tuple[Manifest, Path | str]:
    """Return a manifest of selected datasets, from the data root and from other manifests."""
    subset.check_name_is_free(name, options.out)
    weights = subset.parse_weights(options.weight)
    files = [
        file
        for file in options.names
        if file.lower().endswith(FILES) or layouts_read.find_layout_folder([file], root, None)
    ]
    datasets = [dataset for dataset in options.names if dataset not in files]
    parts = []
    if datasets or not files:
        built = build.build_manifests(
            datasets, root, options.out, reporter, name=name, masks_as=options.masks_as
        )
        parts.append(Source(built[name], f"data root {root}", str(root.resolve())))
    for file in files:
        source = open_manifest(file, reporter, options.start, root, options.masks_as)
        parts.append(replace(source, file=file))
    manifest, base = subset.merge_manifests(parts, name)
    if options.split is not None:
        manifest = subset.select_split(manifest, options.split)
    if options.video:
        manifest = subset.select_videos(manifest, options.video)
    if options.sample is not None:
        manifest = subset.sample_videos(manifest, options.sample, options.seed or 0)
    manifest = subset.apply_weights(manifest, weights)
    subset.check_name_is_not_reserved(manifest, root)
    location = base if "://" in base else build.relative_root(Path(base), options.out)
    manifest = manifest.model_copy(update={"root": location, "made_by": _format_command(options)})
    build.warn_of_lost(manifest, options.out, reporter)
    subset.remove_stale_lists(manifest, options.out)
    if "://" in base:
        return manifest, base
    return manifest, root if base == str(root.resolve()) else Path(base)


def _format_command(options: ManifestOptions) -> str:
    """Return the command that makes the manifest again."""
    words: list[object] = ["vsodpipe", "manifest", *options.names, "--name", options.name]
    words += [] if options.split is None else ["--split", options.split]
    words += [word for video in options.video for word in ("--video", video)]
    if options.sample is not None:
        words += ["--sample", options.sample, "--seed", options.seed or 0]
    return shell(*words, *(word for weight in options.weight for word in ("--weight", weight)))


def _report_manifest(
    manifest: Manifest, base: Path | str, files: Sequence[str], reporter: Reporter
) -> None:
    """Report what was written, and warn of missing flow."""
    for split in manifest.datasets:
        kind = "no flow" if split.flow is None else f"flow {split.flow['fingerprint']}"
        weight = "" if split.weight is None else f", weight {split.weight:g}"
        count = f"{counted(len(split.videos), 'video')}, {counted(split.frames, 'frame')}"
        reporter.say(f"{split.dataset}: {count}, {kind}{weight}")
        mask_reading.report_masks(split, str(base), reporter)
    reporter.say(f"wrote {', '.join(files)}")
    if problem := subset.describe_mixed_flow(manifest):
        reporter.warn(problem)
    if os.path.isabs(manifest.root):  # outside the data root, where no flow is written
        return
    for split in filter(next_step.lacks_flow, manifest.datasets):
        if not next_step.has_only_vectors(split, base):
            remedy = flow_record.format_remedy(split.dataset, base)
            reporter.warn(f"{split.dataset} has no flow yet. {remedy}")
