"""The repairs in the upgrade notes work as printed."""

import re
from pathlib import Path

import kvql

PAGE = Path(__file__).parents[2] / "docs/reference/upgrading.md"


def printed(pattern):
    [statement] = re.findall(pattern, PAGE.read_text("utf-8"))
    return statement


def test_the_repair_of_bytea_values_leaves_correct_ones_alone():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE files (id serial PRIMARY KEY, data bytea)")
        con.executemany("INSERT INTO files (data) VALUES (?)", [[b"x'61ff'"], [b"x''"], [b"\xff\0"], [None]])
        con.execute(printed(r"UPDATE files [^;]*"))
        assert [data for _, data in con.execute("FROM files ORDER BY id")] == [b"a\xff", b"", b"\xff\0", None]


def test_a_nested_object_is_unwrapped():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE kv (key text PRIMARY KEY, value jsonb)")
        con.execute("INSERT INTO kv VALUES ('k', ?)", [{"key": "k", "value": {"n": 1}}])
        con.execute("UPDATE kv " + printed(r"`(SET value = value [^`]*)`"))
        assert con.execute("SELECT key, value FROM kv").fetchall() == [("k", {"n": 1})]
