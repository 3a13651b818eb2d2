"""Record what a process changes on the disk, and replay it up to a power failure.

The disk promises no more than POSIX. The content of a file lasts once the file is synced. A new
name, a rename or a deletion lasts once its folder is synced. All else may or may not have happened.
"""

import atexit
import errno
import os
import pickle
import random
import resource
import shutil
import threading
from pathlib import Path
from typing import NamedTuple

CALLS = ("mkdir", "rename", "replace", "remove", "unlink", "rmdir", "fsync")


class Name(NamedTuple):
    """An inode gets a name in a folder, or with the name None loses the one that it had there."""

    inode: int
    folder: int
    name: str | None


class Content(NamedTuple):
    inode: int
    data: bytes


class Sync(NamedTuple):
    inode: int


class Trace(NamedTuple):
    root: int
    events: list[Name | Content | Sync]
    start: int
    """The events before this one describe what was on the disk at first."""


def _refuse_link(*_, **__):
    """Act as a file system without hard links, since a trace has one name for each inode."""
    raise OSError(errno.EPERM, "no hard links")


class Recorder:
    """Looks for changes below `root` before each of CALLS; saves its `Trace` at exit."""

    def __init__(self, root, file):
        self.root = root
        self.events = []
        self.places = {}
        self.stamps = {}
        self.lock = threading.RLock()
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self.note_changes()
        for name in CALLS:
            setattr(os, name, self.wrap(name, getattr(os, name)))
        os.link = _refuse_link
        atexit.register(self.save, file, len(self.events))

    def save(self, file, start):
        self.note_changes()
        Path(file).write_bytes(pickle.dumps(Trace(os.stat(self.root).st_ino, self.events, start)))

    def wrap(self, name, function):
        def call(target, *arguments, **options):
            with self.lock:
                if name == "fsync":
                    inode = os.fstat(target).st_ino
                    if inode in self.stamps:  # clocks are too coarse to tell every change
                        self.stamps[inode] = None
                    self.note_changes()
                    self.events.append(Sync(inode))
                else:
                    self.note_changes()
                    function(target, *arguments, **options)

        return call

    def note_changes(self):
        places = dict(self.scan(self.root, os.stat(self.root).st_ino))
        taken = set(places.values())
        for inode, place in self.places.items():
            if inode not in places and place not in taken:
                self.events.append(Name(inode, place[0], None))
        self.events += [
            Name(n, *place) for n, place in places.items() if self.places.get(n) != place
        ]
        self.places = places

    def scan(self, folder, parent):
        for entry in sorted(os.scandir(folder), key=lambda entry: entry.name):
            status = entry.stat()
            inode, stamp = status.st_ino, (status.st_size, status.st_mtime_ns)
            if inode not in self.stamps:
                os.open(entry, os.O_RDONLY)  # so that no later file gets this inode
            if entry.is_file() and self.stamps.get(inode) != stamp:
                self.events.append(Content(inode, Path(entry).read_bytes()))
            self.stamps[inode] = stamp
            yield inode, (parent, entry.name)
            if entry.is_dir():
                yield from self.scan(entry, inode)


def replay(trace, stop, rng: random.Random, loss=0.5):
    """Return path -> bytes, or None for a folder, after a power failure before event `stop`.

    `loss` is the probability with which each name that is not synced is lost.
    """
    events = trace.events[:stop]
    synced = {event.inode: n for n, event in enumerate(events) if isinstance(event, Sync)}
    entries, places, written, safe = {}, {}, {}, {}
    for number, event in enumerate(events):
        if isinstance(event, Content):
            written[event.inode] = event.data
            if number < synced.get(event.inode, trace.start):
                safe[event.inode] = event.data
        elif isinstance(event, Name):
            if number < synced.get(event.folder, trace.start) or rng.random() >= loss:
                folder, name = places.pop(event.inode, (None, None))
                if entries.get(folder, {}).get(name) == event.inode:
                    del entries[folder][name]
                if event.name is not None:
                    entries.setdefault(event.folder, {})[event.name] = event.inode
                    places[event.inode] = event.folder, event.name

    def list_folder(folder, prefix):
        for name, inode in entries.get(folder, {}).items():
            if inode in written:
                yield prefix + name, _damage(written[inode], safe.get(inode, b""), rng)
            else:
                yield prefix + name, None
                yield from list_folder(inode, f"{prefix}{name}/")

    return dict(list_folder(trace.root, ""))


def _damage(data, safe, rng):
    """Return `data` whole, or with what is not `safe` dropped, cut or zeroed."""
    if data == safe:
        return data
    kept = len(safe) if data.startswith(safe) else 0
    start = data[: rng.randint(kept, len(data))]
    return rng.choice([data, data[:kept], start, start.ljust(len(data), b"\0")])


def read_files(folder: Path):
    """Return what a folder has, as `replay` does."""
    return {
        path.relative_to(folder).as_posix(): None if path.is_dir() else path.read_bytes()
        for path in folder.rglob("*")
    }


def write_files(folder: Path, after):
    """Give a folder just the files `after`; those that it has keep their times."""
    before = read_files(folder)
    for name in sorted(before.keys() - after.keys(), reverse=True):
        (shutil.rmtree if before[name] is None else os.remove)(folder / name)
    for name, data in after.items():
        if data is None:
            (folder / name).mkdir(exist_ok=True)
        elif data != before.get(name):
            (folder / name).write_bytes(data)
