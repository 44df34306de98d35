"""Fixtures for several folders of tests: real servers, a killed store, and the option that rewrites golden
transcripts."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, nullcontext
from functools import cache
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

import pytest
from hypothesis import settings
from hypothesis.internal.conjecture import providers

from kvql.support import imports
from tests import preloaded, recorded
from tests.cluster.members import EtcdCluster
from tests.failures import EarlyFailures
from tests.folders import Opener
from tests.hash_tables import killed_store
from tests.repetitions import IN_SOAK
from tests.selection import Selection
from tests.server_pool import ServerPool
from tests.servers import Server, TwoServers
from tests.timing import Timing

# tests fork children while gRPC runs threads; gRPC's fork handlers could end such a child before it starts
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
# many tests interleave two connections in one thread, and would wait a second for the idle one each time
os.environ.setdefault("KVQL_SERVER_LOCK_IDLE_S", "0.02")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--golden-rewrite", action="store_true", help="write the golden transcripts anew")
    parser.addoption("--rotation", metavar="N", type=int, help="run only the third of the slow cases whose turn it is")
    parser.addoption("--base", default="HEAD~", help="the commit with which --rotation compares, to find what changed")
    parser.addoption("--times", metavar="FILE", help="record the time of each case, and print the costliest tests")


def pytest_configure(config: pytest.Config) -> None:
    """Give property tests the same examples in every run, unless ``make soak`` passes a seed."""
    is_fixed = config.getoption("--hypothesis-seed") is None
    settings.register_profile("kvql", derandomize=is_fixed, database=None, deadline=None)
    settings.load_profile("kvql")
    # Hypothesis also takes examples from the constants of loaded modules, and these depend on the tests before
    providers._get_local_constants = providers.Constants
    config.pluginmanager.import_plugin("tests.openers")
    config.pluginmanager.import_plugin("tests.unexpected_warnings")
    config.pluginmanager.register(Selection(recorded.read()))
    if path := config.getoption("--times"):
        config.pluginmanager.register(Timing(path))
    config.pluginmanager.register(EarlyFailures(config))
    if config.pluginmanager.has_plugin("xdist"):
        config.pluginmanager.import_plugin("tests.scheduling")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Hide the collected tests from the garbage collector. Otherwise each full collection takes half a second."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)  # with the default of 700, the collector takes a twentieth of the time
        gc.enable()


@cache
def _records_warnings(test: FunctionType) -> bool:
    """Search a test, its nested functions, and the helpers from its module that they call."""
    seen: set[str] = set()
    pending = [test.__code__]
    while pending:
        code = pending.pop()
        keywords = [name for constant in code.co_consts if isinstance(constant, tuple) for name in constant]
        if "warns" in code.co_names or ("catch_warnings" in code.co_names and "record" in keywords):
            return True
        pending += [constant for constant in code.co_consts if isinstance(constant, CodeType)]
        for name in set(code.co_names) - seen:
            seen.add(name)
            helper = test.__globals__.get(name)
            if type(helper) is FunctionType and helper.__globals__ is test.__globals__:
                pending.append(helper.__code__)
    return False


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Iterator[None]:
    """Pause the collector in a test that records warnings, or it gets those for what earlier tests have left open."""
    if "recwarn" not in item.fixturenames and not _records_warnings(item.function):
        return (yield)
    with warnings.catch_warnings(action="ignore", category=ResourceWarning):
        gc.collect(1)  # a store collects the young generations itself, even while the collector is paused
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run a test with the mark ``alone`` in a new process."""
    if pyfuncitem.get_closest_marker("alone") is None or "KVQL_TEST_ALONE" in os.environ:
        return None
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", pyfuncitem.nodeid]
    environment = {**os.environ, "KVQL_TEST_ALONE": "1"}
    done = subprocess.run(command, cwd=pyfuncitem.config.rootpath, env=environment, capture_output=True, text=True)
    assert done.returncode == 0 and "1 passed" in done.stdout, done.stdout + done.stderr
    return True


def pytest_collection_finish() -> None:
    """Import all modules now. One that is imported while a test patches another would keep the patch for ever."""
    imports.load_all()
    for name in ("editing", "conversion"):  # that list leaves out the engines, and these two copy limits
        imports.load(f"kvql_server.engines.hashtable.history_archive.{name}")


@pytest.fixture(scope="session", autouse=True)
def _preloaded_programs() -> Iterator[None]:
    with preloaded.enabled() if sys.platform == "linux" and not IN_SOAK else nullcontext():
        yield


@pytest.fixture(autouse=True)
def _clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ignore the user's own settings."""
    for name in ("KVQL_URL", "KVQL_PASSWORD", "KVQL_CA", "KVQL_APPLICATION_NAME", "NO_COLOR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("KVQL_CONFIG", "/dev/null")


@pytest.fixture
def caplog(caplog):
    """Ignore the leases of earlier tests. A test that plays a crash abandons one, whose thread logs much later."""
    abandoned = {thread for thread in threading.enumerate() if thread.name == "kvql-lease"}

    def is_own(record):
        return threading.current_thread() not in abandoned

    caplog.handler.addFilter(is_own)
    yield caplog
    caplog.handler.removeFilter(is_own)


@pytest.fixture(scope="module")
def mongodb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """Start a replica set of MongoDB with one member. The tests of a module share it; each has its own database."""
    from tests.server.engines.mongodb.mongodb import running

    with running(tmp_path_factory.mktemp("mongodb"), routers=0) as started:
        yield started


@pytest.fixture(scope="session")
def server_pool(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerPool]:
    with closing(ServerPool(tmp_path_factory.mktemp)) as pool:
        yield pool


@pytest.fixture(scope="module")
def server_of(tmp_path_factory: pytest.TempPathFactory, server_pool: ServerPool) -> Iterator[Callable[[str], Server]]:
    """Return a function that starts a server on the named engine. The tests of a module share it; they drop their
    namespaces."""

    @cache
    def get(engine: str) -> Server:
        if engine in ("hashtable", "memory"):
            return stack.enter_context(server_pool.lend(engine))
        folder = tmp_path_factory.mktemp(f"server-{engine}")
        if engine == "etcd":
            stack.callback((etcd := EtcdCluster(folder)).stop)
            made = Server(folder, arguments=("--engine", etcd.url("store")))
        else:
            from tests.server.engines.mongodb.mongodb import running

            url = stack.enter_context(running(folder / "mongodb", routers=0)).url("store")
            made = TwoServers(folder, arguments=("--engine", url))
        stack.callback(made.start().stop)
        return made

    with ExitStack() as stack:
        yield get


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    """Start a server for one test only, which may kill and restart it."""
    made = Server(tmp_path / "server").start()
    yield made
    made.stop()


@pytest.fixture
def without_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Spare this process the syncs of real files. Only a real power loss could show the difference."""
    monkeypatch.setattr("kvql_server.engines.disk.os_files.native.sync_data", lambda descriptor: None)
    monkeypatch.setattr("kvql_server.engines.disk.os_files.native.sync_folder", lambda folder: None)


@pytest.fixture
def store(tmp_path: Path, open_folder: Opener) -> Path:
    """Return a folder as ``kill -9`` leaves it; see ``killed_store``."""
    return killed_store(tmp_path / "store", open_folder)
