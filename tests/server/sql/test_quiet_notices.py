"""Ordinary, correct statements get no notices, and the hints for durations and sizes lead to the right result."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import kvql

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")


@pytest.fixture(params=[0, 3000], ids=["few", "many"])
def con(request: pytest.FixtureRequest) -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as opened:
        opened.execute("""PUT n:a 7, n:b 1, t:b word, t:c other, b:b x'00',
            u:1 {"credit": 35, "city": "Ulm", "created_at": 1, "site": {"zip": 1}},
            u:2 {"credit": "none", "city": "Bonn", "age": 9}""")
        opened.execute("PUT s:1 true TTL 1h")
        opened.execute("INSERT SELECT 'z:' || n || 'z', 1 FROM generate_series(1, ?) AS n", [request.param])
        yield opened


def notices(con: kvql.Connection, statement: str) -> list[str]:
    cursor = con.execute(statement)
    if cursor.description:
        cursor.fetchall()
    return [notice.message + (f"; {notice.hint}" if notice.hint else "") for notice in cursor.notices]


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE main SET visits = coalesce(visits, 0) + 1 WHERE key = 'u:1'",
        "SELECT key WHERE email IS MISSING",
        "SELECT key WHERE deleted_at IS NULL",
        "SELECT ifnull(nickname, city)",
        "SELECT key WHERE value > 5 AND key LIKE '%:a'",
        "SELECT count(*) WHERE value > 5 AND value < 9 AND key ~ ':a$'",
        "DELETE FROM main WHERE value BETWEEN 5 AND 9 AND key.type = 'INTEGER'",
        "SELECT key WHERE credit > 5 AND city = 'Ulm'",
        "SELECT key WHERE credit > 5 AND age > 18",
        "SELECT credit / 10 * 10 WHERE key = 'u:1'",
        "SELECT 10 * (credit / 10) WHERE key = 'u:1'",
    ],
)
def test_a_correct_statement_gets_no_notice(con: kvql.Connection, statement: str) -> None:
    for _ in range(4):  # a repeated statement is prepared
        assert notices(con, statement) == []


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT key WHERE value > 5", "6 rows skipped: value is BOOLEAN (1), TEXT (2), BYTES (1) or JSON (2)"),
        ("SELECT key WHERE value > 5 AND key LIKE '%:c'", "1 row skipped: value is TEXT"),
        ("SELECT key WHERE value > 5 AND value < 9 AND key LIKE '%:c'", "1 row skipped: value is TEXT"),
        ("SELECT key WHERE credit > 5 AND city = 'Bonn'", "1 row skipped: credit is TEXT"),
        ("SELECT key WHERE credit > 5 AND credit + 1 < 99", "1 row skipped"),
        ("SELECT key WHERE citty IS NULL", "did you mean city?"),
        ("SELECT key WHERE zip IS MISSING", "did you mean site.zip?"),
        ("SELECT key WHERE expires_at IS NULL", "did you mean key.expires_at?"),
        ("SELECT coalesce(city, nickname) WHERE key ^= 'u' OR key = 'n:a'", "no row has a field nickname"),
        ("SELECT key WHERE key.ttl = -1", "use key.ttl IS NULL"),
        ("SELECT key WHERE key.ttl < 3600", "as in 3600s"),
        ("SELECT key WHERE 60 >= key.ttl", "as in 60s"),
    ],
)
def test_a_doubtful_statement_gets_one_notice(con: kvql.Connection, statement: str, expected: str) -> None:
    for _ in range(4):
        (notice,) = notices(con, statement)
        assert expected in notice


def test_another_event_is_not_taken_for_metadata(con: kvql.Connection) -> None:
    assert notices(con, "SELECT key WHERE deleted_at IS NOT NULL") == ["no row has a field deleted_at"]


def test_the_length_of_mixed_values_points_to_their_size(con: kvql.Connection) -> None:
    with pytest.raises(kvql.ProgrammingError, match=r"use key\.size"):
        con.execute("SELECT length(value)").fetchall()
