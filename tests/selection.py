"""Choose the cases that ``make test`` and CI run, from the recorded times in ``times.txt``.

``make test`` runs the cheap tests, and takes a sample of the cases if a test has many. The other recorded cases count
as long. A test without a recorded time is new, and runs in full unless it is marked as long. So do all the tests
of a file with uncommitted changes, because any of them may have a new case or a new assertion.

With ``--rotation N``, as in CI, slow cases take turns: each N runs about a third of them, and three consecutive
numbers cover them all. A test with a great many cases is spread over more turns. Old stores, the tests of the
release check and one test for each guarantee run every time. The golden scripts run in at most half of their extra
configurations, and the costly tests of the tests only take their turns if their subjects have changed since ``--base``.
"""

from __future__ import annotations

import math
import re
import subprocess
import zlib
from collections import Counter, defaultdict
from functools import cache

import pytest

from tests import changed, recorded
from tests.timing import is_marked

QUICK_CASE_S = 0.05
"""A test is too costly for ``make test`` if its cases take more CPU seconds than this, on average."""
QUICK_FILE_CASE_S = 0.08
"""The same for a whole file. Its cheap tests would otherwise pay for the fixtures that the costly ones have made."""
QUICK_TEST_S = 0.15
"""How much ``make test`` spends on all the cases of one test."""
ALWAYS_QUICK = "tests/golden/test_golden.py::test_in_a_folder"
"""This test runs each kind of statement, so it reaches the packages that have no cheap tests of their own."""
SAFETY_CHECKS = (
    "tests/rights/",
    "tests/server/sql/history/",
    "tests/server/executor/limits/",
    "tests/server/statements/purging/",
    "tests/shell/scripts/test_preview.py",
    "tests/shell/subcommands/test_guarded_copy.py",
    "tests/kvql/files/definitions/",
)
"""The tests here are never sampled, because each of their cases covers another branch of a safety check."""
SAFETY_CASE_S = 0.1
"""``make test`` runs such a test unless its cases take more CPU seconds than this, on average."""

SLOW_CASE_S = 0.5
"""Cases that take longer than this take turns."""
TURNS = 3
TURN_TEST_S = 30.0
"""How much one turn spends on all the cases of one test. It still runs at least one of them."""
IN_EVERY_TURN = ("tests/stores/", "tests/release/")
GOLDEN_EXTRAS = (
    "tests/golden/test_golden.py::test_with_bulk_commits",
    "tests/golden/test_golden.py::test_in_memory_and_by_the_command",
    "tests/golden/test_golden.py::test_beside_another_program",
    "tests/golden/test_golden.py::test_the_same_over_tls",
    "tests/golden/test_golden.py::test_over_tls",
    "tests/golden/test_check_and_fmt.py::test_fmt_keeps_the_results",
    "tests/golden/test_check_and_fmt.py::test_fmt_keeps_the_syntax_trees",
    "tests/golden/test_check_and_fmt.py::test_what_runs_passes_check",
    "tests/golden/test_check_and_fmt.py::test_what_runs_passes_check_without_its_tables",
    "tests/server/engines/foreign/test_statements.py::test_golden_statements",
    "tests/server/sql/scans/test_indexes.py::test_golden_scripts_answer_as_without_indexes",
    "tests/server/sql/vectors/test_columns.py::test_golden_scripts_answer_as_without_columns",
    "tests/server/statements/prepared/test_prepared.py::test_golden_scripts_that_are_prepared_at_once",
)
"""These tests repeat the golden scripts in other configurations, so even their fast cases take turns."""
GOLDEN_TURNS = 2
TESTS_OF_TESTS = {
    "tests/server/engines/hashtable/test_mutants.py::test_the_fault_is_caught": (
        "server/kvql_server/engines/",
        "server/kvql_server/system/clock.py",
        "tests/server/engines/",
        "tests/server/statements/purging/test_files.py",
        "tests/server/system/test_clock.py",
    ),
    "tests/server/engines/mongodb/test_run.py::test_a_planted_fault_is_noticed": (
        "server/kvql_server/engines/mongodb/",
        "tests/server/engines/mongodb/",
    ),
    "tests/server/sql/vectors/test_columns.py::test_the_comparison_finds_a_planted_fault": (
        "server/kvql_server/sql/vectors/",
        "server/kvql_server/engines/column_cache/",
        "tests/server/sql/vectors/",
        "tests/soak/columns.py",
    ),
    "tests/rights/test_planted_faults.py::test_the_fault_is_found": ("server/kvql_server/", "tests/rights/"),
    "tests/postgres/test_postgres.py::test_a_planted_difference_is_noticed": ("tests/postgres/",),
}
"""The costly tests that plant a fault to see whether other tests find it, and the paths of their subjects."""
_TEST_NAME = re.compile(r"^ *(?:async def |def |class )?([Tt]est\w*)(?:[(:]| =)", re.MULTILINE)


