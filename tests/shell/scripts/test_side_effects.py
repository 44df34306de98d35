"""The prompt counts cascades, replaced rows and converted values before it asks, and in its message."""

from __future__ import annotations

from typing import Any

import pytest
from kvql_server.executor.commands import explain_dry_run

from kvql import errors
from tests.shell.scripts.test_overwriting import Prompt, prompt

__all__ = ["prompt"]  # a fixture
FIRMS = """
    CREATE TABLE firms (id int PRIMARY KEY, name text UNIQUE);
    CREATE TABLE bills (firm int REFERENCES firms ON DELETE CASCADE ON UPDATE SET NULL, total numeric);
    INSERT INTO firms VALUES (1, 'a'), (2, 'b'), (3, 'c');
    INSERT INTO bills SELECT 1 + n / 19, 1.49 FROM generate_series(1, 20) n;
    USE firms;
"""
DELETES = "deletes 1 row of firms, and deletes 18 of the 20 rows of bills"
DELETED = "1 deleted in firms, 18 deleted in bills"
REPLACE = "INSERT OR REPLACE INTO firms VALUES (4, 'a')"


@pytest.mark.parametrize(
    ("write", "question", "counts"),
    [
        ("DELETE FROM firms WHERE name = 'a'", DELETES, DELETED),
        ("DELETE FROM firms WHERE id = 1 BATCHES", DELETES, DELETED),
        ("EXPLAIN ANALYZE DELETE FROM firms WHERE id = 1", DELETES, DELETED),
        ("DELETE 1", DELETES, DELETED),
        ("BEGIN; DELETE 1", f"{DELETES} (ROLLBACK undoes it)", DELETED),
        ("WITH d AS (DELETE FROM firms WHERE id = 1 RETURNING id) SELECT * FROM d", DELETES, DELETED),
        (REPLACE, DELETES, f"1 inserted and {DELETED}"),
        (
            "UPDATE firms SET id = 7 WHERE id = 1",
            "changes 1 row of firms, and changes 18 of the 20 rows of bills",
            "1 updated in firms, 18 updated in bills",
        ),
        ("ALTER TABLE bills ALTER total TYPE integer", "changes all 20 rows of bills", "20 updated in bills"),
    ],
)
def test_question_and_message(prompt: Prompt, write: str, question: str, counts: str) -> None:
    prompt.run(FIRMS)
    prompt.answer = True
    assert f"changed rows: {counts}\n" in prompt.run(write)
    assert prompt.asked == [f"this {question}. Continue? [y/N] "]


@pytest.mark.parametrize("write", ["DELETE FROM firms WHERE id > 1", "ALTER TABLE bills ALTER firm TYPE bigint"])
def test_small_changes_need_no_question(prompt: Prompt, write: str) -> None:
    assert "ERROR" not in prompt.run(FIRMS + write)
    assert prompt.asked == []


def test_replaced_rows_can_be_restored(prompt: Prompt) -> None:
    prompt.answer = True
    prompt.run(prompt.run(FIRMS + REPLACE).rpartition("to undo it: ")[2])
    assert "(18 rows)" in prompt.run("SELECT firm FROM bills JOIN firms ON firm = id WHERE id = 1")


def test_a_failed_count_is_reported_and_spares_the_transaction(prompt: Prompt, monkeypatch: pytest.MonkeyPatch) -> None:
    async def too_large(*_: Any) -> None:
        raise errors.error(errors.LIMIT, "too large")

    monkeypatch.setattr(explain_dry_run, "dry_run", too_large)
    prompt.answer = True
    assert DELETED in prompt.run(f"{FIRMS} BEGIN; DELETE FROM firms WHERE id = 1")
    assert prompt.asked == ["this may change referencing tables, whose rows could not be counted. Continue? [y/N] "]
