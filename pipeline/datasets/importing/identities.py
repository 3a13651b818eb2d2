"""Tell where the videos of an imported dataset came from, and which of them a source holds now.

A decoded video has the path and the digest of its file in its record. A folder of frames is known
by its links, and one image stands for its content. Frames from an archive or a client cease to be
links when their copy in `.sources` is replaced, so `import.json` has their path.
"""

import os
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import Identity
from vsodpipe.datasets.importing import import_record, source_record, update
from vsodpipe.datasets.importing.video_content import digest_source, list_source_files
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import archive, derived
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.io.links import is_own_copy


def index_by_path(videos: Sequence[FoundVideo]) -> dict[str, FoundVideo]:
    """Return the videos that have a file or a folder to themselves, by its real path."""
    paths = list(map(_locate_source, videos))
    counts = Counter(paths)
    pairs = zip(paths, videos, strict=True)
    return {path: video for path, video in pairs if counts[path] == 1 and not video.shares_folder}


def _locate_source(video: FoundVideo) -> str:
    if video.frames:
        return os.path.dirname(os.path.realpath(video.frames[0].img))
    return _resolve_folder(video.path)


def _resolve_folder(file: Path) -> str:
    return os.path.join(os.path.realpath(file.parent), file.name)


def locate_linked_frames(video_dir: Path) -> str | None:
    """Return the folder to which the frames of a video link, if they do."""
    link = next(filter(Path.is_symlink, (video_dir / "RGB").iterdir()), None)
    return os.path.dirname(os.path.realpath(link)) if link else None


def record_copied_paths(dataset: Path) -> None:
    """Record the paths of the videos that link to frames in `.sources`."""
    if not import_record.is_imported(dataset):
        return
    paths = import_record.read_copied_paths(dataset)
    for name in update.list_videos(dataset):
        path = locate_linked_frames(dataset / name)
        if path and is_own_copy(Path(path)):
            paths[name] = path
        elif path:
            paths.pop(name, None)
    import_record.replace_copied_paths(dataset, paths)


def identify_imported(dataset: Path) -> list[Identity]:
    """Return the videos of a dataset. Those that it has removed have no path."""
    if not import_record.is_imported(dataset):
        return []
    samples = {str(f.parent): digest for f, digest in source_record.read_samples(dataset).items()}
    converted = source_record.read_converted_files(dataset)
    copied = import_record.read_copied_paths(dataset)
    # In a copy of the project, only these paths lead into the copy.
    by_content = {(os.path.basename(file), digest): file for file, digest in converted.items()}
    names = update.list_videos(dataset)
    videos = []
    for name in names:
        if record := derived.read_record(dataset / name / "RGB" / record_files.DECODED_FRAMES):
            for file, digest in record.inputs.items():
                path = _resolve_folder(Path(file))
                if (
                    path not in converted
                    and (key := (os.path.basename(file), digest)) in by_content
                ):
                    path = _resolve_folder(Path(by_content[key]))
                videos.append(Identity(name, path, digest))
        elif folder := locate_linked_frames(dataset / name) or copied.get(name):
            is_copied = folder == copied.get(name)
            content = digest_source(dataset / name) if is_copied else samples.get(folder)
            videos.append(Identity(name, folder, content or folder))
    counts = Counter(video.url for video in videos)
    removed = import_record.read_removed_contents(dataset)
    return [
        *(video for video in videos if counts[video.url] == 1),
        *(Identity(name, "", removed[name].source) for name in sorted(removed.keys() - {*names})),
    ]


def read_contents(
    dataset: Path, known: Sequence[Identity], video_by_path: Mapping[str, FoundVideo]
) -> dict[str, str]:
    """Return for each path the `known` content that is there now; if there is none, that path."""
    listed = [video for video in known if video.url in video_by_path]
    contents = {video.url: video.content for video in _select_unchanged(dataset, listed)}
    sought = [video for video in known if video.url not in contents]
    unknown_paths = sorted(video_by_path.keys() - contents.keys())
    # The image that stands for a folder may be black or deleted, so its known frames tell more.
    frames_by_content = {
        video.content: _digest_frames(dataset / video.name) if video.url else set()
        for video in (sought if unknown_paths else ())
    }
    content_by_frame = {d: content for content, ds in frames_by_content.items() for d in ds}
    for path in unknown_paths:
        digests = []
        with suppress(DataError):  # the import reports it
            digests = compute_digests(list_source_files(video_by_path[path])) if sought else []
        counts = Counter(filter(None, map(content_by_frame.get, dict.fromkeys(digests))))
        similar = (c for c, count in counts.items() if 2 * count > len(frames_by_content[c]))
        sampled = (digest for digest in digests if frames_by_content.get(digest) == set())
        contents[path] = next(chain(similar, sampled), path)
    return contents


