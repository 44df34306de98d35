"""PURGE FROM on the PostgreSQL port."""

import psycopg
import pytest

pytestmark = pytest.mark.long


@pytest.mark.parametrize("prepare", [False, True])
def test_a_row_is_erased_by_a_parameter(con, prepare):
    con.execute("UPDATE t SET name = 'c' WHERE id < 3")
    assert con.execute("PURGE FROM t WHERE id = %s", [1], prepare=prepare).statusmessage == "PURGE 1"
    assert con.execute("SELECT DISTINCT id FROM HISTORY OF t ORDER BY id").fetchall() == [(2,), (3,)]


def test_a_transaction_block_refuses_it(con):
    with pytest.raises(psycopg.errors.ActiveSqlTransaction), con.transaction():
        con.execute("PURGE FROM t WHERE id = 1")
    assert con.execute("SELECT count(*) FROM t").fetchone() == (3,)
