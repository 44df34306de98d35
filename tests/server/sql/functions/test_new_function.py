"""One module is enough for a new function: ``initials.py`` is all that this server has beyond the product."""

import sys
from pathlib import Path

import psycopg
import pytest

from tests.server.frontends.postgres.port import POSTGRES, connect
from tests.servers import Server

pytestmark = pytest.mark.long
_START = """if True:
    import runpy, sys
    runpy.run_path(sys.argv[1])
    del sys.argv[:2]
    runpy.run_path(sys.argv[0], run_name="__main__")
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    prefix = (sys.executable, "-c", _START, str(Path(__file__).with_name("initials.py")))
    running = Server(tmp_path_factory.mktemp("new_function"), arguments=POSTGRES, prefix=prefix).start()
    with connect(running) as con:
        con.execute("CREATE TABLE people (id int PRIMARY KEY, name text)")
        con.execute(
            "INSERT INTO people SELECT n, chr(97 + n % 26) || ' ' || chr(97 + n / 26) FROM generate_series(0, 400) n"
        )
        con.execute("CREATE UNIQUE INDEX by_initials ON people (initials(name))")
    yield running
    running.stop()


@pytest.fixture
def con(server):
    with connect(server) as connection:
        yield connection


@pytest.mark.parametrize("name", ["initials", "monogram"])
def test_an_index_has_it_under_each_name(con, name):
    query = f"SELECT id FROM people WHERE {name}(name) = 'CB'"
    assert con.execute(query).fetchall() == [(28,)]
    assert "index people" in str(con.execute(f"EXPLAIN {query}").fetchall())


def test_a_unique_index_compares_its_results(con):
    with pytest.raises(psycopg.errors.UniqueViolation):
        con.execute("INSERT INTO people VALUES (1000, 'Carl Berg')")


def test_its_parameters_and_its_result_have_types(con):
    assert con.pgconn.prepare(b"one", b"SELECT monogram($1, $2)").error_message == b""
    described = con.pgconn.describe_prepared(b"one")
    assert [described.param_type(0), described.param_type(1), described.ftype(0)] == [25, 23, 25]
    assert con.execute("SELECT initials(%s, %s), initials(NULL)", ["ann b lee", "2"]).fetchall() == [("AB", None)]


def test_the_catalog_and_the_errors_describe_it(con):
    query = """SELECT provolatile, pronargdefaults, pg_get_function_arguments(oid), pg_get_function_result(oid)
        FROM pg_proc WHERE oid = 'monogram'::regproc"""
    assert con.execute(query).fetchall() == [("i", 1, "text, integer", "text")]
    with pytest.raises(psycopg.errors.UndefinedFunction, match="initials takes 1 to 2 arguments, not 3"):
        con.execute("SELECT initials('a', 1, 2)")
    with pytest.raises(psycopg.errors.UndefinedFunction, match="did you mean initials"):
        con.execute("SELECT initails('a')")
