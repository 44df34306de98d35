"""A cache that fails is a miss, and callers that fail do not hold up the others."""

import asyncio
import functools
import itertools
import os
import pickle
import shutil
import signal
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from decimal import Decimal

import pytest

import kvql
from bench.cache import round_trips
from kvql.cache.claims import Claim
from tests.kvql.cache.damage import damaged_cache, files_of
from tests.servers import PASSWORD, WAIT_S, wait_until

pytestmark = [pytest.mark.filterwarnings("error::kvql.CacheWarning"), pytest.mark.usefixtures("without_syncs")]


def page(number):
    return f"{number:02}" * 1000


async def page_of_task(number):
    return page(number)


@pytest.fixture(params=["blocking", "awaiting"])
def memoized(request):
    def make(cache, **options):
        if request.param == "blocking":
            return cache.memoize(**options)(page)
        function = cache.memoize(**options)(page_of_task)
        return functools.update_wrapper(lambda number: asyncio.run(function(number)), function)

    return make


def drop(cache):
    with cache.connection() as con:
        con.execute("DROP NAMESPACE cache")


@pytest.mark.guarantee("caches")
@pytest.mark.parametrize("lose", [drop, lambda cache: shutil.rmtree(cache._pool._target)], ids=["dropped", "deleted"])
def test_a_lost_cache_returns_with_its_limit(tmp_path, memoized, lose):
    kvql.Cache(tmp_path / "cache", 10_000).close()
    with kvql.Cache(tmp_path / "cache") as first, pickle.loads(pickle.dumps(first)) as cache:  # noqa: S301 - its own
        function = memoized(cache)
        function(0)
        lose(cache)
        with pytest.warns(kvql.CacheWarning, match="has failed") as caught:
            numbers = itertools.count()
            wait_until(lambda: function(next(numbers)) and len(caught))
            assert [*map(function, range(10))] == [*map(page, range(10))]
        assert len(caught) == 1 and len(cache) == 4


def check_writes_after_a_drop(cache):
    def in_transaction():
        with cache.transaction():
            cache["a"] = 1

    for write in (lambda: cache.set("a", 1), lambda: cache.update(a=1, b=2), lambda: cache.incr("a"), in_transaction):
        for _ in range(4):  # then the store has prepared the statement
            write()
        drop(cache)
        write()
        assert cache["a"] == 1 and "evictions" in cache.stats()
    drop(cache)
    cache.push("list", 1)
    assert "evictions" in cache.stats()
    drop(cache)
    with pytest.raises(kvql.ProgrammingError, match="does not exist"):
        cache.get("a")
    assert cache.get("a") is None
    with pytest.warns(kvql.CacheWarning, match="has failed"):
        cache.memoize(name="drops")(lambda: drop(cache))()
    assert "evictions" in cache.stats()


def test_no_write_creates_a_namespace_without_a_limit(cache):
    check_writes_after_a_drop(cache)


def test_a_result_that_cannot_be_decoded_is_replaced(memoized):
    with kvql.Cache(":memory:", pickle=True) as cache:
        function = memoized(cache)
        function(1)
        with cache.connection() as con:
            con.execute("UPDATE cache SET value = ?", [b"cos\nRenamed\n."])
        with pytest.warns(kvql.CacheWarning, match="cannot be read.*Renamed") as caught:
            assert function(1) == page(1)
        assert len(caught) == 1 and list(cache.values()) == [page(1)]


@pytest.mark.long
def test_a_damaged_layer_is_a_miss_and_stays(tmp_path):
    with kvql.Cache(tmp_path) as cache:
        key_of = cache.memoize(name="f")(page).cache_key
        cache.update({str(key_of(number)): page(number) for number in range(600)})
    [layer] = [path for path in tmp_path.glob("layer-*") if page(77).encode() in path.read_bytes()]
    damaged = layer.read_bytes().replace(page(77).encode(), page(78).encode())
    layer.write_bytes(damaged)
    with kvql.Cache(tmp_path) as cache:
        function = cache.memoize(name="f")(page)
        with pytest.raises(kvql.InternalError, match="damaged"):
            cache[function.cache_key(77)]
        with pytest.warns(kvql.CacheWarning, match="damaged") as caught:
            assert [function(77), function(77), function(900)] == [page(77), page(77), cache[function.cache_key(900)]]
        assert len(caught) == 1
    assert layer.read_bytes() == damaged


