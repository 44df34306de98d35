"""A server saves a new index before CREATE INDEX returns. ``test_concurrent_index`` covers embedded stores."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvql
from tests.server.frontends.local.test_concurrent_index import PLAIN, UNIQUE, check_files, check_queries, fill
from tests.servers import Server


@pytest.mark.guarantee("durability")
@pytest.mark.long
def test_a_server_that_is_killed_after_create_index_has_saved_it(tmp_path):
    server = Server(tmp_path).start()
    is_writing = threading.Event()
    should_stop = threading.Event()

    def write():
        rng = random.Random(0)
        with server.connect("main") as other:
            while not should_stop.is_set():
                other.execute("UPDATE main SET n = (n + 1) % 100 WHERE key LIKE ?", [f"k{rng.randrange(30):02}%"])
                is_writing.set()

    try:
        with server.connect("main") as con, ThreadPoolExecutor(1) as pool:
            fill(con)
            writer = pool.submit(write)
            try:
                assert is_writing.wait(60)
                con.execute(PLAIN)
                with pytest.raises(kvql.IntegrityError):
                    con.execute("CREATE UNIQUE INDEX ON main (n)")
                con.execute(UNIQUE)
            finally:
                should_stop.set()
            writer.result()
            check_queries(con, "n")
    finally:
        server.kill()
    with kvql.connect(server.data, autocommit=True, read_only=True) as con:
        check_queries(con, "n")
        check_queries(con, "email")
        check_files(con, server.data, saved=2)
