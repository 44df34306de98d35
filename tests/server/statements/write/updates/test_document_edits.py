"""REMOVE, ``[*]`` and FOR together with undo, history, indexes, limits and the client's tools."""

from __future__ import annotations

import pytest
from kvql_server.statements.write.updates import bulk_json_set
from kvql_shell.script_format.layout import laid_out
from kvql_shell.script_format.words import words

import kvql
from kvql.parser import tokens
from kvql.parser.assist import expected

ORDER = {"items": [{"qty": 1}, {"qty": 5}], "tags": ["a", "b"]}
RAISE = "SET i.qty = coalesce(i.qty, 0) * 1.10 FOR i IN items END"
EDIT = "UPDATE main SET i.qty = i.qty + ? FOR i IN items WHEN i.qty > ? END REMOVE t FOR t IN tags END, items[*].old"


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("PUT a ?", [ORDER])
        yield connection


def test_an_edit_has_a_preview_a_text_and_an_undo(con):
    new = {"items": [{"qty": 1}, {"qty": 7}], "tags": []}
    assert con.execute(f"DRY RUN {EDIT}", [2, 1]).fetchall() == [("UPDATE", "a", ORDER, new)]
    assert con.execute(f"{EDIT} RETURNING OLD.value, value", [2, 1]).fetchall() == [(ORDER, new)]
    revision, *_, text = con.execute("SHOW HISTORY LIMIT 1").fetchone()
    assert text == EDIT
    con.execute("RESTORE REVISION ?", [revision])
    assert con.execute("GET a").fetchall() == [("a", ORDER)]


def test_a_repeated_statement_takes_each_name_in_its_brackets(con):
    for name in "bcdefg":
        con.execute("UPDATE main SET i[?] = 0 FOR i IN items END WHERE key = 'a'", [name])
    for name in "bcdef":
        assert con.execute("SELECT items[*][?] FROM main WHERE key = 'a'", [name]).fetchone() == ([0, 0],)
        con.execute("UPDATE main REMOVE items[*][?] WHERE key = 'a'", [name])
    assert con.execute("SELECT items[0] FROM main").fetchone() == ({"qty": 1, "g": 0},)


@pytest.mark.parametrize("change", ['i = i || {"a": 1} FOR i IN items END', "items[0] = items[1]"])
def test_a_removal_inside_a_replaced_item_is_not_lost(con, change):
    with pytest.raises(kvql.ProgrammingError, match=r"multiple assignments to items\[0\]"):
        con.execute(f"UPDATE main SET {change} REMOVE items[*].qty")
    con.execute("UPDATE main SET items[0] = 0 REMOVE i.qty FOR i IN items WHEN i.qty = 5 END")
    assert con.execute("SELECT items FROM main").fetchone() == ([0, {}],)


@pytest.mark.parametrize("change", ["tags[*] = ?", "t = ? || t FOR t IN tags END"])
def test_many_copies_of_a_long_value_are_refused_early(con, change):
    con.execute("UPDATE main SET tags = ?", [["a"] * 1000])
    with pytest.raises(kvql.DataError, match="the new items are too large"):
        con.execute(f"UPDATE main SET {change}", ["x" * 100_000])


@pytest.mark.long
@pytest.mark.parametrize(
    ("odd", "change"),
    [
        ('{"qty": 2.50}', RAISE),
        ('{"qty": 1, "far": 1e5}', RAISE),
        ("null", RAISE),
        ('{"qty": 2.50}', f"{RAISE}, n = [1.0], i.was = i.qty FOR i IN items WHEN i.qty > 1 END REMOVE tags"),
        ('{"qty": 1}, {"qty": 7}, {"qty": 2}, 3', "REMOVE i FOR i IN items WHEN i.qty < 5 END, t FOR t IN tags END"),
        ('3, ["qty"], {}', "SET t = upper(t) FOR t IN tags END REMOVE i.qty FOR i IN items END"),
    ],
)
def test_many_pairs_get_the_same_texts_as_single_ones(con, odd, change, monkeypatch):
    con.execute("INSERT INTO main (key, value) SELECT 'k' || n, value FROM main, generate_series(1, 1500) AS n")
    con.execute(f'PUT z {{"items": [{odd}]}}')
    with_items, results = bulk_json_set.with_items, []

    def texts():
        con.execute("BEGIN")
        con.execute(f"UPDATE main {change}")
        rows = con.execute("SELECT value::text FROM main").fetchall()
        con.execute("ROLLBACK")
        return rows

    monkeypatch.setattr(bulk_json_set, "with_items", lambda *given: results.append(with_items(*given)) or results[-1])
    together = texts()
    assert any(results)
    monkeypatch.setattr(bulk_json_set, "with_items", lambda *_: None)
    assert texts() == together


@pytest.mark.parametrize(("indexed", "condition"), [("tags", "'a' IN tags"), ("value", "5 IN items[*].qty")])
def test_membership_uses_an_index(con, indexed, condition):
    con.execute(f"CREATE INDEX ON main USING gin ({indexed})")
    query = f"SELECT key FROM main WHERE {condition}"
    assert "by members" in con.execute(f"EXPLAIN {query}").fetchone()[1]
    assert con.execute(query).fetchall() == [("a",)]


def test_a_long_loop_is_formatted_in_one_piece():
    assert laid_out(words(EDIT.lower(), postgres=False, respell=True, aligns_json=True)).splitlines() == [
        "UPDATE main",
        "SET i.qty = i.qty + ? FOR i IN items WHEN i.qty > ? END",
        "REMOVE t FOR t IN tags END, items[*].old;",
    ]


@pytest.mark.parametrize("text", ["UPDATE t REMOVE ", "UPDATE t SET a = 1 remove "])
def test_completion_expects_a_field_after_remove(text):
    assert expected(text, len(text)) == ((), ("name",), len(text))


@pytest.mark.parametrize(
    "text",
    [
        "SELECT a remove LIMIT.5",
        "SELECT a + 1 remove FROM[t]",
        "SELECT a::int remove WHERE returning = 1",
        "UPDATE t SET a = (SELECT b remove WHERE[1] = c) REMOVE limit.x",
    ],
)
def test_remove_stays_a_label(text):
    assert kvql.parse(text) == kvql.parse(text.replace("remove", "AS remove"))
    assert ("name", text.index("remove"), text.index("remove") + len("remove")) in tokens(text)
