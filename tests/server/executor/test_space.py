"""``max_bytes``: which statements a full store refuses, which still work, and whose history is deleted first."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.executor import Executor, step
from kvql_server.system.settings import Settings

import kvql
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.server.sql.history.test_as_of import add_user
from tests.server.support import Wire, get
from tests.server.timed import ENGINES, Session, TimedStore
from tests.servers import WAIT_S, Server

LIMIT = 1_000_000
TEXT = "x" * 1_000


class SmallStore(TimedStore):
    """A store with ``max_bytes``."""

    max_bytes = LIMIT

    def open(self) -> None:
        super().open()
        self.executor = Executor(self.engine, self.clock, Settings(max_bytes=self.max_bytes), start_namespace="main")
        step(self.executor.start())

    def tick(self) -> None:
        """Run the server's upkeep until nothing is left to do."""
        self.engine.tick()
        while step(self.executor.tick()):
            pass

    @property
    def held(self) -> int:
        """Return the bytes that count: pairs, history and dropped namespaces. The catalog's history does not count."""
        return sum(pairs + history * (name != SYSTEM_NAMESPACE) for name, pairs, history in self.engine.usage())


@pytest.fixture(params=ENGINES)
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[SmallStore]:
    made = SmallStore(request.param, tmp_path)
    yield made
    made.close()


def user(store: SmallStore, name: str) -> Session:
    """Create an ordinary user with a namespace of the same name, and return a session."""
    session = store.session(add_user(store, name), name)
    session(f"CREATE NAMESPACE {name}")
    return session


def fill(session: Session, first: int = 0) -> int:
    """Write pairs until the store is full. Return how many there are."""
    for n in range(first, 10_000):
        try:
            session(f"PUT k{n} ?", [TEXT])
        except Error as e:
            assert e.sqlstate == "53400"
            return n
    raise AssertionError("the store was never full")


