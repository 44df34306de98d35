"""A store in etcd: two servers that both believe to lead, lost answers, a lease that ends, and a full database.

The tests use an etcd in memory; ``tests/cluster`` uses real ones.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import socket
import threading
from typing import Any

import pytest
from kvql_server.catalog.records import NAMESPACE, Catalog, Namespace, encode
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put, Transaction
from kvql_server.engines.etcd import address, advice, cluster, leadership, space
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd import files as files_module
from kvql_server.engines.etcd.cluster import Cluster, put
from kvql_server.engines.etcd.files import EtcdFiles
from kvql_server.engines.etcd.members import NoAnswer
from kvql_server.engines.etcd.metrics import read_status
from kvql_server.engines.hashtable import HashTableEngine, assembly
from kvql_server.engines.hashtable.follower import Follower
from kvql_server.serving.store import open_engine
from kvql_server.sql.history import retention
from kvql_server.system.clock import ManualClock, SystemClock
from kvql_server.system.exits import StartError
from kvql_server.system.settings import Settings

from tests.hash_tables import commit, step
from tests.repetitions import enough
from tests.server.engines.fake_etcd import FakeEtcd, Faults
from tests.servers import WAIT_S, wait_until


def files(etcd: FakeEtcd, lease_s: int = 60) -> EtcdFiles:
    return EtcdFiles(Cluster([etcd.member()]), b"store/", lease_s=lease_s, quota_bytes=0)


def opened(etcd: FakeEtcd, lease_s: int = 60) -> HashTableEngine:
    return assembly.with_checkpoints("etcd://fake/store", files=files(etcd, lease_s), clock=ManualClock())


async def write(engine: HashTableEngine, key: str, value: Any) -> None:
    (revision,) = await engine.commit_many([Transaction((), [Put("a", key, value)])])
    assert isinstance(revision, int)
    await engine.synced(revision)


async def read(engine: HashTableEngine, key: str) -> Any:
    """Read as a server does: the answer waits until it is certain."""
    snapshot = engine.snapshot()
    try:
        entry = await snapshot.get("a", key)
        await engine.synced(snapshot.revision)
        return None if entry is None else entry.value
    finally:
        snapshot.close()


def forget_leader(etcd: FakeEtcd) -> None:
    """End the lease of the leader, as if it had hung for a long time."""
    etcd.end_leases(now=float("inf"))


async def test_a_second_server_is_refused_with_the_address_of_the_first() -> None:
    etcd = FakeEtcd()
    engine = opened(etcd)
    engine.lock.announce("kvql://db1:7443")
    with pytest.raises(base.Locked, match="kvql://db1:7443"):
        opened(etcd)
    await engine.close()
    await opened(etcd).close()


@pytest.mark.guarantee("etcd")
async def test_a_replaced_leader_can_neither_write_nor_answer() -> None:
    etcd = FakeEtcd()
    old = opened(etcd)
    await write(old, "k", 1)
    forget_leader(etcd)
    new = opened(etcd)
    await write(new, "k", 2)
    old.lock.held_until = 0.0  # the lease has ended by the clock of the old leader, too
    with pytest.raises(base.OutcomeUnknown):
        await write(old, "k", 3)
    with pytest.raises(base.OutcomeUnknown):
        await read(old, "k")
    assert await read(new, "k") == 2
    await new.close()
    again = opened(etcd)
    assert await read(again, "k") == 2
    await again.close()
    await old.close()


@pytest.mark.long
async def test_no_answer_leaves_while_the_lease_is_uncertain() -> None:
    etcd = FakeEtcd()
    engine = opened(etcd, lease_s=1)
    await write(engine, "k", 1)
    etcd.down = True
    waited = asyncio.ensure_future(read(engine, "k"))
    wait_until(lambda: engine.lock.held_until < cluster.time.monotonic())
    await asyncio.sleep(0.05)
    answers = asyncio.ensure_future(read(engine, "k"))
    await asyncio.sleep(0.05)
    assert not answers.done()
    etcd.down = False
    assert await answers == 1
    await waited
    await engine.close()


@pytest.mark.long
async def test_a_leader_that_is_cut_off_from_etcd_stops(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its clients would wait for a minute, although another server leads."""
    monkeypatch.setattr(leadership, "_ALONE_S", 0.5)
    etcd = FakeEtcd()
    engine = opened(etcd, lease_s=1)
    await write(engine, "k", 1)
    etcd.down = True
    writing = asyncio.ensure_future(write(engine, "k", 2))
    with pytest.raises(base.OutcomeUnknown):
        while True:
            engine.tick()  # as the server does
            await read(engine, "k")
    with pytest.raises(base.OutcomeUnknown):
        await writing
    await engine.close()


