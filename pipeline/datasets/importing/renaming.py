"""Follow the videos of an imported dataset whose sources were moved or renamed.

`recognise_videos` gives such a video the name that it has in the dataset, where its masks and flow
stay. The rule is that of `pack`, in `discovery.recognition`.
"""

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from vsodpipe import record_files
from vsodpipe.datasets import owners
from vsodpipe.datasets.discovery import recognition
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.recognition import Identity
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.importing import identities, import_record, update
from vsodpipe.datasets.importing.broken_links import unlink_overwritten_labels
from vsodpipe.datasets.importing.video_content import lacks_digest
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.owners import VideoPlace
from vsodpipe.datasets.removal import Removal, has_mask, warn_of_inherited_masks
from vsodpipe.errors import counted
from vsodpipe.io import derived
from vsodpipe.io.files import shorten_location, write_bytes
from vsodpipe.io.fingerprints import compute_fingerprints
from vsodpipe.io.text import make_name_key
from vsodpipe.runtime.progress import Reporter


class Recognition(NamedTuple):
    """The videos of an import, compared with those that its dataset has."""

    names: Mapping[str, str]
    """The URL of each video -> its name in the dataset."""
    old_paths: Mapping[str, str]
    """The name of each video whose source has moved -> where that source was."""
    places: Mapping[str, VideoPlace]
    """The videos that the dataset has, by name, each at its present path."""

    def follow(self, discovery: Discovery) -> Discovery:
        """Return a `discovery` that knows under which paths the dataset has had its videos."""
        listed = set(self.names.values())
        absent = (p for name, p in self.places.items() if p.is_gone or name not in listed)
        absent_paths = [recognition.undo_vacating(place.url) for place in absent]
        return replace(discovery, absent_paths=absent_paths)

    def rename(self, videos: Sequence[FoundVideo]) -> list[FoundVideo]:
        return [replace(video, name=self.names[video.url]) for video in videos]


def recognise_videos(
    dataset: Path, videos: Sequence[FoundVideo], removed_patterns: Sequence[str]
) -> Recognition:
    """Return the names of `videos` in a dataset, which is about to lose `removed_patterns`."""
    removal = Removal(removed_patterns)
    imported = identities.identify_imported(dataset)
    known = [video for video in imported if not removal.is_removed(make_name_key(video.name))]
    video_by_path = identities.index_by_path(videos) if known else {}
    content_by_path = identities.read_contents(dataset, known, video_by_path)
    listed = [Identity(v.name, path, content_by_path[path]) for path, v in video_by_path.items()]
    path_by_name = recognition.match_videos(known, listed)
    elsewhere = [v for v in known if v.name in path_by_name and v.url not in video_by_path]
    copied = identities.select_in_place(dataset, [video for video in elsewhere if video.url])
    old_paths = {}
    for old in known:
        path = path_by_name.get(old.name, old.url)
        if old.url and path != old.url:
            source = video_by_path[path]
            if old in copied or not identities.has_frames_of(dataset / old.name, source):
                del path_by_name[old.name]
            else:
                old_paths[old.name] = old.url
    names = {video_by_path[path].url: name for name, path in path_by_name.items()}
    new_videos = [video for video in videos if video.url not in names]
    used_names = {video.name for video in known} | {video.name for video in new_videos}
    used_names.update(update.list_videos(dataset))
    places = _describe_places(dataset, known)
    left_names = {  # the video that has the name was renamed, even if it is deleted by now
        video.name
        for path, video in video_by_path.items()
        if video.name in places and path in _list_left_paths(places[video.name])
    }
    for video in new_videos:
        names[video.url] = video.name
        if video.name in path_by_name or video.name in left_names:
            names[video.url] = recognition.choose_name(video.name, str(video.path), used_names)
            used_names.add(names[video.url])
    new_paths = {name: path_by_name[name] for name in old_paths}
    for name, place in places.items():
        if name not in path_by_name and place.url in video_by_path:
            new_paths[name] = recognition.vacate_path(place.url, name)
    for name, path in new_paths.items():
        places[name] = owners.move_place(places[name], path, is_gone=name not in old_paths)
    for name, place in places.items():
        former_urls = owners.give_up_paths(place.former_urls, video_by_path)
        places[name] = place._replace(former_urls=former_urls)
    return Recognition(names, old_paths, places)


