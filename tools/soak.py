"""Run the long tests in turn, until the time is over (``make soak SECONDS=1800``).

A *soak* is a module with one function::

    def soak(seconds: float, seed: int) -> str

It runs for about ``seconds``, takes all random choices from ``seed``, and returns its counts on one line. It may end
earlier if nothing is left to try. To report a fault, it raises an exception, preferably an AssertionError with the
expected and the actual result. It may print its progress, and must delete its files.

To add a soak, write the module in ``tests/soak`` and add a line to ``SOAKS``. Each one runs in a separate process with
a printed seed, so it can be repeated::

    python -m tools.soak --only states --seconds 60 --turn-seed 123456
"""

from __future__ import annotations

import argparse
import importlib
import logging
import os
import random
import subprocess
import sys
import threading
import time
import traceback
from typing import Final, NamedTuple

TURN_S: Final = 90.0
"""The maximum time for a soak before the next one starts, in seconds. If the total time is short, this is less."""
GRACE_S: Final = 300.0
"""A soak that exceeds its time by this number of seconds is killed, and counts as a fault."""


class Soak(NamedTuple):
    module: str
    what: str
    weight: float = 1.0
    """The soak's share of the time, relative to the others."""
    grace_s: float = GRACE_S
    measures_growth: bool = False
    """If so, and no other soak runs, it gets all the time in one turn."""


SOAKS: Final[dict[str, Soak]] = {
    "states": Soak("tests.soak.states", "every disk state after a power loss, in recovery too", 2.0),
    "damage": Soak("tests.soak.damage", "changed bits, cuts and zeros anywhere in a store's files"),
    "steps": Soak("tests.soak.steps", "kill -9 at every system call, by strace"),
    "server-steps": Soak("tests.soak.server_steps", "kill -9 of the server at system calls, under four writers"),
    "kill": Soak("tests.soak.kill", "kill -9 of the server under four writers"),
    "appends": Soak("tests.soak.appends", "transactions over append lists: serializable, also across kills"),
    "linear": Soak("tests.soak.linear", "single keys under concurrent clients and kills: linearizable"),
    "ring": Soak("tests.soak.ring", "a ring of keys under concurrent moves and kills: stays one"),
    "forks": Soak(
        "tests.soak.forks", "200 forks in the middle of transactions and statements: every child connects", 0.5
    ),
    "sharing": Soak("tests.soak.sharing", "programs that share a folder: killed and suspended while all write", 0.5),
    "backups": Soak(
        "tests.soak.backups", "a server, its backup and restores, all killed: each restore is one revision"
    ),
    "replica": Soak("tests.kvql.replica.run", "replicas, also under gunicorn, while servers are killed and restored"),
    "jobs": Soak("tests.soak.jobs", "1,000 jobs on each engine, with killed workers and servers", grace_s=1_200),
    "shop": Soak("tests.soak.shop.run", "examples/shop under kills, undos and purges", measures_growth=True),
    "attacks": Soak("tests.soak.attacks", "attacks on the server, several at once: another user goes on working"),
    "model": Soak("tests.soak.model", "both engines against dictionaries, by hypothesis", 0.5),
    "memory": Soak("tests.soak.memory", "steady writes on four ports: the server's memory levels off"),
    "columns": Soak("tests.soak.columns", "random statements with columns and without: the same answers"),
    "bulk": Soak("tests.soak.bulk", "random bulk statements with tiny parts and through the log: the same results"),
    "redis": Soak("tests.soak.redis", "random Redis commands and KVQL statements beside a redis-server"),
    "cluster": Soak("tests.cluster.run", "three servers and etcd, killed, stopped and ended under twelve clients"),
    "network": Soak("tests.network.run", "each kind of wait against each failure, on separate hosts", grace_s=1_200),
    "shards": Soak(
        "tests.server.engines.mongodb.run", "three servers on two shards of MongoDB: all killed, stopped and cut off"
    ),
    "on-mongodb": Soak(
        "tests.server.engines.mongodb.suites",
        "all golden scripts, rights and protocol cases on a store in MongoDB",
        0.5,
    ),
    "fuzz": Soak("tests.soak.fuzz", "statements and wire messages from the grammar, mutated", 0.5),
    "incidents": Soak("tests.soak.incidents", "bad commits between good ones, undone and compared with a twin", 0.5),
    "properties": Soak("tests.soak.properties", "the property tests of `make test`, with other examples"),
    "repetitions": Soak("tests.soak.repetitions", "the tests that CI runs with fewer seeds, rounds or rows"),
    "machine": Soak("tests.soak.machine", "the whole server against dictionaries, by hypothesis"),
}


