"""Cut the power during a command, in a simulation: finished work stays, and the command resumes."""

import json
import pickle
import random
import shutil
import zlib

from faults import disk_trace
from faults.kills import Killed
from faults.world import COMMANDS, World, differences, tree
from helpers import TESTS
from helpers.videos import read_store
from helpers.zygote import Zygote
from vsodpipe.errors import DataError
from vsodpipe.io.files import is_leftover
from vsodpipe.pack.transaction.interrupted import open_after_finishing

NAMES = (
    *("flow", "flow-force", "flow-flat", "flow-flat-force", "manifest"),
    *("pack", "pack-force", "pack-hdf5"),
    *("pack-videos", "pack-videos-grow", "pack-videos-map", "pack-videos-force", "train-packed"),
)
"""The commands with this promise."""
OFTEN = "from vsodpipe.flows.compute import compute_video; compute_video.CHECKPOINT_PAIRS = 2\n"


class PowerFailures:
    """One undisturbed run of the command `name`, which can be cut off at any event."""

    def __init__(self, zygote: Zygote, world: World, name: str, seed: int) -> None:
        self.world, self.command = world, COMMANDS[name]
        self.zygote = zygote.at(world.folder, zygote.before + OFTEN)
        self.rng = random.Random(f"{name} {seed}")
        world.reset(zygote, self.command.after)
        for unused in ("stills", "downloads/DAVIS"):  # every call looks through all files
            shutil.rmtree(world.folder / unused)
        old_stores = self._read_stores()
        file = world.folder.with_name("trace")
        record = (
            f"import sys; sys.path.insert(0, {str(TESTS)!r}); from faults import disk_trace\n"
            f"disk_trace.Recorder({str(world.folder)!r}, {str(file)!r})"
        )
        ended = zygote.at(world.folder, self.zygote.before + record).run(*self.command.argv)
        assert ended.code == 0, ended.err
        self.trace = pickle.loads(file.read_bytes())
        self.stops = range(self.trace.start, len(self.trace.events) + 1)
        self.before = disk_trace.replay(self.trace, self.stops[0], self.rng)
        self.after = _select_finished(disk_trace.read_files(world.folder))
        self.expected = tree(world.folder)
        new_stores = self._read_stores()
        self.stores = {path: (old, new_stores[path]) for path, old in old_stores.items()}

    def _read_stores(self):
        paths = [*self.world.folder.glob("*.zarr"), *self.world.folder.glob("data/*.zarr")]
        return open_after_finishing(lambda: {p: read_store(p) for p in paths}, lambda _: None)

    def check_end(self) -> list[str]:
        """Return what a failure right after the command takes from its result, or adds to it."""
        files = disk_trace.replay(self.trace, self.stops[-1], self.rng, loss=1)
        return differences(_select_finished(files), self.after)

    def check_records(self, files) -> list[str]:
        """Return the flow whose record has survived without all the files that it stands for."""
        faults = []
        for name in _select_finished(files):
            if name.endswith("flow.json"):
                state = self.after if files[name] == self.after.get(name) else self.before
                prefix = name.removesuffix("flow.json").removesuffix(".")
                own = [other for other in state if other.startswith(prefix)]
                if name not in own or any(files.get(other) != state[other] for other in own):
                    faults.append(f"not whole: {prefix}")
        return faults

    def check_journals(self, files) -> list[str]:
        """Return the files that unfinished flow needs to continue, and has lost."""
        faults = []
        for name in (name for name in files if name.endswith("/.journal")):
            rows = [json.loads(line) for line in files[name].split(b"\n")[:-1]]
            if rows and rows[-1]["entries"] is None:
                for file, crc in {
                    f: crc for row in rows for f, crc in row["files"].items()
                }.items():
                    path = name.removesuffix(".journal") + file
                    if crc not in (None, zlib.crc32(files.get(path, b""))):
                        faults.append(f"lost: {path}")
        return faults

    def check_recovery(self, files) -> list[str]:
        """Return what is wrong with earlier work among `files`, and after the same command."""
        folder = self.world.folder
        kept = [name for name, data in self.after.items() if data == self.before.get(name)]
        faults = [f"lost: {n}" for n in kept if "FLOW" not in n and files.get(n) != self.after[n]]
        if self.stores:
            disk_trace.write_files(folder, files)
            try:
                stores = self._read_stores()
                faults += [
                    f"lost: {p}" for p, own in self.stores.items() if stores.get(p) not in own
                ]
            except (DataError, ValueError) as error:
                faults.append(str(error))
        disk_trace.write_files(folder, files)
        ended = self.zygote.run(*self.command.argv)
        if ended.code or "damaged" in ended.err and "flat" not in self.command.argv:
            faults.append(ended.err.strip()[-300:])
        return faults + differences(_select_finished(tree(folder)), _select_finished(self.expected))


def _select_finished(files):
    """Return the files outside of hidden drafts, and no folders."""
    return {
        name: data
        for name, data in files.items()
        if data is not None and not any(map(is_leftover, name.split("/")))
    }


def cut_power_often(zygote: Zygote, world: World, name: str, count: int, seed: int = 0) -> Killed:
    """Check the records after a failure at every event, and the recovery from `count` failures."""
    run = PowerFailures(zygote, world, name, seed)
    done = Killed(name, len(run.stops), 0.0)
    done.faults += [f"{name}, at its end: {fault}" for fault in run.check_end()]
    chosen = run.rng.choices(run.stops, k=count)
    for number, stop in enumerate([*chosen, *(5 * [*run.stops] if "flow" in name else ())]):
        files = disk_trace.replay(run.trace, stop, run.rng)
        faults = run.check_records(files) + run.check_journals(files)
        if number < count:
            done.kills += 1
            done.partial += files != run.before
            faults += run.check_recovery(files)
        done.faults += [f"{name}, at event {stop}: {'; '.join(faults[:4])}"] if faults else []
    return done