@pytest.mark.long
def test_fill_delete_half_and_write_again_at_once(store: SmallStore) -> None:
    bob = user(store, "bob")
    count = fill(bob)
    assert 600 < count < 800
    error = bob.refusal("PUT one_more ?", [TEXT])
    assert error.sqlstate == "53400" and "DELETE" in (error.hint or "")
    for n in range(count // 2):
        bob(f"DELETE k{n}")
    for n in range(count // 2):
        bob(f"PUT k{n} ?", [TEXT])
    assert bob.refusal("PUT one_more ?", [TEXT]).sqlstate == "53400"
    store.tick()
    assert store.held <= LIMIT * 1.01


@pytest.mark.long
@pytest.mark.parametrize(
    "statement", ["DELETE FROM bob", "TRUNCATE NAMESPACE bob", "DROP NAMESPACE bob", "DROP NAMESPACE bob PURGE"]
)
def test_deleting_always_works_and_frees_space(store: SmallStore, statement: str) -> None:
    bob = user(store, "bob")
    count = fill(bob)
    bob(statement)
    if "DROP" in statement:
        bob("CREATE NAMESPACE bob")
    assert fill(bob) == pytest.approx(count, abs=2)
    store.tick()
    assert store.held <= LIMIT * 1.01


def test_a_full_store_still_reads_deletes_and_lets_users_in(store: SmallStore) -> None:
    bob, carol = user(store, "bob"), user(store, "carol")
    carol("PUT a 1; PUT b 2")
    fill(bob)
    assert carol("GET a") == [("a", 1)]
    assert len(carol("SHOW NAMESPACES")) == 1
    assert carol.refusal("PUT c ?", [TEXT]).sqlstate == "53400"
    carol("UPSERT a 2")  # replaces a value of the same size
    carol("DELETE b")
    carol("BEGIN; DELETE a; COMMIT")
    carol("DROP NAMESPACE carol")
    carol("RESTORE NAMESPACE carol")
    add_user(store, "dave")


def test_expiry_frees_space(store: SmallStore) -> None:
    bob = user(store, "bob")
    bob("PUT short ? TTL 1m", ["x" * 100_000])
    count = fill(bob)
    store.clock.advance(61)
    store.tick()
    assert fill(bob, count) > count + 50


@pytest.mark.long
def test_one_user_cannot_displace_the_history_of_another(store: SmallStore) -> None:
    bob, carol = user(store, "bob"), user(store, "carol")
    carol("PUT precious 1; PUT other 1; DELETE precious")
    carol("CREATE NAMESPACE carol2; INSERT INTO carol2 VALUES ('a', ?); DROP NAMESPACE carol2", [TEXT * 20])
    for n in range(3_000):
        bob("UPSERT k ?", [f"{n}{TEXT}"])
        if n % 100 == 0:
            bob(f"CREATE NAMESPACE bob{n}; INSERT INTO bob{n} VALUES ('k', ?); DROP NAMESPACE bob{n}", ["x" * 50_000])
            store.tick()
    fill(bob)
    store.tick()
    assert store.held <= LIMIT * 1.01
    assert carol("SELECT value FROM HISTORY OF carol WHERE key = 'precious' AND value = 1") == [(1,)]
    carol("RESTORE NAMESPACE carol2")
    assert carol("SELECT value FROM carol2") == [(TEXT * 20,)]


@pytest.mark.long
def test_after_lowering_the_limit_pairs_can_be_read_and_deleted(tmp_path: Path) -> None:
    store = SmallStore("hashtable", tmp_path)
    bob = user(store, "bob")
    count = fill(bob)
    counted = store.engine.pair_bytes
    store.engine.checkpoint()
    bob("DELETE k0")
    store.max_bytes = LIMIT // 2
    store.reopen()
    assert store.engine.pair_bytes < counted
    bob = store.session(bob.principal, "bob")
    store.tick()
    assert bob("SELECT count(*) FROM bob") == [(count - 1,)]
    assert bob.refusal("PUT k0 ?", [TEXT]).sqlstate == "53400"
    for n in range(1, count * 3 // 4):
        bob(f"DELETE k{n}")
    bob("PUT k0 ?", [TEXT])
    store.tick()
    assert store.held <= LIMIT // 2 * 1.01
    store.close()


def test_a_full_store_is_logged_once(store: SmallStore, caplog: pytest.LogCaptureFixture) -> None:
    bob = user(store, "bob")
    with caplog.at_level(logging.WARNING, "kvql.server"):
        fill(bob)
        for _ in range(10):
            bob.refusal("PUT one_more ?", [TEXT])
    assert [r.message for r in caplog.records if "the store is full" in r.message] == [caplog.records[0].message]
    assert f"above {LIMIT * 4 // 5:,} bytes (80% of max_bytes;" in caplog.records[0].message


@pytest.mark.long
def test_another_user_of_a_server_that_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVQL_SERVER_MAX_BYTES", str(LIMIT))
    server = Server(tmp_path).start()
    try:
        with server.connect(user="other") as other, server.connect(user="user") as hostile:
            other.execute("CREATE NAMESPACE mine")
            other.execute("INSERT INTO mine VALUES ('a', 1), ('b', 2)")
            hostile.execute("CREATE NAMESPACE big")
            with pytest.raises(kvql.Error) as refused:
                for n in range(10_000):
                    hostile.execute("INSERT INTO big VALUES (?, ?)", [f"k{n}", TEXT])
            assert refused.value.sqlstate == "53400"
            with pytest.raises(kvql.Error, match="the store is full"):  # outcomes are kept for a day and count too
                for n in range(1_000):
                    hostile.execute("DELETE FROM big WHERE key = 'absent'", idempotency_key=f"key-{n}")
            assert other.execute("SELECT count(*) FROM mine").fetchall() == [(2,)]
            assert [name for name, *_ in other.execute("SHOW NAMESPACES")] == ["mine"]
            other.execute("DELETE FROM mine WHERE key = 'a'")
            other.execute("DROP NAMESPACE mine")
            other.execute("RESTORE NAMESPACE mine")
        wire = Wire(server, "other")  # logging in must still work
        try:
            renewed = wire.stub.Refresh(pb.RefreshRequest(refresh_token=wire.tokens.refresh_token), timeout=WAIT_S)
            wire.tokens = renewed
            assert wire.rows(get("b", namespace="mine")) == [("b", 2)]
        finally:
            wire.close()
    finally:
        server.stop()


@pytest.mark.parametrize("value", ["ü" + TEXT, Json.dump(["€" + TEXT])], ids=["text", "json"])
def test_a_removed_pair_frees_as_much_as_it_took(store: SmallStore, value: str | Json) -> None:
    """Python keeps a copy in UTF-8 with a text if a library asks for one, unless the text is ASCII."""
    bob = user(store, "bob")
    before = store.engine.pair_bytes
    bob("PUT k ?", [value])
    ((_, stored),) = bob("GET k")
    text = stored.text if isinstance(stored, Json) else stored
    pb.Values(texts=[text])
    assert store.engine.pair_bytes - before > sys.getsizeof(text) > 2 * len(TEXT)
    bob("DELETE k")
    assert store.engine.pair_bytes == before


def test_the_time_for_restore_is_no_promise_if_the_store_has_a_limit(store: SmallStore) -> None:
    store("CREATE NAMESPACE shop")
    (notice,) = store.session().result("DROP NAMESPACE shop").notices
    assert notice.message == "namespace shop dropped; it can be restored for 1 hour, unless the store becomes full"
