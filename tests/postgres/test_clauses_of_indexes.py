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
