"""One module is enough for a new type: ``versions.py`` is all that this server has beyond the product."""

import random
import struct
import sys
from pathlib import Path

import psycopg
import pytest
from psycopg.adapt import Dumper, Loader
from psycopg.pq import Format
from psycopg.types import TypeInfo

from tests.server.frontends.postgres.port import POSTGRES, connect
from tests.servers import Server

pytestmark = pytest.mark.long
_START = """if True:
    import runpy, sys
    runpy.run_path(sys.argv[1])
    del sys.argv[:2]
    runpy.run_path(sys.argv[0], run_name="__main__")
"""
_RANDOM = random.Random(57)
VERSIONS = sorted({tuple(_RANDOM.choice([0, 2, 9, 10, 11, 100]) for _ in range(3)) for _ in range(150)})
TEXTS = [".".join(map(str, one)) for one in VERSIONS]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    prefix = (sys.executable, "-c", _START, str(Path(__file__).with_name("versions.py")))
    running = Server(tmp_path_factory.mktemp("new_type"), arguments=POSTGRES, prefix=prefix).start()
    with connect(running) as con:
        con.execute("CREATE TABLE plain (v semver, needs semver[])")
        con.execute("CREATE TABLE indexed (id serial PRIMARY KEY, v semver NOT NULL UNIQUE)")
        mixed = [f"v{text}" for text in _RANDOM.sample(TEXTS, len(TEXTS))]
        for table in ("plain", "indexed"):
            con.execute(f"INSERT INTO {table} (v) SELECT unnest(%s::text[])", [mixed])
    yield running
    running.stop()


@pytest.fixture
def con(server):
    with connect(server) as connection:
        yield connection


def column(con, query, *parameters):
    return [row[0] for row in con.execute(query, parameters or None).fetchall()]


def test_a_column_has_one_spelling(con):
    assert column(con, "SELECT v FROM plain WHERE v = 'v9.10'") == [text for text in TEXTS if text == "9.10.0"]
    assert column(con, "SELECT ' v01.2'::semver") == ["1.2.0"]
    with pytest.raises(psycopg.errors.InvalidTextRepresentation, match="for type semver: 'new'"):
        con.execute("INSERT INTO plain (v) VALUES ('new')")
    with pytest.raises(psycopg.errors.UniqueViolation):
        con.execute("INSERT INTO indexed (v) VALUES (%s)", [f"v0{TEXTS[0]}"])


@pytest.mark.parametrize("table", ["plain", "indexed"])
def test_it_has_its_own_order(con, table):
    assert sorted(TEXTS) != TEXTS
    assert column(con, f"SELECT v FROM {table} ORDER BY v") == TEXTS
    assert con.execute(f"SELECT min(v), max(v) FROM {table}").fetchall() == [(TEXTS[0], TEXTS[-1])]
    for at in range(3, len(TEXTS) - 9, 8):  # often enough to be prepared
        low, high = TEXTS[at], TEXTS[at + 9]
        query = f"SELECT v FROM {table} WHERE v BETWEEN %s AND %s ORDER BY v"
        assert column(con, query, low, high) == TEXTS[at : at + 10]
        query = f"SELECT v FROM {table} WHERE v < %s ORDER BY v DESC LIMIT 3"
        assert column(con, query, low) == TEXTS[at - 3 : at][::-1]
        assert column(con, f"SELECT v FROM {table} WHERE v IN (%s, %s) ORDER BY v", high, low) == [low, high]
    assert len(column(con, f"SELECT v FROM {table} WHERE v LIKE '10.%'")) == sum(one[0] == 10 for one in VERSIONS)
    assert column(con, f"SELECT b.v FROM plain a JOIN {table} b USING (v) WHERE a.v = %s", TEXTS[5]) == [TEXTS[5]]
    assert column(con, f"SELECT v FROM {table} WHERE v = (SELECT max(v) FROM plain)") == TEXTS[-1:]


@pytest.mark.parametrize(
    ("rest", "stage"),
    [("WHERE v > '100.11'", "index indexed (v)"), ("ORDER BY v LIMIT 2", "index indexed (v), in order")],
)
def test_an_index_has_that_order(con, rest, stage):
    assert stage in str(con.execute(f"EXPLAIN SELECT v FROM indexed {rest}").fetchall())


def test_kvql_has_it_too(server):
    with server.connect() as own:
        assert own.execute("SELECT v FROM indexed WHERE v >= ? ORDER BY v", [TEXTS[-20]]).fetchall() == [
            (text,) for text in TEXTS[-20:]
        ]


def test_clients_find_it_and_use_its_binary_form(con):
    info = TypeInfo.fetch(con, "semver")
    assert (info.oid, info.array_oid, info.regtype) == (9900, 9901, "semver")
    assert column(con, "SELECT '{1.10, NULL, v2.0}'::semver[]") == ["{1.10.0,NULL,2.0.0}"]

    class Load(Loader):
        format = Format.BINARY

        def load(self, data):
            return struct.unpack("!3H", data)

    class Dump(Dumper):
        format = Format.BINARY
        oid = info.oid

        def dump(self, version):
            return struct.pack("!3H", *version)

    info.register(con)
    con.adapters.register_loader(info.oid, Load)
    con.adapters.register_dumper(tuple, Dump)
    needs = [(1, 10, 0), None, (1, 9, 3)]
    with con.transaction(force_rollback=True):
        query = "INSERT INTO plain VALUES (%b, %b) RETURNING v, needs, needs::text, ROW(v)"
        row = con.execute(query, [(3, 2, 1), needs], binary=True).fetchone()
    assert row == ((3, 2, 1), needs, "{1.10.0,NULL,1.9.3}", ((3, 2, 1),))
