"""A process with all modules imported, which forks a child for each command or program.

A new process would need seconds to import torch; a fork is there at once. A child can be given a
fault, such as a full disk. Run as a script, it takes JSON lines on stdin (sent by `Zygote`):

    {"op": "start", "argv": [...], "before": ..., "code": ..., "env": {...}, "cwd": ...,
     "log": ..., "fault": {...}}                                              -> {"pid": ...}
    {"op": "wait", "pid": ..., "timeout": ...}                                -> {"status": ...}
    {"op": "mount", "place": ..., "data": "size=1m", "flags": ...}             -> {"error": ...}

If the system allows it, the process has its own mounts, small or read-only disks that disappear
when it ends.

Faults use Python's audit events, so no code is patched. Files opened for writing, renames,
removals, new folders and links below a root are counted; at a chosen event the child is killed, or
gets an error such as a full disk.
"""

import copy
import functools
import gc
import importlib
import json
import os
import pkgutil
import random
import shutil
import signal
import subprocess
import sys
import threading
import time
import traceback
import weakref
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from types import MappingProxyType
from typing import Any

MS_RDONLY, MS_REMOUNT = 1, 32
_NAMES = ("os.rename", "os.remove", "os.rmdir", "os.mkdir", "os.symlink", "os.link", "os.truncate")


@dataclass(frozen=True)
class Fault:
    """A fault in a child at event number `at` below `root`; -1 only counts the events."""

    root: str
    at: int = -1
    act: str = "kill"
    """`kill` (the whole process group), `stop` (until SIGCONT), `remove` or `shorten` the file
    `target`, `fail` (this and all later events, with error number `error`), or `clock` (changes by
    `error` seconds)."""
    error: int = 0
    target: str = ""
    read: str = ""
    """Only count how often this file is opened for reading."""
    seed: int = 0
    """Length to which `kill` cuts the file being written; 0 keeps it whole."""


def arm(fault: Fault, counted: str) -> None:
    """Install the fault in this process; the number of events is written to the file `counted`."""
    count, written, kept = 0, "", 0
    root = os.path.join(os.path.realpath(fault.root), "")

    def hear(event: str, arguments: tuple[Any, ...]) -> None:
        nonlocal count, written, kept, root
        if event == "open":
            path, _, flags = arguments
            writes = bool(flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT))
            if isinstance(path, int) or writes == bool(fault.read):
                return
        elif event in _NAMES and not fault.read:
            path = arguments[1] if event in ("os.symlink", "os.link") else arguments[0]
        else:
            return
        if isinstance(path, int):
            return
        name = os.fsdecode(path)
        if event in ("os.remove", "os.rmdir") and arguments[1] > 0:  # relative to a folder
            name = os.path.join(os.readlink(f"/proc/self/fd/{arguments[1]}"), name)
        name = os.path.abspath(name)
        if not name.startswith(root) or fault.read not in ("", name):
            return
        number, count = count, count + 1
        if fault.at < 0 or number < fault.at:
            written = name if event == "open" else ""
            # killing the process does not remove what the file contained before
            longer = written and arguments[2] & os.O_APPEND and os.path.exists(name)
            kept = os.path.getsize(name) if longer else 0
            return
        if fault.act == "fail":
            raise OSError(fault.error, os.strerror(fault.error), name)
        root = "\0"  # later events are the test's own
        if fault.act == "kill":
            half = name if event == "os.rename" else written
            if "/.pack/staged/" in half and not half.endswith(".partial"):
                half = ""  # an earlier rename has completed it
            if fault.seed and os.path.isfile(half) and not os.path.islink(half):
                share, start = random.Random(fault.seed).random(), kept if half == written else 0
                os.truncate(half, start + int(share * (os.path.getsize(half) - start)))
            os.killpg(0, signal.SIGKILL)
        elif fault.act == "stop":
            os.kill(os.getpid(), signal.SIGSTOP)
        elif fault.act == "remove":
            os.remove(fault.target)
        elif fault.act == "clock":
            real = time.time
            time.time = lambda: real() + fault.error
        else:
            os.truncate(fault.target, os.path.getsize(fault.target) - 1)

    sys.addaudithook(hear)
    import atexit

    def keep() -> None:
        nonlocal root
        root = "\0"
        Path(counted).write_text(str(count))

    atexit.register(keep)


