"""With the server's ``max_value_bytes`` setting, an unmodified application can use rows of several megabytes."""

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.server.frontends.postgres.port import connect, started

pytestmark = pytest.mark.long
SIZE = 5_000_000
# the type of the column, its first value, an expression that changes it, and the result
COLUMNS = [
    ("text", "x" * SIZE, "body || 'y'", "x" * SIZE + "y"),
    ("bytea", b"\xff" * SIZE, r"body || '\x01'::bytea", b"\xff" * SIZE + b"\x01"),
    ("jsonb", {"a": "x" * SIZE}, """(jsonb_set(body, '{b}', '1') || '{"c": 2}') - 'b'""", {"a": "x" * SIZE, "c": 2}),
]


@pytest.fixture(scope="module")
def server():
    with started("--max-value-bytes", "6MB") as made:
        yield made


@pytest.mark.parametrize("cursor", [psycopg.Cursor, psycopg.ClientCursor], ids=["parameters", "literals"])
@pytest.mark.parametrize(("kind", "first", "change", "second"), COLUMNS, ids=[column[0] for column in COLUMNS])
def test_an_application_stores_changes_and_undoes_a_large_row(server, cursor, kind, first, change, second):
    table = f"{kind}_{cursor.__name__.lower()}"
    with connect(server, cursor_factory=cursor) as con:

        def holds(expected):
            return con.execute(f"SELECT body FROM {table}").fetchall() == [(expected,)]

        con.execute(f"CREATE TABLE {table} (id integer PRIMARY KEY, body {kind})")
        con.execute(f"INSERT INTO {table} VALUES (1, %s)", [Jsonb(first) if kind == "jsonb" else first])
        assert holds(first)
        con.execute(f"UPDATE {table} SET body = {change}")
        assert holds(second)
        [revision] = con.execute(f"SELECT max(key.revision) FROM {table}").fetchone()
        con.execute(f"RESTORE REVISION {revision}")
        assert holds(first)


def test_a_row_above_the_setting_is_rejected_with_a_hint(server):
    with connect(server) as con:
        con.execute("CREATE TABLE limited (id integer PRIMARY KEY, body text)")
        with pytest.raises(psycopg.DataError, match="the limit is 6,291,456") as caught:
            con.execute("INSERT INTO limited VALUES (1, %s)", ["x" * 7_000_000])
        assert "max_value_bytes" in caught.value.diag.message_hint