def _group(things, key_of):
    groups = defaultdict(list)
    for thing in things:
        groups[key_of(thing)].append(thing)
    return groups


def quick_tests(times):
    """Return the recorded tests that ``make test`` runs. Each folder keeps at least its cheapest one."""

    def total_s(key):
        return times[key].mean_s * times[key].cases

    quick = {ALWAYS_QUICK}
    unmarked = [key for key in times if not key.is_marked]
    for in_folder in _group(unmarked, lambda key: key.file.rpartition("/")[0]).values():
        cheap = []
        for in_file in _group(in_folder, lambda key: key.file).values():
            if sum(map(total_s, in_file)) <= QUICK_FILE_CASE_S * sum(times[key].cases for key in in_file):
                cheap += [key for key in in_file if times[key].mean_s <= QUICK_CASE_S]
        quick.update(key.test for key in cheap or [min(in_folder, key=total_s)])
    safety = [key for key in unmarked if key.test.startswith(SAFETY_CHECKS)]
    return quick | {key.test for key in safety if times[key].mean_s <= SAFETY_CASE_S}


def turns_of(mean_s, cases):
    """Return over how many turns the cases of a test are spread."""
    for_budget = min(math.ceil(mean_s * cases / TURN_TEST_S), cases)
    return max(for_budget, TURNS if mean_s > SLOW_CASE_S else 1)


def _cases_by_guarantee(items):
    """Return the cases that prove each guarantee, according to their ``guarantee`` markers."""
    cases = defaultdict(list)
    for item in items:
        for marker in item.iter_markers("guarantee"):
            for name in marker.args:
                cases[name].append(item)
    return cases


def has_new_tests(source, tests):
    """Return whether the text of a file may define a test or a class that isn't among its recorded ``tests``."""
    known = Counter(name for test in tests for name in test.split("::")[1:])
    return not Counter(_TEST_NAME.findall(source)) <= known


@cache
def _edited_files(root):
    """Return the paths of the tracked files that have uncommitted changes."""
    command = ["git", "diff", "--name-only", "--relative", "-z", "HEAD", "--"]
    try:
        names = subprocess.check_output(command, cwd=root, stderr=subprocess.DEVNULL, encoding="utf-8")
    except (OSError, subprocess.CalledProcessError):  # git is missing, or this is a source archive
        return set()
    return {root / name for name in names.split("\0") if name}


def tests_with_unchanged_subjects(base):
    """Return the tests of the tests whose subjects are the same as in the commit ``base``."""
    try:
        names = changed.changed_files(base)
    except (OSError, SystemExit):  # git or the commit is missing, as in a shallow clone, so anything may have changed
        return set()
    return {test for test, subjects in TESTS_OF_TESTS.items() if not any(name.startswith(subjects) for name in names)}


def _key(item):
    return recorded.Key(item.nodeid.partition("[")[0], is_marked(item))


def _stable_hash(text):
    return zlib.crc32(text.encode())


def _shuffled(items):
    return sorted(items, key=lambda item: _stable_hash(item.nodeid))


