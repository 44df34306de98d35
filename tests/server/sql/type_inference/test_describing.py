"""Columns and parameters get their types without running the statement; documents get those of their values."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from kvql_server.sql.type_inference import document_field_types
from kvql_server.statements.read.described import describe
from kvql_server.transaction import Transaction

from kvql import parser
from kvql.errors import Error
from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import named
from tests.rights.people import add_user
from tests.server.timed import Session, TimedStore


@pytest.fixture
def store(tmp_path: Path) -> Iterator[TimedStore]:
    with closing(TimedStore("hashtable", tmp_path)) as store:
        store("CREATE TABLE t (id integer, big bigint, name varchar(9), price numeric(6, 2), day date, doc jsonb)")
        store("""INSERT INTO docs VALUES
            ('a', {"n": 1, "x": 5, "s": "a", "mixed": 1, "none": null, "in": {"ok": true}, "big": 9223372036854775808}),
            ('b', {"n": 2, "x": 2.5, "mixed": "one"})""")
        yield store


async def described(session: Session, text: str, *given: str) -> str:
    executor = session.store.executor
    call = executor.call(pb.Request(postgres=True), session.lane, session.principal, executor.work())
    with closing(Transaction(executor.engine, "", tracked=False)) as own:
        found = await describe(session.lane.transaction or own, call, parser.parse(text)[0], [*map(named, given)])
    columns = ["?"] if found.columns is None else [one.type.name for one in found.columns]
    return " ".join([*[one.name for one in found.parameters], "->", *columns])


CASES = {
    "SELECT * FROM t WHERE id = ?": "int4 -> int4 int8 varchar numeric date jsonb",
    "SELECT ?, ?::date FROM t WHERE ? LIMIT ? OFFSET ?": "text date bool int8 int8 -> text date",
    "SELECT id FROM t WHERE big = ANY (?) AND day BETWEEN ? AND ? AND name LIKE ?": "_int8 date date text -> int4",
    "SELECT coalesce(price, ?), substr(name, ?) FROM t WHERE big + ? > ?": "numeric int4 int8 int8 -> numeric text",
    "SELECT substring(name, ?), substring(name, ?, 1), date(?) FROM t": "text int4 timestamptz -> text text date",
    "SELECT day FROM t GROUP BY day HAVING count(*) > ?": "int8 -> date",
    "SELECT lag(day, ?) OVER (ORDER BY id ROWS ? PRECEDING) FROM t": "int4 int8 -> date",
    "SELECT CASE WHEN ? THEN day ELSE ? END FROM t": "bool date -> date",
    "SELECT day FROM t WHERE ? IN (SELECT id FROM t) UNION SELECT ?": "int4 date -> date",
    "SELECT id FROM t WHERE doc @> ? AND doc ->> ? = ?": "jsonb text text -> int4",
    "INSERT INTO t (day, id) VALUES (?, ?), (?, -?) RETURNING price": "date int4 date int4 -> numeric",
    "INSERT INTO t (day, id) SELECT ?, id FROM t WHERE big < ?": "date int8 ->",
    "INSERT INTO t VALUES (?) TTL ? ON CONFLICT (key) DO UPDATE SET big = excluded.big + ?": "int4 interval int8 ->",
    "UPDATE t SET day = ? FROM docs d WHERE d.x = ? RETURNING old.id, d.s": "date numeric -> int4 text",
    "DELETE FROM t WHERE id IN (?, ?) RETURNING day": "int4 int4 -> date",
    "EXPLAIN DELETE FROM t WHERE id = ?": "int4 -> ?",
    "PUT ? ? TTL ?": "text text interval -> ?",
    'SELECT n, x, s, mixed, none, absent, "in".ok, big FROM docs': "-> int8 numeric text jsonb text text bool numeric",
    "SELECT * FROM docs AS OF REVISION ? WHERE n = ?": "int8 int8 -> text jsonb",
    "UPDATE docs SET n = n + 0.5, fresh = true WHERE n = ? RETURNING n, fresh, s": "int8 -> numeric bool text",
    "INSERT INTO docs VALUES (?, ?)": "text jsonb ->",
}


def test_parameters_take_the_types_of_their_places(store: TimedStore) -> None:
    revision = store.revision
    assert {text: step(described(store.first, text)) for text in CASES} == CASES
    assert step(described(store.first, "SELECT ?1 FROM t WHERE id = ?1", "int2")) == "int2 -> int2"
    assert store.revision == revision


async def test_later_commits_add_their_types_without_a_scan(store: TimedStore, monkeypatch: Any) -> None:
    assert await described(store.first, "SELECT n, later FROM docs") == "-> int8 text"
    monkeypatch.delattr(document_field_types.Members, "scan")
    store("""INSERT INTO docs VALUES ('c', {"n": 0.5, "later": true})""")
    assert await described(store.first, "SELECT n, later FROM docs") == "-> numeric bool"


def test_each_transaction_has_the_types_of_its_own_rows(store: TimedStore) -> None:
    early = store.session()
    early("BEGIN; UPDATE docs SET n = 'one' WHERE key = 'a'")
    store("DELETE FROM docs WHERE key = 'b'")
    assert step(described(store.first, "SELECT n, x FROM docs")) == "-> int8 int8"
    assert step(described(early, "SELECT n, x FROM docs")) == "-> jsonb numeric"
    assert step(described(store.first, "SELECT n, x FROM HISTORY OF docs")) == "-> int8 numeric"


async def test_hidden_pairs_do_not_show_in_the_types(store: TimedStore) -> None:
    ann = store.session(add_user(store.engine, "ann"))
    store("GRANT READ ON NAMESPACE docs WHERE KEY LIKE 'a%' TO ann")
    assert await described(store.first, "SELECT n, mixed FROM docs") == "-> int8 jsonb"
    assert await described(ann, "SELECT n, mixed FROM docs") == "-> int8 int8"
    store("""INSERT INTO docs VALUES ('c', {"n": "hidden"})""")
    assert await described(ann, "SELECT n, mixed FROM docs") == "-> int8 int8"


def test_a_long_list_with_given_types_keeps_its_rare_items_and_the_places_of_errors(store: TimedStore) -> None:
    given = ["int2", "int4"] * 100
    items = ", ".join(["?::integer"] * 200)
    found = step(described(store.first, f"SELECT day FROM t WHERE id IN ({items}, ?) AND day = ?", *given))
    assert found == " ".join([*given, "int4 date -> date"])
    places = []
    for types in (given, []):
        with pytest.raises(Error, match="absent") as caught:
            step(described(store.first, f"SELECT day FROM t WHERE id IN ({items}) AND absent", *types))
        places.append(caught.value.item)
    assert places[0] == places[1] > 400


def test_each_open_parameter_of_a_long_list_gets_its_type(store: TimedStore) -> None:
    given = ["int2", "int4"] * 60
    items = ["?"] * len(given) + ["?::bigint"] * 60 + ["?"] * 60
    found = step(described(store.first, f"SELECT id IN ({', '.join(items)}) FROM t", *given))
    assert found.split() == [*given, *["int8"] * 120, "->", "bool"]
