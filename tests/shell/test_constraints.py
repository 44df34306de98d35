"""The shell lists, copies and restores tables with constraints, and asks before they lose their rows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from kvql_shell.scripts.questions import lacks_end

from kvql import connect
from tests.kvql.files.test_constraints import SHOP, TABLES, content
from tests.shell.conftest import Kvql
from tests.shell.scripts.test_overwriting import Prompt, prompt

__all__ = ["prompt"]  # a fixture
MERGE = "MERGE INTO late USING (VALUES (3), (4)) s (m) ON n = m WHEN MATCHED THEN DELETE"
MOVE = "WITH gone AS (DELETE FROM players RETURNING id) INSERT INTO late SELECT id FROM gone"


@pytest.fixture
def shop(prompt: Prompt) -> Prompt:
    assert "ERROR" not in prompt.run(SHOP)
    return prompt


def test_tables_and_views_are_listed(shop: Prompt) -> None:
    assert "(team) REFERENCES shop_teams (id)" in (listed := shop.run("\\d")) and "view: name" in listed
    assert "players_order_check" in shop.run("\\d players")
    assert "000000000002" in shop.run("\\diff app_settings 1m")


@pytest.mark.parametrize(
    "change",
    [
        "DELETE FROM shop_teams",
        MERGE,
        MOVE,
        "WITH gone AS (DELETE FROM late RETURNING n) SELECT count(*) FROM gone",
        "UPDATE shop_teams SET id = 8",
        "TRUNCATE late, shop_teams CASCADE",
        "UPDATE players SET id = 9 WHERE key = '000000000001'",
        "UPDATE app_settings SET key = 'other' WHERE key = 'k'",
    ],
)
def test_the_hint_undoes_all_of_a_change(shop: Prompt, change: str) -> None:
    def rows() -> list[Any]:
        return [list(shop.shell.session.client.run(f"SHOW DATA FROM {table}").rows) for table in TABLES]

    before, shop.answer = rows(), True
    undo = shop.run(change).partition("to undo it: ")[2]
    assert rows() != before
    assert "ERROR" not in shop.run(undo)
    assert rows() == before


@pytest.mark.parametrize(
    ("change", "question"),
    [
        ("DROP TABLE late, players CASCADE", "drops late, players and deletes all 4 rows"),
        ("TRUNCATE shop_teams CASCADE", "deletes the only row of shop_teams, and deletes all 2 rows of players"),
        (MERGE, "changes or deletes all 2 rows of late"),
        (
            "WITH a AS (DELETE FROM players RETURNING id), b AS (UPDATE late SET n = -n) SELECT * FROM a",
            "deletes all 2 rows of players, and changes all 2 rows of late",
        ),
        ("ALTER TABLE players DROP COLUMN coach", "removes a column from all 2 rows of players"),
    ],
)
def test_the_prompt_asks(shop: Prompt, change: str, question: str) -> None:
    shop.run(change)
    assert shop.asked == [f"this {question}. Continue? [y/N] "]
    assert lacks_end(change)
    assert "a statement that might modify data" in shop.run(f"{change} \\watch 1")


def test_a_dropped_column_comes_back(shop: Prompt) -> None:
    shop.answer = True
    before = shop.run("SELECT * FROM players")
    shop.run(shop.run("ALTER TABLE players DROP coach").partition("to undo it: ")[2])
    assert shop.run("SELECT * FROM players") == before


@pytest.mark.long
def test_a_copy_has_the_constraints_and_views(kvql: Kvql, tmp_path: Path) -> None:
    for script, options in ((SHOP + "CREATE SEQUENCE unused", ()), ("UPDATE shop_teams SET id = 8", ("--replace",))):
        with connect(tmp_path / "a", autocommit=True) as source:
            source.executescript(script)
            done = kvql("copy", "./a", "./b", "--all", *options)
            assert done.returncode == 0 and done.stderr.count("not") == 1, done.stderr
            assert "are not copied: unused\n" in done.stderr
            with connect(tmp_path / "b", autocommit=True) as target:
                for table in TABLES:
                    assert content(target, table) == content(source, table)
                assert target.execute("SELECT * FROM first_name").fetchall() == [("a",)]