def _list_left_paths(place: VideoPlace) -> list[str]:
    return list(map(recognition.undo_vacating, place.former_urls))


def locate_videos(dataset: Path) -> dict[str, VideoPlace]:
    """Return the file or folder that each video came from, unless it shares that with others."""
    return _describe_places(dataset, identities.identify_imported(dataset))


def _describe_places(dataset: Path, videos: Sequence[Identity]) -> dict[str, VideoPlace]:
    former_paths = import_record.read_former_paths(dataset)
    return {
        name: VideoPlace(name, url, former_paths.get(name, ()), not os.path.exists(url), (content,))
        for name, url, content, _ in videos
        if url
    }


def follow_moves(
    dataset: Path, videos: Sequence[FoundVideo], recognised: Recognition, reporter: Reporter
) -> None:
    """Record the new paths of moved videos, and take labels from them that are another's now.

    Raises DataError if a video has taken the name of another one, whose masks were not renamed.
    """
    old_paths, places = recognised.old_paths, recognised.places
    moved = [video for video in videos if video.name in old_paths]
    namesakes = _pair_namesakes(dataset, videos, old_paths)
    for video, namesake in namesakes:
        gt_dir = dataset / video.name / "GT"
        if _has_masks_of(gt_dir, namesake) and not _has_masks_of(gt_dir, video):
            raise recognition.refuse_masks_of_namesake(str(namesake.path), str(video.path))
    _check_masks_of_removed(dataset, videos, reporter)
    heirs = _pair_heirs(videos, places)
    for name, heir in heirs:
        is_arriving = heir.name not in places or heir.name in old_paths
        if is_arriving and _has_masks_of(dataset / name / "GT", heir):
            raise recognition.refuse_masks_of_namesake(str(heir.path), None)
    for video in videos:
        if (place := places.get(video.name)) and place.former_urls:
            new_urls = [str(video.path)] if video.name in old_paths else []
            _check_new_masks(dataset / video.name / "GT", video, [*place.former_urls, *new_urls])
    displaced = [
        place
        for name, place in locate_videos(dataset).items()
        if name in places and name not in old_paths and places[name].url != place.url
    ]
    for name in dict(heirs):
        if count := unlink_overwritten_labels(dataset / name):
            reporter.say(f"{dataset / name}: loses {counted(count, 'link')} to deleted masks")
    for video, _ in namesakes:
        count = unlink_overwritten_labels(dataset / video.name)
        if count and not (video.masks or video.has_masks):
            reporter.warn(
                f"{dataset / video.name}: loses {counted(count, 'mask')} or maps that it only "
                f"linked to, as another video has taken their name. Give {video.path.name} its "
                "own, and import again."
            )
    if import_record.is_imported(dataset):
        former_paths = {name: p.former_urls for name, p in places.items() if p.former_urls}
        import_record.replace_former_paths(dataset, former_paths)
    new_paths = {v.name: places[v.name].url if v.frames else str(v.path) for v in moved}
    new_paths |= {place.name: places[place.name].url for place in displaced}
    linked_names = _record_sources(dataset, new_paths)
    for place in (place for place in displaced if place.name in linked_names):
        update.undo_videos(dataset, [place.name], reporter)
        reporter.warn(
            f"{dataset}: drops {place.name}, which only linked to the frames in "
            f"{shorten_location(place.url)}. That folder has another video now."
        )
    renamed = [v.name for v in moved if Path(old_paths[v.name]).name != v.path.name]
    recognition.note_moved_videos(renamed, reporter)


def _check_new_masks(gt_dir: Path, video: FoundVideo, urls: Sequence[str]) -> None:
    """Raise DataError if a video would give up its masks for those under a later one of `urls`."""
    if len(urls) < 2 or not (masks := _list_masks(video)):
        return
    for former, name in recognition.list_former_mask_folders(Path(masks[0]).parent, urls).items():
        old_masks = folders.list_images(Path(former))
        if old_masks and _are_imported(gt_dir, old_masks) and not _are_imported(gt_dir, masks):
            raise recognition.refuse_other_masks(str(video.path), name)


