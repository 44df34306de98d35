"""ON CONFLICT MERGE, merging by path, and the notices about later writes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from kvql.result import WarningNotice
from tests.server.statements.undoing.twins import Store, findings_of

MERGE = " ON CONFLICT MERGE"
BANK = """
CREATE TABLE a (id int PRIMARY KEY, bal int CHECK (bal >= 0), name text DEFAULT '?', prefs jsonb, tags int[]);
INSERT INTO a SELECT n, 100, 'old', '{"p": {"x": 1, "y": 1.50}}', '{1}' FROM generate_series(1, 5) AS n;
PUT n 100, h {"a": 1, "p": {"x": 1, "y": 2}}
"""
DEPOSIT = "INSERT INTO a (id, bal) VALUES (1, 5) ON CONFLICT (id) DO UPDATE SET bal = a.bal + 5"
INCR = "INSERT VALUES ('n', 1) ON CONFLICT DO UPDATE SET value = value + 1"
PAGE = (Path(__file__).parents[4] / "docs/reference/undo.md").read_text(encoding="utf-8")
TABLE = PAGE[PAGE.index("| The value was later") :].partition("\n\n")[0].splitlines()
HEAD, _, *ROWS = [[cell.strip(" `") for cell in line.split("|")[1:-1]] for line in TABLE]

MARKS = {"may still be wrong": " !", "in the meantime: 1 pair": " ?"}


@pytest.fixture
def bank() -> Iterator[Store]:
    with closing(Store(script=BANK)) as made:
        yield made


def said(store: Store, undo: str) -> list[str]:
    """Return the notices about pairs."""
    messages = [one.message for one in findings_of(store.first.result(undo))]
    return [one for one in messages if not re.match(r"this undoes|computed from the mistake: \d+ later commit", one)]


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row[0])
def test_the_table_of_the_reference(row: list[str]) -> None:
    _, mistake, later, shown, *results = [f"UPDATE main {one}" if one.startswith("SET ") else one for one in row]
    with closing(Store(script=re.findall(r"`(PUT k .*?)`", PAGE)[0])) as store:
        undo = store.happen(mistake)
        store(later)
        for title, result in zip(HEAD[4:], results, strict=True):
            clause = {"no clause": "", "COUNTERS": "COUNTERS (main.n)"}.get(title, f"ON CONFLICT {title}")
            if result == "fails":
                assert store.first.refusal(f"{undo} {clause}").hint.endswith(MERGE)
                continue
            notices = said(store, f"BEGIN; {undo} {clause}")
            found = store(f"SELECT concat_ws(', ', {shown}) FROM main") or [("gone",)]
            mark = "".join([sign for words, sign in MARKS.items() if any(words in one for one in notices)])
            assert found[0][0] + mark == result, title
            store("ROLLBACK")


def test_each_row_is_decided_and_only_the_doubtful_ones_are_named(bank: Store) -> None:
    undo = bank.happen("UPDATE a SET bal = bal - 30")
    later = ["5 + bal", "100", "bal * 2", "bal + 30"]
    bank(
        f"BEGIN; {'; '.join([f'UPDATE a SET bal = {new} WHERE id = {id}' for id, new in enumerate(later, 1)])}; COMMIT"
    )
    [warning] = [
        one for one in bank.first.result(f"DRY RUN {undo} COUNTERS (a.bal)").notices if isinstance(one, WarningNotice)
    ]
    assert warning.message.endswith("in 1 row: a (id)=(2)")
    left, kept, refunded, exact = said(bank, bank.first.refusal(undo).hint)
    assert bank("SELECT bal FROM a") == [(105,), (100,), (140,), (130,), (100,)]
    assert exact == "merged cleanly with later writes: 1 row"
    assert kept == "not undone: later changes kept in 1 row (1 in a.bal): a (id)=(2): bal was changed later"
    assert left.startswith("not undone: 1 row may still be wrong: a (id)=(3): bal")
    assert refunded.startswith("computed from the mistake: 1 row may still be wrong: a (id)=(4): bal")


@pytest.mark.long
@pytest.mark.parametrize(
    "commits",
    [
        ["!UPDATE a SET prefs.p.x = 0", "UPDATE a SET prefs.p.x = prefs.p.x + 2, prefs.q = 1"],
        ["!UPDATE a SET tags = '{}'", "UPDATE a SET tags = array_append(tags, 2)", "UPDATE a SET tags = tags || 3"],
        ["!UPDATE a SET bal = NULL", "UPDATE a SET bal = coalesce(bal, 0) + 1"],
        ["!UPDATE a SET bal = 0", "UPDATE a SET bal = bal + 1", "UPDATE a SET bal = bal - 1"],
        ["!UPDATE a SET bal = 0", "UPDATE a SET bal = 0 WHERE id = 1", DEPOSIT],
        ["!UPDATE a SET bal = 0", "UPDATE a SET bal = 70", "UPDATE a SET bal = bal * 2"],
        ["!UPDATE a SET bal = 0", DEPOSIT, "ALTER TABLE a RENAME bal TO b", "UPDATE a SET b = b + 1"],
        ["!UPDATE a SET bal = 0", DEPOSIT, "ALTER TABLE a ALTER bal TYPE numeric(8,2)", DEPOSIT],
        ["!UPDATE a SET bal = 0", DEPOSIT, "!ALTER TABLE a ADD c int", DEPOSIT, "!UPDATE a SET bal = 1", DEPOSIT],
        ["!UPDATE a SET bal = 70", "UPDATE a SET bal = CASE WHEN id = 1 THEN bal + 5 END"],
        ["!UPDATE a SET bal = 70", "UPDATE a SET bal = bal + NULL", "UPDATE a SET bal = coalesce(bal, 0) + 1"],
        ["!TRUNCATE a", DEPOSIT, DEPOSIT],
        ["!DELETE FROM a", DEPOSIT, DEPOSIT, "!DELETE FROM a", DEPOSIT],
        ["!UPDATE main REMOVE p WHERE key = 'h'", "UPDATE main SET p.y = 9 WHERE key = 'h'"],
        ["!UPDATE main REMOVE p WHERE key = 'h'", """UPDATE main SET p = {"y": 9} WHERE key = 'h'"""],
        ["!UPDATE main SET q.x = 1 WHERE key = 'h'", "UPDATE main SET q.y = 9 WHERE key = 'h'"],
        [
            "!UPDATE main REMOVE p.x WHERE a = 1",
            "UPDATE main REMOVE p WHERE a = 1",
            "UPDATE main SET p.z = 1 WHERE a = 1",
        ],
        ["!DELETE h", 'UPSERT h {"b": 1}'],
        ["!DELETE n", INCR, "DELETE n", INCR],
        ["!PUT flag 1", "UPSERT flag 1"],
        ["!EXPIRE n 1ms", INCR, INCR],
    ],
    ids="; ".join,
)
def test_merge_gives_the_result_of_the_twin(commits: list[str], tmp_path: Path) -> None:
    with closing(Store(script=BANK)) as twin:
        twin.release([text for text in commits if not text.startswith("!")])
        right = twin.state()
    for folder in (tmp_path, None):
        with closing(Store(folder, BANK)) as store:
            notices = said(store, store.release(commits) + MERGE)
            assert store.state() == right, notices
            assert not any(re.search("may still be wrong|saved again", one) for one in notices), notices


@pytest.mark.parametrize(
    ("accident", "later", "bal", "notice"),
    [
        ("bal = 0", "bal = bal * 2", 100, "bal was recomputed later from the wrong value"),
        ("bal = NULL", "bal = bal + 5", 100, "bal was recomputed later from the wrong value"),
        ("bal = 3", "bal = greatest(bal - 5, 0)", 0, "bal has a later change that may depend"),
        ("bal = 0", "name = bal::text", 100, "bal was read by a later write to name"),
        ("bal = 0", "bal = 0, name = 'saved', prefs = NULL, tags = NULL", 100, "bal was saved again"),
        ("prefs.q = 0", "name = prefs ->> 'q'", 100, "prefs.q was read by a later write"),
        ("bal = 70", "bal = 75", 75, "later changes kept in 1 row"),
        ("tags = '{1,2}'", "tags = '{1,2,3}'", 100, "later changes kept in 1 row"),
        (
            "prefs = NULL",
            "prefs = jsonb_set(prefs, '{z}', '1')",
            100,
            "prefs has lost a later write to one of its parts",
        ),
        ("prefs = '{}'", "prefs = jsonb_set(prefs, '{p,x}', '7')", 100, "prefs.p has lost a later write"),
        ("prefs = '{}'", "prefs = prefs - 'p'", 100, "prefs.p was saved again"),
        ("prefs.p = {}", "prefs.p.x = prefs.p.x + 1", 100, "prefs.p.x was recomputed later from the wrong value"),
        ("bal = 70", "id = 9", 100, "it has moved to a (id)=(9)"),
        ("bal = 900", "bal = bal - 500", 400, "violates check constraint"),
    ],
)
def test_a_row_that_cannot_be_merged_is_named(bank: Store, accident: str, later: str, bal: int, notice: str) -> None:
    undo = bank.happen(f"UPDATE a SET {accident}")
    [message] = said(bank, f"UPDATE a SET {later} WHERE id = 1; {undo}{MERGE}")
    assert notice in message and "a (id)=(1)" in message
    assert bank("SELECT bal FROM a LIMIT 2") == [(bal,), (100,)]


@pytest.mark.parametrize(
    "later",
    [
        "UPDATE a SET bal = (SELECT bal FROM a WHERE id = 1) + 500 WHERE id = 1",
        "UPDATE a SET bal = bal + (SELECT bal FROM a WHERE id = 2) WHERE id = 1",
        "UPDATE a SET bal = o.bal * 5 FROM a AS o WHERE o.id = a.id AND a.id = 1",
        "WITH o AS (SELECT bal AS b FROM a WHERE id = 1) UPDATE a SET bal = b + 500 FROM o WHERE id = 1",
        "INSERT INTO a SELECT id, bal * 5 FROM a WHERE id = 1 ON CONFLICT (id) DO UPDATE SET bal = excluded.bal",
    ],
)
def test_a_write_that_queries_its_own_table_is_doubted(bank: Store, later: str) -> None:
    undo = bank.happen("UPDATE a SET bal = 70")
    bank(later)
    [message] = said(bank, undo + MERGE)
    assert re.search(r"1 row may still be wrong: a \(id\)=\(1\): bal .*was read by a later write", message)


def test_a_conflict_names_its_path(bank: Store) -> None:
    undo = bank.happen("UPDATE a SET prefs.p.x = 2, prefs.p.y = 2 WHERE id = 1")
    bank("UPDATE a SET prefs.p.x = 9; UPDATE a SET name = 'new'")
    assert f"revision {bank.revision - 1} (1 in a.prefs.p.x)" in bank.first.refusal(undo).message
    assert bank(f"DRY RUN {undo}{MERGE}")[0][5] == "not undone: prefs.p.x was changed later"
    assert bank(f"{undo}{MERGE}; SELECT prefs::text FROM a LIMIT 1") == [('{"p": {"x": 9, "y": 1.50}}',)]


def test_nothing_is_refunded_twice(bank: Store) -> None:
    balance = "SELECT bal FROM a WHERE id = 1"
    undo = bank.happen("UPDATE a SET bal = bal - 30") + MERGE
    bank(DEPOSIT)
    assert bank(f"BEGIN; {undo}; {undo}; {balance}") == [(105,)]
    assert bank(f"ROLLBACK; BEGIN; UPDATE a SET bal = 100; {undo}; {balance}") == [(100,)]
    bank("ROLLBACK")
    redo = bank.happen(undo) + MERGE
    assert bank(f"{undo}; {balance}") == [(105,)]
    assert bank(f"{redo}; {balance}") == [(75,)]
    assert bank(f"{undo}; {balance}") == [(105,)]


@pytest.mark.parametrize("order", [1, -1])
def test_two_accidents_are_undone_in_either_order(bank: Store, order: int) -> None:
    undos = []
    for fee in (30, 7):
        undos.append(bank.happen(f"UPDATE a SET bal = bal - {fee}") + MERGE)
        bank(DEPOSIT)
    assert bank(f"{'; '.join(undos[::order])}; SELECT bal FROM a WHERE id < 3") == [(110,), (100,)]


def test_a_moved_row_is_neither_doubled_nor_emptied(bank: Store) -> None:
    undo = bank.happen("UPDATE a SET id = 9, name = 'moved' WHERE id = 1")
    bank(f"UPDATE a SET bal = bal + 5 WHERE id = 9; {undo}{MERGE}")
    assert bank("SELECT id, bal FROM a WHERE id IN (1, 9)") == [(9, 105)]


@pytest.mark.parametrize("scaling", ["100 * bal", "coalesce(bal, 0) * 100", "bal * 100 WHERE bal IS NOT NULL"])
def test_each_spelling_of_a_new_unit_gets_its_notice(bank: Store, scaling: str) -> None:
    undo = bank.happen(f"UPDATE a SET bal = {scaling}")
    assert "rescaled bal" in said(bank, f"INSERT INTO a VALUES (9, 500); {undo}")[0]
