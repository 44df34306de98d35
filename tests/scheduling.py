"""Decide which tests one worker of pytest-xdist runs in a row, and which begin first.

The tests of a module stay together, so that their server or browser starts once. Only long tests without such a
fixture run anywhere. ``--dist loadgroup`` is no help: with pytest 9.2, pytest-xdist 3.8 silently ignores all groups.
"""

from __future__ import annotations

import json
import tempfile
from collections import Counter
from functools import cached_property
from pathlib import Path

import pytest
from xdist.scheduler import LoadScopeScheduling

from tests.timing import is_marked

_PLAN = pytest.StashKey[Path]()
"""The file in which the first worker names the unit of each test. The controller knows only their ids."""


def unit_of(item: pytest.Function) -> str:
    """Return a name that is the same for all tests that one worker must run."""
    if group := item.get_closest_marker("xdist_group"):
        return group.args[0]
    fixtures = item._fixtureinfo.name2fixturedefs.values()
    if is_marked(item) and all(found[-1].scope != "module" for found in fixtures):
        return item.nodeid
    engine = item.callspec.params.get("engine", "") if hasattr(item, "callspec") else ""
    return f"{item.path} {engine}"


class _Scheduling(LoadScopeScheduling):
    @cached_property
    def _units(self) -> dict[str, str]:
        return json.loads(self.config.stash[_PLAN].read_text())

    def _split_scope(self, nodeid: str) -> str:
        return self._units[nodeid]


def pytest_xdist_make_scheduler(config, log):
    config.option.loadscopereorder = False  # the workers have sorted the tests
    return _Scheduling(config, log)


def pytest_configure_node(node):
    config = node.config
    if _PLAN not in config.stash:
        folder = tempfile.TemporaryDirectory()
        config.add_cleanup(folder.cleanup)
        config.stash[_PLAN] = Path(folder.name) / "units.json"
    node.workerinput["plan"] = str(config.stash[_PLAN])


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    """Begin with the units that may take long, so that no worker is left alone with one of them at the end."""
    if not hasattr(config, "workerinput"):
        return
    units = {item.nodeid: unit_of(item) for item in items}
    sizes = Counter(units.values())
    slow = {units[item.nodeid] for item in items if item.get_closest_marker("timeout")}
    items.sort(key=lambda item: (units[item.nodeid] not in slow, -sizes[units[item.nodeid]]))
    if config.workerinput["workerid"] == "gw0":
        Path(config.workerinput["plan"]).write_text(json.dumps(units))