@pytest.mark.guarantee("etcd")
async def test_nobody_takes_over_while_the_leader_may_still_answer() -> None:
    """A member of etcd that hung may end the lease too early."""
    etcd = FakeEtcd()
    engine, other = opened(etcd), files(etcd)
    assert other.is_locked()
    forget_leader(etcd)
    assert b"store/leader" not in etcd.keys
    assert engine.lock.held_until > cluster.time.monotonic()
    assert other.is_locked()
    other._beat_s -= 61  # as if the leader had hung for longer than its lease
    assert not other.is_locked()
    etcd.keys[b"store/beat"].value = b"60 99"  # it lives, and shows this before the other one takes over
    with pytest.raises(base.Locked):
        other.lock("store")
    assert other.is_locked()
    await engine.close()
    assert not other.is_locked()


async def test_a_new_leader_does_not_believe_a_member_with_old_data(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member that was paused passes writes on, but may answer reads from its own, older state."""
    etcd = FakeEtcd()
    old = opened(etcd)
    await write(old, "k", 1)
    then = files(etcd).as_of_now()._revision
    await write(old, "k", 2)
    await old.close()
    paused = etcd.member()

    def call(method: str, request: Any, timeout_s: float) -> Any:
        if method != "Range":
            return etcd.member().call(method, request, timeout_s)
        answer = etcd.call(method, pb.RangeRequest(key=request.key, range_end=request.range_end, revision=then))
        answer.header.revision = then
        return answer

    monkeypatch.setattr(paused, "call", call)
    both = EtcdFiles(Cluster([paused, etcd.member()]), b"store/", lease_s=60, quota_bytes=0)
    new = assembly.with_checkpoints("etcd://fake/store", files=both, clock=ManualClock())
    assert await read(new, "k") == 2
    await new.close()


async def test_no_write_is_confirmed_before_etcd_has_it() -> None:
    etcd = FakeEtcd()
    engine = opened(etcd)
    etcd.down = True
    writing = asyncio.ensure_future(write(engine, "k", 1))
    await asyncio.sleep(0.05)
    assert not writing.done()
    etcd.down = False
    await writing
    await engine.close()


def test_a_replaced_leader_changes_nothing() -> None:
    """Each of two servers believes to lead, and both have written equally often."""
    etcd = FakeEtcd()
    old, new = (None, None)
    for value in (b"old", b"new"):
        forget_leader(etcd)
        old, new = new, leadership.Leadership(Cluster([etcd.member()]), b"store/", "store", 60, lambda: None)
        new.write(leadership.LOG, put(b"k", value))
    assert old is not None and new is not None
    with pytest.raises(OSError, match="another server has taken over"):
        old.write(leadership.LOG, put(b"k", b"late"))
    assert etcd.keys[b"k"].value == b"new"
    old.release()
    new.release()


async def test_a_server_takes_over_a_log_that_ends_in_half_a_commit() -> None:
    etcd = FakeEtcd()
    old = opened(etcd)
    await write(old, "k", 1)
    follower = Follower(files(etcd), "store")
    assert follower.follow()
    await write(old, "large", "x" * 1_500_000)
    extents = sorted((kv.mod_revision, key) for key, kv in etcd.keys.items() if b"/extents/" in key)
    del etcd.keys[extents[-1][1]]  # as if the leader had been killed between two writes
    forget_leader(etcd)
    for again in (False, True):
        new = assembly.with_checkpoints("store", follower=follower, clock=ManualClock()) if not again else opened(etcd)
        assert await read(new, "k") == 1
        assert await read(new, "large") is None
        await write(new, f"k{again}", 1)
        await new.close()
    old.lock.lost = "the test has ended it"  # type: ignore[attr-defined]  # the lock of a folder has no such field
    await old.close()


@pytest.mark.long
def test_a_standby_keeps_as_much_history_as_the_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(advice, "watch", lambda address: None)
    fake, week = FakeEtcd(), Namespace("ann", {"history": 7 * 24 * 3_600_000})
    clock: Any = ManualClock()
    monkeypatch.setattr(files_module, "EtcdMember", lambda place, address: fake.member())
    old = assembly.with_checkpoints("etcd://fake/store", files=files(fake), clock=clock)
    old.keep_history("a", *retention.of(week, old.history_defaults))
    commit(old, Put(SYSTEM_NAMESPACE, NAMESPACE + "a", encode(week)), Put("a", "k", 1), Put("purged", "k", 1))
    clock.advance(3 * 3600)
    revision = commit(old, Put("a", "k", 2))
    engines: list[Any] = []
    settings: Any = Settings(engine="etcd://127.0.0.1/store")
    standby = threading.Thread(target=lambda: engines.append(open_engine(settings, clock)))
    standby.start()
    wait_until(lambda: any(each.revision == revision for each in files(fake).standbys()))
    old.close_now()
    standby.join(WAIT_S)
    (new,) = engines
    step(retention.begin(new, Catalog()))
    assert (step(new.find_oldest("a"))[0], step(new.find_oldest("purged"))[0]) == (0, 1)
    new.close_now()


@pytest.mark.long
async def test_taking_over_needs_few_calls_however_long_the_log_is() -> None:
    etcd = FakeEtcd()
    calls = []
    for commits in (10, 1_000):
        old = opened(etcd)
        follower = Follower(files(etcd), "store")
        for number in range(commits):
            await write(old, f"k{number}", "x" * 2_000)
        follower.follow()
        await write(old, "last", commits)
        await old.close()
        before = etcd.calls
        new = assembly.with_checkpoints("store", follower=follower, clock=ManualClock())
        calls.append(etcd.calls - before)
        assert await read(new, "last") == commits
        await new.close()
    assert calls[1] <= calls[0] + 5, calls


async def test_a_new_leader_counts_only_files_that_exist() -> None:
    """A server that stood by for long has seen many files that were removed since. They need no space any more."""
    etcd = FakeEtcd()
    old, other = opened(etcd), files(etcd)
    follower = Follower(other, "store")
    for number in range(3):
        await write(old, "k", number)
        old.checkpoint()
        assert follower._load()
    await old.close()
    new = assembly.with_checkpoints("store", follower=follower, clock=ManualClock())
    assert set(other.space.sizes) == {key.split(b"/")[2] for key in etcd.keys if key.startswith(b"store/extents/")}
    await new.close()


async def test_a_leader_whose_lease_has_ended_goes_on_if_nobody_took_over() -> None:
    etcd = FakeEtcd()
    engine = opened(etcd, lease_s=1)
    await write(engine, "k", 1)
    forget_leader(etcd)
    engine.lock.held_until = 0.0  # as if this server had hung for long
    engine.tick()
    await write(engine, "k", 2)
    wait_until(lambda: b"store/leader" in etcd.keys)
    assert await read(engine, "k") == 2
    await engine.close()


@pytest.mark.long
async def test_the_lease_is_renewed_even_if_the_size_of_etcd_is_unknown(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(space, "_PATIENCE_S", 0.1)
    etcd = FakeEtcd()
    engine = opened(etcd, lease_s=3)

    def lost(request: Any) -> None:
        raise NoAnswer("the answer was lost")

    monkeypatch.setattr(etcd, "status", lost)
    until = cluster.time.monotonic() + 4
    wait_until(lambda: engine.lock.held_until > until)
    assert "cannot determine" in caplog.text and "had expired" not in caplog.text
    await engine.close()


@pytest.mark.guarantee("etcd")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(4, soak=10)))
async def test_each_write_is_carried_out_once(seed: int) -> None:
    """Write to a list in etcd while requests and answers are lost, and old requests arrive again."""
    etcd = FakeEtcd(seed, Faults(requests=0.2, answers=0.2, again=0.5))
    leader = leadership.Leadership(Cluster([etcd.member()]), b"store/", "store", 60, lambda: None)
    choose = random.Random(seed)
    expected: dict[bytes, bytes] = {}
    for number in range(200):
        key, value = b"k%d" % choose.randrange(5), b"%d" % number
        leader.write(leadership.LOG, put(key, value))
        expected[key] = value
        assert all(etcd.keys[each].value == expected[each] for each in expected)
    assert etcd.lost and etcd.repeated
    leader.release()


@pytest.mark.guarantee("etcd")
@pytest.mark.long
async def test_a_full_etcd_refuses_writes_and_the_store_opens_again() -> None:
    etcd = FakeEtcd()
    etcd.quota = 24 << 20
    engine = opened(etcd, lease_s=1)
    value = random.Random(0).randbytes(250_000).hex()  # it takes gigabytes of equal bytes to fill a compressed log
    written = 0
    with pytest.raises(base.StoreFull):
        while True:
            await write(engine, f"k{written}", value)
            written += 1
            if written % 8 == 0:
                assert isinstance(engine.lock, leadership.Leadership)
                engine.lock._on_renewed()  # as the next renewal of the lease does
    assert written > 5
    assert await read(engine, "k0") == value
    await engine.close()
    again = opened(etcd)
    assert await read(again, f"k{written - 1}") == value
    again.checkpoint()
    await again.close()


@pytest.mark.guarantee("etcd")
@pytest.mark.long
async def test_a_full_etcd_survives_checkpoints_and_restarts() -> None:
    """Clients go on writing while etcd is nearly full. It must never become quite full: then nobody could lead. The
    first values become much smaller when they are compressed, and those that replace them do not."""
    etcd = FakeEtcd()
    etcd.quota = 64 << 20
    refused = 0
    for values in (b"x" * 300_000, *[random.Random(0).randbytes(300_000)] * 4):
        engine = opened(etcd)
        for number in range(40):
            for key, size in ((f"k{number % 8}", 300_000), ("counter", 10_000)):
                try:
                    await write(engine, key, values[:size])
                except base.StoreFull:
                    refused += 1
            if number % 10 == 9:
                with contextlib.suppress(base.EngineError):
                    engine.checkpoint()
                assert engine.failed is None
                assert isinstance(engine.lock, leadership.Leadership)
                engine.lock._on_renewed()  # as the next renewal of the lease does
        await engine.close()
    assert refused > 50


def test_the_space_is_checked_while_a_checkpoint_removes_files() -> None:
    found = files(FakeEtcd()).space

    class Sizes(dict[bytes, int]):
        def get(self, file: bytes, default: Any = None) -> Any:
            found.reserved.pop(b"old", None)  # as another thread does
            return default

    found.refresh()
    found.sizes, found.reserved = Sizes(), {b"new": 1, b"old": 1}
    found.check_log(1)
    assert not found.reserved.keys() - {b"new"}


def test_metrics_that_end_too_early(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member of etcd may end while it answers. Another error would end the thread that renews the lease."""
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")  # no proxy is used
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def answer() -> None:
            with listener.accept()[0] as connection:
                connection.recv(65_536)
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\netcd")

        threading.Thread(target=answer, daemon=True).start()
        place = f"127.0.0.1:{listener.getsockname()[1]}"
        with pytest.raises(OSError, match="IncompleteRead"):
            read_status(place, address.read(f"etcd://{place}/shop"), WAIT_S)


def test_a_missing_certificate_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread that warns about old releases must not begin: it would print the same error with a traceback."""
    watched: list[Any] = []
    monkeypatch.setattr(advice, "watch", watched.append)
    with pytest.raises(StartError, match="/missing: No such file"):
        open_engine(Settings(engine="etcd://127.0.0.1:1/shop?ca=/missing"), SystemClock())
    assert not watched


async def test_a_newer_store_is_refused() -> None:
    etcd = FakeEtcd()
    await opened(etcd).close()
    etcd.keys[b"store/format"].value = b"99"
    with pytest.raises(base.NewerFormat, match="upgrade KVQL"):
        opened(etcd)


def test_closing_does_not_wait_long_for_etcd(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leadership, "_CLOSING_S", 0.1)
    etcd = FakeEtcd()
    engine = opened(etcd, lease_s=2)
    commit(engine, Put("a", "k", 1))
    etcd.down = True
    commit(engine, Put("a", "k", 2), sync=False)
    with pytest.raises(base.OutcomeUnknown, match="no etcd member is responding"):
        engine.close_now()  # without the limit, this takes a minute
    assert not engine.lock._thread.is_alive()  # type: ignore[attr-defined]  # the lock of a folder has no such field


def test_calls_go_to_the_member_that_leads_etcd() -> None:
    etcd = FakeEtcd()
    members = [etcd.member(number) for number in (1, 2, 3)]
    cluster = Cluster(members)
    for leader, asked in ((1, 1), (3, 3), (2, 2), (0, 2)):  # 0: etcd is electing a leader
        etcd.leader = leader
        cluster.status(WAIT_S)
        cluster.get(b"x")
        assert members[asked - 1].calls[-1] == "Range"


@pytest.mark.parametrize(("version", "expected"), [
    ("3.2.32", True), ("3.3.27", True), ("3.4.21", True), ("3.4.23", False), ("3.5.2", True), ("3.5.6", False),
    ("3.6.0-rc.1", False), ("4.0.0", False), ("", False),
])  # fmt: skip
def test_versions_of_etcd_with_faults(version: str, expected: bool) -> None:
    assert advice.has_faults(version) == expected


def test_missing_compaction_is_noticed(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    etcd, now = FakeEtcd(), [1_000_000.0]
    monkeypatch.setattr(advice.time, "time", lambda: now[0])
    cluster = Cluster([etcd.member()])
    cluster.get(b"x")  # the fake keeps the revisions that were read
    for hours, warnings in ((0, 0), (0.5, 0), (1.5, 1), (3, 1)):
        now[0] = 1_000_000 + 3600 * hours
        if hours == 3:
            etcd.past.clear()  # etcd has removed old data now
        advice.warn_about_compaction(cluster, b"store/")
        assert caplog.text.count("has not compacted its data") == warnings
        cluster.get(b"x")


@pytest.mark.parametrize(("url", "said"), [
    ("etcd://127.0.0.1:2379", "has no prefix"),
    ("etcd://root:secret@127.0.0.1/shop", "KVQL_ETCD_PASSWORD"),
    ("etcd://10.0.0.1:2379/shop", "requires TLS"),
    ("etcd://10.0.0.1:2379/shop?ca=ca.pem", "requires authentication"),
    ("etcd://127.0.0.1:2379,db2:2379/shop", "requires TLS"),
    ("etcd://127.0.0.1/shop?user=ann", "no password given"),
    ("etcd://127.0.0.1/shop?cert=a.pem", "cert and key options must be used together"),
    ("etcd://127.0.0.1/shop?lease=soon", "must be a positive integer"),
    ("etcd://127.0.0.1/shop?tls=no", "unknown option"),
    ("etcd://127.0.0.1:x/shop", "expected HOST:PORT"),
])  # fmt: skip
def test_urls_that_are_refused(url: str, said: str) -> None:
    with pytest.raises(base.BadAddress, match=said):
        address.read(url, {})


def test_the_parts_of_a_url() -> None:
    found = address.read("etcd://10.0.0.1,[::1]:99/a/b?ca=ca.pem&user=ann&lease=7", {"KVQL_ETCD_PASSWORD": "secret"})
    assert (found.members, found.prefix) == (("10.0.0.1:2379", "[::1]:99"), b"a/b/")
    assert (found.user, found.password, found.lease_s, found.tls) == ("ann", "secret", 7, True)
    assert found.name == "etcd://10.0.0.1:2379,[::1]:99/a/b" and "secret" not in repr(found)


def test_a_page_is_limited_by_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    etcd = FakeEtcd()
    store = files(etcd)
    lock = store.lock("store")
    log = store.create("log-1")
    parts = [b"small"] * 40 + [random.Random(n).randbytes(900_000) for n in range(8)]
    for part in parts:
        log.write_at(part, log.size())
        log.sync()
    sizes = []
    answer = etcd.range

    def measured(request: pb.RangeRequest) -> pb.RangeResponse:
        response = answer(request)
        sizes.append(response.ByteSize())
        return response

    monkeypatch.setattr(etcd, "range", measured)
    assert store.open("log-1").read_at(log.size(), 0) == b"".join(parts)
    assert 900_000 < max(sizes) < 3 << 20
    lock.release()
