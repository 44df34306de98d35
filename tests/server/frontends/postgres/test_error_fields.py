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
