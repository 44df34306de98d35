"""A statement from the cache of texts gets the same answer as one that is parsed and compiled."""

import pytest
from kvql_server.frontends.shared.text_cache import TextCache

from kvql import parse_cache

UNCACHED = "/**/"
"""A text that begins with a comment is never cached."""
VALUES = [1, 2, 3, 1, 2, 3, 1, 0, -1, 2**70, 1.5, "x", "ü", None, True, {"a": [1]}, 2]


def answer(client, text, **fields):
    reply = client.query(text, **fields).json
    return [one | {"revision": 0} for one in reply.get("results", ())], reply.get("error")


@pytest.fixture
def table(admin):
    admin.run("CREATE TABLE t (id integer PRIMARY KEY, name text); INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, NULL)")
    return admin


@pytest.mark.parametrize(
    "text",
    [
        "SELECT name, 6 / id FROM t WHERE id = ?",
        "SELECT 6 / ?",
        "SELECT id FROM t ORDER BY id LIMIT ?",
        "SELECT id FROM t WHERE id = :id",
        "INSERT INTO t VALUES (1 + 0 * ?, 'again')",
        "UPDATE t SET name = name WHERE id = ? RETURNING name",
    ],
)
def test_parameters(table, text):
    for value in VALUES:
        params = {"id": value} if ":id" in text else [value]
        assert answer(table, "    " + text, params=params) == answer(table, UNCACHED + text, params=params)
    for params in ([], [1, 2], {"other": 1}):
        assert answer(table, "    " + text, params=params) == answer(table, UNCACHED + text, params=params)


@pytest.mark.parametrize("text", ["SELECT id FROM t WHERE {} / (id - {}) > 0", "SELECT {}, id FROM t ORDER BY {}"])
def test_literals(table, text):
    for number in (7, 80, 900, 6, 5, 40, 1, 2, 300):
        statement = text.format(number * 1000, number)
        cached = answer(table, statement + "    ")
        results, error = answer(table, UNCACHED + statement)
        if error is not None:
            error["span"] = [offset - len(UNCACHED) for offset in error["span"]]
        assert cached == (results, error)


def test_a_repeated_text_is_not_compiled(monkeypatch):
    cache = TextCache()
    for number in range(8):
        if number == 6:
            monkeypatch.delattr(parse_cache, "compile_statement")
        assert cache.request("SELECT * FROM t WHERE id = ?", [number]) is not None
        assert cache.request(f"SELECT * FROM t WHERE name = 'n{number}';", []) is not None
