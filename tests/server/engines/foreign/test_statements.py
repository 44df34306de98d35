"""Every statement gives the same answer on a Redis as on KVQL's own engine, or fails with 0A000.

The statements come from the golden scripts. Before each, the pairs of the engine in memory are copied to the Redis.
Afterwards, both must have the same pairs.
"""

from __future__ import annotations

import re
from collections import Counter
from typing import Any

import pytest
from kvql_server.engines.foreign.redis.texts import bytes_of, value_of
from kvql_server.executor.foreign import SUPPORTED
from kvql_shell.scripts.script import parameters_of

import kvql
from kvql import ast, errors
from kvql.values import Json
from tests.golden import harness
from tests.rights.examples import COMMAND_OF, EXAMPLES
from tests.server import nested_sources
from tests.server.engines.foreign.redis_process import WRITABLE, Redis

OTHERS = {
    "key.size",
    "key.expires_at",
    "key.ttl",
    "now()",
    "gen_random_uuid",
    "show namespaces",
    "describe",
    "explain",
    "show prefixes",
}
"""Words of statements whose answers differ on a Redis: sizes, times, settings of namespaces, and access paths."""


def renamed(text: str) -> tuple[str, list[str]]:
    """Give the namespaces of a script the names of databases."""
    names = [name for name in dict.fromkeys(re.findall(r"\bUSE (\w{4,})", text)) if name != "value"][: len(WRITABLE)]
    databases = [f"db{number}" for number, _ in zip(WRITABLE, names, strict=False)]
    for name, database in zip(names, databases, strict=True):
        text = re.sub(rf"\b{name}\b", database, text)
    return text, databases


def stored(connection: Any, namespace: str) -> dict[str, Any]:
    rows = connection.execute(f"SELECT key, value, key.expires_at IS NULL AS forever FROM {namespace}").fetchall()
    return {key: (_json(value), forever) for key, value, forever in rows}


def _json(value: Any) -> Any:
    return Json.dump(value) if isinstance(value, dict | list) else value


def _loaded(value: Any) -> Any:
    return value.load() if isinstance(value, Json) else value


def fits(value: Any) -> bool:
    """Return whether a Redis returns the value as it was written."""
    if value is None or type(value).__name__ in ("datetime", "float"):
        return False
    again = value_of(bytes_of(value))
    return type(again) is type(value) and again == value


def outcome(connection: Any, statement: Any, text: str, parameters: Any) -> Any:
    try:
        cursor = connection.execute(text, parameters)
        rows = cursor.fetchall() if cursor.description else []
    except kvql.Error as e:
        return e.sqlstate
    # without ORDER BY, the order is that of Redis
    if not getattr(statement, "order_by", ()) and (
        getattr(statement, "limit", None) or getattr(statement, "offset", None)
    ):
        return len(rows)
    return Counter(map(repr, rows)) if cursor.description else cursor.rowcount


FOLDERS = {path.parent.name for path in harness.scripts()} - {"declared", "indexes", "namespaces", "tables"}
"""All folders but those whose namespaces have fields, unique indexes or options, which a Redis does not have."""


@pytest.mark.guarantee("external-redis")
@pytest.mark.parametrize("folder", sorted(FOLDERS))
def test_golden_statements(folder: str, store: Redis) -> None:
    for path in harness.scripts():
        script = harness.read(path)
        if path.parent.name == folder and not (script.sessions or script.server or script.revisions):
            Comparison(store, script).run()