class Turn(NamedTuple):
    name: str
    seconds: float
    seed: int
    fault: bool
    counts: str


def turn(name: str, seconds: float, seed: int) -> Turn:
    """Run a soak (a long random test) in a separate process, and print its output."""
    command = [sys.executable, "-m", "tools.soak", "--only", name, "--seconds", str(seconds), "--turn-seed", str(seed)]
    print(f"── {name}: seed {seed}, {seconds:.0f} s", flush=True)
    began = time.monotonic()
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    limit_s = seconds + SOAKS[name].grace_s
    watchdog = threading.Timer(limit_s, process.kill)
    watchdog.start()
    last = ""
    assert process.stdout is not None
    with process.stdout:
        for line in process.stdout:
            print(f"   {line}", end="", flush=True)
            last = line.strip() or last
    code = process.wait()
    watchdog.cancel()
    took = time.monotonic() - began
    if code < 0:
        last = f"ended by signal {-code}" + (": it hangs" if took >= limit_s else "")
    return Turn(name, took, seed, code != 0, last)


def alone(name: str, seconds: float, seed: int) -> int:
    """Run a soak (a long random test) in this process, and print its result."""
    module = importlib.import_module(SOAKS[name].module)
    # hide the server's warnings about damaged stores, because the tests damage stores on purpose
    logging.getLogger("kvql_server").addHandler(logging.NullHandler())
    try:
        print(module.soak(seconds, seed), flush=True)
    except Exception:  # noqa: BLE001 - any exception is a fault
        traceback.print_exc(file=sys.stdout)
        print(f"FAULT in {name}, seed {seed}", flush=True)
        return 1
    return 0


def in_turn(names: list[str], seconds: float, seed: int) -> list[Turn]:
    """Run all soaks repeatedly until the time is over or one finds a fault. Each runs at least once."""
    rng = random.Random(seed)
    if len(names) == 1 and SOAKS[names[0]].measures_growth:
        return [turn(names[0], seconds, rng.randrange(2**32))]
    ends = time.monotonic() + seconds
    turns: list[Turn] = []
    while not turns or time.monotonic() < ends:
        weights = {name: SOAKS[name].weight for name in names}
        left = max(ends - time.monotonic(), 1.0)
        unit = min(TURN_S, left / sum(weights.values()))
        for name in names:
            if turns and len(turns) >= len(names) and time.monotonic() >= ends:
                break
            turns.append(turn(name, max(unit * weights[name], 1.0), rng.randrange(2**32)))
            if turns[-1].fault:
                return turns
    return turns


def main() -> int:
    parser = argparse.ArgumentParser(description="the long forms of the proofs, in turn, until the time is over")
    parser.add_argument("--seconds", type=float, default=1800.0)
    parser.add_argument("--seed", type=int, default=None, help="repeats the seeds of all turns")
    parser.add_argument("--only", choices=sorted(SOAKS), action="append", help="this soak; repeatable")
    parser.add_argument("--turn-seed", type=int, default=None, help="one turn of one soak, with this seed")
    options = parser.parse_args()
    names = options.only or list(SOAKS)
    if options.turn_seed is not None:
        if len(names) != 1:
            parser.error("--turn-seed needs one --only")
        return alone(names[0], options.seconds, options.turn_seed)
    seed = options.seed if options.seed is not None else int.from_bytes(os.urandom(4), "big")
    print(f"seed {seed}, {options.seconds:.0f} s: {', '.join(names)}", flush=True)
    turns = in_turn(names, options.seconds, seed)
    print("\nturns:")
    for each in turns:
        mark = "FAULT" if each.fault else "ok"
        print(f"{mark:5} {each.name:12} {each.seconds:6.0f} s  seed {each.seed:<10}  {each.counts}")
    faults = sum(each.fault for each in turns)
    print(f"seed {seed}: {len(turns)} turns, {faults} faults")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
