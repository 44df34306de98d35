"""Drivers of several languages. Each test sends what only that driver does."""

import io
import subprocess
from datetime import UTC, date, datetime
from decimal import Decimal
from importlib import import_module
from pathlib import Path

import pytest

from tests import needs
from tests.server.frontends.postgres.port import connect, environment, options
from tests.servers import WAIT_S

pytestmark = pytest.mark.long
WHEN = datetime(2024, 2, 29, 1, 2, 3, 250_000, UTC)
ROWS = [(1, "né", Decimal("2.50"), True, WHEN), (2, None, None, None, None)]


def library(name):
    try:
        return import_module(name)
    except ImportError:
        needs.missing(f"{name} is not installed; see tests/postgres_clients/requirements.txt")


@pytest.fixture
def given(port):
    """Return the options of a connection. The table ``items`` has ``ROWS``."""
    with connect(port) as con:
        con.execute("DROP TABLE IF EXISTS items")
        con.execute(
            "CREATE TABLE items (id serial PRIMARY KEY, name text, price numeric(8,2), sold bool, at timestamptz)"
        )
        con.cursor().executemany("INSERT INTO items VALUES (DEFAULT, %s, %s, %s, %s)", [row[1:] for row in ROWS])
    return options(port)


def url(given):
    return "postgresql://{user}:{password}@{host}:{port}/{dbname}?sslmode=require".format(**given)


@pytest.mark.parametrize(
    ("program", "probe", "script", "packages"),
    [
        ("node", ("-e", "require('pg-cursor')"), "node.cjs", "nodejs; npm ci --prefix tests/postgres_clients"),
        ("php", ("--ri", "pdo_pgsql"), "pdo.php", "php-cli and php-pgsql"),
        ("ruby", ("-e", "require 'pg'"), "ruby.rb", "ruby and ruby-pg"),
    ],
)
def test_script(given, program, probe, script, packages):
    path = needs.program(program, f"install {packages}")
    if subprocess.run([path, *probe], cwd=Path(__file__).parent, capture_output=True, check=False).returncode:
        needs.missing(f"the driver for {program} is not installed; install {packages}")
    command = [path, Path(__file__).parent / "scripts" / script]
    done = subprocess.run(command, env=environment(given), capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (done.returncode, done.stdout) == (0, "ok\n"), done.stdout + done.stderr


def test_psycopg2(given):
    con = library("psycopg2").connect(**given)
    cursor, values = con.cursor(), ("a'\\", b"\0", WHEN, date(2020, 1, 2), WHEN - WHEN.replace(day=1), [1, 2], -1)
    cursor.execute("SELECT %s, %s, %s, %s, %s, %s, %s", values)
    assert tuple(bytes(one) if isinstance(one, memoryview) else one for one in cursor.fetchone()) == values
    cursor.copy_from(io.StringIO("3|x\n4|-\n"), "items", sep="|", null="-", columns=("id", "name"))
    cursor.copy_to(out := io.StringIO(), "items", columns=("id", "name"))
    assert sorted(out.getvalue().splitlines()) == ["1\tné", "2\t\\N", "3\tx", "4\t\\N"]
    con.rollback()
    con.set_session(isolation_level="REPEATABLE READ", readonly=True, deferrable=False)
    with con.cursor("named") as named:
        named.itersize = 1
        named.execute("SELECT * FROM items ORDER BY id")
        assert list(named) == ROWS
    con.reset()
    con.close()


async def test_asyncpg(given):
    async with library("asyncpg").create_pool(url(given), min_size=1, max_size=1) as pool:
        assert list(map(tuple, await pool.fetch("SELECT * FROM items WHERE id = ANY($1) ORDER BY 1", [1, 2]))) == ROWS
        assert len(await pool.fetchrow("SELECT * FROM items")) == 5
        await pool.execute("ALTER TABLE items ADD COLUMN note text")
        assert len(await pool.fetchrow("SELECT * FROM items")) == 6
        await pool.execute("UPSERT $1 $2", "k", "v")
        assert tuple(await pool.fetchrow("GET $1", "k")) == ("k", "v")


def test_connectorx(given):
    read = library("connectorx").read_sql
    for more in ({}, {"partition_on": "id", "partition_num": 2}, {"protocol": "cursor"}):
        table = read(url(given), "SELECT * FROM items", return_type="arrow", **more)
        assert sorted(tuple(row.values()) for row in table.to_pylist()) == ROWS


def test_adbc(given):
    columns = {"n": range(30_000), "word": ["é", None] * 15_000, "at": [WHEN] * 30_000, "x": [0.5] * 30_000}
    table = library("pyarrow").table(columns)
    with library("adbc_driver_postgresql.dbapi").connect(url(given)) as con, con.cursor() as cursor:
        assert cursor.adbc_ingest("loaded", table, mode="replace") == 30_000
        con.commit()
        cursor.execute("SELECT * FROM loaded ORDER BY n")
        assert cursor.fetch_arrow_table() == table
        cursor.execute("SELECT name FROM items WHERE id = $1", (1,))
        assert cursor.fetchall() == [("né",)]
        assert con.adbc_get_table_schema("loaded") == table.schema
        assert "items_pkey" in str(con.adbc_get_objects(table_name_filter="items").read_all().to_pylist())
