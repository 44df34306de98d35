"""Applications need more than queries. ``tests/postgres/applications.sql`` compares more with PostgreSQL."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import psycopg
import pytest

from tests.server.frontends.postgres import port
from tests.servers import USERS, Server


@pytest.fixture(scope="module")
def running() -> Iterator[Server]:
    with port.started() as server:
        yield server


@pytest.fixture
def con(running: Server) -> Iterator[Any]:
    with port.connect(running) as made:
        yield made


def column(con: Any, query: str, *values: Any) -> list[Any]:
    return [row[0] for row in con.execute(query, values or None)]


@pytest.mark.parametrize(
    ("statement", "name"),
    [
        ("CREATE TRIGGER a BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f()", "CREATE TRIGGER"),
        ("CREATE OR REPLACE FUNCTION f() RETURNS int AS $$ SELECT 1; $$ LANGUAGE sql", "FUNCTION"),
        ("DO $$ BEGIN NULL; END $$", "DO"),
        ("DO LANGUAGE plpgsql $$ BEGIN NULL; END $$", "DO"),
        ("CREATE TABLE p (n int) PARTITION BY RANGE (n)", "PARTITION BY"),
        ("CREATE TABLE q PARTITION OF p DEFAULT", "PARTITION OF"),
        ("CREATE DATABASE other", "CREATE DATABASE"),
        ("drop database if exists other", "DROP DATABASE"),
        ("CREATE EXTENSION IF NOT EXISTS hstore", "hstore"),
        ("CREATE TABLE s (words tsvector)", "full-text search"),
        ("SELECT to_tsvector('a') @@ plainto_tsquery('a')", "full-text search"),
        ("SELECT 'english'::regconfig", "full-text search"),
        ("SET datestyle = DMY; CREATE TABLE d (day date DEFAULT '01/02/2026')", "DateStyle DMY"),
    ],
)
def test_a_missing_feature_is_named(con: Any, statement: str, name: str) -> None:
    with pytest.raises(psycopg.errors.FeatureNotSupported) as caught:
        con.execute(statement)
    assert name in caught.value.diag.message_primary


def test_copy_takes_only_the_rows_of_its_condition(con: Any) -> None:
    con.execute("CREATE TABLE loaded (n int PRIMARY KEY, day date, extra jsonb, span interval, tags text[])")
    condition = "n % 70 = 9 AND loaded.day > '2026-01-01' AND extra ->> 'a' = '1' AND span < '1 day' AND tags[1] = 'x'"
    with con.cursor() as cursor:
        with cursor.copy(f"COPY loaded FROM STDIN (FORMAT text) WHERE {condition}") as copy:
            for n in ["\\N", 0, *range(150)]:
                copy.write(f'{n}\t2026-01-02\t{{"a": 1}}\t-1 day +02:00\t{{x}}\n')
            copy.write("\\.\n\n")
        assert cursor.rowcount == 3
    assert column(con, "SELECT n || ' ' || span FROM loaded ORDER BY n") == [
        f"{n} -1 days +02:00:00" for n in (9, 79, 149)
    ]


def test_each_transaction_has_its_own_number(con: Any) -> None:
    numbers = [column(con, "SELECT txid_current()")[0] for _ in range(12)]
    with con.transaction():
        numbers += {column(con, "SELECT txid_current()")[0] for _ in range(3)}
    assert len(numbers) == 13 and numbers == sorted(set(numbers))


def test_a_prepared_statement_follows_the_styles(running: Server) -> None:
    with port.connect(running, options="-c DateStyle=ISO,DMY -c IntervalStyle=iso_8601") as con:
        for wanted in ([b"2026-02-01", b"P1D", b"P1D"], [b"2026-01-02", b"1 day", b"1 day"]):
            for _ in range(12):
                result = con.execute("SELECT %s::date, interval '1d', interval '1d'::text", ["1/2/2026"]).pgresult
                assert [result.get_value(0, at) for at in range(3)] == wanted
            con.execute("SET DateStyle = MDY; SET IntervalStyle = postgres")


def test_if_exists_does_not_hide_a_user_behind_a_role(con: Any) -> None:
    con.execute("CREATE ROLE crew")
    with pytest.raises(psycopg.Error, match="crew"):
        con.execute("DROP USER IF EXISTS crew")
    con.execute("DROP ROLE IF EXISTS crew; DROP ROLE IF EXISTS crew")
    assert "crew" not in column(con, "SELECT rolname FROM pg_roles")


@pytest.mark.parametrize(
    ("indexed", "condition"),
    [
        ("lower(email)", "lower(email) = %s"),
        ("lower(email)", "lower(people.email::text) = lower(%s)"),
        ("lower((email)::text)", "lower(email) = %s::varchar"),
        ("upper(email)", "upper(email::text) = upper(%s)"),
        ("(lower(email) || '')", "lower(email) || '' = %s"),
    ],
)
def test_an_index_on_an_expression_serves_any_session(con: Any, indexed: str, condition: str) -> None:
    con.execute(
        f"""DROP TABLE IF EXISTS people; CREATE TABLE people (id int PRIMARY KEY, email varchar(40));
        INSERT INTO people SELECT n, 'A' || n FROM generate_series(1, 50) AS n;
        CREATE INDEX by_email ON people ({indexed});
        SET timezone = 'Asia/Tokyo'; SET intervalstyle = iso_8601"""
    )
    query = f"SELECT id FROM people WHERE {condition}"
    assert "index people" in str(con.execute(f"EXPLAIN {query}", ["a7"]).fetchall())
    assert [column(con, query, f"a{n}") for n in range(1, 13)] == [[n] for n in range(1, 13)]


def test_kept_rows_follow_rights_also_inside_a_transaction(running: Server, con: Any) -> None:
    name = str(USERS[1]["username"])
    query = f"SELECT privilege_type FROM information_schema.table_privileges WHERE grantee = '{name}'"
    con.execute("CREATE TABLE guarded (n int)")
    with port.connect(running, name) as user:
        assert column(user, query) == []
        assert column(user, "SELECT rolname FROM pg_roles WHERE pg_has_role(oid, 'MEMBER')") == [name]
        con.execute(f"GRANT READ ON NAMESPACE guarded TO {name}")
        with user.transaction():
            assert column(user, query) == ["SELECT"]
            con.execute(f"REVOKE READ ON NAMESPACE guarded FROM {name}")
            assert column(user, query) == []


def test_kept_rows_follow_savepoints_and_data(con: Any) -> None:
    names = "SELECT attname FROM pg_attribute WHERE attrelid = to_regclass('draft') AND attnum > 0"
    with con.transaction():
        for name in "ab":
            with con.transaction(force_rollback=True):
                con.execute(f"CREATE TABLE draft ({name} int)")
                assert column(con, names) == [name]
            assert column(con, names) == []
    con.execute("CREATE TABLE counted (n serial)")
    for count in (1, 2):
        con.execute("INSERT INTO counted DEFAULT VALUES")
        assert column(con, "SELECT reltuples FROM pg_class WHERE relname = 'counted'") == [count]
        assert column(con, "SELECT last_value FROM pg_sequences WHERE sequencename = 'counted_n_seq'") == [count]
    assert column(con, "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()") == [True]
