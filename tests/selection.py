"""Decide which cases are long, beside those with that mark, and which of them a sample leaves out."""

from __future__ import annotations

import random

import pytest

from tests import costly

_COSTLY = costly.listed()


def pytest_ignore_collect(collection_path, config):
    """Spare ``make test`` the import of files without quick cases."""
    if config.getoption("markexpr") != "not long" or not collection_path.is_relative_to(config.rootpath):
        return None
    is_listed = collection_path.relative_to(config.rootpath).as_posix() in _COSTLY
    return is_listed or None  # False would overrule the other plugins


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the cases that run on a real etcd, MongoDB or Redis as long."""
    parameters = getattr(getattr(item, "callspec", None), "params", {})
    on_redis = item.path.parent.name == "foreign" and {"redis_process", "start"} & {*getattr(item, "fixturenames", ())}
    if on_redis or parameters.get("engine") in ("etcd", "mongodb"):
        item.add_marker(pytest.mark.long)


def _shuffled_cases(items, mark_name, seed):
    """Yield the argument of the mark and the cases, for each test or class with this mark."""
    tests = {}
    for item in items:
        if (mark := item.get_closest_marker(mark_name)) is not None:
            test = item.getparent(pytest.Class) or item
            tests.setdefault((test.nodeid.partition("[")[0], mark.args[0]), []).append(item)
    for (_, argument), cases in tests.items():
        random.Random(seed).shuffle(cases)
        yield argument, cases


def _is_long(item):
    return item.get_closest_marker("long") is not None


def _keep_a_few_quick(items):
    for count, cases in _shuffled_cases([item for item in items if not _is_long(item)], "quick", 0):
        for item in cases[count:]:
            item.add_marker(pytest.mark.long)


def _take_sample(config, items, seed):
    dropped = set()
    for share, cases in _shuffled_cases(filter(_is_long, items), "sampled", seed):
        dropped.update(cases[-(-len(cases) // share) :])
    config.hook.pytest_deselected(items=[item for item in items if item in dropped])
    items[:] = [item for item in items if item not in dropped]


def _mark_costly(items):
    for item in items:
        names = item.nodeid.partition("::")[0], item.nodeid.partition("[")[0]
        if not _COSTLY.isdisjoint(names) and not _is_long(item):
            item.add_marker(pytest.mark.costly)
            item.add_marker(pytest.mark.long)


@pytest.hookimpl(tryfirst=True)  # before -m and -k choose, so that both halves see the same cases
def pytest_collection_modifyitems(config, items):
    _keep_a_few_quick(items)
    if (seed := config.getoption("--sample")) is not None:
        _take_sample(config, items, seed)
    _mark_costly(items)  # last, so that no sample leaves out a case for its cost
