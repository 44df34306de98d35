"""With ``--times FILE``, record the time of each case, and print where the time of the run went.

CPU time includes the servers and programs that a case starts. So it changes little when the machine is busy. The first
case that uses a shared fixture pays for it.
"""

import json
import os
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import pytest

ROWS_SHOWN = 20
_BEGAN = pytest.StashKey[tuple[float, float]]()


class Case(NamedTuple):
    id: str
    cpu_s: float
    elapsed_s: float
    is_marked: bool
    """Whether the case has the mark ``long`` whatever its time."""

    @property
    def test(self):
        return self.id.partition("[")[0]

    @property
    def file(self):
        return self.id.partition("::")[0]

    @property
    def folder(self):
        return self.file.rpartition("/")[0]


def is_marked(item):
    """Return whether a case is long whatever its time."""
    return item.get_closest_marker("long") is not None and item.get_closest_marker("costly") is None


def read(path):
    return [Case(*json.loads(line)) for line in Path(path).read_text().splitlines()]


def grouped(cases, level):
    """Return the cases by their ``test``, ``file`` or ``folder``."""
    groups = defaultdict(list)
    for case in cases:
        groups[getattr(case, level)].append(case)
    return groups


def cpu_of(cases):
    return sum(case.cpu_s for case in cases)


def _cpu_of_running_children(process):
    """Return the CPU seconds of all descendants that have not ended. Only Linux reports them; see proc(5)."""
    seconds = 0.0
    with suppress(OSError):  # a process or a thread can end at any moment
        for thread in os.listdir(f"/proc/{process}/task"):
            with suppress(OSError), open(f"/proc/{process}/task/{thread}/children", "rb") as children:
                for child in map(int, children.read().split()):
                    fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
                    ticks = sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
                    seconds += ticks / os.sysconf("SC_CLK_TCK") + _cpu_of_running_children(child)
    return seconds


def _cpu_so_far():
    ended = os.times()
    return time.process_time() + ended.children_user + ended.children_system + _cpu_of_running_children(os.getpid())


class Timing:
    def __init__(self, path):
        self._path = Path(path)
        self._cases = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item):
        item.stash[_BEGAN] = _cpu_so_far(), time.monotonic()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = yield
        if call.when == "teardown":
            cpu_s, began_s = item.stash[_BEGAN]
            spent_s = max(_cpu_so_far() - cpu_s, 0)  # a process that outlives its parent takes its time with it
            # pytest-xdist sends the attributes of a report to the process that prints
            report.times = [round(spent_s, 3), round(time.monotonic() - began_s, 3), is_marked(item)]
        return report

    def pytest_runtest_logreport(self, report):
        if hasattr(report, "times"):
            self._cases.append(Case(report.nodeid, *report.times))

    def pytest_terminal_summary(self, terminalreporter, config):
        if hasattr(config, "workerinput"):
            return
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text("".join(json.dumps(case) + "\n" for case in self._cases))
        terminalreporter.section(f"the cases took {cpu_of(self._cases):.0f} CPU seconds")
        for level in ("folder", "test"):
            terminalreporter.line(f"  CPU s  elapsed s  cases  {level}")
            for cases in sorted(grouped(self._cases, level).values(), key=cpu_of, reverse=True)[:ROWS_SHOWN]:
                elapsed_s = sum(case.elapsed_s for case in cases)
                name = getattr(cases[0], level)
                terminalreporter.line(f"{cpu_of(cases):7.1f} {elapsed_s:10.1f} {len(cases):6}  {name}")
