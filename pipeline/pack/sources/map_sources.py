"""The folders of each map of a store, and the videos that the commands have named them for."""

from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from vsodpipe.arrays import get_array
from vsodpipe.datasets.discovery import patterns
from vsodpipe.datasets.user_maps import MapName
from vsodpipe.provenance.records.source_arguments import read_arguments
from vsodpipe.provenance.records.stored_maps import StoredMap, select_paths, select_videos
from vsodpipe.updates.arguments import follow_arguments, list_inner


class MapSources:
    """What a command names, together with the `stored` maps. `add_maps` explains the arguments."""

    def __init__(
        self,
        given: Mapping[MapName, Path],
        arguments: Sequence[str],
        dropped_keys: Collection[str],
        stored: Mapping[str, StoredMap],
        url: str,
        metadata: Mapping[str, Any],
    ) -> None:
        self._stored = {get_array(name).key: entry for name, entry in stored.items()}
        self._named = arguments
        self._named_earlier = read_arguments(url, metadata)
        self._dropped_keys = dropped_keys
        self._all_paths = _collect_search_paths(given, stored)
        self.given = {name.key: path for name, path in given.items()}
        self.paths: dict[MapName, list[str]] = {}
        """The `StoredMap.folders` of each map that the store is to have."""
        self.arguments: dict[str, dict[str, list[str]]] = {}
        """Its `StoredMap.sources`, by its key."""
        self.without: dict[str, set[str]] = {}
        """Its `StoredMap.without`, by its key."""

    def recall[T](self, key: str, get_values: Callable[[StoredMap], dict[str, T]]) -> dict[str, T]:
        """Return something that a map records of its folders."""
        return dict(get_values(self._stored[key])) if key in self._stored else {}

    def settle(self, videos: Mapping[str, object], moves: Mapping[str, str]) -> None:
        """Fill in the attributes for all `videos` of the store, some of which have new paths."""
        self.paths.clear()
        for name, paths in self._all_paths.items():
            key = name.key
            arguments = self._follow_videos(key, paths, moves)
            without = set(self._stored[key].without if key in self._stored else ())
            if key in self.given:
                path = str(self.given[key])
                arguments[path] = sorted({*arguments.get(path, ()), *self._named})
                without -= self._select_named(videos) if without else without
            elif key in self._dropped_keys:
                without |= self._select_named(videos)
                served = {path: select_videos(videos, arguments.get(path, ())) for path in paths}
                paths = [path for path in paths if (served[path] or set(videos)) - without]
            if paths:
                self.paths[name] = paths
                self.arguments[key] = {path: arguments[path] for path in paths if path in arguments}
                self.without[key] = without

    def _select_named(self, videos: Mapping[str, object]) -> set[str]:
        """Return the videos of the command. That of a dataset or store has all."""
        return select_videos(videos, self._named) or set(videos)

    def _follow_videos(
        self, key: str, paths: Sequence[str], moves: Mapping[str, str]
    ) -> dict[str, list[str]]:
        """Return the recorded arguments of each folder, with the new places of their videos."""
        recorded = self.recall(key, lambda entry: entry.sources)
        arguments = {path: recorded[path] for path in paths if path in recorded}
        commands = [*arguments.values(), *([name] for name in self._named_earlier)]
        for path, is_inner in zip(arguments, list_inner(commands) if moves else (), strict=False):
            names = arguments[path]
            if is_inner:
                arguments[path] = sorted(follow_arguments(names, moves))
            elif select_paths({old: old for old in moves}, names) - select_paths(moves, names):
                arguments[path] = sorted({*names, *self._named} - {"*"})
        return arguments


def _collect_search_paths(
    given: Mapping[MapName, Path], stored: Mapping[str, StoredMap]
) -> dict[MapName, list[str]]:
    """Return the folders or patterns of each map: first this command's, then the recorded ones."""
    earlier_paths_by_key = {get_array(name).key: entry.folders for name, entry in stored.items()}
    paths_by_map = {}
    for name, folder in given.items():
        earlier_paths = earlier_paths_by_key.pop(name.key, [])
        if patterns.is_pattern(folder):  # a pattern replaces earlier paths with its base folder
            base = patterns.locate_base(str(folder))
            earlier_paths = [path for path in earlier_paths if patterns.locate_base(path) != base]
        unique_paths = list(dict.fromkeys([str(folder), *earlier_paths]))
        paths_by_map[name.inherit_role(stored)] = unique_paths
    for key, paths in earlier_paths_by_key.items():  # stored maps that this command does not name
        paths_by_map[MapName(key).inherit_role(stored)] = paths
    return paths_by_map
