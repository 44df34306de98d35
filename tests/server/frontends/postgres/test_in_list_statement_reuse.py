"""A query is described once for all widths of the integers in its lists."""

from __future__ import annotations

from contextlib import closing

import pytest
from kvql_server.frontends.postgres import prepared

from tests.twin.roads import doors

INT2, INT4 = 21, 23


@pytest.mark.long
def test_other_widths_need_no_description(monkeypatch):
    described = []
    describe = prepared.describe
    monkeypatch.setattr(prepared, "describe", lambda *given: described.append(1) or describe(*given))
    with closing(doors.Port(None, "default")) as door:
        connection = door._port.pgconn
        connection.exec_(b"CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (70000)")
        for wide in range(4):
            oids = [INT4 if at == wide else INT2 for at in range(4)]
            values = [b"70000" if at == wide else b"1" for at in range(4)]
            connection.prepare(b"", b"SELECT count(*) FROM t WHERE id IN ($1, $2, $3, $4)", oids)
            assert connection.exec_prepared(b"", values).get_value(0, 0) == b"2"
            assert b"out of range" in connection.exec_prepared(b"", [b"70000"] * 4).error_message
    assert len(described) == 1
