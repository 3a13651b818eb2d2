"""Add to the plan of a store the videos whose files of `--map` have changed."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

from vsodpipe.arrays import get_array
from vsodpipe.datasets import given_flow, source_paths
from vsodpipe.datasets.discovery.found import RecordedFolders
from vsodpipe.datasets.discovery.map_folders import MapFolder
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.errors import DataError
from vsodpipe.manifest.inheritance import METADATA_KEY, read_part
from vsodpipe.provenance import video_places
from vsodpipe.provenance.records import label_checksums, stored_maps
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.removed_videos import read_removed
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.stored_maps import StoredMap
from vsodpipe.store.reader import Store
from vsodpipe.updates.plan import UpdatePlan


def add_changed_maps(store: Store, videos: Sequence[ScannedVideo], plan: UpdatePlan) -> None:
    """Enter the changed maps into `plan`. `videos` are those of a store that has decoded them."""
    maps = stored_maps.locate_stored_maps(store.url, store.metadata)
    if not maps:
        return
    # The files have the names of the recordings, also in a copy of the store.
    recordings = read_part(store.metadata, store.url).recordings
    names_by_owner = defaultdict(list)
    elsewhere = {*plan.moved, *plan.absent}
    for name in store.videos:
        if name not in elsewhere:
            names_by_owner[recordings.get(name, name)].append(name)
    owners: dict[str, object] = {recordings.get(name, name): None for name in store.videos}
    owners |= {video.recording: video for video in videos}

    for array, stored_map in maps.items():
        try:
            folders = _open_folders(store, array, stored_map, owners, names_by_owner)
            if stored_maps.fingerprint_folders(folders) == stored_map.files:
                continue
            for owner, names in names_by_owner.items():
                folder = next((folder for folder in folders if owner in folder.files), None)
                if owner in stored_map.without:
                    continue
                if folder and _differs(store, array, names, folder.files[owner].list_files()):
                    for name in names:
                        plan.add_change(name, get_array(array).key)
        except DataError:  # `pack` says what is wrong
            plan.files.append(stored_map.folders[0])


def _open_folders(
    store: Store,
    array: str,
    stored_map: StoredMap,
    owners: Mapping[str, object],
    names_by_owner: Mapping[str, Sequence[str]],
) -> list[MapFolder]:
    """Return the folders of a map that still exist. Users may delete what they have packed."""

    def list_frames(owner: str) -> Sequence[str]:
        return [frame for name in names_by_owner.get(owner, ()) for frame in store.frames(name)]

    locate = Relocator(store.url).locate
    places = video_places.trace_store(store)
    key = MapName(get_array(array).key)
    sources = stored_map.sources
    removed = [video.relocate(locate) for video in read_removed(store.metadata)]
    folders = []
    for folder in stored_map.folders:
        if source_paths.has_match(folder):
            names = stored_maps.index_names(owners, places, folder, sources, removed)
            form = RecordedFolders(stored_map.forms.get(folder, ""))
            owner = stored_maps.find_owner(owners, sources.get(folder, ()))
            folders.append(MapFolder(key, Path(folder), names, list_frames, form, owner))
    return folders


def _differs(store: Store, array: str, videos: Sequence[str], files: Sequence[str]) -> bool:
    """Return whether the `files` of a recording are not those of its stored `videos`."""
    stored = label_checksums.read_checksums(store, videos, array)
    found = label_checksums.compute_checksums(array, files)
    # Further files may be those of frames that the store leaves out.
    has_all = METADATA_KEY not in store.metadata and get_array(array).key not in given_flow.KEYS
    return found != stored if has_all else not found >= stored