class Selection:
    """The pytest plugin that applies these rules."""

    def __init__(self, times):
        self._times = times
        self._quick_tests = quick_tests(times)
        self._tests_by_file = _group({key.test for key in times}, lambda test: test.partition("::")[0])

    def _is_long_file(self, path, config):
        """Return whether all the tests of a file are recorded, and none of them is quick."""
        if not path.is_relative_to(config.rootpath) or path in _edited_files(config.rootpath):
            return False
        tests = self._tests_by_file.get(path.relative_to(config.rootpath).as_posix())
        if not tests or not self._quick_tests.isdisjoint(tests):
            return False
        return not has_new_tests(path.read_text(encoding="utf-8"), tests)

    def pytest_ignore_collect(self, collection_path, config):
        """Spare ``make test`` the import of files without quick cases."""
        is_long = config.getoption("markexpr") == "not long" and self._is_long_file(collection_path, config)
        return is_long or None  # False would overrule the other plugins

    def pytest_itemcollected(self, item):
        """Mark the cases that run on a real etcd, MongoDB or Redis as long."""
        parameters = getattr(getattr(item, "callspec", None), "params", {})
        fixtures = set(getattr(item, "fixturenames", ()))
        on_redis = item.path.parent.name == "foreign" and fixtures & {"redis_process", "start"}
        if on_redis or parameters.get("engine") in ("etcd", "mongodb"):
            item.add_marker(pytest.mark.long)

    @pytest.hookimpl(tryfirst=True)  # before -m and -k choose, so that both halves see the same cases
    def pytest_collection_modifyitems(self, config, items):
        long_files = {path for path in {item.path for item in items} if self._is_long_file(path, config)}
        for key, cases in _group(items, _key).items():
            if not key.is_marked and cases[0].path not in _edited_files(config.rootpath):
                quick = 0 if cases[0].path in long_files else self._count_quick(key, len(cases))
                for item in _shuffled(cases)[quick:]:
                    item.add_marker(pytest.mark.costly)
                    item.add_marker(pytest.mark.long)
        if (rotation := config.getoption("--rotation")) is not None:
            left_out = tests_with_unchanged_subjects(config.getoption("--base"))
            chosen = self._in_turn([item for item in items if _key(item).test not in left_out], rotation)
            chosen |= self._for_guarantees(items, chosen, rotation)
            config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
            items[:] = [item for item in items if item in chosen]

    def _mean_s(self, key):
        return self._times[key].mean_s if key in self._times else 0

    def _count_quick(self, key, cases):
        if key in self._times and key.test not in self._quick_tests:
            return 0
        if key.test.startswith((ALWAYS_QUICK, *SAFETY_CHECKS)) or self._mean_s(key) == 0:
            return cases
        return max(int(QUICK_TEST_S / self._mean_s(key)), 1)

    def _in_turn(self, items, rotation):
        chosen = {item for item in items if not item.get_closest_marker("long")}
        chosen |= {item for item in items if item.nodeid.startswith(IN_EVERY_TURN)}
        for key, cases in _group([item for item in items if item not in chosen], _key).items():
            turns = turns_of(self._mean_s(key), len(cases))
            if key.test in GOLDEN_EXTRAS:
                turns = max(turns, GOLDEN_TURNS)
            # the hash spreads the tests with a single case over the turns
            first = (rotation + _stable_hash(key.test)) % turns
            chosen.update(_shuffled(cases)[first::turns])
        return chosen

    def _for_guarantees(self, items, chosen, rotation):
        """Return a case of the cheapest test of each guarantee that has none among the ``chosen`` ones."""
        added = set()
        for cases in _cases_by_guarantee(items).values():
            if chosen.isdisjoint(cases) and added.isdisjoint(cases):
                tests = _group(cases, _key)
                cheapest = _shuffled(tests[min(tests, key=self._mean_s)])
                added.add(cheapest[rotation % len(cheapest)])
        return added
