"""Writes whose condition names a field that no pair has are refused, because the name may be misspelled.

The tests check which names count, and that the search for them does not block others. ``tests/golden/wrong_names`` has
examples.
"""

from __future__ import annotations

import random

import pytest
from kvql_server.sql.expressions.misspelt_names import TRUE, mentions

import kvql
from kvql.compiler import compile_statement
from kvql.errors import UNKNOWN_COLUMN
from kvql.parser import parse
from tests.server.busy import BusyStore

_VALUES = (1, 2, 5, None)


def _number(random_: random.Random, depth: int) -> str:
    if depth == 0:
        return random_.choice(("x", "x", "a", "1", "2", "NULL"))
    one, two, truth = _number(random_, depth - 1), _number(random_, depth - 1), _truth(random_, depth - 1)
    return random_.choice(
        (
            one,
            f"({one} + {two})",
            f"coalesce({one}, {two})",
            f"greatest({one}, {two})",
            f"nullif({one}, {two})",
            f"length(concat({one}, {two}))",
            f"abs({one})",
            f"CASE WHEN {truth} THEN {one} ELSE {two} END",
        )
    )


def _truth(random_: random.Random, depth: int) -> str:
    if depth == 0:
        return random_.choice(("x = 1", "x > a", "x IS NULL", "x IS NOT NULL", "a = 2", "TRUE", "x IS MISSING"))
    one, two, truth, other = (make(random_, depth - 1) for make in (_number, _number, _truth, _truth))
    return random_.choice(
        (
            f"({truth} AND {other})",
            f"({truth} OR {other})",
            f"(NOT {truth})",
            f"(({truth}) IS NULL)",
            f"({one} IS NULL)",
            f"({one} IS NOT NULL)",
            f"({one} = {two})",
            f"({one} <= {two})",
            f"({one} IS DISTINCT FROM {two})",
            f"({one} IN ({two}, 5))",
            f"({one} NOT IN ({two}, 5))",
            f"({one} BETWEEN {two} AND 2)",
            f"({one} NOT BETWEEN 1 AND {two})",
        )
    )


@pytest.mark.long
def test_a_name_that_does_not_decide_is_harmless() -> None:
    """If a pair matches without the field, it must match with every value of it. Otherwise the field must exist."""
    random_, harmless = random.Random(7), 0
    with kvql.connect(":memory:", autocommit=True) as con:
        for a in _VALUES:
            con.execute("PUT ? ?", [f"{a}:absent", {"a": a}])
            for x in _VALUES[:-1]:
                con.execute("PUT ? ?", [f"{a}:{x}", {"a": a, "x": x}])
        for _ in range(1_500):
            condition = _truth(random_, random_.randint(1, 3))
            where = compile_statement(parse(f"DELETE FROM main WHERE {condition}")[0]).delete_rows.where
            if "MISSING" in condition or any(m.decides for m in mentions(where, TRUE) if m.parts == ("x",)):
                continue
            matched = {key for (key,) in con.execute(f"SELECT key FROM main WHERE {condition}")}
            for key in [key for key in matched if key.endswith("absent")]:
                a = key.split(":")[0]
                assert {f"{a}:{x}" for x in _VALUES[:-1]} <= matched, condition
                harmless += "x" in condition
    assert harmless > 20


@pytest.fixture(scope="module")
def wide() -> BusyStore:
    """Fill a store with many small pairs, some very large ones, and a field that only the last pair has."""
    busy = BusyStore()
    for start in range(0, 10_000, 1_000):
        pairs = [piece for n in range(start, start + 1_000) for piece in (f"k{n}", {"total": n})]
        busy.run("PUT " + ", ".join(["? ?"] * 1_000), pairs)
    for number in range(3):
        busy.run("PUT ? ?", [f"large{number}", {f"name{i}": {"custmers": i} for i in range(20_000)}])
    busy.run("PUT ? ?", ["z", {"total": 0, "paid": {"at": 1}}])
    return busy


@pytest.mark.long
@pytest.mark.parametrize("condition", ["custmers IS NULL", "total > 5 OR custmers IS NULL", "paid.att IS NULL"])
def test_a_large_namespace_is_searched_in_turns(wide: BusyStore, condition: str) -> None:
    assert wide.refused(f"DELETE FROM t WHERE {condition}").sqlstate == UNKNOWN_COLUMN
    assert wide.rows("SELECT count(*) FROM t") == [(10_004,)]


@pytest.mark.parametrize("read", ["key ^= 'k1'", "total = 7", "total < 9"])
def test_one_pair_with_the_field_is_enough(wide: BusyStore, read: str) -> None:
    """The whole namespace counts, not just the pairs that the statement reads."""
    changed = wide.run(f"DRY RUN UPDATE t SET total = total WHERE {read} AND paid.at IS NULL").row_count
    assert changed == wide.rows(f"SELECT count(*) FROM t WHERE {read} AND paid IS NULL")[0][0] > 0


@pytest.mark.parametrize(
    "change",
    [
        "SET tools = [(tool)] REMOVE tool",
        "SET address.zipp = address.zip REMOVE address.zip",
        "SET adress.zip = address.zip REMOVE address",
    ],
)
def test_renaming_a_field_to_a_similar_name_gets_no_warning(change: str) -> None:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("PUT k ?", [{"tool": "saw", "address": {"zip": 1}}])
        assert not connection.execute(f"UPDATE main {change}").notices


def test_removing_another_field_does_not_excuse_a_misspelt_new_one() -> None:
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("PUT k ?", [{"price": 1, "old": 2}])
        with pytest.raises(kvql.ProgrammingError, match="did you mean price"):
            connection.execute("UPDATE main SET pirce = old REMOVE old")


def test_few_names_are_compared_with_those_of_new_fields(monkeypatch: pytest.MonkeyPatch) -> None:
    compared: list[str] = []
    monkeypatch.setattr(
        "kvql_server.statements.write.updates.new_fields.is_slip", lambda name, known: compared.append(known)
    )
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executemany("PUT ? ?", [(f"k{n}", {f"name{n}": n for n in range(200)}) for n in range(20)])
        connection.execute(f"UPDATE main SET {', '.join(f'new{n} = 1' for n in range(100))}")
    assert len(compared) == 1_000