@pytest.mark.guarantee("caches")
@pytest.mark.long
@pytest.mark.parametrize("pattern", ["MANIFEST", "layer-*", "log-*"])
def test_a_cache_that_has_lost_a_file_opens_and_changes_nothing(tmp_path, memoized, monkeypatch, pattern):
    monkeypatch.setattr("kvql.cache.namespace.PAUSE_S", 0)
    monkeypatch.setattr("kvql.cache.namespace._OUTAGE_S", 0)
    folder = damaged_cache(tmp_path / "cache", pattern)
    before = files_of(folder)
    with pytest.warns(kvql.CacheWarning, match="is missing") as caught:
        cache = kvql.Cache(folder, 10_000)
    with cache:
        function = memoized(cache)
        assert [*map(function, range(20))] == [*map(page, range(20))]  # a second warning would raise
        with pytest.raises(kvql.InternalError, match="is missing"):
            cache["a"] = 1
        assert len(caught) == 1 and files_of(folder) == before

        shutil.rmtree(folder)
        with warnings.catch_warnings(action="ignore"):
            wait_until(lambda: function(1) and cache.stats())
        assert [*map(function, range(10))] == [*map(page, range(10))] and len(cache) == 4


def test_a_closed_cache_is_an_error(cache, memoized):
    function = memoized(cache)
    cache.close()
    with pytest.raises(kvql.InterfaceError):
        function(1)


def test_a_caller_waits_for_two_holders(cache, memoized, monkeypatch):
    holders = iter("aaabbc")
    function = memoized(cache, name="f")
    assert cache._claims.try_take(Claim.on(function.cache_key(1)))
    monkeypatch.setattr(cache._claims, "holder", lambda _: next(holders))
    assert function(1) == page(1)
    assert not list(holders)


def test_a_long_wait_warns_and_can_be_limited(cache, memoized, monkeypatch):
    monkeypatch.setattr("kvql.cache.waiting.WARN_S", 0)
    function = memoized(cache, name="f", wait=0.05)
    assert cache._claims.try_take(Claim.on(function.cache_key(1)))
    with pytest.warns(kvql.CacheWarning, match="has waited") as caught:
        assert function(1) == page(1)
    assert len(caught) == 1


def test_without_a_wait_there_is_no_claim(cache, sql, memoized):
    function = memoized(cache, name="f", wait=0)
    assert function(1) == cache[function.cache_key(1)]
    assert "cache_claims" not in [name for name, *_ in sql("SHOW NAMESPACES")]


def test_claims_that_wait_in_a_circle_compute(cache, monkeypatch):
    monkeypatch.setattr("kvql.cache.waiting.DEADLOCK_S", 0)
    together = threading.Barrier(3, timeout=WAIT_S)

    @cache.memoize(ignore="is_outer")
    def part(number, is_outer=True):
        if is_outer:
            together.wait()
            part((number + 1) % 3, is_outer=False)
        return number

    with ThreadPoolExecutor(3) as threads:
        assert list(threads.map(part, range(3))) == [0, 1, 2]
    assert not cache._claims.is_deadlocked(Claim.on("f()"), "b", ["a"])
    assert not cache._claims.is_deadlocked(Claim.on("f()"), "c", ["b"])


