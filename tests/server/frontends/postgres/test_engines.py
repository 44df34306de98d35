"""The port on a store in etcd. ``tests/docs/test_engines_table.py`` takes the same steps on MongoDB."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from tests.cluster.members import EtcdCluster
from tests.cluster.test_takeover import Pair
from tests.server.frontends.postgres import test_json_values
from tests.server.frontends.postgres.port import POSTGRES, connect
from tests.server.frontends.postgres.test_statements import ENDLESS, fails, firsts, load
from tests.servers import wait_until

pytestmark = pytest.mark.long
LOCKING = "SELECT n FROM t FOR UPDATE NOWAIT"


def count_together(one, other):
    def add(con):
        for _ in range(15):
            con.execute("UPDATE t SET n = n + %s WHERE id = %s", [1, 1])
            assert firsts(con, "SELECT n > 0 FROM t WHERE id = %s", 1) == [True]

    one.execute("CREATE TABLE t (id serial PRIMARY KEY, n integer)")
    load(other, "COPY t (n) FROM STDIN", "0\n")
    one.execute("DECLARE feed CURSOR FOR WATCH t")
    with ThreadPoolExecutor() as pool, fails("57014"):
        list(pool.map(add, (one, other)))
        running = pool.submit(other.execute, ENDLESS)
        wait_until(lambda: other.cancel() or running.done())
        running.result()
    assert firsts(one, "SELECT n FROM t") == [30] and len(firsts(one, "FETCH feed")) == 1


def keep_json(one, other):
    test_json_values.fill(one)
    one.execute("UPDATE docs SET note = 'x'")
    assert test_json_values.stored(other) == test_json_values.TEXTS
    with fails("23505"):
        other.execute("INSERT INTO docs VALUES (20, 'null')")


def test_a_server_that_stands_by_forwards_and_takes_over(tmp_path):
    def answers():
        with contextlib.suppress(psycopg.OperationalError), connect(pair.other) as con:
            return firsts(con, LOCKING) == [30]

    with contextlib.ExitStack() as stack:
        stack.callback((etcd := EtcdCluster(tmp_path)).stop)
        stack.callback((pair := Pair(etcd, tmp_path, *POSTGRES)).stop)
        with connect(pair.other) as one, connect(pair.other, sslmode="disable") as other:
            count_together(one, other)
            keep_json(one, other)
        with contextlib.closing(connect(pair.other)) as holder, contextlib.closing(connect(pair.other)) as rival:
            holder.execute(f"BEGIN; {LOCKING}; UPDATE t SET n = 0")
            with fails("55P03"):
                rival.execute(LOCKING)
            pair.leader.kill()
            with pytest.raises(psycopg.OperationalError):
                holder.execute("COMMIT")
        wait_until(answers)
