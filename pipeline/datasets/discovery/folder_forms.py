"""Infer the one pattern of folders in a source of masks or maps, and give each video its files.

The *form* of a folder is its path from the name of its video on, such as `{video}/*`,
`{video}_seg/*` or `{video}/GT/*`. The folders above only tell videos of the same name apart. Files
that share a folder have the form `{video}_*` or `{video}.*`, and those of the only video may have
`*`. One form is the pattern of the source; `pairing` then says what its last `*` stands for.
"""

import os
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

from vsodpipe.datasets.discovery import advice, locations, patterns
from vsodpipe.datasets.discovery.found import RecordedFolders, resolve_location
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.naming import flat
from vsodpipe.datasets.pairing.forms import insert_video
from vsodpipe.errors import DataError, UsageError, few, use_slashes
from vsodpipe.io.files import shorten_location
from vsodpipe.io.text import make_name_key
from vsodpipe.redaction import redact

VIDEO = "{video}"


class FileGroup(NamedTuple):
    """Files of a source that belong to the same video."""

    folder: str
    """Its path below the root, such as `train/cat/`."""
    form: str
    name: str = ""
    """What they call their video; empty if they name none."""
    level: int = 0
    """The number of folders above that name."""
    files: tuple[str, ...] = ()
    """Their names, if they share the folder with other files."""


