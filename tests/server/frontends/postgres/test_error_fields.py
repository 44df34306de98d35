"""Libraries find the model of a broken constraint by the schema and the table in the error."""

from __future__ import annotations

import psycopg
import pytest

from tests.server.frontends.postgres import port


@pytest.mark.long
def test_a_violation_names_the_schema_and_the_table_apart() -> None:
    with port.started() as server, port.connect(server) as con:
        con.execute("CREATE SCHEMA app")
        for schema in ("public", "app"):
            con.execute(f"CREATE TABLE {schema}.t (a int UNIQUE)")
            with pytest.raises(psycopg.errors.UniqueViolation) as caught:
                con.execute(f"INSERT INTO {schema}.t VALUES (1), (1)")
            found = caught.value.diag
            assert (found.schema_name, found.table_name, found.constraint_name) == (schema, "t", "t_a_key")


@pytest.mark.parametrize(
    "marked",
    [
        "UPDATE t SET name = 'x' WHERE id = 1 RETURNING id, ^count(*)",
        "DELETE FROM t USING generate_series(1, 2) n WHERE id = n RETURNING ^nope",
        "INSERT INTO t SELECT id + 5, name FROM t RETURNING (SELECT 1), ^nope",
        "INSERT INTO t VALUES (4 + 1, 'x') ON CONFLICT (id) DO UPDATE SET name = 'y' RETURNING ^nope",
        "UPDATE docs SET n = 1, ^key = 'z' RETURNING n",
        # a description numbers these steps differently, so it marks the whole statement
        "^DELETE FROM t WHERE id = 1 OR id = 2 RETURNING (SELECT nope)",
        "^WITH w AS (DELETE FROM t RETURNING nope) SELECT 1, id FROM w",
    ],
)
def test_an_error_in_a_described_write_has_its_position(con, marked):
    con.execute("CREATE NAMESPACE docs")
    with pytest.raises(psycopg.Error) as caught:
        con.execute(marked.replace("^", ""))
    assert caught.value.diag.statement_position == str(marked.index("^") + 1)


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize(
    ("type", "value", "binary"), [("integer", 2**40, False), ("smallint", 40000, True), ("integer[]", [2**40], True)]
)
def test_a_wide_integer_is_reported_with_its_column_and_row(ports, type, value, count, binary):
    ports["kvql"].execute(f"CREATE TABLE t (id integer, n {type})")
    ports["kvql"].execute("INSERT INTO t (id) SELECT generate_series(1, ?)", [count])
    ports["kvql"].executescript(f"PRAGMA rules = kvql_0_10; UPDATE t SET n = {value} WHERE id = {count}")
    with pytest.raises(psycopg.errors.NumericValueOutOfRange, match='out of range in column "n"') as caught:
        ports["postgres"].execute("SELECT * FROM t", binary=binary)
    assert caught.value.diag.column_name == "n"
    assert caught.value.diag.message_detail == f"Failing row contains ({count}, {value})."
    wider = "bigint[]" if type.endswith("[]") else "bigint"
    assert ports["postgres"].execute(f"SELECT n::{wider} FROM t WHERE n IS NOT NULL").fetchall() == [(value,)]


@pytest.mark.parametrize("source", ["t", "(SELECT * FROM v)", "(SELECT n FROM (SELECT * FROM t) s ORDER BY n)"])
def test_copy_names_the_column_of_a_wide_integer(ports, source):
    ports["kvql"].executescript(
        "PRAGMA rules = kvql_0_10; CREATE TABLE t (n int); INSERT INTO t VALUES (3000000000); CREATE VIEW v AS FROM t"
    )
    with (
        pytest.raises(psycopg.errors.NumericValueOutOfRange, match='column "n"'),
        ports["postgres"].cursor().copy(f"COPY {source} TO STDOUT") as copy,
    ):
        list(copy)
