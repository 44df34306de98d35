"""After the undo of a generated incident, a store equals a twin that got only the good commits, or it says why not."""

from __future__ import annotations

import re
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from kvql.errors import Error
from kvql.result import Result
from tests.folders import add_layer
from tests.repetitions import enough
from tests.server.statements.undoing.incidents import SETUP, Incident
from tests.server.statements.undoing.twins import Store

KEEP = "ON CONFLICT KEEP LATER"
COUNTS = re.compile(
    r"(\d+) conflicts? (?:skipped|overwritten)"
    r"|(?:kept in |set later, in |not undone: |the mistake: |the meantime: )(\d+) (?:pair|row)"
)


def twin_of(incident: Incident) -> Store:
    twin = Store(script=SETUP)
    for text in incident.commits:
        try:
            twin("SELECT 1" if text.startswith("!") else text)
        except Error as e:  # it needs a row that only the accident has made, or a key that only that has freed
            assert e.sqlstate in ("23503", "23505"), text
            twin("ROLLBACK")
    return twin


def rows_of(store: Store) -> dict[tuple[str, int], Any]:
    """Return the rows by their tables and ids, without the columns that bad migrations add or drop."""
    found = {}
    for name, *_ in store("SHOW TABLES"):
        if name.startswith(("accounts", "items")):
            result = store.first.result(f"SELECT * FROM {name}")
            for row in result.rows:
                cells = {column.name: cell for column, cell in zip(result.columns, row, strict=True)}
                shown = {column: cell for column, cell in cells.items() if not column.startswith(("bad", "legacy"))}
                found[name.rstrip("0123456789"), row[0]] = shown
    return found


def counted_in(result: Result) -> int:
    found = [COUNTS.search(notice.message) for notice in result.notices]
    return sum(int(one[1] or one[2]) for one in found if one)


def check_exact(seed: int, folder: Path, length: int = 40) -> None:
    """A third of the stores is in memory, and a third reads its history from files."""
    incident = Incident(seed, length=length)
    with closing(Store(folder if seed % 3 else None, SETUP)) as store, closing(twin_of(incident)) as twin:
        undo = f"{store.release(incident.commits)} {incident.counters} {KEEP}"
        if seed % 3 == 2:
            add_layer(store.engine)
            store.reopen()
        damaged, revision = store.state(), store.revision
        preview = store.first.result(f"DRY RUN {undo}")
        result = store.first.result(undo)
        assert store.revision == revision + 1
        assert store.state() == twin.state(), result.notices
        assert sum(row[1] is not None and row[0] != "SKIP" for row in preview.rows) == result.row_count
        store(f"RESTORE REVISION {revision + 1}")
        assert store.state() == damaged


def check_loud(seed: int, folder: Path, length: int = 30) -> None:
    incident = Incident(seed, is_entangled=True, length=length)
    with closing(Store(folder if seed % 2 else None, SETUP)) as store, closing(twin_of(incident)) as twin:
        undo = store.release(incident.commits)
        right = rows_of(twin)
        forms = [undo, *[f"{undo} ON CONFLICT DO {action}" for action in ("NOTHING", "UPDATE")]]
        forms += [f"{undo} {KEEP}", f"{undo} {incident.counters} {KEEP}", f"{undo} ON CONFLICT MERGE"]
        for form in forms:
            store("BEGIN")
            try:
                result = store.first.result(form)
            except Error as e:
                assert (e.sqlstate, e.reason) == ("55000", "undo_conflict"), e
                assert re.search(r"because of \d+ conflict|: key '\w+' .* was changed again in", e.message), e
                assert not form.endswith(("NOTHING", "LATER", "MERGE")), e
                assert e.hint
                result = store.first.result(f"ROLLBACK; BEGIN; {e.hint}")
                form = e.hint
            rows = rows_of(store)
            wrong = [row for row in incident.harmed if rows.get(row) != right.get(row)]
            assert len(wrong) <= counted_in(result), (form, wrong, result.notices)
            if not form.endswith("DO UPDATE"):
                assert incident.inserted <= {row.get("label") for row in rows.values()}, form
            accounts = {id for table, id in rows if table == "accounts"}
            assert {row["account"] for (table, _), row in rows.items() if table == "items"} <= accounts
            store("ROLLBACK")


@pytest.mark.guarantee("undo")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(9, soak=18)))
def test_the_undo_gives_the_result_of_the_twin(seed: int, tmp_path: Path) -> None:
    check_exact(seed, tmp_path)


@pytest.mark.guarantee("undo")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(4, soak=10)))
def test_each_form_counts_the_rows_that_differ_from_the_twin(seed: int, tmp_path: Path) -> None:
    check_loud(seed, tmp_path)


def test_a_short_incident(tmp_path: Path) -> None:
    check_exact(3, tmp_path, length=12)
