"""A statement is only refused on evidence of a mistake, the search for it is cheap, and the hint runs as printed."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from kvql_server.sql.expressions.misspelt_fields import Misspelling
from kvql_server.statements.write import wrong_names

import kvql

SETUP = """
PUT a {"name": "Ann", "email": "x", "user": 1, "colour": "red", "o": {"cost": 1}, "items": [{"sku": "a", "lat": 1}]};
CREATE TABLE t (id int PRIMARY KEY, d jsonb);
INSERT INTO t VALUES (1, {"cost": 1});
CREATE VIEW v AS SELECT key AS k, o FROM main;
"""


@pytest.fixture
def con() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as made:
        made.executescript(SETUP)
        yield made


def refusal(con: kvql.Connection, statement: str, sqlstate: str = "42703") -> str:
    """Return the hint with which a statement is refused."""
    with pytest.raises(kvql.Error) as caught:
        con.execute(statement).fetchall()
    assert caught.value.sqlstate == sqlstate
    return caught.value.hint or ""


@pytest.mark.parametrize("spelling", [0, 1])
@pytest.mark.parametrize(
    ("target", "query", "row"),
    [
        ("(b text, a text)", "SELECT b, a FROM src", ("B", "A")),
        ("(x text, y text, z text)", "SELECT * FROM src", ("A", "B", None)),
        ("(x text, y text, z text)", "SELECT a, b FROM src ORDER BY a || b", ("A", "B", None)),
        ("(id int, doc jsonb)", "SELECT 1, value FROM z", (1, {"n": 1})),
    ],
)
def test_the_expiry_hint_names_the_columns_of_the_target(
    con: kvql.Connection, target: str, query: str, row: tuple[Any, ...], spelling: int
) -> None:
    con.execute("CREATE TABLE src (a text, b text)")
    con.execute("INSERT INTO src VALUES ('A', 'B') TTL 1h")
    con.execute("""INSERT INTO z VALUES ('k', {"n": 1}) TTL 1h""")
    con.execute(f"CREATE TABLE dst {target}")
    hint = refusal(con, f"INSERT INTO dst {query}", "22023")
    con.execute(re.findall(r"write ([^;]+)", hint)[spelling])
    assert con.execute("SELECT * FROM dst").fetchall() == [row]


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "statement",
    [
        "SELECT key FROM wide WHERE key = ? AND tags IS NULL",
        "SELECT coalesce(tags, []) FROM wide WHERE key = ?",
        "UPDATE wide SET tags = [1] WHERE key = ?",
        "DELETE FROM wide WHERE key = ? AND tags IS NULL",
    ],
)
def test_the_pair_with_a_rare_field_is_remembered(
    con: kvql.Connection, statement: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    con.execute("""INSERT INTO wide SELECT 'k' || n, {"tag": 1} FROM generate_series(1, 200) n""")
    con.execute("""INSERT INTO wide VALUES ('z', {"tags": []})""")
    con.execute(statement, ["k99"])
    searched: list[Any] = []

    def counted(test: Any) -> Any:
        return lambda subject, value: searched.append(value) or test(subject, value)

    monkeypatch.setattr(Misspelling, "is_refuted_by", counted(Misspelling.is_refuted_by))
    monkeypatch.setattr(wrong_names, "_has_field", counted(wrong_names._has_field))
    con.execute(statement, ["k98"])
    assert len(searched) == 1

    con.execute("DELETE FROM wide WHERE value ? 'tags'")
    assert "did you mean tag?" in refusal(con, statement.replace("?", "'k97'"))


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE main SET color = colour",
        "UPDATE main SET emails = [(email)]",
        "UPDATE main SET color = 'a', colour = 'b'",
        "UPDATE main SET names = 'free' WHERE names IS MISSING",
        "UPDATE main SET names = 'free' WHERE names IS MISSING AND user + 1 = 5",
        "MERGE INTO main m USING (SELECT 1) s ON m.key = 'a' WHEN MATCHED THEN UPDATE SET color = m.colour",
        "SELECT count(*) FROM main WHERE color IS NOT MISSING",
    ],
)
def test_a_deliberate_similar_name_is_accepted(con: kvql.Connection, statement: str) -> None:
    con.execute(statement)


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE main SET user = usr + 1",
        "UPDATE main SET user = 2 WHERE names IS MISSING",
        "UPDATE main SET usr = 5 WHERE value.user = 1",
        "UPDATE main REMOVE users",
        "DELETE FROM main WHERE names IS MISSING",
        "MERGE INTO main m USING main s ON m.key = s.key WHEN MATCHED THEN UPDATE SET emial = s.email",
    ],
)
def test_a_likely_typo_is_still_refused(con: kvql.Connection, statement: str) -> None:
    assert "did you mean" in refusal(con, statement)


def test_removing_a_field_from_a_named_pair_can_be_repeated(con: kvql.Connection) -> None:
    [notice] = con.execute("UPDATE main REMOVE users WHERE key = 'a'").notices
    assert "did you mean user" in f"{notice.message} {notice.hint}"
    assert con.execute("SELECT value.user FROM main").fetchall() == [(1,)]


@pytest.mark.parametrize("arrays", [1, 3_000])
@pytest.mark.parametrize(
    "statement",
    [
        'UPDATE lists SET tags = tags || ["vip"]',
        'UPDATE lists SET tags = coalesce(tags, []) || ["vip"]',
        'UPDATE lists SET tags = ["vip"] || tags',
        "UPDATE lists SET tags = tags || [(key)]",
        "UPDATE lists SET tags = tags || :tags",
        'UPDATE lists SET tags = tags || {"a": 1}',
        """UPDATE lists SET value = jsonb_set(value, '{tags}', tags || ["vip"])""",
        'MERGE INTO lists m USING (SELECT 1) s ON true WHEN MATCHED THEN UPDATE SET tags = m.tags || ["vip"]',
        """INSERT INTO lists VALUES ('odd', 1) ON CONFLICT DO UPDATE SET tags = lists.tags || ["vip"]""",
    ],
)
def test_appending_to_a_string_is_refused(con: kvql.Connection, statement: str, arrays: int) -> None:
    con.execute(f"""INSERT INTO lists SELECT 'k' || n, {{"tags": ["x"]}} FROM generate_series(1, {arrays}) n""")
    con.execute("""INSERT INTO lists VALUES ('odd', {"tags": "n/a"})""")
    before = con.execute("SELECT * FROM lists").fetchall()
    with pytest.raises(kvql.Error, match="cannot add an array or object to a stored string"):
        con.execute(statement, {"tags": ["vip"]} if ":tags" in statement else ())
    assert con.execute("SELECT * FROM lists").fetchall() == before


def test_strings_can_be_skipped_or_joined_on_purpose(con: kvql.Connection) -> None:
    con.execute("""INSERT INTO lists VALUES ('a', {"tags": ["x"], "note": "n"}), ('b', {"tags": "n/a"})""")
    con.execute("""UPDATE lists SET tags = tags || ["vip"] WHERE jsonb_typeof(tags) <> 'string'""")
    con.execute("UPDATE lists SET tags = tags::text || [1]::text WHERE key = 'b'")
    con.execute("UPDATE lists SET note = note || tags WHERE key = 'a'")
    assert con.execute("SELECT tags FROM lists ORDER BY key").fetchall() == [(["x", "vip"],), ("n/a[1]",)]


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    ("template", "written", "explicit"),
    [
        ("SELECT {} FROM main u JOIN main w ON u.key = w.key", "u.emial", "u.value['emial']"),
        ("SELECT {} FROM main u JOIN main w ON u.key = w.key", "u.value.o.cosst", "u.value['o']['cosst']"),
        ('SELECT {} FROM main "U 1" JOIN main w ON true', '"U 1".emial', "\"U 1\".value['emial']"),
        ("SELECT {} FROM (SELECT * FROM main) s, main w", "s.emial", "s.value['emial']"),
        ("SELECT {} FROM (SELECT * FROM main) s", "emial", "value['emial']"),
        ("SELECT {} FROM main, unnest(items) i", "i.skuu", "i['skuu']"),
        ("SELECT {} FROM v", "o.cosst", "o['cosst']"),
        ("SELECT {} FROM t", "d.cosst", "d['cosst']"),
        ("SELECT {} FROM t, main", "t.d.cosst", "t.d['cosst']"),
        ("MERGE INTO main m USING main s ON true WHEN MATCHED THEN UPDATE SET z = {}", "s.emial", "s.value['emial']"),
        ("UPDATE main SET i.alt = 5 {} WHEN i.sku = 'a' END", "FOR i IN items", "FOR i IN value.items"),
    ],
)
def test_the_explicit_spelling_runs(con: kvql.Connection, template: str, written: str, explicit: str) -> None:
    offered = refusal(con, template.format(written)).rpartition("if not, use ")[2]
    con.execute(template.format(offered))
    assert offered == explicit


def test_the_suggestion_for_an_item_uses_its_variable(con: kvql.Connection) -> None:
    assert "did you mean i.lat?" in refusal(con, "UPDATE main SET i.alt = 5 FOR i IN items END")
