"""ROW=contention: compare the CPU time of transactions that have no retry loop, on a server and in a folder.
ROW=crowd: compare it for many clients and for few."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

import psycopg

import kvql
from bench import postgres
from bench.measure import Figure, compare, cpu_us
from bench.postgres import Options
from tests.postgres import cluster
from tests.server.frontends.postgres import port

METHOD: Final = (
    "CPU time of the server for each commit, with `--isolation postgres`; both durable, over TLS, at scale 1, without "
    "`--max-tries`. The benchmark stops if a transaction fails. The shop's order has seven statements and two "
    "generated ids, and is warm; sqlite3 has WAL, `synchronous = FULL` and foreign keys."
)
CROWD: Final = 300
CROWD_METHOD: Final = (
    "CPU time of the server for each commit of pgbench at scale 1, without the logins; durable, over TLS, with "
    "`--isolation postgres`. All but one of the clients wait for a lock. The peer is the same server."
)
ROUNDS, COMMITS, ORDERS = 3, 640, 300
SHOP: Final = (
    "CREATE TABLE users (id {id} PRIMARY KEY, email text UNIQUE)",
    "CREATE TABLE goods (id {id} PRIMARY KEY, sku text UNIQUE, stock integer NOT NULL)",
    "CREATE TABLE orders (id {id} PRIMARY KEY, buyer integer REFERENCES users (id), total integer)",
    "CREATE TABLE items (id {id} PRIMARY KEY, sale integer REFERENCES orders (id), good integer REFERENCES goods (id))",
    "CREATE INDEX items_sale ON items (sale)",
)


def measure() -> list[Figure]:
    return [*_on_servers(), _in_folders()]


def _stat(process: int | str) -> list[str]:
    return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()


def _cpu_s(process: int) -> float:
    """Return the CPU time of a process and its children, also of those that have ended."""
    while True:
        children = Path(f"/proc/{process}/task/{process}/children").read_text().split()
        try:
            ticks = sum(int(one) for each in (str(process), *children) for one in _stat(each)[11:15])
        except OSError:  # a child has just ended
            continue
        return ticks / os.sysconf("SC_CLK_TCK")


def _pgbench_s(programs: Path, options: Options, process: int, arguments: list[str]) -> float:
    before = _cpu_s(process)
    command = [str(programs / "pgbench"), *arguments]
    done = subprocess.run(command, env=port.environment(options), capture_output=True, text=True, check=False)
    if done.returncode or ("-i" not in arguments and "failed transactions: 0 " not in done.stdout):
        raise SystemExit(done.stdout + done.stderr)
    return _cpu_s(process) - before


def _on_servers() -> list[Figure]:
    if (programs := cluster.programs()) is None:
        raise SystemExit(cluster.HOW_TO_INSTALL)
    with port.started("--isolation", "postgres") as server, postgres.started(programs, port.options(server)) as peer:
        with psycopg.connect(**peer) as connection:
            postmaster = int(_stat(connection.info.backend_pid)[1])

        def figure(name: str, arguments: list[str], count: int, *, restarts: bool = False) -> Figure:
            rounds = []
            for _ in range(ROUNDS):
                if restarts:
                    server.stop()
                    server.start()
                assert server.process is not None
                both = {"kvql": (port.options(server), server.process.pid), "PostgreSQL": (peer, postmaster)}
                rounds.append({way: 1e3 * _pgbench_s(programs, *one, arguments) / count for way, one in both.items()})
            return compare(name, "ms", rounds, more_is_better=False)

        figures = [figure("`pgbench -i`", ["-i"], 1)]
        for clients, who in ((8, "8 clients"), (1, "1 client")):
            for mode in ("simple", "prepared"):
                arguments = ["-n", f"-M{mode}", f"-c{clients}", f"-t{COMMITS // clients}"]
                figures.append(figure(f"TPC-B, {who}, {mode}", arguments, COMMITS))
        return [*figures, figure("the same, just after a restart", arguments, COMMITS, restarts=True)]


def _orders(con: Any) -> None:
    for number in range(ORDERS):
        [user] = con.execute("SELECT id FROM users WHERE email = ?", [f"u{number % 50}"]).fetchone()
        [good] = con.execute("SELECT id FROM goods WHERE sku = ?", [f"s{number % 50}"]).fetchone()
        [(order,)] = con.execute("INSERT INTO orders (buyer) VALUES (?) RETURNING id", [user]).fetchall()
        con.execute("INSERT INTO items (sale, good) VALUES (?, ?)", [order, good])
        con.execute("UPDATE goods SET stock = stock - 1 WHERE id = ?", [good])
        [total] = con.execute("SELECT count(*) FROM items WHERE sale = ?", [order]).fetchone()
        con.execute("UPDATE orders SET total = ? WHERE id = ?", [total, order])
        con.commit()


def _shop(con: Any, id_type: str) -> None:
    for statement in SHOP:
        con.execute(statement.format(id=id_type))
    for number in range(50):
        con.execute("INSERT INTO users (email) VALUES (?)", [f"u{number}"])
        con.execute("INSERT INTO goods (sku, stock) VALUES (?, 0)", [f"s{number}"])
    con.commit()
    _orders(con)


def _in_folders() -> Figure:
    with (
        tempfile.TemporaryDirectory() as name,
        kvql.connect(Path(name, "store")) as ours,
        closing(sqlite3.connect(Path(name, "peer"))) as peer,
    ):
        peer.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON")
        _shop(ours, "serial")
        _shop(peer, "integer")
        rounds = [
            {"kvql": cpu_us(lambda: _orders(ours), ORDERS), "sqlite3": cpu_us(lambda: _orders(peer), ORDERS)}
            for _ in range(ROUNDS)
        ]
    return compare("a shop's order in a folder", "µs", rounds, more_is_better=False)


def crowd() -> list[Figure]:
    """Compare many clients with few, on one server."""
    if (programs := cluster.programs()) is None:
        raise SystemExit(cluster.HOW_TO_INSTALL)
    with tempfile.TemporaryDirectory() as folder:
        settings = Path(folder, "kvql.toml")
        settings.write_text(f"isolation = 'postgres'\nsessions_per_user_max = {2 * CROWD}")
        with port.started("--config", str(settings)) as server:
            assert server.process is not None
            run = partial(_pgbench_s, programs, port.options(server), server.process.pid)
            run(["-i"])

            def each_ms(clients: int, transactions: int) -> float:
                # a login takes as long as many transactions, so subtract a run that does little else
                base_s = run(["-n", f"-c{clients}", "-t1"])
                return 1e3 * (run(["-n", f"-c{clients}", f"-t{transactions + 1}"]) - base_s) / (clients * transactions)

            rounds = [{"kvql": each_ms(CROWD, 15), "8 clients": each_ms(8, 200)} for _ in range(ROUNDS)]
    return [compare(f"TPC-B, {CROWD} clients", "ms", rounds, more_is_better=False)]
