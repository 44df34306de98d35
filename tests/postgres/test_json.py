"""JSON's null is a value, and a JSON string stays a string, as in PostgreSQL."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from typing import Any

import pytest
from psycopg.types.json import Json, Jsonb

from tests.postgres import documents
from tests.postgres.test_port import answer, both

__all__ = ["both"]  # a fixture
pytestmark = pytest.mark.long
_VALUES = [json.loads(text) for text in documents.VALUES]


@pytest.fixture(scope="module")
def filled(both: tuple[Any, Any]) -> Iterator[tuple[Any, Any]]:
    for connection in both:
        for statement in documents.SETUP:
            connection.execute(statement)
    yield both
    for connection in both:
        connection.execute(documents.SETUP[0])


def compare(both: tuple[Any, Any], cases: Iterable[list[str]]) -> None:
    answers = {"; ".join(case): [answer(one, *case, as_text=True) for one in both] for case in cases}
    assert sum(isinstance(theirs, str) for theirs, _ in answers.values()) < len(answers) / 4
    wrong = [f"{text}\n  {theirs}\n  {ours}" for text, (theirs, ours) in answers.items() if theirs != ours]
    if wrong:
        pytest.fail("\n".join(sorted(wrong, key=len)[:12]), pytrace=False)


def test_written_statements(filled: tuple[Any, Any]) -> None:
    compare(filled, documents.written())


def test_columns_of_many_rows(filled: tuple[Any, Any]) -> None:
    for connection in filled:
        for statement in documents.MANY_ROWS:
            connection.execute(statement)
    filled[1].execute("SELECT count(j) FROM mixed")  # outside a transaction, it waits until numpy is loaded
    assert "columns" in str(answer(filled[1], "EXPLAIN ANALYZE SELECT count(j) FROM mixed"))
    compare(filled, [[text] for text in documents.for_many_rows(57, 30)])


@pytest.mark.parametrize("place", ["%t", "%b"])
@pytest.mark.parametrize(
    "text",
    [
        "SELECT {0}, {0} IS NULL, {0} -> 0, jsonb_typeof({0})",
        "SELECT id FROM docs WHERE k = {0} ORDER BY id",
        "SELECT id FROM docs WHERE j -> 'a' <> {0} ORDER BY id",
        "SELECT id FROM docs WHERE j < {0} ORDER BY id",
        "INSERT INTO docs VALUES (50, {0}) RETURNING j, j IS NULL",
        "UPDATE docs SET j = {0} WHERE id = 1 RETURNING j, j IS NULL",
        "UPDATE docs SET j['a'] = {0}, k = jsonb_set('[1]', '{{0}}', {0}) WHERE id = 22 RETURNING j, k",
    ],
)
def test_parameters_of_a_repeated_statement(filled: tuple[Any, Any], text: str, place: str) -> None:
    def rows(connection: Any, value: Any) -> Any:
        with connection.transaction(force_rollback=True):
            parameters = [Jsonb(value)] * text.format(place).count(place)
            cursor = connection.execute(text.format(place), parameters, prepare=True, binary=place == "%b")
            return cursor.fetchall()

    for value in [None] * 8 + _VALUES + ["[1]"] * 8 + [None, 5]:
        assert rows(filled[1], value) == rows(filled[0], value), value


@pytest.mark.parametrize("place", ["%t", "%b"])
def test_arrays_as_parameters(filled: tuple[Any, Any], place: str) -> None:
    items = [None, "[1]", "null", 5, [None], {"a": None}]
    text = f"INSERT INTO notes (id, p, ja) VALUES (4, {place}, {place}) RETURNING p IS NULL, ja::text, ja[1], ja"
    found = []
    for connection in filled:
        with connection.transaction(force_rollback=True):
            parameters = [Json(None), [*map(Jsonb, items), None]]
            found.append(connection.execute(text, parameters, binary=place == "%b").fetchall())
    assert found[1] == found[0]


@pytest.mark.parametrize("form", ["text", "csv", "binary"])
@pytest.mark.parametrize("table", ["docs", "notes"])
def test_copy_in_both_directions(filled: tuple[Any, Any], table: str, form: str) -> None:
    def written(connection: Any) -> bytes:
        with connection.cursor().copy(f"COPY (SELECT * FROM {table} ORDER BY id) TO STDOUT (FORMAT {form})") as copy:
            return b"".join(copy)

    theirs, ours = filled
    data = written(theirs)
    assert written(ours) == data
    with ours.transaction(force_rollback=True):
        ours.execute(f"DELETE FROM {table}")
        with ours.cursor().copy(f"COPY {table} FROM STDIN (FORMAT {form})") as copy:
            copy.write(data)
        assert written(ours) == data