def _run(
    argv: list[str],
    before: str,
    code: str | None,
    env: dict[str, str],
    cwd: str,
    log: str,
    fault: dict[str, Any] | None,
) -> None:
    """Run a program or the command line in this process, in a new session, then exit."""
    import atexit

    from vsodpipe import __main__

    os.environ.update(env)
    os.chdir(cwd)
    for number, name in ((1, "out"), (2, "err")):
        file = os.open(f"{log}.{name}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        os.dup2(file, number)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.setsid()  # after its logs exist, since it may be killed from here on
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.argv = ["vsodpipe", *argv]
    status: Any = 1
    exec(before, {})
    if fault is not None:
        arm(Fault(**fault), f"{log}.count")
    try:
        if code is None:
            __main__.program()
        else:
            sys.path.insert(0, "")
            exec(compile(code, "<program of a test>", "exec"), {"__name__": "__main__"})
        status = 0
    except SystemExit as ended:
        status = ended.code or 0
    except BaseException:
        traceback.print_exc()
    finally:
        threading._shutdown()  # waits for threads, as at the end of any program
        sys.stdout.flush()
        sys.stderr.flush()
        atexit._run_exitfuncs()
        os._exit(status)


def serve(imports: list[str]) -> None:
    """Execute the requests on stdin until an empty line. `imports` are further modules to load."""
    import cv2
    import torch
    import typer.main
    from PIL import Image

    import vsodpipe
    from vsodpipe import flows
    from vsodpipe.cli.main import app
    from vsodpipe.datasets import card
    from vsodpipe.flows import colour
    from vsodpipe.runtime.cores import count_cores

    # one thread, since a fork does not copy the others and waiting for them would never end
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    os.fsync = lambda descriptor: None  # as in conftest.py
    for module in pkgutil.walk_packages(vsodpipe.__path__, "vsodpipe."):
        if not module.name.endswith("__main__"):
            with suppress(ImportError):  # an optional package
                importlib.import_module(module.name)
    # what children would otherwise do again and again
    for name in imports:
        importlib.import_module(name)
    Image.init()
    flows.names()
    card._load_built_in_cards()
    colour._make_lookup_table()
    count_cores()
    typer.main.get_command = functools.cache(typer.main.get_command)
    typer.main.get_command(app)
    gc.freeze()  # otherwise the first garbage collection of a child would copy the shared memory
    for finalizer in [*weakref.finalize._registry]:
        finalizer.atexit = False  # it would remove torch's operators one by one in every child
    running: set[int] = set()
    while line := sys.stdin.readline().strip():
        asked = json.loads(line)
        if asked.pop("op") == "start":
            pid = os.fork()
            if not pid:
                _run(**asked)
            running.add(pid)
            answer: dict[str, Any] = {"pid": pid}
        elif "place" in asked:
            answer = {"error": _mount(**asked)}
        else:
            answer = {"status": _wait(asked["pid"], asked["timeout"])}
            if answer["status"] is not None:
                running.discard(asked["pid"])
        print(json.dumps(answer), flush=True)
    for pid in running:  # stopped children that nobody waited for
        os.kill(pid, signal.SIGKILL)


def _mount(place: str, data: str, flags: int) -> int:
    """Mount a memory disk at `place`; return the error number, or 0."""
    import ctypes

    library = ctypes.CDLL(None, use_errno=True)
    done = library.mount(b"tmpfs", os.fsencode(place), b"tmpfs", flags, data.encode())
    return ctypes.get_errno() if done else 0


def _wait(pid: int, timeout: float) -> int | None:
    """Return the exit code of a child, negative for a signal; None if it still runs."""
    until = time.monotonic() + timeout
    while True:
        ended, status = os.waitpid(pid, os.WNOHANG)
        if ended:
            return os.waitstatus_to_exitcode(status)
        if time.monotonic() >= until:
            return None
        time.sleep(0.002)


@dataclass(frozen=True)
class Ended:
    """The result of a command."""

    code: int
    """Exit code, negative for a signal."""
    out: str
    err: str
    events: int
    """Number of events below the root of the fault."""


class Zygote:
    """Starts commands in folder `cwd` through the forking process, and waits for them."""

    def __init__(
        self, logs: Path, cwd: Path | None = None, before: str = "", imports: tuple[str, ...] = ()
    ) -> None:
        """`before` is code that each child runs first, and `imports` are modules that it needs."""
        self.cwd, self.logs, self.before = cwd or logs, logs, before
        logs.mkdir(parents=True, exist_ok=True)
        environment = {k: v for k, v in os.environ.items() if k != "VSODPIPE_DATA"}
        environment |= {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}
        private = shutil.which("unshare") and os.geteuid() == 0
        self._process = subprocess.Popen(
            [*(("unshare", "-m") if private else ()), sys.executable, __file__, *imports],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=environment,
        )
        self._logs: dict[int, str] = {}
        self._one_at_a_time = threading.Lock()

    def __enter__(self) -> Zygote:
        return self

    def __exit__(self, *_: object) -> None:
        assert self._process.stdin and self._process.stdout
        # Closing stdin would not end it while a forked worker of a loader has the pipe open.
        with suppress(BrokenPipeError), self._process.stdin:
            print(file=self._process.stdin, flush=True)
        self._process.wait()
        self._process.stdout.close()

    def at(self, cwd: Path, before: str = "") -> Zygote:
        """Return the same process with another `cwd` and `before`."""
        other = copy.copy(self)
        other.cwd, other.before = cwd, before
        return other

    def _ask(self, **asked: Any) -> dict[str, Any]:
        assert self._process.stdin and self._process.stdout
        with self._one_at_a_time:
            print(json.dumps(asked), file=self._process.stdin, flush=True)
            answer: dict[str, Any] = json.loads(self._process.stdout.readline())
        return answer

    def disk(self, place: Path, size: str, *, again: bool = False, only_read: bool = False) -> bool:
        """Mount or change a disk of `size` at `place`; return whether the system allows it."""
        flags = MS_REMOUNT * again + MS_RDONLY * only_read
        return not self._ask(op="mount", place=str(place), data=f"size={size}", flags=flags)[
            "error"
        ]

    def seen(self, place: Path) -> Path:
        """Return the path of `place` as seen from this process."""
        return Path(f"/proc/{self._process.pid}/root{place}")

    def start(
        self,
        *argv: object,
        code: str | None = None,
        fault: Fault | None = None,
        cwd: Path | None = None,
        env: Mapping[str, str] = MappingProxyType({}),
    ) -> int:
        """Start a command in its own session, or `code` as a program; return the process ID."""
        log = str(self.logs / f"{len(self._logs)}")
        answer = self._ask(
            op="start",
            argv=[str(word) for word in argv],
            before=self.before,
            code=code,
            env=dict(env),
            cwd=str(cwd or self.cwd),
            log=log,
            fault=None if fault is None else asdict(fault),
        )
        self._logs[answer["pid"]] = log
        return int(answer["pid"])

    def said(self, pid: int, stream: str = "err") -> str:
        """Return what a command has printed so far on stderr, or on stdout (`out`)."""
        file = Path(f"{self._logs[pid]}.{stream}")
        return file.read_text() if file.is_file() else ""

    def ended(self, pid: int, timeout: float = 0) -> int | None:
        """Return the exit code of a command, None if it still runs after the timeout."""
        status: int | None = self._ask(op="wait", pid=pid, timeout=timeout)["status"]
        return status

    def wait(self, pid: int, timeout: float = 240) -> Ended:
        """Wait for a command. After the timeout it is killed, with exit code 1000."""
        code = self.ended(pid, timeout)
        if code is None:
            os.killpg(pid, signal.SIGKILL)
            self.ended(pid, 60)
            code = 1000
        counted = Path(f"{self._logs[pid]}.count")
        events = int(counted.read_text() or 0) if counted.is_file() else 0
        counted.unlink(missing_ok=True)
        return Ended(code, self.said(pid, "out"), self.said(pid), events)

    def run(self, *argv: object, **options: Any) -> Ended:
        """Run a command and wait for it; the options are those of `start`."""
        return self.wait(self.start(*argv, **options))

    def ranks(self, number: int, *argv: object, **options: Any) -> list[Ended]:
        """Run a command in `number` processes that train together, as `torchrun` starts them."""
        return self.nodes([(options.pop("cwd", self.cwd), argv)] * number, **options)

    def nodes(
        self, commands: list[tuple[Path, Any]], env: dict[str, str] | None = None, **options: Any
    ) -> list[Ended]:
        """Like `ranks`, with a working directory and the words of a command for each rank."""
        from torch.distributed import TCPStore

        store = TCPStore("127.0.0.1", 0, is_master=True, wait_for_workers=False)
        shared = {**(env or {}), "MASTER_ADDR": "127.0.0.1", "MASTER_PORT": str(store.port)}
        shared |= {"TORCHELASTIC_USE_AGENT_STORE": "True", "WORLD_SIZE": str(len(commands))}
        shared |= {"LOCAL_WORLD_SIZE": str(len(commands)), "GROUP_RANK": "0"}
        ranks = [
            self.start(
                *argv, cwd=cwd, env={**shared, "RANK": str(n), "LOCAL_RANK": str(n)}, **options
            )
            for n, (cwd, argv) in enumerate(commands)
        ]
        return [self.wait(rank) for rank in ranks]


if __name__ == "__main__":
    sys.path[0] = str(Path(__file__).resolve().parents[1])  # programs may import `helpers`
    serve(sys.argv[1:])
    if sys.modules.get("triton"):  # which would report frozen objects as leaks
        gc.unfreeze()
