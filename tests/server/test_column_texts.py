"""Columns of texts that nearly all differ find them by their hashes, or search them."""

from __future__ import annotations

import random
import re

import pytest
from kvql_server.engines.base import PutRun
from kvql_server.engines.columns import arrays
from kvql_server.engines.columns.arrays import Hashes, Texts
from kvql_server.engines.hashtable.snapshots import Snapshot
from kvql_server.executor import step
from kvql_server.query import masks, searches
from kvql_server.query.searches import pattern_of, search

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.server.test_columns import MANY, without_columns
from tests.server.test_columns import store as store
from tests.server.timed import TimedStore
from tests.soak import columns


@pytest.mark.parametrize("length", [1, 1000])
def test_many_different_texts_are_searched(store: TimedStore, length: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Columns do not store texts that are long on average."""
    monkeypatch.setattr(arrays, "CODES_MAX", MANY // 2)
    store("UPDATE main SET name = key || ? || key", ["-" * length])
    for condition in ("name LIKE 'k1%9'", "name ~ '^k11.*-k'", "name NOT LIKE '%1%'", "name = 'k7-k7'"):
        question = f"SELECT count(*), min(n) FROM main WHERE {condition}"
        assert store(question) == without_columns(store, question)
    made = store.engine._store.tables["main"].frame.columns[("name",)]
    assert type(made) is (Texts if length == 1 else Hashes)


@pytest.mark.long
def test_texts_are_searched_after_more_changes(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrays, "CODES_MAX", MANY // 2)
    store("UPDATE main SET name = key || '-'")
    question = "SELECT count(*), min(n) FROM main WHERE name LIKE '%1%-'"
    store(question)
    frame = store.engine._store.tables["main"].frame
    for name in ('"k11-"', "null", '"é1-"', '"1\\u0000-"'):
        assert type(frame.columns[("name",)]) is Texts
        store("PUT ? ?", [f"new{name}", Json(f'{{"n": -1, "name": {name}}}')])
        assert store(question) == without_columns(store, question)
    assert type(frame.columns[("name",)]) is Hashes  # a column of texts cannot store the character 0


@pytest.mark.parametrize("copied", [0, 2, 1000])
@pytest.mark.parametrize("seed", range(4))
def test_a_search_finds_what_a_regular_expression_finds(
    seed: int, copied: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With three letters, pieces overlap each other and the ends of texts. The rest of the texts is copied always,
    sometimes or never."""
    monkeypatch.setattr(arrays, "_SEARCHED", 12)
    monkeypatch.setattr(searches, "_COPIED", copied)
    choices, texts = random.Random(seed), Texts()
    values = ["".join(choices.choices("aaé€", k=choices.randrange(7))) for _ in range(101)]
    for at in range(0, len(values), 5):
        texts.add(values[at : at + 5])
    for _ in range(500):
        like = "".join(choices.choices("aaé€%%", k=choices.randrange(1, 8)))
        if pattern := pattern_of(pb.Step(op=pb.OP_LIKE), [like]):
            found = {row for rows in search(texts, pattern) for row in rows.tolist()}
            assert found == {row for row, text in enumerate(values) if re.fullmatch(like.replace("%", ".*"), text)}, (
                like
            )


def test_bytes_are_no_texts(store: TimedStore) -> None:
    """JSON stores them as text, but searches skip them."""
    store("CREATE NAMESPACE files (hash BYTES)")
    store("INSERT INTO files (key, hash) SELECT key, x'ab' FROM main")
    with columns.forced({masks: {"_MANY_VALUES": 0}}):
        for condition in ("hash ^= 'a'", "hash LIKE '%b'", "hash = 'ab'", "hash IN ('ab')", "hash = x'ab'"):
            question = f"SELECT count(*) FROM files WHERE {condition}"
            assert store(question) == without_columns(store, question)


def test_texts_of_replaced_pairs_are_not_searched(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(arrays, "CODES_MAX", MANY // 2)
    store("UPDATE main SET name = 'old ' || key")
    question = "SELECT count(*), min(n) FROM main WHERE name LIKE 'old k1%'"
    store(question)
    store("UPDATE main SET name = 'new ' || key WHERE n < 3")
    store.engine.tick()
    texts = store.engine._store.tables["main"].frame.columns[("name",)]
    assert sum(map(len, search(texts, [b"old"]))) == MANY * 7 // 10
    assert store(question) == without_columns(store, question)


def test_a_text_that_many_pairs_have_is_found_by_its_hash(store: TimedStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """All of these pairs are more than can be decoded at a time."""
    monkeypatch.setattr(arrays, "CODES_MAX", MANY // 2)
    monkeypatch.setattr(masks, "BLOCK_ROWS", 8_000)
    monkeypatch.setattr(masks, "_CANDIDATES_MAX", 400)
    store("UPDATE main SET source = CASE WHEN n = 3 THEN 'direct' ELSE key END")
    monkeypatch.delattr(Snapshot, "scan")
    assert store("SELECT count(*) FROM main WHERE source = 'direct'") == [(MANY // 10,)]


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