def test_a_quick_function_writes_its_claim_only_if_it_lasts(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql.cache.quick_claims.QUICK_S", WAIT_S)
    monkeypatch.setattr("kvql.cache.claims.RENEW_S", WAIT_S)
    monkeypatch.setattr("kvql.cache.claims.LEASE", timedelta(hours=1))
    with kvql.Cache(tmp_path, sync="interval") as cache, kvql.Cache(tmp_path, sync="interval") as other:
        function = cache.memoize(name="f")(page)
        revisions = [function(number) and cache.revision for number in range(12)]
        assert [revisions[2] - revisions[1], revisions[11] - revisions[10]] == [3, 1]
        assert not cache._claims.try_take(Claim.on(function.cache_key(11), is_quick=True))
        claim, second = [Claim.on(function.cache_key(12), is_quick=True) for _ in range(2)]
        assert cache._claims.try_take(claim) and not other._claims.try_take(second)
        assert (other._claims.holder(second), cache._rows("SELECT value FROM cache_claims")) == (claim.token, [])
        cache._claims._renew([claim])
        assert cache._rows("SELECT value FROM cache_claims") == [(claim.token,)]
        cache._claims.release(claim)
        assert cache._claims.holder(second) == ""


def test_an_interrupt_after_the_claim_releases_it(cache, sql, monkeypatch):
    try_take = cache._claims.try_take

    def interrupted(claim):
        assert try_take(claim)
        raise KeyboardInterrupt

    monkeypatch.setattr(cache._claims, "try_take", interrupted)
    with pytest.raises(KeyboardInterrupt):
        cache.memoize()(page)(1)
    assert sql("SELECT key FROM cache_claims") == []


@pytest.mark.long
def test_a_cache_on_a_server(server, monkeypatch):
    login = {"password": PASSWORD, "ca": str(server.ca)}
    with kvql.Cache(server.url, **login) as cache:
        check_writes_after_a_drop(cache)
        assert cache.setdefault("document", {"a": [1]}) == cache.pop("document") == {"a": [1]}
        for kind, value in ((None, {"a": [1.5]}), (None, bytes(2_000_000)), (list[Decimal], [Decimal("1.50")])):
            constant = cache.memoize(name=type(value).__name__, type=kind, key=lambda _: 0)(lambda one: one)
            assert repr(constant(value)) == repr(constant(None)) == repr(value)
        function = cache.memoize()(page)
        function(0)
        assert [round_trips(lambda: function(1)) for _ in range(2)] == [3, 1]
        with cache.connection() as con:
            con.execute(f"CREATE USER guest PASSWORD '{PASSWORD}'")
            con.execute("GRANT WRITE ON NAMESPACE cache TO guest")
            con.execute("REVOKE WRITE ON NAMESPACE cache_memoized FROM guest")
            con.execute("REVOKE WRITE ON NAMESPACE cache_claims FROM guest")
    with kvql.Cache(f"kvql://guest@localhost:{server.port}", **login) as cache:
        function = cache.memoize()(page)
        assert function.cache_key(1) not in cache, "without the record, the owner's result may come from other code"
        with pytest.warns(kvql.CacheWarning, match="other users' results and invalidations"):
            function(1)
        assert round_trips(lambda: function(1)) == 1
        monkeypatch.setattr("kvql.cache.namespace.PAUSE_S", 0)
        with monkeypatch.context() as patch, pytest.warns(kvql.CacheWarning, match="did not respond"):
            patch.setattr(cache._pool, "_timeout", 1)
            os.kill(server.process.pid, signal.SIGSTOP)
            try:
                wait_until(lambda: round_trips(lambda: function(1)) == 0)
            finally:
                os.kill(server.process.pid, signal.SIGCONT)
        wait_until(lambda: round_trips(lambda: function(1)) == 1)
        with monkeypatch.context() as patch:
            patch.setattr("kvql.transport.repeats.RETURN_S", 0.1)
            server.kill()
            assert [function(1), function(2)] == [page(1), page(2)]
        server.keeps_port = True
        server.start()
        wait_until(lambda: function(2) and function.cache_key(2) in cache)


PARALLEL = """
import dataclasses, os, joblib, kvql
cache = kvql.Cache("store")
UNSET = object()
@dataclasses.dataclass
class Job:
    number: int
@cache.memoize(type=Job)
def work(job, option=UNSET):
    return work(Job(0)) if job.number else Job(os.getpid())
[first, *others] = joblib.Parallel(2)(joblib.delayed(work)(Job(number)) for number in range(4))
print(others == 3 * [first], work(Job(3)) == first != Job(os.getpid()), len(cache))
"""


@pytest.mark.long
def test_joblib_sends_the_function_of_a_script_to_its_workers(tmp_path):
    (tmp_path / "script.py").write_text(PARALLEL)
    done = subprocess.run(
        [sys.executable, "script.py"], cwd=tmp_path, capture_output=True, text=True, timeout=4 * WAIT_S, check=False
    )
    assert done.stdout == "True True 4\n", done.stderr
