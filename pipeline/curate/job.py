"""`vsodpipe manifest`: write, select and combine manifests, or check existing ones.

`run` turns the names on the command line into `Source`s (manifests with their roots), saves each,
and proposes the next command. Without `--name`, each group gets a complete manifest: davis.json has
DAVIS_train and DAVIS_test. With `--name`, the result is one selection or mixture of datasets, which
records its command in `made_by`. A list is a txt file with a row of paths for each frame.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from vsodpipe.curate import check, hold_out
from vsodpipe.curate.inputs import convert_lists, open_complete_manifests
from vsodpipe.curate.missing_flow import (
    list_missing_flow,
    propose_flow_of_lists,
    warn_of_missing_flow,
)
from vsodpipe.curate.mixture import build_mixture
from vsodpipe.curate.options import ManifestOptions, build_command
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.hints import flow_hints, manifest_commands
from vsodpipe.datasets.lists.videos import is_list
from vsodpipe.errors import DataError, UsageError, counted, few, shell
from vsodpipe.io.text import LIST_SUFFIXES
from vsodpipe.manifest import build, hashing, pixels, progress, saving, subset
from vsodpipe.manifest.layouts.read import read_layout
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.resolve import compact
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.resolve.names import (
    abbreviate,
    locate_datasets,
    open_source,
)
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stats.leaks import find_named_leaks


def run(options: ManifestOptions, reporter: Reporter) -> Outcome:
    """Write manifests and return their files by name, or check manifests.

    Raises UsageError for options that exclude each other, and DataError for files that do not fit.
    """
    root = catalogue.data_root(options.data)
    if options.seed is not None and options.sample is None and options.hold_out is None:
        raise UsageError("--seed needs --sample N or --hold-out FRACTION.")
    if options.hold_out is not None:
        hold_out.check_fraction(options.hold_out)
    if options.hold_out is not None and options.name is None and len(options.names) == 1:
        options = replace(options, name=f"{abbreviate(options.names[0])}-split")
    if options.check:
        return _run_check(options, root, reporter)
    if options.quick:
        raise UsageError("--quick needs --check.")
    return _write_manifests(options, root, reporter)


def _write_manifests(options: ManifestOptions, root: Path, reporter: Reporter) -> Outcome:
    """Write all requested manifests, and propose the next command.

    A faulty dataset does not stop the others: the first DataError is raised at the end.
    """
    files: dict[str, list[str]] = {}
    next_steps = []
    missing_flow: list[tuple[Split, str]] = []
    failures: list[DataError] = []
    for source in _collect_sources(options, root, reporter, failures):
        _check_lists_not_overwritten(source, options)
        try:
            written_files = _save_and_report(source, options, root, reporter)
        except DataError as error:
            failures.append(error)
            continue
        files[source.manifest.name] = [str(file) for file in written_files]
        missing_flow += list_missing_flow(source, options)
        saved_source = replace(source, file=written_files[0], is_built=False)
        next_steps.append(propose_flow_of_lists(list_datasets(source), options))
        next_steps.append(
            progress.propose_after(
                saved_source, command=_format_unrecorded_command(options, saved_source)
            )
        )
    next_step = next((step for step in next_steps if step), "")
    printed_step = "" if failures or reporter.quiet else next_step
    warn_of_missing_flow(missing_flow, printed_step, reporter)
    if failures:
        for failure in failures[1:]:
            reporter.warn(str(failure))
        raise failures[0]
    return Outcome(files, next=next_step)


def _save_and_report(
    source: Source, options: ManifestOptions, root: Path, reporter: Reporter
) -> list[Path]:
    """Write a manifest with its lists and its preview, and report it; return the files."""
    files = save_source(source, options.out, root, reporter)
    if options.preview is not None:
        from vsodpipe.curate import preview

        files.append(options.out / f"{source.manifest.name}.jpg")
        preview.write_preview(files[-1], source, options.preview)
    _report_manifest(source, [str(file) for file in files], options, reporter)
    return files


def save_source(source: Source, out: Path, root: Path, reporter: Reporter) -> list[Path]:
    """Hash the files of a manifest, and write it with its txt lists to the folder `out`.

    Paths in the lists start with the data root `root` as given, so a relative root stays relative.
    Returns the written files, the JSON file first.
    """
    source = replace(source, manifest=hashing.add_fingerprints(source))
    manifest = saving.relocate_manifest(source, out)
    if isinstance(source.file, Path) and source.file.is_dir():
        # A folder that is read where it lies does not move with the project: keep its full path.
        manifest = manifest.model_copy(update={"root": source.root})
    build.warn_of_dropped_datasets(manifest, out, reporter)
    if manifest.made_by is not None:
        subset.remove_stale_lists(manifest, out)
    is_data_root = source.root == os.path.realpath(root)
    data = compact.encode_manifest(manifest, out)
    return saving.write_manifest(manifest, out, root if is_data_root else source.root, data)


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
    sources = [
        open_source(location, reporter, data=root, start=options.start) for location in locations
    ]
    for source in sources:  # one error for a changed store, not one for each of its frames
        for dataset in list_datasets(source):
            dataset.open_store()
    verdict = check.check_sources(sources, reporter, quick=options.quick, data=root)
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


def _collect_sources(
    options: ManifestOptions, root: Path, reporter: Reporter, failures: list[DataError]
) -> list[Source]:
    """Build the manifests to write: a mixture, converted lists, a layout, or complete groups.

    Errors of single datasets of the data root are appended to `failures` instead of being raised.
    """
    names = [_path_to_dataset_name(name, root) for name in options.names]
    lists = [Path(name) for name in names if name.lower().endswith(LIST_SUFFIXES)]
    if options.start is not None and not lists:
        raise UsageError("--root is only for txt files. Remove it.")
    if options.name is not None:
        if options.layout is not None:
            raise UsageError("--layout does not go with --name. Write the folder's manifest first.")
        subset.check_name(options.name)
        return [build_mixture(options, options.name, names, root, reporter)]
    if options.selects_subset or any(name.endswith(".json") for name in names):
        raise UsageError("a selection or mixture needs a new name. Add --name NAME.")
    if lists:
        return [convert_lists(options, lists, root, reporter)]
    if options.layout is not None:
        if len(names) != 1:
            raise UsageError(
                f"--layout {options.layout}: expected one folder, got {len(names)} names."
            )
        folder = Path(options.names[0])
        manifest = read_layout(folder, options.layout, reporter, root, options.masks_as)
        return [Source(manifest, folder, manifest.root, is_built=True)]
    return open_complete_manifests(options, names, root, reporter, failures)


def _path_to_dataset_name(name: str, root: Path) -> str:
    """Turn a path in the data root, as `datasets/cars.zarr`, into `cars`; keep other names."""
    if catalogue.is_plain_name(name):
        return name
    if os.path.realpath(Path(name).parent) != os.path.realpath(root):
        return name
    by_file = {path.name: dataset for dataset, path in locate_datasets(root).items()}
    return by_file.get(Path(name).name, name)


def _check_lists_not_overwritten(source: Source, options: ManifestOptions) -> None:
    """Raise UsageError if a txt file written for `source` would replace a list of the user.

    The user's lists are the inputs, and the lists beside them in a folder without any manifest.
    """
    lists = [Path(name) for name in options.names if is_list(name)]
    for file in filter(is_list, saving.locate_txt_lists(source.manifest, options.out).values()):
        is_beside = any(file.parent.samefile(input_list.parent) for input_list in lists)
        is_input = any(file.samefile(input_list) for input_list in lists)
        manifest_headers = map(manifest_commands.read_head, options.out.glob("*.json"))
        if is_input or (is_beside and not any(manifest_headers)):
            raise UsageError(f"{file} would be overwritten. Choose another folder with --out.")


def _format_unrecorded_command(options: ManifestOptions, saved: Source) -> str:
    """Return the current command if it cannot be reconstructed from the `saved` manifest, else "".

    That is the case for a complete manifest that was written with `--masks-as`.
    """
    if options.masks_as is None or saved.manifest.made_by is not None:
        return ""
    return shell(*build_command(options), *manifest_commands.list_out_option(options.out))


def _warn_of_named_leaks(source: Source, reporter: Reporter) -> None:
    """Warn of videos that by name are in training and evaluation data. No pixels are compared."""
    splits = source.manifest.datasets
    training = [split for split in splits if split.split == "train"]
    evaluated = [split for split in splits if split.split in ("val", "test")]
    if leaks := [str(leak) for leak in find_named_leaks(training, evaluated)]:
        reporter.warn(f"{source.manifest.name}: its splits leak: {few(leaks, 3)}.")


def _report_manifest(
    source: Source, files: Sequence[str], options: ManifestOptions, reporter: Reporter
) -> None:
    """Print a summary of each dataset, and warn of mixed flow, leaks and wrongly paired frames."""
    is_settled = options.masks_as is not None
    for dataset in list_datasets(source):
        split = dataset.split
        flow_text = "no flow"
        if split.flow is not None:
            flow_text = f"flow from {flow_hints.name_engine(split.flow)}"
        weight = "" if split.weight is None else f", weight {split.weight:g}"
        count = f"{counted(len(split.videos), 'video')}, {counted(split.frames, 'frame')}"
        if split.is_still:
            count = counted(split.frames, "image")
        reporter.say(f"{split.dataset}: {count}, {flow_text}{weight}")
        is_known = not is_settled and dataset.is_encoding_known()
        dataset.report_masks(reporter, is_settled=is_settled, is_known=is_known)
    reporter.say(f"wrote {', '.join(files)}")
    if problem := subset.describe_mixed_flow(source.manifest):
        reporter.warn(problem)
    _warn_of_named_leaks(source, reporter)
    for dataset in list_datasets(source):
        pixels.warn_of_files(dataset.split, dataset.root, reporter)
