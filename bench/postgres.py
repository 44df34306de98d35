"""ROW=postgres: compare the PostgreSQL port with PostgreSQL, through pgbench and psycopg."""

from __future__ import annotations

import contextlib
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

import psycopg

from bench.measure import Figure, compare, seconds
from tests.postgres import cluster
from tests.server.frontends.postgres import port

METHOD: Final = "against PostgreSQL; both over TLS and durable; a table of 100,000 rows with four columns."
ROUNDS, ROWS, SECONDS = 3, 100_000, 2
TABLE: Final = f"""CREATE TABLE accounts (id integer PRIMARY KEY, name text, balance bigint, price numeric(8,2));
INSERT INTO accounts SELECT n, 'name ' || n, 0, n / 100.0 FROM generate_series(1, {ROWS}) AS s (n)"""
SELECT: Final = "SELECT balance FROM accounts WHERE id = :id"
UPDATE: Final = "UPDATE accounts SET balance = balance + 1 WHERE id = :id"
Options = dict[str, Any]


def measure() -> list[Figure]:
    if (programs := cluster.programs()) is None:
        raise SystemExit(cluster.HOW_TO_INSTALL)
    works: list[tuple[str, str, Callable[[Options], float]]] = [
        (f"{ROWS:,} rows to psycopg", "ms", _fetch_ms),
        ("pgbench, SELECT by primary key, 1 client", "/s", partial(_rate, programs, SELECT, 1)),
        ("pgbench, SELECT by primary key, 8 clients", "/s", partial(_rate, programs, SELECT, 8)),
        ("pgbench, UPDATE by primary key, 8 clients", "/s", partial(_rate, programs, UPDATE, 8)),
    ]
    with port.started() as server, started(programs, port.options(server)) as peer:
        both, figures = {"kvql": port.options(server), "PostgreSQL": peer}, []
        for options in both.values():
            with psycopg.connect(**options) as connection:
                connection.execute(TABLE)
        for name, unit, work in works:
            rounds = [{way: work(options) for way, options in both.items()} for _ in range(ROUNDS)]
            figures.append(compare(name, unit, rounds, more_is_better=unit == "/s"))
    return figures


@contextlib.contextmanager
def started(programs: Path, ours: Options) -> Iterator[Options]:
    """Run a PostgreSQL with its default settings, and the certificate and password of our server."""
    with tempfile.TemporaryDirectory() as name:
        peer, data = cluster.Cluster(programs, Path(name)), Path(name, "data")
        Path(name, "password").write_text(ours["password"])
        peer.call("initdb", "--no-sync", "-A", "scram-sha-256", "--pwfile=password", "-U", ours["user"], "-EUTF8", data)
        for source, target in (("server.pem", "server.crt"), ("server.key", "server.key")):
            shutil.chown(shutil.copy(Path(ours["sslrootcert"]).with_name(source), data / target), data.stat().st_uid)
        with socket.create_server(("127.0.0.1", 0)) as probe:
            number = probe.getsockname()[1]
        peer.call("pg_ctl", "-D", data, "-l", data / "log", "-o", f"-l -p {number} -k {name}", "start")
        try:
            yield ours | {"port": str(number), "dbname": "postgres"}
        finally:
            peer.call("pg_ctl", "-D", data, "-m", "immediate", "stop")


def _rate(programs: Path, statement: str, clients: int, options: Options) -> float:
    command = [str(programs / "pgbench"), "-n", "-Mprepared", f"-c{clients}", f"-T{SECONDS}", "-f-"]
    script = f"\\set id random(1, {ROWS})\n{statement};\n"
    output = subprocess.check_output(command, input=script, env=port.environment(options), text=True)
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def _fetch_ms(options: Options) -> float:
    with psycopg.connect(**options, autocommit=True) as connection:
        return 1e3 * seconds(lambda: connection.execute("SELECT * FROM accounts").fetchall())
