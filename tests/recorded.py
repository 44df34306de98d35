"""Usage: python -m tests.recorded FILE…    Merge the output of ``pytest --times`` into ``times.txt``.

``times.txt`` has the mean CPU time of the cases of each test. ``selection.py`` decides from it which cases are quick,
and which take turns in CI. A test without a recorded time counts as cheap.
"""

import sys
from collections import defaultdict
from typing import NamedTuple

from tests import timing
from tests.checkout import ROOT

TIMES = ROOT / "tests/times.txt"
HEAD = "# Written by `make times`. Below each file: a test, its CPU seconds per case, its cases, and its own mark.\n"


class Key(NamedTuple):
    """Identifies the cases of a test that have the mark ``long``, or those that don't. Their times differ a lot."""

    test: str
    is_marked: bool

    @property
    def file(self):
        return self.test.partition("::")[0]


class Time(NamedTuple):
    mean_s: float
    cases: int


def read(path=TIMES):
    times = {}
    file = None
    for line in path.read_text(encoding="utf-8").splitlines():
        if line.startswith(" "):
            name, mean_s, cases, *mark = line.split()
            times[Key(f"{file}::{name}", bool(mark))] = Time(float(mean_s), int(cases))
        else:
            file = line
    return times


def write(times, path=TIMES):
    lines = []
    file = None
    for key, time in sorted(times.items()):
        if key.file != file:
            file = key.file
            lines.append(file)
        mark = " long" if key.is_marked else ""
        lines.append(f" {key.test.partition('::')[2]} {time.mean_s:g} {time.cases}{mark}")
    path.write_text(HEAD + "".join(f"{line}\n" for line in lines), encoding="utf-8")


def summarize(cases):
    groups = defaultdict(list)
    for case in cases:
        groups[Key(case.test, case.is_marked)].append(case)
    return {key: Time(round(timing.cpu_of(group) / len(group), 3), len(group)) for key, group in groups.items()}


def _still_exists(key):
    path = ROOT / key.file
    return path.exists() and key.test.rpartition("::")[2] in path.read_text(encoding="utf-8")


if __name__ == "__main__":
    measured = summarize(case for path in sys.argv[1:] for case in timing.read(path))
    write({key: time for key, time in (read() | measured).items() if _still_exists(key)})
