"""The port shares the server's metrics and audit log."""

import psycopg
import pytest

from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres.port import connect, started

pytestmark = pytest.mark.long


def test_statements_are_counted_and_audited():
    with started(*HTTP, "--metrics") as server, connect(server) as con:
        con.execute("CREATE TABLE counted (n int PRIMARY KEY)")
        for n in range(20):
            con.execute("SELECT * FROM counted WHERE n = %s", [n])
        con.execute("DROP TABLE counted")
        with pytest.raises(psycopg.errors.UndefinedTable):
            con.execute("INSERT INTO counted VALUES ('a', 1)")
        metrics = Http(server.http_port, basic()).send("GET", "/metrics").body.decode()
        log = server.logs[0].read_text()
    assert 'kvql_statements_total{kind="select",outcome="ok"} 20.0' in metrics
    assert any("kvql.audit" in line and "counted" in line for line in log.splitlines())
