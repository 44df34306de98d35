"""Statements over HTTP obey the constraints of a table."""

import pytest

from tests.server.executor.test_change_counts import FIRMS
from tests.server.statements.constraints.test_constraints import REFUSED, TABLES


@pytest.mark.long
def test_each_statement_is_checked(admin):
    admin.run(";".join(TABLES))
    try:
        for table, statement, code in REFUSED:
            reply = admin.query(statement, namespace=table)
            assert reply.status >= 400
            assert code.encode() in reply.body, statement
    finally:
        admin.run("DROP TABLE players, teams")


def test_changes_are_counted_on_request(client):
    client.run(FIRMS)
    try:
        assert "changes" not in client.run("DELETE FROM bills WHERE id = 1")
        result = client.run("DELETE FROM bills WHERE id = 2", changes=True)
        counts = {"inserted": 0, "updated": 0, "deleted": 1, "upserted": 0}
        assert result["changes"] == [{"table": "bills", **counts}, {"table": "lines", **counts}]
        assert result["row_count"] == 1
    finally:
        client.run("DROP TABLE firms, bills, lines, notes")
