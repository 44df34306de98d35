"""Namespaces with ``evict = TRUE``: which pairs leave, in every way of a write."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.catalog.cache_read_tracking import Marks
from kvql_server.engines import base
from kvql_server.engines.sizes import pair_bytes
from kvql_server.executor.limits import eviction
from kvql_server.transaction import bulk_writes, write_set

import kvql
from tests.server.timed import ENGINES, TimedStore


@pytest.fixture(params=ENGINES)
def store(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[TimedStore]:
    """Open a store whose cache ``s`` is full. Its oldest pair is ``c``."""
    made = TimedStore(request.param, tmp_path)
    made("CREATE NAMESPACE s WITH (max_keys = 3, evict = TRUE); USE s; PUT c 1; PUT a 2; PUT b 3")
    yield made
    made.close()


@pytest.fixture
def con() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as made:
        made.execute("CREATE NAMESPACE s WITH (max_keys = 50, evict = TRUE)")
        made.execute("USE s")
        yield made


def keys(store: TimedStore) -> str:
    return "".join(key for (key,) in store("SELECT key FROM s ORDER BY key"))


def counts(con: kvql.Connection) -> dict[str, int]:
    return {name: int(value) for kind, name, value in con.execute("DESCRIBE s") if kind == "cache"}


@pytest.mark.parametrize(
    ("statements", "left"),
    [
        ("PUT d 4", "abd"),
        ("GET c; PUT d 4", "bcd"),
        ("SELECT value FROM s WHERE key IN ('c', 'x'); PUT d 4", "bcd"),
        ("SELECT * FROM s; HAS c; PUT d 4", "abd"),
        ("UPSERT c 5; PUT d 4", "bcd"),
        ("PUT d 4; GET a; PUT e 5", "ade"),  # the first eviction has put a into the queue
        ("PUT d 4; UPSERT a 5; PUT e 5", "ade"),
        ("GET a; GET c; GET b; PUT d 4", "bcd"),
        ("GET a, b, c; PUT d 4, e 5, f 6", "def"),
        ("BEGIN; SELECT sum(value) FROM s; PUT d 4; COMMIT", "abd"),
        ("BEGIN; PUT d 4; ROLLBACK; DRY RUN PUT d 4", "abc"),
        ("ALTER NAMESPACE s SET (max_keys = 1); UPSERT a 1", "a"),
    ],
)
def test_the_oldest_unread_pair_leaves(store: TimedStore, statements: str, left: str) -> None:
    store(statements)
    assert keys(store) == left


@pytest.mark.guarantee("caches")
def test_a_write_that_fails_evicts_nothing(store: TimedStore) -> None:
    error = store.first.refusal("PUT d 4, e 5, f 6, g 7")
    assert (error.sqlstate, error.message) == ("53400", "namespace s has room for 3 keys, but this write alone needs 4")
    store("ALTER NAMESPACE s SET (max_bytes = 1000); CREATE UNIQUE INDEX one ON s (value)")
    assert "room for 1,000 bytes" in store.first.refusal("PUT d ?", ["x" * 1000]).message
    assert store.first.refusal("PUT d 2").sqlstate == "23505"
    assert keys(store) == "abc"


def test_expired_pairs_leave_first(store: TimedStore) -> None:
    store("EXPIRE b 1s")
    store.clock.advance(2_000_000)
    store("PUT d 4")
    assert keys(store) == "acd"


def test_a_failed_eviction_is_made_up_for(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(pairs: object) -> None:
        raise base.StoreFull("no space")

    with monkeypatch.context() as patch:
        patch.setattr(store.engine, "evict", refuse)
        store("PUT d 4")
    assert keys(store) == "abcd"
    store("PUT e 5")
    assert len(keys(store)) == 3


def test_a_restart_keeps_the_evictions_and_the_order(tmp_path: Path) -> None:
    store = TimedStore("hashtable", tmp_path)
    store("CREATE NAMESPACE s WITH (max_keys = 2, evict = TRUE); USE s; PUT c 1; PUT b 2; PUT a 3")
    store.reopen()
    assert keys(store) == "ab"
    store("USE s; PUT d 4")
    assert keys(store) == "ad"
    store.close()


@pytest.mark.parametrize("read", ["GET ?", "SELECT value WHERE key = ?", "SELECT value WHERE key IN (?, 'hot')"])
def test_repeated_statements_count_and_evict(con: kvql.Connection, read: str) -> None:
    con.execute("PUT hot 1")
    revision = con.execute("SELECT 1").revision
    for _ in range(40):
        assert con.execute(read, ["hot"]).fetchone()
    assert con.execute("SELECT 1").revision == revision
    for number in range(99):
        con.execute("UPSERT ? ?", [f"k{number}", number])
    assert counts(con) == {"hits": 40, "misses": 0, "evictions": 50}
    assert {key for (key,) in con.execute("SELECT key FROM s")} == {"hot", *[f"k{n}" for n in range(50, 99)]}


def test_many_statements_in_one_message_may_exceed_the_limit(con: kvql.Connection) -> None:
    con.executemany("PUT ? ?", [(f"k{number}", number) for number in range(120)])
    assert con.execute("SELECT count(*), min(value) FROM s").fetchall() == [(50, 70)]


def test_old_marks_give_way_to_new_work(con: kvql.Connection) -> None:
    for prefix, rounds in (("old", 2), ("new", 4)):
        for key in [f"{prefix}{number}" for number in range(40)] * rounds:
            if not con.execute("SELECT value WHERE key = ?", [key]).fetchall():
                con.execute("PUT ? 1", [key])
    assert con.execute("SELECT count(*) FROM s WHERE key LIKE 'new%'").fetchall() == [(40,)]


@pytest.mark.long
def test_a_write_reads_few_pairs_of_a_large_cache(con: kvql.Connection, monkeypatch: pytest.MonkeyPatch) -> None:
    con.execute("ALTER NAMESPACE s SET (max_keys = 20000)")
    con.execute("INSERT INTO s SELECT 'k' || n, 1 FROM generate_series(1, 20000) AS n")
    seen = []
    monkeypatch.setattr(eviction, "pair_bytes", lambda key, value: seen.append(key) or 200)
    con.execute("PUT more 1")
    assert 0 < len(seen) < 2000 and counts(con)["evictions"] == eviction.SPARE_PAIRS


@pytest.mark.long
def test_a_bulk_commit_evicts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_set, "SPILL_BYTES", 10_000)
    monkeypatch.setattr(bulk_writes, "_SMALL_BYTES", 0)
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.execute("CREATE NAMESPACE s WITH (max_keys = 3000, evict = TRUE)")
        for prefix in "ab":
            con.execute("INSERT INTO s (key, value) SELECT ? || n, n FROM generate_series(1, 2500) g(n)", [prefix])
        assert con.execute("SELECT count(*), count(*) FILTER (WHERE key > 'b') FROM s").fetchall() == [(3000, 2500)]


@pytest.mark.parametrize("limit", ["max_keys = 128", f"max_bytes = {128 * pair_bytes('k100', 1)}"])
@pytest.mark.parametrize("commit_pairs", [2, 512])
def test_an_eviction_frees_a_little_more_than_it_must(con, monkeypatch, limit, commit_pairs):
    monkeypatch.setattr(eviction, "COMMIT_PAIRS", commit_pairs)
    con.execute("ALTER NAMESPACE s SET (max_keys = NULL, max_bytes = '1MB')")
    con.execute(f"ALTER NAMESPACE s SET ({limit})")
    for first, last in ((100, 227), (228, 232), (233, 237)):
        con.execute(f"INSERT INTO s SELECT 'k' || n, 1 FROM generate_series({first}, {last}) AS n")
    left = 128 if commit_pairs == 2 else 126  # the spare room is worth no further commit
    assert con.execute("SELECT count(*), min(key) FROM s").fetchall() == [(left, f"k{238 - left}")]
    assert counts(con)["evictions"] == 138 - left


def test_failed_evictions_are_logged_once_in_a_row(store, monkeypatch, caplog):
    async def refuse(pairs):
        raise base.StoreFull("no space")

    for failing, working in (("PUT d 1; PUT e 1", "PUT f 1"), ("PUT g 1; PUT h 1", "PUT i 1")):
        with monkeypatch.context() as patch:
            patch.setattr(store.engine, "evict", refuse)
            store(failing)
        store(working)
    assert [line for line in caplog.messages if "cannot" in line] == ["cannot evict from namespace s: no space"] * 2


def test_marks_and_ghosts_forget_the_oldest_keys():
    marks = Marks()
    marks.limit(3)
    marks.note_all("abcad", [True] * 5)
    assert [key for key in "abcd" if key in marks] == ["a", "c", "d"]
    marks.note_evicted("xyz", 2)
    marks.note_all("zyxw", [None] * 4)
    assert [key for key in "abcdwxyz" if key in marks] == ["d", "y", "z"]
    assert marks.counts() == {"hits": 5, "misses": 4, "evictions": 3}
