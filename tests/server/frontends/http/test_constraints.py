"""Statements over HTTP obey the constraints of a table."""

from tests.server.statements.constraints.test_constraints import REFUSED, TABLES


def test_each_statement_is_checked(admin):
    admin.run(";".join(TABLES))
    try:
        for table, statement, code in REFUSED:
            reply = admin.query(statement, namespace=table)
            assert reply.status >= 400
            assert code.encode() in reply.body, statement
    finally:
        admin.run("DROP TABLE players, teams")
