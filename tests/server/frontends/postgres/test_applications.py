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
        ("ALTER ROLE other SET search_path TO sales", "ALTER ROLE"),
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


def test_a_table_may_be_named_like_a_later_table_of_the_catalog(con: Any) -> None:
    with con.transaction(force_rollback=True):
        con.execute("CREATE TABLE pg_stats (n int); INSERT INTO pg_stats VALUES (7)")
        assert column(con, "SELECT n FROM pg_stats") == [7]
        assert column(con, "SELECT attname FROM pg_attribute WHERE attrelid = 'pg_stats'::regclass") == ["n"]
        assert column(con, "SELECT null_frac FROM pg_catalog.pg_stats") == []


def test_a_cast_has_postgresqls_meaning_also_in_a_view(con: Any) -> None:
    con.execute("CREATE SCHEMA date; CREATE TYPE date.part AS ENUM ('day')")
    con.execute("CREATE VIEW parts AS SELECT 'day'::date.part AS part, '{1}'::int ARRAY FROM (SELECT 1) AS one")
    for query in ("SELECT * FROM parts", *column(con, "SELECT pg_get_viewdef('parts')")):
        assert con.execute(query).fetchall() == [("day", [1])]


def test_a_constraint_is_deferred_only_in_its_schema(con: Any) -> None:
    for home in ("east", "west"):
        con.execute(f"CREATE SCHEMA {home}")
        con.execute(f"CREATE TABLE {home}.t (id int PRIMARY KEY, up int CONSTRAINT up REFERENCES {home}.t DEFERRABLE)")
    with con.transaction(force_rollback=True):
        con.execute('SET CONSTRAINTS "east"."up" DEFERRED; INSERT INTO east.t VALUES (1, 2)')
        for statement in ("INSERT INTO west.t VALUES (1, 2)", "SET CONSTRAINTS east.up IMMEDIATE"):
            with pytest.raises(psycopg.errors.ForeignKeyViolation), con.transaction():
                con.execute(statement)


def test_select_into_creates_a_table(con: Any) -> None:
    made = con.execute("SELECT n::varchar(1) INTO TEMP picked FROM generate_series(1, 5) n ORDER BY 1 DESC LIMIT 2")
    assert made.statusmessage == "SELECT 2"
    con.execute('SELECT * INTO TABLE public."Kept" FROM picked; DISCARD TEMP')
    assert column(con, "SELECT to_regclass('picked')") == [None]
    con.execute('CREATE UNIQUE INDEX ON "Kept" (n) NULLS DISTINCT; INSERT INTO "Kept" VALUES (NULL), (NULL)')
    assert column(con, 'SELECT n FROM "Kept" ORDER BY n') == ["4", "5", None, None]
    with pytest.raises(psycopg.DataError, match=r"value too long for type character varying\(1\)"):
        con.execute("""INSERT INTO "Kept" VALUES ('10')""")


def test_the_binary_form_of_a_name_is_its_oid(con: Any) -> None:
    query = """WITH t AS (SELECT oid FROM pg_type WHERE oid IN (23, %s))
        SELECT oid::regtype, 'pg_class'::regclass, oid::regtype::text, '{int4}'::regtype[] FROM t ORDER BY 1 DESC"""
    for _ in range(8):
        assert con.execute(query, [25]).fetchone() == ("text", "pg_class", "text", ["integer"])
        row = con.execute(query, [25], binary=True).fetchone()
        assert row == ((25).to_bytes(4), (1259).to_bytes(4), "text", [(23).to_bytes(4)])


def test_the_listed_operators_and_casts_exist(con: Any) -> None:
    operators = """SELECT coalesce('NULL::' || nullif(oprleft, 0)::regtype::text, '') || ' ' || oprname || ' NULL::'
        || oprright::regtype::text, oprresult FROM pg_operator WHERE 2276 NOT IN (oprleft, oprright, oprresult)"""
    casts = "SELECT 'NULL::' || castsource::regtype::text || '::' || casttarget::regtype::text, casttarget FROM pg_cast"
    listed = dict(con.execute(f"{operators} UNION ALL {casts}"))
    assert {"NULL::date - NULL::date", " - NULL::bigint", "NULL::jsonb::boolean"} <= listed.keys()
    described = con.execute(f"SELECT {', '.join(listed)}").description
    assert dict(zip(listed, [one.type_code for one in described], strict=True)) == listed


def test_a_repeated_statement_follows_the_path_and_the_catalog(running: Server, con: Any) -> None:
    def check(home: str) -> None:
        for n in range(30):
            con.execute("UPDATE spot SET n = %s WHERE id = %s", [n, 1])
            assert column(con, "SELECT home || n FROM spot WHERE id = %s", 1) == [f"{home}{n}"]
            assert column(con, "SELECT home FROM public.spot WHERE id = 1") == ["public"]

    table = "CREATE TABLE {0}.spot (id int PRIMARY KEY, home text, n int); INSERT INTO {0}.spot VALUES (1, '{0}', 0)"
    con.execute(f"CREATE SCHEMA near; CREATE SCHEMA far; {table.format('public')}; {table.format('far')}")
    check("public")
    con.execute("SET search_path = near, far")
    check("far")
    with con.transaction(force_rollback=True):
        con.execute(table.format("near"))
        check("near")
    check("far")
    with port.connect(running) as other:
        other.execute(table.format("near"))
    check("near")
    con.execute("SET search_path = far")
    check("far")
    con.execute(table.format("pg_temp"))
    check("pg_temp")


@pytest.mark.parametrize(
    "condition",
    [
        "oid = '1259'",
        "oid = 1259.0",
        "oid = 'pg_class'::regclass",
        "oid IN (1259, NULL, 1247)",
        "oid NOT IN (1259, 1247)",
        "relname IN ('pg_class', lower('PG_TYPE'))",
        "relname = 'pg_class'::char(12)",
        "relkind = 'v'",
    ],
)
def test_a_condition_that_chooses_rows_of_the_catalog_loses_none(con: Any, condition: str) -> None:
    chosen = column(con, f"SELECT relname FROM pg_class WHERE {condition}")
    assert chosen and chosen == column(con, f"SELECT relname FROM pg_class WHERE ({condition}) IS TRUE")
