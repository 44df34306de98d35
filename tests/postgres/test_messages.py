"""Ordinary mistakes get the same messages on the PostgreSQL port as in a real PostgreSQL. Libraries search for them.

``mistakes.sql`` has the setup, an empty line, and then one mistake per line.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import psycopg
import pytest

from tests import needs
from tests.postgres import cluster
from tests.server.frontends.postgres import port

pytestmark = pytest.mark.long
SETUP, MISTAKES = [part.splitlines() for part in Path(__file__).with_name("mistakes.sql").read_text().split("\n\n")]
KVQL_SPELLINGS = {
    "GRANT SELECT ON TABLE nope TO ann": "GRANT READ ON NAMESPACE nope TO ann",
    "GRANT SELECT ON TABLE c TO nope": "GRANT READ ON NAMESPACE c TO nope",
}
"""KVQL has its own syntax for privileges on a table."""
RELEASED_CODES = {"ALTER INDEX nope RENAME TO other": "42704"}
"""These codes differ from PostgreSQL's, but existing programs may depend on them."""


def messages(connection: Any, spellings: dict[str, str]) -> dict[str, list[str]]:
    """Return the notices and errors that each mistake causes."""
    for statement in SETUP:
        connection.execute(statement)
    received: list[str] = []
    connection.add_notice_handler(lambda notice: received.append(f"{notice.severity}: {notice.message_primary}"))
    found = {}
    for mistake in MISTAKES:
        for statement in spellings.get(mistake, mistake).split("; "):
            try:
                connection.execute(statement)
            except psycopg.Error as error:
                received.append(f"{error.sqlstate}: {error.diag.message_primary}")
        connection.rollback()
        found[mistake] = received.copy()
        received.clear()
    return found


def test_common_mistakes_have_the_wording_of_postgresql() -> None:
    with cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)) as peer:
        folder = peer.run("SHOW unix_socket_directories").strip()
        with psycopg.connect(host=folder, port=5432, user="postgres", dbname="postgres", autocommit=True) as theirs:
            wanted = messages(theirs, {})
    with port.started() as server, port.connect(server) as ours:
        found = messages(ours, KVQL_SPELLINGS)
    assert all(wanted.values())
    for mistake, code in RELEASED_CODES.items():
        wanted[mistake] = [f"{code}: {line.partition(': ')[2]}" for line in wanted[mistake]]
    different = [f"{one}\n  KVQL: {found[one]}\n  real: {wanted[one]}" for one in MISTAKES if found[one] != wanted[one]]
    assert not different, "\n".join([f"{len(different)} of {len(MISTAKES)} differ", *different])