@dataclass
class SourceTree:
    """The files of a source, and the videos that they may belong to."""

    source: str
    """The path or URL that the user knows."""
    root: str
    """The folder of the `tree`: the source, or what it was unpacked or converted into."""
    tree: Mapping[str, Collection[str]]
    """Each folder that has files, such as `train/cat/` -> their names."""
    videos: VideoNames
    is_kind: Callable[[str], bool]
    """Returns whether a folder is named like what is sought, such as GT."""
    option: str = "--masks "
    owner: str = ""
    """The key of the video that gets the files which name no video, if any."""
    takes_any_folder: bool = False
    """Whether the `owner` also gets a folder with another name."""
    origins: Mapping[str, Path] = field(default_factory=dict)
    """The path of each converted mask -> the file that it comes from."""

    def assign(self, recorded: RecordedFolders) -> tuple[str, dict[str, FileGroup]]:
        """Return the pattern of the folders, and the files of each video that has any.

        A `recorded` pattern replaces the inference, unless it serves only one video. Raises
        DataError if two folders fit a video, if a video has only files that do not fit, or if the
        files of an only video may now be those of another.
        """
        groups_of = self._sort_by_video()
        if recorded.holder:
            self._check_holder(recorded, groups_of)
        counts = Counter(group.form for groups in groups_of.values() for group in groups)
        best = min(counts, key=lambda form: (self._rank(form), -counts[form]), default="")
        pattern = recorded.pattern if VIDEO in recorded.pattern else best
        rivals = {form for form in counts if self._rank(form) <= self._rank(pattern)}
        assigned = {}
        for key, groups in groups_of.items():
            if any(group.form == pattern for group in groups):
                fitting = [group for group in groups if group.form in rivals]
                if len(fitting) > 1:
                    raise self._make_choice_error(key, fitting, groups_of)
                assigned[key] = fitting[0]
        # What some video has beside its files, such as overlays, is something else in all videos.
        other_forms = {group.form for key in assigned for group in groups_of[key]}
        for key, groups in groups_of.items():
            if stray := next((group for group in groups if group.form not in other_forms), None):
                raise self._make_stray_error(key, stray, pattern)
        return pattern, assigned

    def _check_holder(self, recorded: RecordedFolders, served: Container[str]) -> None:
        """Raise DataError if the files that a video has are still there, but no longer its own."""
        keys = (k for k in self.videos.aliases if recorded.holder in (k, resolve_location(k)))
        key = next(keys, None)
        loose = (g for g in self._groups if not g.name and g.form == recorded.pattern)
        if key is None or key in served or not any(loose):
            return
        name = self.videos.aliases[key][0]
        source = redact(shorten_location(self.source))
        folder, suffix = os.path.dirname(source), os.path.splitext(source)[1]
        remedy = f"Move them into {source}/{name}."
        if os.path.isfile(self.source):
            pattern = advice.quote_pattern(os.path.join(folder, VIDEO + suffix))
            remedy = f"Rename it to {name}{suffix}, and use {self.option}{pattern}"
        elif self._stem == make_name_key(name):
            remedy = f"Use {self.option}{advice.quote_pattern(folder or '.')}"
        raise DataError(
            f"{source}: the files of {name} do not name it, but it is no longer the only video. "
            + remedy
        )

    def list_files(self, group: FileGroup) -> list[str]:
        """Return the paths of a group below the root, also those in the folders of objects."""
        if group.folder in self.tree:
            return [group.folder + name for name in group.files or self.tree[group.folder]]
        names = filter(locations.is_object_folder, self._subfolders[group.folder])
        subfolders = (f"{group.folder}{name}/" for name in names)
        return [folder + name for folder in subfolders for name in self.tree.get(folder, ())]

    def _rank(self, form: str) -> tuple[bool, bool, int]:
        """Return a sort key that puts folders such as GT first, and then the plainest form."""
        *folders, files = form.split("/")
        has_affix = any(VIDEO in folder and folder != VIDEO for folder in folders)
        return not any(map(self.is_kind, folders)), VIDEO in files, len(folders) + has_affix

    def _sort_by_video(self) -> dict[str, list[FileGroup]]:
        """Return the groups that may belong to each video."""
        groups_of: dict[str, list[FileGroup]] = {}
        for group in (group for group in self._groups if group.name in self.videos.index):
            if key := self._find_video(group):
                groups_of.setdefault(key, []).append(group)
        if groups_of or not self.owner:
            return groups_of
        unnamed = [group for group in self._groups if not group.name and self._may_be_own(group)]
        return {self.owner: unnamed} if unnamed else {}

    def _may_be_own(self, group: FileGroup) -> bool:
        names = group.folder.split("/")[:-1]
        return self.takes_any_folder or all(self.is_kind(n) or n == self._stem for n in names)

    def _find_video(self, group: FileGroup) -> str:
        """Return the key of the video that a group names; empty if that is a namesake of it."""
        above = group.folder.split("/")[: group.level]
        keys = patterns.look_up_videos(self.videos.index, group.name, "/".join([self.root, *above]))
        for depth, name in enumerate(above):
            is_mirror = _join(above[:depth]) in self._mirrors
            if not self.is_kind(name) and self.videos.is_other_group(keys[0], name, is_mirror):
                return ""
        if len(keys) > 1:
            names = few([self.videos.aliases[key][0] for key in keys])
            raise DataError(
                f"{self._locate(group)}: fits {names}, which have the same name. Put it into a "
                "folder that is named like that of its video."
            )
        return keys[0]

    def _list_groups(self) -> Iterator[FileGroup]:
        for folder in self._folders:
            parts = folder.split("/")[:-1]
            if parts and locations.is_object_folder(parts[-1]) and self._is_of_video(parts[:-1]):
                parts.pop()
            for level in reversed(range(len(parts))):
                if name := self._find_name(parts[level]):
                    form = make_name_key(parts[level]).replace(name, VIDEO, 1)
                    form = self._format_form([*parts[:level], form, *parts[level + 1 :], "*"])
                    yield FileGroup(_join(parts), form, name, level)
                    break
            else:
                whole = FileGroup(_join(parts), self._format_form([*parts, "*"]))
                yield from self._split_folder(parts) or [whole]

    def _is_of_video(self, parts: Sequence[str]) -> bool:
        """Return whether a folder is that of one video, so that `1` in it is an object."""
        if names := [part for part in parts if not self.is_kind(part)]:
            return bool(self._find_name(names[-1]))
        return self.videos.index.get(self._stem) == [self.owner]

    def _find_name(self, folder: str) -> str:
        name = "" if self.is_kind(folder) else self.videos.find_name(folder, self.root)
        return name if name in self.videos.index or folder != self._stem else ""

    def _split_folder(self, parts: Sequence[str]) -> list[FileGroup]:
        """Return a group for each video that the files of a folder are named after."""
        all_files = self.tree.get(_join(parts), ())
        files_of: dict[tuple[str, str], list[str]] = {}
        for file in all_files:
            files_of.setdefault(self._split_file_name(file), []).append(file)
        unnamed = files_of.pop(("", ""), [])
        if self.owner and unnamed and all(name.isdecimal() for name, _ in files_of):
            return []  # these numbers are those of frames
        # A file that may be of the only video is handed on, so that it is used or refused.
        strays = [f for f in unnamed if self.owner and not flat.strip_number(_get_stem(f))]
        groups = []
        for (name, ending), files in files_of.items():
            is_series = ending != ".*"
            files += strays if is_series else ()
            own = () if is_series and len(files) == len(all_files) else tuple(files)
            form = self._format_form([*parts, VIDEO + ending])
            groups.append(FileGroup(_join(parts), form, name, len(parts), own))
        return groups

    def _split_file_name(self, file: str) -> tuple[str, str]:
        """Return `cat` and `_*` for `cat_007.png`, and `cat` and `.*` for `cat.png`."""
        stem = _get_stem(file)
        for name in filter(None, (stem, flat.strip_number(stem))):
            is_other = name != self._stem and self.videos.is_other_video(name, self.root)
            if name in self.videos.index or is_other:
                return name, ".*" if name == stem else f"{stem[len(name) :].rstrip('0123456789')}*"
        return "", ""

    def _format_form(self, parts: Sequence[str]) -> str:
        """Return the form of a path, which begins with its video or with a folder such as GT."""
        pieces = [part if VIDEO in part or self.is_kind(part) else "*" for part in parts]
        has_video = any(VIDEO in part for part in parts)
        start = next(n for n, piece in enumerate(pieces) if piece != "*" or not has_video)
        return "/".join(pieces[start:])

    @cached_property
    def _groups(self) -> list[FileGroup]:
        return list(dict.fromkeys(self._list_groups()))

    @cached_property
    def _stem(self) -> str:
        """The name of the source, which is not taken for that of a neighbour."""
        return make_name_key(locations.to_path(self.source).stem)

    @cached_property
    def _folders(self) -> list[str]:
        """The folders of the tree. Those with the frames only count if there are no others."""
        frame_folders = set(map(os.path.normpath, self.videos.paths.values()))
        others = [f for f in self.tree if os.path.normpath(f"{self.root}/{f}") not in frame_folders]
        return others or list(self.tree)

    @cached_property
    def _subfolders(self) -> dict[str, dict[str, None]]:
        """Each folder -> the names of those in it, in order."""
        subfolders: dict[str, dict[str, None]] = {}
        for parts in (folder.split("/")[:-1] for folder in self._folders):
            for depth, name in enumerate(parts):
                subfolders.setdefault(_join(parts[:depth]), {})[name] = None
        return subfolders

    @cached_property
    def _mirrors(self) -> set[str]:
        """The folders that have a subfolder named like a folder of videos."""
        names = self.videos.group_names
        return {folder for folder, inner in self._subfolders.items() if not names.isdisjoint(inner)}

    def _locate(self, group: FileGroup) -> str:
        path = group.folder + (group.files[0] if group.files else "")
        return redact(
            shorten_location(self._find_origin(group) or f"{self.source}/{path}".rstrip("/"))
        )

    def _find_origin(self, group: FileGroup) -> str:
        """Return the one file that all masks of a group were converted from; empty without one."""
        files = self.list_files(group) if self.origins else ()
        origins = {self.origins.get(os.path.normpath(f"{self.root}/{file}")) for file in files}
        return str(origins.pop() or "") if len(origins) == 1 else ""

    def _format_option(self, key: str, group: FileGroup, served: Collection[str] = ()) -> str:
        """Return an option with a pattern for folders like that of a group; empty without one.

        A pattern with {video} has to find files of all `served` videos, too.
        """
        aliases = {video: self.videos.aliases[video] for video in (key, *served)}
        for text in self._list_patterns(key, group):
            if not patterns.is_pattern(text):
                return self.option + advice.quote_pattern(text)
            base = f"{patterns.locate_base(text)}/"
            paths = [path for path in self._paths if use_slashes(path).startswith(base)]
            with suppress(DataError, UsageError):
                pattern = patterns.PathPattern(text, among=paths)
                if paths and len(pattern.assign_to_videos(aliases, lambda _: ()).files) == len(
                    aliases
                ):
                    return self.option + advice.quote_pattern(text)
        return ""

    @cached_property
    def _paths(self) -> list[str]:
        """What a pattern may match: the folders of groups, and the files that they name."""
        paths = [group.folder.rstrip("/") for group in self._groups]
        flat_groups = (group for group in self._groups if not group.form.endswith("/*"))
        paths += (file for group in flat_groups for file in self.list_files(group))
        if self.source != self.root:
            return [*{*map(str, self.origins.values())}]
        return [f"{self.source}/{path}" for path in paths]

    def _list_patterns(self, key: str, group: FileGroup) -> Iterator[str]:
        """Yield patterns for the files of a group, with ever more `*` for the folders above."""
        parts, level = group.folder.split("/")[:-1], group.level
        origin = self._find_origin(group)
        if group.name and origin and Path(origin).parent.is_relative_to(self.source):
            parts = [*Path(origin).relative_to(self.source).parts]
            level = len(parts) - 1
            if not self._find_name(Path(origin).stem):  # an export may have several videos
                return
        elif self.source != self.root or "://" in self.root:
            return
        elif level == len(parts):
            if not _is_series(group):
                return
            parts.append(group.form.rpartition("/")[2].replace("*", "{frame}.*"))
        if not group.name:
            yield "/".join([self.source, *parts])
            return
        parents = self.videos.paths[key].parts if key in self.videos.paths else ()
        above = [insert_video(part, (group.name,)) for part in parts[:level]]
        above = ["*" if part in parents else part for part in above]
        if VIDEO not in parts[level]:
            parts[level] = make_name_key(parts[level]).replace(group.name, VIDEO, 1)
        for count in range(level + 1):
            for starred in combinations(range(level), count):
                folders = ["*" if depth in starred else part for depth, part in enumerate(above)]
                yield "/".join([self.source, *folders, *parts[level:]])

    def _make_choice_error(
        self, key: str, groups: Sequence[FileGroup], served: Collection[str]
    ) -> DataError:
        noun = "files" if self.option.startswith("--map") else "masks"
        options = [
            self._format_option(key, group, served) for group in groups[: advice.MAX_PROPOSED]
        ]
        remedy = "Move the wrong ones away."
        if all(options) and len(set(options)) == len(options):
            remedy = f"Say which, with {' or '.join(options)}"
        elif any(options) and len({group.folder for group in groups}) == 1:
            remedy += f" If each is of one frame, name them with {max(options)}"
        elif any(options) and len({*filter(None, options)}) == sum(map(bool, options)):
            remedy = f"Move the wrong ones away, or use {' or '.join(filter(None, options))}"
        places = few(list(map(self._locate, groups)))
        return DataError(f"{self.videos.aliases[key][0]}: has {noun} in {places}. {remedy}")

    def _make_stray_error(self, key: str, group: FileGroup, pattern: str) -> DataError:
        remedy = "Move it."
        if option := self._format_option(key, group):
            remedy = f"Move it, or give such videos a command of their own, with {option}"
        return DataError(
            f"{self._locate(group)}: does not fit its source, in which the files of a video are "
            f"{pattern}. {remedy}"
        )


def _is_series(group: FileGroup) -> bool:
    """Return whether files that share a folder are numbered after their video, as `cat_7.png`."""
    return bool(group.name) and not group.form.endswith(".*")


def _join(parts: Sequence[str]) -> str:
    return "".join(f"{part}/" for part in parts)


def _get_stem(file: str) -> str:
    return make_name_key(os.path.splitext(file)[0])
