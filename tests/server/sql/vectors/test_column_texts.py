"""Columns of texts that nearly all differ are searched without reading the pairs."""

from __future__ import annotations

import random
import re

import pytest
from kvql_server.engines.base import PutRun
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.executor import step
from kvql_server.sql.vectors.dictionary import FIRST, Dictionary
from kvql_server.sql.vectors.kernels import searches
from kvql_server.sql.vectors.kernels.searches import Texts, pattern_of, search

import kvql
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.repetitions import enough
from tests.server.sql.vectors.test_columns import MANY, without_columns
from tests.server.sql.vectors.test_columns import store as store
from tests.server.timed import TimedStore
from tests.soak import columns


@pytest.mark.long
@pytest.mark.parametrize("length", [1, 2100])
def test_many_different_texts_are_searched(store: TimedStore, length: int) -> None:
    """Columns do not store long texts."""
    store("UPDATE main SET name = key || ? || key", ["-" * length])
    for condition in ("name LIKE 'k1%9'", "name ~ '^k11.*-k'", "name NOT LIKE '%1%'", "name = 'k7-k7'"):
        question = f"SELECT count(*), min(n) FROM main WHERE {condition}"
        assert store(question) == without_columns(store, question)
    made = store.engine._store.tables["main"].frame.columns.columns["value", "name"]
    assert len(made.dictionary) == FIRST + (MANY if length == 1 else 0)


@pytest.mark.long
def test_texts_are_searched_after_more_changes(store: TimedStore) -> None:
    store("UPDATE main SET name = key || '-'")
    question = "SELECT count(*), min(n) FROM main WHERE name LIKE '%1%-'"
    store(question)
    for name in ('"k11-"', "null", '"é1-"', '"1\\u0000-"'):
        store("PUT ? ?", [f"new{name}", Json(f'{{"n": -1, "name": {name}}}')])
        assert store(question) == without_columns(store, question)


@pytest.mark.parametrize("copied", [0, 2, 1000])
@pytest.mark.parametrize("seed", range(enough(1, soak=4)))
def test_a_search_finds_what_a_regular_expression_finds(
    seed: int, copied: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With three letters, pieces overlap each other and the ends of texts. The rest of the texts is copied always,
    sometimes or never."""
    monkeypatch.setattr(searches, "_PAGE_TEXTS", 12)
    monkeypatch.setattr(searches, "STEP", 5)
    monkeypatch.setattr(searches, "_COPIED", copied)
    choices, texts = random.Random(seed), Texts()
    values = ["".join(choices.choices("aaé€", k=choices.randrange(7))) for _ in range(101)]
    (dictionary := Dictionary()).encode(values)
    values = dictionary.texts(0, len(dictionary))
    while texts.size < len(values):
        texts.add(dictionary)
    for _ in range(500):
        like = "".join(choices.choices("aaé€%%", k=choices.randrange(1, 8)))
        if pattern := pattern_of(pb.Step(op=pb.OP_LIKE), [like]):
            found = {row for rows in search(texts.pages, pattern) for row in rows.tolist()}
            assert found == {row for row, text in enumerate(values) if re.fullmatch(like.replace("%", ".*"), text)}, (
                like
            )


@pytest.mark.long
def test_bytes_are_no_texts(store: TimedStore) -> None:
    """JSON stores them as text, but searches skip them."""
    store("CREATE NAMESPACE files (hash BYTES)")
    store("INSERT INTO files (key, hash) SELECT key, x'ab' FROM main")
    for condition in ("hash ^= 'a'", "hash LIKE '%b'", "hash = 'ab'", "hash IN ('ab')", "hash = x'ab'"):
        question = f"SELECT count(*) FROM files WHERE {condition}"
        assert store(question) == without_columns(store, question)


@pytest.mark.long
def test_a_text_is_found_among_many(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    store("UPDATE main SET source = CASE WHEN n = 3 THEN 'direct' ELSE key END")
    monkeypatch.delattr(Snapshot, "scan")
    assert store("SELECT count(*) FROM main WHERE source = 'direct'") == [(MANY // 10,)]


@pytest.mark.long
@pytest.mark.parametrize("source", ["memory", "log", "checkpoint"])
@pytest.mark.parametrize("is_bulk", [False, True])
def test_a_table_records_its_longest_value(store: TimedStore, is_bulk: bool, source: str) -> None:
    """Otherwise columns would decode a thousand long values without a pause."""
    long = Json.dump({"body": "x" * 5_000})
    if is_bulk:
        step(store.engine.commit_puts(PutRun("main", ["number", "long", "short"], [1, long, Json("{}")])))
    else:
        store("PUT long ?; PUT short {}", [long])
    if source == "checkpoint":
        store.engine.checkpoint()
    if source != "memory":
        store.reopen()
    assert store.engine._store.tables["main"].longest == len(long.text)


@pytest.mark.long
def test_a_text_that_is_too_long_for_a_column_is_contained(tmp_path) -> None:
    member = Json.dump({"name": "x" * 200})
    with columns.forced(columns.SMALL), kvql.connect(str(tmp_path), autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, meta jsonb)")
        con.execute("INSERT INTO t VALUES (1, ?), (2, '{}')", (member,))
        assert con.execute("SELECT id FROM t WHERE meta @> ?", (member,)).fetchall() == [(1,)]