class Comparison:
    """Carries out the statements of a script in memory and on a Redis."""

    def __init__(self, store: Redis, script: harness.Script) -> None:
        text, self.databases = renamed(script.text)
        self.script = harness.Script(script.path, text)
        self.parameters = parameters_of(f"{name}={value}" for name, value in script.parameters.items()) or None
        self.clients = {database: store.client(int(database[2:])) for database in self.databases}
        for client in self.clients.values():
            client.set("exists", 1)
        self.own = kvql.connect(":memory:", autocommit=True)
        self.foreign = store.connect(WRITABLE[0], "?write=yes")
        self.copied: Any = None
        self.compared = 0

    def run(self) -> None:
        with self.own, self.foreign:
            for database in self.databases:
                self.own.execute(f"CREATE NAMESPACE {database} WITH (keys = 'text')")
            for _, text in harness.statements(self.script):
                self.compare(text)

    def compare(self, text: str) -> None:
        try:
            [statement] = kvql.parse(text)
        except kvql.Error:
            return
        if isinstance(statement, ast.Use):
            outcome(self.foreign, statement, text, self.parameters)
        if isinstance(statement, ast.Use | ast.Watch | ast.Let | ast.Source) or self.own.transaction_state != "none":
            outcome(self.own, statement, text, self.parameters)
            return
        before = self.pairs(self.own)
        named = getattr(statement, "namespace", None)
        if before is None or self.is_other(text) or (named is not None and named.text not in self.databases):
            outcome(self.own, statement, text, self.parameters)
            return
        if before != self.copied:
            self.copy(before)
        got = outcome(self.foreign, statement, text, self.parameters)
        expected = outcome(self.own, statement, text, self.parameters)
        after = self.pairs(self.own)
        if got in (errors.NOT_SUPPORTED, errors.NO_SUCH_NAMESPACE):
            assert self.pairs(self.foreign) == before, text
            self.copied = before
        elif type(got) is str and "BATCHES" in text:
            assert got == expected, text  # the commits before the error depend on the order of the pairs
            self.copied = None
        elif errors.UNKNOWN_COLUMN in (got, expected) and getattr(statement, "limit", None):
            self.copied = after  # only the first rows can show that a name is misspelt, and Redis has another order
        elif after is not None:
            self.compared += 1
            assert got == expected, text
            assert self.pairs(self.foreign) == after, text
            self.copied = after

    def is_other(self, text: str) -> bool:
        used = self.own.namespace in self.databases
        return not used or any(word in text.lower() for word in OTHERS)

    def pairs(self, connection: Any) -> dict[str, Any] | None:
        """Return the pairs of all namespaces, or None if a Redis would change one of them."""
        found = {}
        for database in self.databases:
            try:
                pairs = stored(connection, database)
            except kvql.Error:  # it was dropped
                return None
            if not all(fits(value) for value, _ in pairs.values()):
                return None
            found[database] = pairs
        return found

    def copy(self, pairs: dict[str, Any]) -> None:
        for database, client in self.clients.items():
            client.flushdb()
            for key, (value, is_forever) in pairs[database].items():
                client.set(key, bytes_of(value), ex=None if is_forever else 3_600)


@pytest.mark.parametrize("name", EXAMPLES)
def test_each_statement_works_or_is_refused(name: str, store: Redis) -> None:
    """Other errors, such as a missing key, would be mistakes of this test."""
    store.client(WRITABLE[0]).mset({"b1": 1, "b2": '{"city": "Ulm"}'})
    text = EXAMPLES[name].replace("shop", f"db{WRITABLE[0]}")
    with store.connect(WRITABLE[0], "?write=yes") as connection:
        got = outcome(connection, None, text, None)
    assert got == errors.NOT_SUPPORTED if COMMAND_OF[name] not in SUPPORTED else type(got) is not str or name in REFUSED


REFUSED = {"Upsert", "Take", "Begin", "Savepoint", "Release"}
"""Statements that are refused although they are sent with a command that works."""


@pytest.mark.parametrize("statement", nested_sources.STATEMENTS)
def test_a_source_in_each_place(statement: str, store: Redis) -> None:
    def on_redis(text: str) -> str:
        return re.sub(r"\bfar\b", f"db{WRITABLE[1]}", re.sub(r"\bnear\b", f"db{WRITABLE[0]}", text))

    store.client(WRITABLE[0]).mset({"a": 1, "b": 2, "c": 3})
    store.client(WRITABLE[1]).mset({"b": 2})
    expected = Counter(repr(tuple(map(_loaded, row))) for row in nested_sources.filled()(statement))
    with store.connect(WRITABLE[0], "?write=yes") as connection:
        cursor = connection.execute(on_redis(statement))
        assert Counter(repr(tuple(row)) for row in (cursor.fetchall() if cursor.description else ())) == expected


def test_show_tables_lists_the_databases(store: Redis) -> None:
    store.client(WRITABLE[0]).set("a", 1)
    with store.connect(WRITABLE[0], "") as connection:
        names = [[row[0] for row in connection.execute(f"SHOW {what}")] for what in ("TABLES", "NAMESPACES")]
    assert names[0] == names[1] and f"db{WRITABLE[0]}" in names[0]
