"""The catalog and pg_dump report the clauses of ``clauses_of_indexes.sql`` as PostgreSQL does."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests import needs
from tests.postgres import cluster
from tests.server.frontends.postgres import port

pytestmark = pytest.mark.long
SETUP, CHANGES, QUERIES = [
    part.splitlines() for part in Path(__file__).with_name("clauses_of_indexes.sql").read_text().split("\n\n")
]


def differences(ours: Any, theirs: Any) -> list[str]:
    found = []
    for query in QUERIES:
        own, right = [connection.execute(query).fetchall() for connection in (ours, theirs)]
        assert right
        found += [f"wrong: {row}" for row in own if row not in right]
        found += [f"missing: {row}" for row in right if row not in own]
    return found


def test_the_catalog_and_a_dump_have_all_clauses() -> None:
    programs = cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)
    with cluster.started(programs) as peer, port.started() as server, port.connect(server) as ours:
        place: dict[str, Any] = {"host": peer.run("SHOW unix_socket_directories").strip(), "port": 5432}
        with psycopg.connect(**place, user="postgres", dbname="postgres", autocommit=True) as theirs:
            for statements in (SETUP, *[[one] for one in CHANGES]):
                for connection in (ours, theirs):
                    connection.execute(";".join(statements))
                assert not differences(ours, theirs), "\n".join([statements[-1], *differences(ours, theirs)])
            environment = port.environment(port.options(server))
            dump = subprocess.check_output([programs / "pg_dump", "--no-owner"], env=environment, text=True)
            peer.run(f"DROP TABLE t, u, v, alike; DROP TYPE mood; {dump}")
            assert not differences(ours, theirs)


def test_a_dump_loads_if_two_tables_have_one_index_name() -> None:
    programs = cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)
    names = "SELECT indexname FROM pg_indexes WHERE schemaname = 'public' ORDER BY 1"
    with cluster.started(programs) as peer, port.started() as server, port.connect(server) as ours:
        with server.connect() as native:
            for table in ("a", "b"):
                native.execute(f"CREATE TABLE {table} (id int CONSTRAINT pk PRIMARY KEY, n int)")
                native.execute(f"CREATE INDEX by_n ON {table} (n)")
            native.execute("CREATE INDEX b_pk ON b (n, id)")
            native.execute("CREATE INDEX a ON b (id, n)")
        environment = port.environment(port.options(server))
        peer.run(subprocess.check_output([programs / "pg_dump", "--no-owner"], env=environment, text=True))
        assert peer.run(names).split() == ["b_a", "b_by_n", "b_pk", "b_pk1", "by_n", "pk"]
        assert [name for (name,) in ours.execute(names)] == ["a", "b_pk", "by_n", "by_n", "pk", "pk"]
