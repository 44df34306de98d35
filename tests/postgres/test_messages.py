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


def messages(connection: Any) -> dict[str, list[str]]:
    """Return the notices and errors that each mistake causes."""
    for statement in SETUP:
        connection.execute(statement)
    received: list[str] = []
    connection.add_notice_handler(lambda notice: received.append(f"{notice.severity}: {notice.message_primary}"))
    found = {}
    for mistake in MISTAKES:
        for statement in mistake.split("; "):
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
            wanted = messages(theirs)
    with port.started() as server, port.connect(server) as ours:
        found = messages(ours)
    assert all(wanted.values())
    different = [f"{one}\n  KVQL: {found[one]}\n  real: {wanted[one]}" for one in MISTAKES if found[one] != wanted[one]]
    assert not different, "\n".join([f"{len(different)} of {len(MISTAKES)} differ", *different])