def _pair_heirs(
    videos: Sequence[FoundVideo], places: Mapping[str, VideoPlace]
) -> list[tuple[str, FoundVideo]]:
    """Return the name of each deleted video with each of the `videos` at its former paths."""
    gone = [place for place in places.values() if place.is_gone and place.former_urls]
    video_by_path = identities.index_by_path(videos) if gone else {}
    listed_names = {video.name for video in videos}
    return [
        (place.name, video_by_path[path])
        for place in gone
        for path in _list_left_paths(place)
        if place.name not in listed_names and path in video_by_path
    ]


def _check_masks_of_removed(
    dataset: Path, videos: Sequence[FoundVideo], reporter: Reporter
) -> None:
    """Raise DataError if an imported video would get the masks of a removed one. Else warn."""
    imported_names = set(update.list_videos(dataset))
    removed = import_record.read_removed_contents(dataset)
    heirs = []
    for video in videos:
        stem = _name_source(video)
        old = None if stem in imported_names else removed.get(stem)
        if not (old and old.mask and has_mask(_list_masks(video), old.mask)):
            continue
        if video.name in imported_names:
            if not _has_masks_of(dataset / video.name / "GT", video):
                raise recognition.refuse_masks_of_namesake(str(video.path), None)
        elif lacks_digest(video, old.source):
            heirs.append(video.name)
    warn_of_inherited_masks(heirs, reporter)


def _list_masks(video: FoundVideo) -> Sequence[Path | str]:
    return video.masks.list_files() if video.masks else [f.gt for f in video.frames if f.gt]


def _record_sources(dataset: Path, paths: Mapping[str, str]) -> set[str]:
    """Give videos the new `paths` of their sources, and return those whose frames are links."""
    copied = import_record.read_copied_paths(dataset)
    linked_names = set()
    for name, path in paths.items():
        file = dataset / name / "RGB" / record_files.DECODED_FRAMES
        if record := derived.read_record(file):
            digest = next(iter(record.inputs.values()))
            write_bytes(file, replace(record, inputs={path: digest}).dump())
        elif name in copied and not identities.locate_linked_frames(dataset / name):
            copied[name] = path
        else:
            linked_names.add(name)
    import_record.replace_copied_paths(dataset, copied)
    return linked_names


def _pair_namesakes(
    dataset: Path, videos: Sequence[FoundVideo], old_paths: Mapping[str, str]
) -> list[tuple[FoundVideo, FoundVideo]]:
    """Return each renamed video whose former file name another video takes now, with that video.

    An earlier import may have followed the renaming, so that only the video's name tells of it.
    """
    video_by_path = identities.index_by_path(videos) if old_paths else {}
    imported_names = set(update.list_videos(dataset))
    new_by_name = {_name_source(v): v for v in videos if v.name not in imported_names}
    pairs = []
    for video in (video for video in videos if video.name in imported_names):
        namesake = video_by_path.get(old_paths.get(video.name, ""))
        if namesake is None and _name_source(video) != video.name:
            namesake = new_by_name.get(video.name)
        if namesake is not None:
            pairs.append((video, namesake))
    return pairs


def _name_source(video: FoundVideo) -> str:
    return recognition.clean_name(video.path.name if video.frames else video.path.stem)


def _has_masks_of(gt_dir: Path, video: FoundVideo) -> bool:
    return _are_imported(gt_dir, _list_masks(video))


def _are_imported(gt_dir: Path, files: Sequence[Path | str]) -> bool:
    """Return whether `files` include most masks that were imported into `gt_dir`.

    The user may have corrected the others.
    """
    record = derived.read_record(gt_dir / record_files.CONVERTED_MASKS)
    if record is None:
        return False
    imported = {value for name, value in record.inputs.items() if name != import_record.MASK_RULE}
    shared = imported.intersection(compute_fingerprints({"0": file} for file in files))
    return 2 * len(shared) > len(imported)
