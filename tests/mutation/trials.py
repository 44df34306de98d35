"""A plugin of pytest that tries each fault of the sample in a fork, which has imported and collected everything.

Only the tests that run the faulty statement are tried, the cheapest first, up to the first failure. A test that only
waits too long has not found the fault, because the machine may be busy. One that burns too much CPU time has.
"""

import json
import os
import signal
import traceback
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol

from tests.mutation import faults, probes

_LAST_TEST = Path("last_test.txt")
_VERDICTS = {0: "survived", 1: "found", -signal.SIGPROF: "found", -signal.SIGALRM: "timed out"}


def _run_tests(items, record):
    """Return 1 at the first failure, or 0."""
    for item, following in zip(items, [*items[1:], None], strict=True):
        _LAST_TEST.write_text(f"{item.nodeid} did not end")
        signal.setitimer(signal.ITIMER_PROF, 5 + 3 * record[item.nodeid]["cpu_s"])
        signal.setitimer(signal.ITIMER_REAL, 60 + 3 * record[item.nodeid]["wall_s"])
        for report in runtestprotocol(item, log=False, nextitem=following):
            if report.failed:
                reason = getattr(report.longrepr, "reprcrash", report.longrepr)
                _LAST_TEST.write_text(f"{item.nodeid}: {getattr(reason, 'message', reason)!r:.120}")
                return 1
    _LAST_TEST.write_text("")
    return 0


def _in_fork(fault, items, record):
    child = os.fork()
    if not child:
        try:
            os.setpgid(0, 0)
            faults.load(fault)
            os._exit(_run_tests(items, record))
        finally:
            _LAST_TEST.write_text(traceback.format_exc())
            os._exit(2)
    try:
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    finally:
        with suppress(ProcessLookupError):
            os.killpg(child, signal.SIGKILL)  # the servers of its fixtures


def _try(fault, all_items, record):
    """Return the verdict, and the number of the tests that run the statement."""
    probe = probes.probe_of(fault)
    items = [item for item in all_items if item.nodeid in record and probe in record[item.nodeid]["probes"]]
    items.sort(key=lambda item: record[item.nodeid]["wall_s"])  # the CPU time lacks that of shared servers
    _LAST_TEST.write_text("")
    if probe in record["imports"]:  # a fork would keep what the right code has computed then
        return "not tried", len(items)
    with faults.replaced(Path(fault.path), fault.source()):
        status = _in_fork(fault, items, record) if items else 0
    return _VERDICTS.get(status, "not tried"), len(items)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    record = json.loads(probes.RECORD.read_text())
    session.config.option.tbstyle = "native"  # it is the cheapest
    verdicts = Counter()
    for number, fields in json.loads(faults.SAMPLE.read_text()).items():
        fault = faults.Fault(*fields)
        verdict, count = _try(fault, session.items, record)
        verdicts[verdict] += 1
        print(f"{number} {verdict}: {fault.path}:{fault.line}, run by {count} tests. {_LAST_TEST.read_text()}")
        print(fault.diff(), flush=True)
    print(", ".join(f"{count} {verdict}" for verdict, count in verdicts.most_common()))
    session.testsfailed = verdicts.total() - verdicts["found"]  # sets the exit code
    return True
