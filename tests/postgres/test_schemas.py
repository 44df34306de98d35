"""Scripts with schemas, enums and temporary tables have the same outcomes in KVQL and in a real PostgreSQL."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests import needs
from tests.postgres import cluster
from tests.repetitions import enough
from tests.server.frontends.postgres import port

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def real() -> Iterator[cluster.Cluster]:
    with cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as running:
        yield running


def new_database(real: cluster.Cluster, name: str) -> Any:
    real.run(f'CREATE DATABASE "{name}"')
    folder = real.run("SHOW unix_socket_directories").strip()
    return psycopg.connect(host=folder, user="postgres", dbname=name, autocommit=True)


def statements(name: str, end: str = "\0") -> list[str]:
    lines = Path(__file__).with_name(f"{name}.sql").read_text().partition(end)[0].splitlines()
    return [line for line in lines if not line.startswith("--")]


def outcome(connection: Any, statement: str) -> tuple[object, str]:
    """Return what must be equal, and the message of an error."""
    try:
        cursor = connection.execute(statement)
    except psycopg.Error as e:
        return e.sqlstate, str(e)
    if cursor.description is None:
        return cursor.statusmessage, ""
    return ([(one.name, one.type_code >= 16384) for one in cursor.description], cursor.fetchall()), ""


@pytest.mark.parametrize("isolation", enough(["serializable"], soak=["serializable", "postgres"]))
@pytest.mark.parametrize("name", ["enums", "schemas", "temporary", "applications"])
def test_a_script_has_the_same_outcomes(real: cluster.Cluster, name: str, isolation: str) -> None:
    different = []
    with (
        port.started("--isolation", isolation) as server,
        port.connect(server) as own,
        new_database(real, name + isolation) as other,
    ):
        for statement in statements(name):
            found = outcome(own, statement)
            wanted = outcome(other, statement)
            if found[0] != wanted[0]:
                different.append(f"{statement}\n  KVQL: {found}\n  real: {wanted}")
        assert not different, "\n".join(different)


@pytest.mark.parametrize("name", ["enums", "schemas"])
def test_a_dump_of_kvql_gives_postgresql_the_same_database(real: cluster.Cluster, name: str) -> None:
    def dumped(database: str) -> list[str]:
        text = real.call("pg_dump", "-O", "-h", other.info.host, "-U", "postgres", database)
        return sorted(line for line in text.splitlines() if "restrict " not in line and "setval" not in line)

    with port.started() as server, port.connect(server) as own, new_database(real, f"{name}_own") as other:
        for statement in statements(name, "-- the catalog"):
            outcome(own, statement)
            outcome(other, statement)
        command = [f"{cluster.programs()}/pg_dump", "-O"]
        dump = subprocess.check_output(command, env=port.environment(port.options(server)), text=True)
        real.run(f"CREATE DATABASE {name}_loaded;\n\\c {name}_loaded\n{dump}")
        assert dumped(f"{name}_loaded") == dumped(f"{name}_own")


def test_the_catalog_has_all_tables_and_columns_of_postgresql_15(real: cluster.Cluster) -> None:
    query = """SELECT relname, attnum, attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
               WHERE relkind IN ('r', 'v') AND attnum > 0 AND relname !~ '^_'"""
    with port.started() as server, port.connect(server) as own, new_database(real, "whole") as other:
        if other.info.server_version // 10_000 != 15:
            pytest.skip("other versions of PostgreSQL have other columns")
        assert set(own.execute(query)) == set(other.execute(query))
        for (name,) in own.execute("SELECT oid::regclass::text FROM pg_class").fetchall():
            assert own.execute(f"SELECT * FROM {name}").description
