"""The videos whose frames an import replaces, as `datasets.keeping` judges them.

A link loses nothing when it goes. So only the frames that a dataset has as files are at stake:
those of a decoded video, and copies.
"""

import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import catalogue, keeping
from vsodpipe.datasets.hints import flow_hints
from vsodpipe.datasets.importing import import_record
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import counted, few, shell
from vsodpipe.io import derived
from vsodpipe.io.files import is_leftover, replace_atomically, shorten_path
from vsodpipe.io.fingerprints import compute_digests, compute_fingerprints
from vsodpipe.io.links import share_file
from vsodpipe.runtime.progress import Reporter


def release_replaced(
    dataset: Path, sources: Mapping[str, Sequence[Path]], force: bool, reporter: Reporter
) -> list[str]:
    """Make it safe to import `sources`: the video file or the images of each video, by its name.

    Returns the videos whose frames are replaced.
    """

    @cache
    def digest_all_sources() -> set[str]:
        return set(compute_digests(file for files in sources.values() for file in files))

    def are_in_sources(digests: set[str]) -> bool:
        return digests <= digest_all_sources()

    outgoing = []
    for name, files in sources.items():
        digests = _digest_own_frames(dataset / name / "RGB")
        if digests and (lost := digests.difference(compute_digests(files))):
            outgoing.append(keeping.OutgoingVideo(name, force, partial(are_in_sources, lost)))
    copy_aside = partial(_copy_aside, dataset, reporter)
    keeping.release_videos(str(dataset), outgoing, copy_aside, reporter)
    return [video.name for video in outgoing]


def _digest_own_frames(folder: Path) -> set[str]:
    """Return the digest of the decoded video file, or else those of frames that are no links."""
    files = [file for file in folders.list_images(folder) if not file.is_symlink()]
    if files and (record := derived.read_record(folder / record_files.DECODED_FRAMES)):
        return set(record.inputs.values())
    return set(compute_digests(files))


def _copy_aside(dataset: Path, reporter: Reporter, names: Sequence[str]) -> keeping.SetAside:
    """Copy videos with their masks, maps and flow to a dataset folder that has no links."""
    root = dataset.parent
    earlier = list(root.glob(keeping.match_old_videos(dataset.name)))

    def has_same_frames(other: Path) -> bool:
        return all(
            _digest_own_frames(dataset / name / "RGB") <= _digest_own_frames(other / name / "RGB")
            for name in names
        )

    # A killed import may have replaced the masks already, so its copy is the better one.
    is_resumed = (dataset / record_files.UNFINISHED_IMPORT).exists()
    aside = next(filter(has_same_frames, earlier), None) if is_resumed else None
    aside = aside or _write_copy(dataset, names, reporter)

    data_option = catalogue.data_option(root)
    asides = map(shorten_path, sorted({*earlier, aside}))
    manifest_name = f"all_{dataset.name}"
    command = shell(
        "vsodpipe", "manifest", dataset.name, *asides, "--name", manifest_name, *data_option
    )
    if any((dataset / name / "FLOW" / record_files.FLOW).is_file() for name in names):
        options = flow_hints.propose_options(dataset.name, root)
        command = f"{shell('vsodpipe', 'flow', dataset.name, *options, *data_option)} && {command}"
    size = sum(file.stat().st_size for file in aside.rglob("*") if file.is_file())
    return keeping.SetAside(str(aside), size, command)


def _write_copy(dataset: Path, names: Sequence[str], reporter: Reporter) -> Path:
    files = {}
    changed_files = []
    for name in names:
        for file, is_unchanged in _walk_video(dataset / name):
            if is_unchanged:
                files[file.relative_to(dataset).as_posix()] = file
            else:
                changed_files.append(file.relative_to(dataset).as_posix())
    keeping.prepare_aside_root(str(dataset.parent))
    aside = dataset.parent / keeping.name_aside(dataset.name, compute_fingerprints([files]))
    if not aside.exists():
        with replace_atomically(aside) as draft:
            for path, file in files.items():
                (draft / path).parent.mkdir(parents=True, exist_ok=True)
                if file.is_symlink():  # the user may overwrite that file
                    shutil.copyfile(file, draft / path)
                else:
                    share_file(file, draft / path)
            import_record.copy_without_calls(dataset, draft)
    if changed_files:
        reporter.warn(
            f"{dataset}: cannot set aside {counted(len(changed_files), 'file')} that it only links "
            f"to, as the originals are overwritten or gone: {few(changed_files, 3)}."
        )
    return aside


def _walk_video(video_dir: Path) -> Iterator[tuple[Path, bool]]:
    """Yield each file of a video, and whether it is still the one that was imported."""
    for parent, subfolders, names in os.walk(video_dir):
        subfolders[:] = [name for name in subfolders if not is_leftover(name)]
        mask_record = derived.read_record(Path(parent, record_files.CONVERTED_MASKS))
        for name in sorted(names):
            file = Path(parent, name)
            if is_leftover(name) or name == record_files.UNFINISHED_IMPORT:
                continue
            if not (file.is_symlink() and file.exists()):
                yield file, file.exists()
            elif mask_record is not None:
                yield file, compute_fingerprints([{"0": file}]) == [mask_record.inputs.get(name)]
            else:  # a frame is what its link shows, while a newer map is of the new frames
                is_older = file.stat().st_mtime_ns <= file.lstat().st_mtime_ns
                yield file, is_older or file.parent.name == "RGB"
