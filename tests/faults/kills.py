"""Kill a command at random moments and run it again; the results must equal an undisturbed run."""

import os
import random
import signal
import time
from contextlib import suppress
from dataclasses import dataclass, field

from faults.world import COMMANDS, World, differences, tree
from helpers.zygote import Ended, Fault, Zygote

BY_CLOCK = 0.1
"""Share of kills after a random time; the others happen at a disk change."""
IN_A_ROW = 3
"""Maximum number of kills before a command may finish."""


@dataclass
class Killed:
    """Result of killing a command."""

    command: str
    events: int
    """Disk changes in an undisturbed run."""
    seconds: float
    """Duration of that run."""
    runs: int = 0
    kills: int = 0
    partial: int = 0
    """Kills that left something unfinished."""
    faults: list[str] = field(default_factory=list)
    """Differences from the expected results."""


def kill_often(zygote: Zygote, world: World, name: str, kills: int, seed: int = 0) -> Killed:
    """Kill command `name` this many times."""
    command, rng = COMMANDS[name], random.Random(f"{name} {seed}")
    root = str(world.folder)
    world.reset(zygote, command.after)
    before = tree(world.folder)
    started = time.monotonic()
    plain = zygote.run(*command.argv, fault=Fault(root))
    done = Killed(name, plain.events, time.monotonic() - started)
    assert plain.code == 0, f"{name}: {plain.err}"
    expected = tree(world.folder)
    while done.kills < kills:
        world.reset(zygote, command.after)
        moments, left = [], done.events
        for _ in range(rng.randint(1, IN_A_ROW)):
            argv = command.argv
            if moments and command.again:
                argv = command.again(world.folder)
            if rng.random() < BY_CLOCK or not left:
                moment = f"{rng.random() * done.seconds:.3f} s"
                killed = _by_clock(zygote, argv, float(moment[:-2]))
            else:
                at, seed = rng.randrange(left), rng.choice((0, rng.randint(1, 9999)))
                left -= at  # estimate of the remaining changes
                fault = Fault(root, at, seed=seed)
                moment = f"event {fault.at}{' torn' if fault.seed else ''}"
                killed = zygote.run(*argv, fault=fault)
            moments.append(moment)
            if killed.code == -signal.SIGKILL:
                done.kills += 1
                done.partial += differences(tree(world.folder), before) != []
            elif killed.code != 0:
                done.faults.append(f"{name} at {', '.join(moments)}: {killed.err.strip()}")
        done.runs += 1
        again = zygote.run(*(command.again(world.folder) if command.again else command.argv))
        wrong = [] if again.code == 0 else [f"exit code {again.code}: {again.err.strip()}"]
        wrong += differences(tree(world.folder), expected)
        if command.printed and again.out != plain.out:
            wrong.append("prints something else")
        if wrong:
            done.faults.append(f"{name} killed at {', '.join(moments)}: {'; '.join(wrong[:6])}")
    return done


def _by_clock(zygote: Zygote, argv: tuple[str, ...], seconds: float) -> Ended:
    process = zygote.start(*argv)
    time.sleep(seconds)
    while True:
        with suppress(ProcessLookupError):  # just forked, without its own process group yet
            os.killpg(process, signal.SIGKILL)
            return zygote.wait(process)
        time.sleep(0.01)
