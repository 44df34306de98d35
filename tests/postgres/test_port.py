"""One driver sends the same statements to PostgreSQL and to KVQL's port, and gets the same rows, types and errors."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from tests import needs
from tests.postgres import cluster, typed
from tests.repetitions import enough
from tests.server.frontends.postgres import port

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[Any, Any]]:
    with cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as real, port.started() as own:
        real.run("CREATE DATABASE letters TEMPLATE template0 LC_CTYPE 'C.UTF-8'")
        where = {"host": str(real._folder), "port": 5432, "user": "postgres", "dbname": "letters"}
        with psycopg.connect(**where, autocommit=True) as theirs, port.connect(own) as ours:
            yield theirs, ours


def answer(connection: Any, *statements: str, as_text: bool = False) -> Any:
    """Return the types and rows of the last statement, or the code of an error. Undo all changes."""
    try:
        with connection.transaction(force_rollback=True):
            for statement in filter(None, statements):
                cursor = connection.execute(statement)
            types, result = [column.type_display for column in cursor.description or ()], cursor.pgresult
            if as_text:
                return types, [[result.get_value(row, at) for at in range(len(types))] for row in range(result.ntuples)]
            return types, cursor.fetchall()
    except psycopg.Error as e:
        assert e.sqlstate, (e, statements)
        return e.sqlstate


@pytest.mark.parametrize("zone", enough(["Europe/Berlin"], soak=typed.ZONES))
def test_expressions_have_the_same_text_type_and_error(both: tuple[Any, Any], zone: str) -> None:
    for connection in both:
        for statement in (f"SET TimeZone = '{zone}'", *typed.SETUP):
            connection.execute(statement)
    answers = {text: [answer(one, text, as_text=True) for one in both] for text in typed.statements()}
    assert sum(isinstance(theirs, str) for theirs, _ in answers.values()) < len(answers) / 8
    wrong = [f"{text}\n  {theirs}\n  {ours}" for text, (theirs, ours) in answers.items() if theirs != ours]
    if wrong:
        pytest.fail("\n".join(wrong), pytrace=False)


@pytest.mark.parametrize("zone", typed.ZONES)
def test_values_have_the_same_binary_form(both: tuple[Any, Any], zone: str) -> None:
    columns = ["s", "i", "big", "n", "r", "f", "b", "t", "v", "y", "u", "d", "tm", "ts", "tz", "iv", "j"]
    items = [form.format(one) for one in columns for form in ("{}", "ARRAY[{}]", "ROW({}, id)")]
    items += ["ROW(da, ROW(tz))", "ARRAY[ROW(d)]", "'24:00'::time", "ARRAY['::1', '10.0.0.1/8']::inet[]"]
    for connection in both:
        for statement in (f"SET TimeZone = '{zone}'", *typed.SETUP):
            connection.execute(statement)
    for item in items:
        results = [one.execute(f"SELECT {item} FROM things ORDER BY id", binary=True).pgresult for one in both]
        theirs, ours = ([result.get_value(row, 0) for row in range(3)] for result in results)
        assert ours == theirs, item


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("SELECT id FROM things WHERE id = ANY(%s) ORDER BY 1", [[1], [2, 3], [], [None, 1]]),
        ("SELECT id FROM things WHERE tz > %s ORDER BY 1", ["2026-03-29 00:00", "2026-03-29 01:00", "x"]),
        ("SELECT id FROM things WHERE d = %s::date", ["2026-01-31", "2024-2-29", None]),
        ("SELECT id FROM things WHERE u = %s", ["0" * 31 + "1", "A0EEBC999C0B4EF8BB6D6BB9BD380A11"]),
        ("SELECT ia[%s], sum(i) / 2 FROM things WHERE id = 1 GROUP BY id", [1, 3, 0]),
        ("UPDATE things SET j = %s::jsonb WHERE id = 1 RETURNING j", ['"5"', "5", "[1]", '"[1]"']),
    ],
)
def test_a_repeated_statement_follows_its_parameter(both: tuple[Any, Any], text: str, values: list[Any]) -> None:
    def rows(connection: Any, value: Any) -> Any:
        try:
            return connection.execute(text, [value], prepare=True).fetchall()
        except psycopg.DataError as e:
            return e.sqlstate

    for connection in both:
        for statement in ("SET TimeZone = 'Europe/Berlin'", *typed.SETUP):
            connection.execute(statement)
    for value in values[:1] * 12 + values * 4:
        assert rows(both[1], value) == rows(both[0], value), value


def test_a_sleep_returns_nothing_and_ends_at_the_timeout(both: tuple[Any, Any]) -> None:
    for statements in (["SELECT pg_sleep(0.01)"], ["SET LOCAL statement_timeout = 200", "SELECT pg_sleep(50)"]):
        assert answer(both[1], *statements) == answer(both[0], *statements)
