"""NaN, the infinities and the parts of an interval give PostgreSQL's results, by rows, by columns and with indexes."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests.postgres.test_port import both

__all__ = ["both"]  # a fixture
pytestmark = pytest.mark.long

ROWS = 12_000
"""Enough for a scan to read columns."""
CONDITIONS = [
    "f > 90", "f = 'NaN'", "f < 'NaN'", "f * 2 > 190", "d = 'infinity'", "d > '2020-03-29'", "tz > '-infinity'",
    "tz < '2020-03-02'", "tz + iv > '2020-03-29'", "tz::date = d", "iv = '1 day 12:00'", "extract(hour FROM iv) > 23",
]  # fmt: skip
QUERIES = [
    *[f"SELECT count(*) FROM many WHERE {condition}" for condition in CONDITIONS],
    "SELECT min(f), max(f), sum(f), min(d), max(tz), count(DISTINCT f), count(DISTINCT iv) FROM many",
    "SELECT id % 3, sum(iv), avg(iv), sum(iv + iv) FROM many GROUP BY 1 ORDER BY 1",
    "SELECT sum(tz - '2020-03-10'), avg(tz - '2020-03-10') FROM many WHERE isfinite(tz)",
    "SELECT date_trunc('hour', tz), extract(hour FROM tz), count(*) FROM many GROUP BY 1, 2 ORDER BY 1",
    "SELECT id, f, tz, iv FROM many ORDER BY tz DESC, f, id LIMIT 500",
]


def answer(connection: Any, statement: str) -> Any:
    """Return the types and the texts of a result, or the code of an error."""
    try:
        cursor = connection.execute(statement)
    except psycopg.Error as e:
        return e.sqlstate
    result = cursor.pgresult
    rows = [[result.get_value(row, at) for at in range(result.nfields)] for row in range(result.ntuples)]
    return [column.type_display for column in cursor.description or ()], rows


def differences(connections: tuple[Any, Any], statements: list[str]) -> list[str]:
    answers = [(statement, *[answer(one, statement) for one in connections]) for statement in statements]
    assert sum(isinstance(theirs, str) for _, theirs, _ in answers) < len(answers) / 8
    return [f"{statement}\n  {theirs}\n  {ours}" for statement, theirs, ours in answers if theirs != ours]


def listed() -> Iterator[str]:
    source = ""
    for line in Path(__file__).with_name("beyond_json.txt").read_text(encoding="utf-8").splitlines()[1:]:
        if line.startswith("@"):
            source = line[1:]
            continue
        for part in line.split(" ; "):
            is_statement = part.startswith(("SELECT", "INSERT", "UPDATE", "DELETE", "MERGE", "CREATE", "ALTER"))
            yield part if is_statement else f"SELECT {part} {source}"


def test_statements(both: tuple[Any, Any]) -> None:
    assert not differences(both, ["SET TimeZone = 'Europe/Berlin'", *listed()])


def test_many_rows(both: tuple[Any, Any]) -> None:
    choose = random.Random(1)

    def cell(usual: object, *rare: str) -> str:
        return choose.choice(rare) if choose.random() < 0.05 else str(usual)

    def row(number: int) -> list[str]:
        return [
            str(number),
            cell(choose.randrange(400) / 4, "NaN", "Infinity", "-Infinity"),
            cell(f"2020-03-{choose.randint(1, 30)}", "infinity", "-infinity"),
            cell(f"2020-03-{choose.randint(1, 30)} {choose.randrange(24)}:30Z", "infinity", "-infinity"),
            cell(f"{choose.randrange(1000)} min", "36 h", "-1 day 2:00", "1 mon 100 h", "1 day 12 h"),
        ]

    data = "".join(["\t".join(row(number)) + "\n" for number in range(ROWS)])
    for connection in both:
        connection.execute("SET TimeZone = 'UTC'")
        connection.execute("CREATE TABLE many (id int PRIMARY KEY, f float8, d date, tz timestamptz, iv interval)")
        with connection.cursor().copy("COPY many FROM STDIN") as copy:
            copy.write(data)
    indexes = [f"CREATE INDEX ON many ({column})" for column in ("f", "d", "tz", "iv")]
    assert not differences(both, [*QUERIES, *indexes, *QUERIES[: len(CONDITIONS)]])


def test_binary_forms(both: tuple[Any, Any]) -> None:
    columns = "f float8, r real, d date, tz timestamptz, iv interval, ivs interval[]"
    rows = "('NaN', 'inf', 'infinity', '-infinity', '-1 day 36:00', '{48:00}'), "
    rows += "(0, 0, '-infinity', 'infinity', '1 mon', '{}')"
    theirs, ours = both
    for connection in both:
        connection.execute(f"CREATE TABLE packed ({columns})")
    theirs.execute(f"INSERT INTO packed VALUES {rows}")

    def packed(connection: Any) -> bytes:
        with connection.cursor().copy("COPY (SELECT * FROM packed ORDER BY d) TO STDOUT (FORMAT binary)") as copy:
            return b"".join(map(bytes, copy))

    with ours.cursor().copy("COPY packed FROM STDIN (FORMAT binary)") as copy:
        copy.write(packed(theirs))
    assert packed(ours) == packed(theirs)
    assert not differences(both, ["SELECT f, r, d, tz, iv, ivs FROM packed ORDER BY d"])
