"""Tell the user what an import puts back into a dataset, and how to keep it out.

A dataset follows its sources, so a video, frame or mask that was deleted by hand returns.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets import catalogue
from vsodpipe.datasets.importing import import_record
from vsodpipe.errors import counted, few, shell
from vsodpipe.runtime.progress import Reporter

MAX_EXCLUDED_FRAMES = 12
"""The frames that a proposed expression names."""


@contextmanager
def note_returning_files(
    dataset: Path, videos: Sequence[str], reporter: Reporter
) -> Iterator[dict[str, list[str]]]:
    """Name what the block adds to those of these `videos` that were imported before.

    The block puts the returning frames of renumbered videos into the dict, as names do not tell.
    """
    renumbered: dict[str, list[str]] = {}
    if (
        not import_record.is_imported(dataset)
        or (dataset / record_files.UNFINISHED_IMPORT).exists()
    ):
        yield renumbered
        return
    imported = {name for call in import_record.read_calls(dataset) for name in call.videos or ()}
    stems_before = {video: _list_stems(dataset / video) for video in videos}
    is_benchmark = import_record.read_card_key(dataset) is not None
    yield renumbered
    selecting = ("vsodpipe", "manifest", dataset.name, "--name", f"{dataset.name}-selected")
    data_option = catalogue.data_option(dataset.parent)
    missing = [video for video, stems in stems_before.items() if not stems]
    if deleted := [video for video in missing if video in imported and (dataset / video).is_dir()]:
        words = [word for name in deleted for word in ("--remove", name)]
        command = shell("vsodpipe", "import", "--own", dataset.name, *words, *data_option)
        if is_benchmark:
            condition = " and ".join(f"video != {name!r}" for name in deleted)
            command = shell(*selecting, "--where", condition, *data_option)
        reporter.warn(
            f"{dataset}: brings back the deleted {few(deleted)}. To keep it out: {command}"
        )

    frames = []
    labels = []
    for video in (video for video in videos if stems_before[video]):
        for folder, stems in _list_stems(dataset / video).items():
            added = sorted(stems - stems_before[video].get(folder, set()))
            if folder == "RGB":
                frames += [(video, stem) for stem in renumbered.get(video, added)]
            elif folder == "GT" or folder in stems_before[video]:
                old_frames = stems_before[video].get("RGB", set())
                labels += [f"{video}/{folder}/{stem}" for stem in added if stem in old_frames]
    if frames:
        terms = [f"(video != {video!r} or frame != {stem!r})" for video, stem in frames]
        condition = " and ".join(terms[:MAX_EXCLUDED_FRAMES])
        how = f", as for the first {MAX_EXCLUDED_FRAMES}" if terms[MAX_EXCLUDED_FRAMES:] else ""
        reporter.say(
            f"note: {dataset} gets {counted(len(frames), 'frame')} that it lacked: "
            f"{few(['/'.join(frame) for frame in frames])}. If you had deleted a bad frame, leave "
            f"it out with --where instead{how}: "
            + shell(*selecting, "--where", condition, *data_option)
        )
    if labels:
        reporter.say(
            f"note: {dataset} gets {counted(len(labels), 'label')} that it lacked: {few(labels)}. "
            "To keep a mask or map out, delete it in the source that you import."
        )


def _list_stems(video_dir: Path) -> dict[str, set[str]]:
    """Return the file stems in each folder of a video."""
    _, folders, _ = next(os.walk(video_dir), ("", [], []))
    return {
        folder: {os.path.splitext(n)[0] for n in os.listdir(video_dir / folder) if n[0] != "."}
        for folder in sorted(folders)
        if folder[0] != "."
    }
