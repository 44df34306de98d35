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
