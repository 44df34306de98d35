"""Run random bulk statements on two stores, and compare all that a program can see of them.

One store takes the bulk path, with tiny pages, blocks and parts. The other converts its rows one by one, and commits
them through the log. To repeat a seed, or to try new ones::

    python -m tests.soak.bulk 7 [--last 20] [--rounds 25] [--served] [--against PYTHON]

With ``--against``, the second store belongs to the KVQL of another interpreter, such as that of the last release.
"""

import argparse
import json
import os
import subprocess
import tempfile
import time
from collections import Counter
from contextlib import contextmanager
from itertools import zip_longest
from pathlib import Path

import pytest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.tools.verify.check_store import examine

from tests.servers import Server
from tests.soak import bulk_paths, bulk_player
from tests.soak.bulk_statements import Generator

ROUNDS = 25


def compare(folder, seed, rounds=ROUNDS, *, is_served=False, against=None):
    """Play a random script on both stores. Return how often each stage of the bulk path was used."""
    script = Generator(seed, is_served=is_served).script(rounds)
    return compare_script(folder, script, seed, is_served=is_served, against=against)


def compare_script(folder, script, seed=None, *, is_served=False, against=None):
    """Do the same for a given script. The seed only chooses the sizes of the bulk path."""
    found, used = _play(folder / "bulk", script, "bulk", seed, is_served)
    if against is None:
        expected, used_there = _play(folder / "ordinary", script, "ordinary", seed, is_served)
        assert not used_there, f"the ordinary path has used {used_there}"
    else:
        (folder / "other").mkdir()
        command = [against, "-P", bulk_player.__file__, folder / "other"]
        environment = os.environ | {"PYTHONPATH": ""}
        expected = json.loads(subprocess.check_output(command, input=json.dumps(script), env=environment, text=True))
    for at, (one, other) in enumerate(zip(found, expected, strict=True)):
        if one != other:
            steps = zip(script[: at + 1], found, strict=False)
            story = [
                f"{str(step[:2])[:200]} -> {'' if step[0] in ('look', 'read') else str(got)[:150]}"
                for step, got in steps
            ]
            raise AssertionError("\n".join([*story, f"seed {seed}, step {at}: {_difference(one, other)}"]))
    findings = examine(OsReader(), str(folder / "bulk" / "data")).findings
    assert not findings, f"seed {seed}: {findings}"
    return used


def _play(folder, script, path, seed, is_served):
    folder.mkdir()
    with pytest.MonkeyPatch.context() as patch, _server(folder, path, seed, is_served) as server:
        bulk_paths.choose(patch, path, folder, seed)
        outcomes = bulk_player.Player(folder, server).play(script)
    return outcomes, bulk_paths.used(folder)


@contextmanager
def _server(folder, path, seed, is_served):
    if not is_served:
        yield None
        return
    prefix = (*bulk_paths.SERVER_PREFIX, path, str(seed))
    server = Server(folder, prefix=prefix, arguments=("--postgres", "localhost:0")).start()
    try:
        yield server
    finally:
        server.stop()
    assert "Traceback" not in (log := server.logs[0].read_text()), log


def _difference(found, expected):
    """Describe the first place where two outcomes differ."""
    if type(found) is type(expected) is dict and found.keys() == expected.keys():
        name = next(name for name in found if found[name] != expected[name])
        return f"{name}: {_difference(found[name], expected[name])}"
    if type(found) is type(expected) is list:
        found, expected = next(pair for pair in zip_longest(found, expected) if pair[0] != pair[1])
    return f"the bulk path has\n  {str(found)[:600]}\ninstead of\n  {str(expected)[:600]}"


def _compare_in_new_folder(seed, *arguments, **options):
    with tempfile.TemporaryDirectory() as folder:
        return compare(Path(folder), seed, *arguments, **options)


def soak(seconds, seed):
    end = time.monotonic() + seconds
    used = Counter()
    while time.monotonic() < end:
        used += _compare_in_new_folder(seed, is_served=seed % 3 == 0)
        seed += 1
    return ", ".join(f"{count} {stage}" for stage, count in sorted(used.items()))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seed", type=int)
    parser.add_argument("--last", type=int, help="also run the following seeds, up to this one")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    place = parser.add_mutually_exclusive_group()
    place.add_argument("--served", action="store_true", help="run on two servers")
    place.add_argument("--against", metavar="PYTHON", help="compare with the KVQL of this interpreter")
    given = parser.parse_args()
    for seed in range(given.seed, (given.last or given.seed) + 1):
        used = _compare_in_new_folder(seed, given.rounds, is_served=given.served, against=given.against)
        print(f"seed {seed}: {dict(used)}", flush=True)


if __name__ == "__main__":
    main()
