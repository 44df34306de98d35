"""The catalog as namespaces. ``tests/postgres_clients/test_catalog.py`` compares its rows with PostgreSQL's."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.sql.system_catalog.layouts import LAYOUTS

import kvql
from tests.servers import USERS, Server

SCHEMA = """
CREATE TABLE secret_keepers (secret_id serial PRIMARY KEY, secret_name varchar(9) UNIQUE DEFAULT 'secret');
CREATE TABLE pets (id int PRIMARY KEY, keeper int REFERENCES secret_keepers,
    "Age" numeric(4, 1) CHECK (abs("Age") > 0));
CREATE VIEW secret_pets AS SELECT id FROM pets;
CREATE INDEX old ON pets ("Age" DESC) WHERE keeper > 1;
CREATE SEQUENCE secret_numbers;
INSERT INTO pets (id) VALUES (1);
"""


def column(con: Any, query: str) -> list[Any]:
    return [row[0] for row in con.execute(query)]


def secrets(con: Any) -> list[Any]:
    rows = [(table, *row) for table in LAYOUTS for row in con.execute(f"SELECT * FROM {table}")]
    return [row for row in rows if "secret" in repr(row)]


@pytest.fixture(scope="module")
def con() -> Iterator[Any]:
    with kvql.connect(":memory:", autocommit=True) as made:
        made.executescript(SCHEMA)
        yield made


@pytest.mark.long
def test_users_see_only_what_they_may_read(server: Server) -> None:
    name = str(USERS[1]["username"])
    with server.connect() as admin, server.connect(user=name) as user:
        admin.executescript(
            f"{SCHEMA} CREATE ROLE secret_role; GRANT READ ON NAMESPACE pets WHERE key LIKE 'x%' TO {name}"
        )
        assert secrets(admin)
        assert secrets(user) == []
        assert column(user, "SELECT table_name FROM information_schema.tables") == ["pets"]
        assert user.execute("SELECT rolname, rolsuper FROM pg_roles WHERE oid <> 6171").fetchall() == [
            (name, False),
            ("admin", None),
        ]
        (oid,) = column(admin, "SELECT oid FROM pg_class WHERE relname = 'secret_pets'")
        query = f"""SELECT pg_get_viewdef({oid}), to_regclass('secret_pets'), pg_table_size('pets'),
                    has_table_privilege('pets', 'insert'), has_table_privilege('pets', 'select')"""
        assert all(admin.execute(query).fetchone())
        assert user.execute(query).fetchall() == [(None, None, None, False, True)]
        assert admin.execute("SELECT last_value, is_called FROM secret_numbers").fetchall() == [(1, False)]
        with pytest.raises(kvql.ProgrammingError, match="does not exist"):
            user.execute("SELECT * FROM secret_numbers")


def test_a_transaction_sees_its_changes_and_gets_no_conflict(tmp_path: Path) -> None:
    names = "SELECT name FROM sqlite_master ORDER BY 1"
    with kvql.connect(tmp_path) as one, kvql.connect(tmp_path, autocommit=True) as other:
        one.execute("CREATE TABLE a (n int)")
        assert [column(other, names) for _ in range(20)] == [[]] * 20  # often enough to be prepared
        other.execute("CREATE TABLE b (n int)")
        assert column(one, names) == ["a"]
        one.commit()
        assert column(other, names) == ["a", "b"]


def test_an_oid_survives_a_restart_and_a_new_name(tmp_path: Path) -> None:
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE a (n int)")
        (oid,) = column(con, "SELECT 'a'::regclass::oid")
        con.executescript("ALTER TABLE a RENAME TO b; CREATE TABLE a (n int)")
    with kvql.connect(tmp_path) as con:
        assert column(con, f"SELECT relname FROM pg_class WHERE oid = {oid}") == ["b"]


def test_sqlite_master_has_the_constraints_that_show_create_table_adds_later() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("CREATE TABLE a (id int PRIMARY KEY); ALTER TABLE a ADD CHECK (id > 0) NOT VALID")
        [text] = column(con, "SELECT sql FROM sqlite_master")
        assert "PRIMARY KEY (id)" in text and "CHECK" in text
        con.executescript(f"DROP TABLE a; {text}")


def test_sqlite_master_has_statements_that_create_the_tables(con: Any) -> None:
    query = "SELECT sql FROM sqlite_master"
    with kvql.connect(":memory:", autocommit=True) as other:
        other.executescript(";".join(column(con, query)))
        assert len(column(con, query)) == 4 and column(other, query) == column(con, query)


@pytest.mark.parametrize(
    ("statement", "code"),
    [
        ("SELECT 'absent'::regclass", "42P01"),
        ("SELECT ''::regtype", "42704"),
        ("SELECT pg_get_serial_sequence('pets', 'absent')", "42703"),
        ("SELECT has_table_privilege('pets', 'feed')", "22023"),
        ("SELECT set_config('TimeZone', 'Asia/Tokyo', false)", "0A000"),
        ("SELECT * FROM HISTORY OF pg_class", "0A000"),
        ("SELECT * FROM information_schema.absent", "3F000"),
        ("DELETE FROM pg_class", "42501"),
        ("CREATE TABLE pg_class (n int)", "42939"),
    ],
)
def test_mistakes_get_clear_errors(con: Any, statement: str, code: str) -> None:
    with pytest.raises(kvql.Error) as caught:
        con.execute(statement).fetchall()
    assert caught.value.sqlstate == code, caught.value


@pytest.mark.parametrize(
    ("item", "name", "value"),
    [
        ("'1'::int array", "array", 1),
        ("2 BETWEEN 1 AND '3'::numeric(2, 1) Array", "Array", True),
        ("(SELECT 1 + '1'::int array) AS n", "n", 2),
        ("cardinality('{1}'::int array) AS n", "n", 1),
        ("""'{"A": 1}'::"jsonb".A AS n""", "n", 1),
        ("'x'::text.a AS n", "n", None),
        ("'1'::pg_catalog. int4 AS n", "n", 1),
    ],
)
def test_a_label_or_a_field_can_follow_a_cast(con: Any, item: str, name: str, value: Any) -> None:
    cursor = con.execute(f"SELECT {item}")
    assert (cursor.description[0][0], cursor.fetchone()[0]) == (name, value)


def test_only_the_names_that_were_always_reserved_are_refused() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("CREATE TABLE pg_stats AS SELECT 7 AS n; CREATE VIEW pg_config AS SELECT n FROM pg_stats")
        assert column(con, "SELECT n FROM pg_config") == [7]
        assert "everybody" not in repr(con.execute("CHECK ACCESS SELECT * FROM pg_stats").fetchall())


def test_the_catalog_describes_what_a_view_needs() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript("""
            CREATE TABLE a (id serial PRIMARY KEY, x int, y int); CREATE TABLE b (id int, x int, z int);
            CREATE TABLE c (n int);
            CREATE VIEW v AS SELECT o.x FROM a o JOIN b USING (id) WHERE z IN (SELECT * FROM c);
            ALTER TABLE c ADD later int""")
        used = column(con, "SELECT table_name || '.' || column_name FROM information_schema.view_column_usage")
        assert used == ["a.id", "a.x", "b.id", "b.z", "c.n"]
        both = "pg_describe_object(classid, objid, objsubid), pg_describe_object(refclassid, refobjid, refobjsubid)"
        assert set(map(tuple, con.execute(f"SELECT {both} FROM pg_depend"))) >= {
            ("sequence a_id_seq", "column id of table a"),
            ("default value for column id of table a", "sequence a_id_seq"),
            ("rule _RETURN on view v", "table b"),
        }


@pytest.mark.parametrize(
    "call",
    [
        "has_function_privilege('nope()', 'execute')",
        "has_table_privilege('pets', 'nope()')",
        "has_type_privilege('integer', 'nope()')",
        "pg_get_serial_sequence('pets', 'nope()')",
        "pg_size_bytes('nope()')",
        "parse_ident('nope()')",
    ],
)
def test_an_error_quotes_the_input_once(con: Any, call: str) -> None:
    with pytest.raises(kvql.Error, match=r' "nope\(\)"'):
        con.execute(f"SELECT {call}")


def test_the_hint_for_put_names_a_statement_that_can_read_the_catalog() -> None:
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (n int)")
        with pytest.raises(kvql.NotSupportedError, match="instead of PUT, use INSERT VALUES"):
            con.execute("PUT z (pg_table_size('t'))")
        assert con.execute("INSERT VALUES ('z', (SELECT pg_table_size('t')))").rowcount == 1


def test_create_namespace_in_a_schema_names_the_rule():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE SCHEMA s")
        with pytest.raises(kvql.Error, match=r"cannot create namespace s\.n in a schema") as caught:
            con.execute("CREATE NAMESPACE s.n")
    assert caught.value.sqlstate == "3F000"


def test_a_database_has_the_same_privileges_by_oid(con: Any) -> None:
    query = "SELECT has_database_privilege(oid, 'CREATE'), has_database_privilege(datname, 'CREATE') FROM pg_database"
    assert con.execute(query).fetchall() == [(True, True)]


@pytest.mark.long
def test_usage_of_a_sequence_is_the_right_to_call_nextval(server: Server) -> None:
    name = str(USERS[1]["username"])
    query = "SELECT has_sequence_privilege('t_id_seq', p) FROM unnest(ARRAY['SELECT', 'USAGE', 'UPDATE']) p"
    with server.connect() as admin, server.connect(user=name) as user:
        admin.execute("CREATE TABLE t (id serial PRIMARY KEY)")
        for grant in ("READ ON NAMESPACE t", "WRITE ON NAMESPACE t WHERE key LIKE 'x%'"):
            admin.execute(f"GRANT {grant} TO {name}")
            assert column(user, query) == [True, False, False]
            with pytest.raises(kvql.Error, match="permission denied"):
                user.execute("SELECT nextval('t_id_seq')")
        admin.execute(f"GRANT WRITE ON NAMESPACE t TO {name}")
        assert column(user, query) == column(admin, query) == [True, True, True]
        assert column(user, "SELECT nextval('t_id_seq')") == [1]
