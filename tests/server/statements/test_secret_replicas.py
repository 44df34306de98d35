"""A replica of a secret namespace has the values, and the server logs which keys it has sent."""

from __future__ import annotations

import pytest

import kvql
from tests.servers import PASSWORDS, Server


@pytest.mark.long
def test_a_replica_gets_the_values_and_is_audited(server: Server) -> None:
    with server.connect("vault", "admin") as connection:
        connection.executescript("CREATE NAMESPACE vault WITH (secret = TRUE); PUT db hunter2")
    with kvql.open(f"{server.url}/vault", password=PASSWORDS["admin"], ca=str(server.ca), replica=True) as vault:
        assert vault["db"] == "hunter2"
    log = server.logs[-1].read_text()
    assert any("read_secret" in line and "'db'" in line for line in log.splitlines())
    assert "hunter2" not in log


@pytest.mark.long
def test_a_running_watch_notices_that_its_namespace_has_become_secret(server: Server) -> None:
    with server.connect("latekeys") as writer, server.connect("latekeys") as reader:
        writer.executescript("CREATE NAMESPACE latekeys")
        events = reader.execute("WATCH latekeys WITH INITIAL")
        assert events.fetchone()[0] == "LIVE"
        writer.executescript("ALTER NAMESPACE latekeys SET (secret = TRUE); PUT api hunter2")
        assert "hunter2" in events.fetchone()
    assert any("read_secret" in line and "'api'" in line for line in server.logs[-1].read_text().splitlines())


@pytest.mark.long
def test_the_error_of_a_running_watch_hides_a_new_secret(server: Server) -> None:
    with server.connect("latepins") as writer, server.connect("latepins") as reader:
        writer.executescript("CREATE NAMESPACE latepins")
        events = reader.execute("WATCH latepins WHERE value::integer > 0 WITH INITIAL")
        assert events.fetchone()[0] == "LIVE"
        writer.executescript("ALTER NAMESPACE latepins SET (secret = TRUE); PUT db hunter2")
        with pytest.raises(kvql.DataError, match="hidden") as failure:
            events.fetchone()
    assert "hunter2" not in str(failure.value)