def _locate_probes(dataset: Path, paths: Sequence[str]) -> dict[str, str]:
    """Return for each source the existing file whose digest is recorded: itself, or one image."""
    samples = {str(file.parent): str(file) for file in source_record.read_samples(dataset)}
    wanted = set(paths)
    for name, path in import_record.read_copied_paths(dataset).items():
        if path in wanted and (frames := folders.list_images(dataset / name / "RGB")):
            samples[path] = os.path.join(path, frames[len(frames) // 2].name)
    files = {path: samples.get(path, path) for path in paths}
    return {path: f for path, f in files.items() if os.path.isfile(f) and os.access(f, os.R_OK)}


def _select_unchanged(dataset: Path, videos: Sequence[Identity]) -> list[Identity]:
    """Return those of some imported `videos` whose paths still have their content."""
    files = _locate_probes(dataset, [video.url for video in videos])
    digest_by_path = dict(zip(files, compute_digests(files.values()), strict=True))
    return [video for video in videos if digest_by_path.get(video.url) == video.content]


def select_in_place(dataset: Path, videos: Sequence[Identity]) -> set[Identity]:
    """Do the same, except for unpacked files that have outlasted their archive."""
    if not videos:
        return set()
    work_dir = Path(os.path.realpath(dataset.parent / record_files.SOURCES_FOLDER / dataset.name))
    sources = (source for call in import_record.read_calls(dataset) for source in call.sources)
    files = (f for s in sources if not os.path.isdir(s) for f in source_record.list_files(s))
    unpacked = {record.parent for record in work_dir.glob(f"*/{record_files.UNPACKED_ARCHIVE}")}
    if unpacked:
        unpacked -= {work_dir / archive.strip_suffixes(Path(file)) for file in files}
    videos = [video for video in videos if unpacked.isdisjoint(Path(video.url).parents)]
    return set(_select_unchanged(dataset, [v for v in videos if Path(v.url) not in unpacked]))


def select_replaced(dataset: Path, names: Collection[str]) -> list[str]:
    """Return those of some imported videos whose paths have other content now."""
    videos = [
        video
        for video in (identify_imported(dataset) if names else ())
        if video.name in names and video.url and video.content != video.url
        if _has_content(Path(video.url))
    ]
    return [video.name for video in {*videos}.difference(_select_unchanged(dataset, videos))]


def _has_content(source: Path) -> bool:
    """A server may have got only the names of files."""
    files = [source] if source.is_file() else folders.list_images(source)[:1]
    return any(os.path.isfile(file) and os.path.getsize(file) for file in files)


def has_frames_of(video_dir: Path, source: FoundVideo) -> bool:
    """Return whether a `source` has the frames of an imported video, except a few deleted ones.

    One image does not tell this, since many videos begin with a black frame.
    """
    if not source.frames:
        return True
    names = {file.stem for file in folders.list_images(video_dir / "RGB")}
    digests = _digest_frames(video_dir)
    if not digests:
        return names <= {frame.name for frame in source.frames}
    shared = digests.intersection(compute_digests(list_source_files(source)))
    has_names = not names.isdisjoint(frame.name for frame in source.frames)
    return has_names and 2 * len(shared) > len(digests)


def _digest_frames(video_dir: Path) -> set[str]:
    """Return the digests of the images that a video was imported from; empty if they are unknown.

    Those of linked images are known only from the record of the video's flow.
    """
    files = folders.list_images(video_dir / "RGB")
    if (video_dir / "RGB" / record_files.DECODED_FRAMES).exists():
        return set()
    if not any(map(Path.is_symlink, files)):
        return set(compute_digests(files))
    with suppress(DataError):  # `flow` reports it
        flow = derived.read_record(video_dir / "FLOW" / record_files.FLOW)
        if flow and flow.inputs.keys() == {file.stem for file in files}:
            return set(flow.inputs.values())
    return set()
