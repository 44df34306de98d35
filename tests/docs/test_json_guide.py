"""Each task of "Work with JSON" gives what its jq gives, and the statements of ``help json`` run."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import kvql
from kvql._gen.topics import TOPICS
from kvql.language import manual
from tests.twin.documents import jq

PAGE = (Path(__file__).parents[2] / "docs" / "guides" / "json.md").read_text(encoding="utf-8")
TASKS = re.findall(r"^\| .*? \| `(.*)` \| `(.*)` \|$", PAGE, re.MULTILINE)


@pytest.fixture
def orders():
    with kvql.connect(":memory:", namespace="orders") as connection:
        connection.execute(re.search(r"```kvql\n(.*?)```", PAGE, re.DOTALL)[1])
        connection.commit()
        yield connection


def answer(connection, statement):
    """Return the one column of a query, or the documents after a write."""
    cursor = connection.execute(statement)
    assert not cursor.notices, statement
    rows = (cursor if cursor.description else connection.execute("SELECT value FROM orders")).fetchall()
    connection.rollback()
    return [value for (value,) in rows]


@pytest.mark.long
def test_each_task_gives_what_jq_gives(orders):
    assert len(TASKS) == PAGE.count("` |\n") > 20
    documents = answer(orders, "SELECT value FROM orders")
    programs = ", ".join([f"map({program})" for _, program in TASKS]).replace("\\|", "|")
    for (statement, _), expected in zip(TASKS, jq.run(programs, documents), strict=True):
        assert answer(orders, statement) == expected != documents, statement


def test_the_statements_of_the_help_find_or_change_something(orders):
    [statements] = [examples for kind, names, *_, examples in TOPICS if kind == "part" and "json" in names]
    documents = answer(orders, "SELECT value FROM orders")
    for statement in statements:
        assert statement in manual.answer("json")
        assert answer(orders, statement) not in ([], documents), statement


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
@pytest.mark.long
def test_an_item_goes_back_beside_a_later_change_of_its_array(orders):
    before = orders.last_revision
    for item in (0, 1):
        orders.execute(f"UPDATE orders SET items[{item}].qty = 7 WHERE key = 'o1'")
        orders.commit()
    [notice] = orders.execute(f"RESTORE REVISION {before + 1} ON CONFLICT MERGE").notices
    assert notice.message.startswith("undone, but saved again in the meantime: 1 pair: orders key o1: items")
    orders.execute(
        re.search(r"```kvql parse\n(.*?)```", PAGE, re.DOTALL)[1].replace("REVISION 2", f"REVISION {before}")
    )
    assert answer(orders, "SELECT items[*].qty FROM orders WHERE key = 'o1'") == [[2, 7]]
