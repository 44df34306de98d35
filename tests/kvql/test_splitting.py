"""IMPORT and ``Store.update`` make few commits, also if some pairs are refused."""

from pathlib import Path
from typing import Any

import pytest

import kvql


@pytest.mark.parametrize(
    ("table", "wrong", "most"),
    [
        ("", "k7,1", 4),
        ("CREATE TABLE t (id text PRIMARY KEY, n int)", "k7,1", 10),
        ("CREATE TABLE t (id text PRIMARY KEY, n int CHECK (n >= 0))", "x,-1", 10),
    ],
)
def test_a_rejected_row_of_a_file(tmp_path: Path, table: str, wrong: str, most: int) -> None:
    lines = [f"k{n},{n}" for n in range(200)]
    lines.insert(77, wrong)
    (tmp_path / "f.csv").write_text("\n".join(["id,n", *lines]))
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        before = con.execute(table or "CREATE NAMESPACE t").revision
        notices = con.execute(
            "IMPORT FROM 'f.csv' INTO t" + ("" if table else " KEY id") + " WITH (ignore_errors)"
        ).notices
        assert "line 79" in str(notices)
        rows = con.execute("SELECT n FROM t ORDER BY n")
        assert rows.fetchall() == [(n,) for n in range(200)]
        assert rows.revision - before <= most


def test_update_is_one_commit() -> None:
    with kvql.open(":memory:") as store:
        before = store.revision
        store.update(pairs := {f"k{n}": {"n": n} for n in range(500)})
        assert (store.revision - before, dict(store.items())) == (1, pairs)


@pytest.mark.parametrize(
    "wrong",
    [{"": 1}, {"x": "y" * 2_000_000}, {"\ud800": 1}, {"x" * (2000 + n): 1 for n in range(90)}],
    ids=["key", "size", "unicode", "many"],
)
def test_a_failing_pair_stops_no_other(wrong: dict[str, Any]) -> None:
    first = {f"a{n}": n for n in range(100)}
    last = {f"b{n}": n for n in range(100)}
    with kvql.open(":memory:") as store:
        before = store.revision
        with pytest.raises(kvql.Error) as raised:
            store.update(first | wrong | last)
        assert (raised.value.statement, dict(store.items())) == (100, first | last)
        assert store.revision - before <= 10 + len(wrong)


@pytest.mark.parametrize("wrong", [object(), {1, 2}, {1: 2}], ids=["object", "set", "numeric name"])
def test_a_value_of_an_unsupported_type_stops_the_whole_update(wrong: Any) -> None:
    pairs = {f"a{n}": n for n in range(1100)} | {"x": wrong, "y": 1}
    with kvql.open(":memory:") as store:
        with pytest.raises(kvql.DataError) as raised:
            store.update(pairs)
        assert (raised.value.statement, len(store)) == (1100, 0)
        assert "type=" in (raised.value.hint or "")
        with store.transaction(), pytest.raises(kvql.DataError):
            store.update(pairs)
        assert len(store) == 0
