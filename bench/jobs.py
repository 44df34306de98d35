"""Measure the CPU time of one job: its push, its take and its done (a part of ROW=queues and ROW=collections).

The peers run the same three durable statements. The sizes are set as for ``bench.queues``.
"""

from __future__ import annotations

import json
import queue
import sqlite3
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import kvql
from bench.measure import Figure, compare
from bench.queues import CALLS, MEMBERS, ROUNDS, WORKERS
from tests.postgres import cluster
from tests.servers import PASSWORD, Server

JOB = {"to": "ann", "text": "x" * 200}
_BACKLOG = 2_000
_STATES = {"waiting": "now(), 0", "delayed": "now() + 1d, 0", "dead": "now(), 5"}
"""The values of ``due`` and ``tries``."""


class Side(NamedTuple):
    job: Callable[[], object]
    server: int = 0
    """The process whose time counts beside our own."""

    def _cpu_s(self) -> float:
        return time.process_time() + (time.clock_gettime(~self.server << 3 | 2) if self.server else 0)

    def cost_us(self) -> float:
        before = self._cpu_s()
        for _ in range(CALLS):
            self.job()
        return (self._cpu_s() - before) * 1e6 / CALLS


def _compared(title: str, sides: dict[str, Side]) -> Figure:
    rounds = [{name: side.cost_us() for name, side in sides.items()} for _ in range(1 + ROUNDS)]
    return compare(title, "µs", rounds[1:], more_is_better=False)  # the first round warms up


def _ours(store: kvql.Store, size: int, state: str = "waiting") -> Callable[[], None]:
    mail = store.queue("mail")
    with store.connection() as con:
        rows = f"SELECT ?, {_STATES[state]} FROM generate_series(1, ?)"
        con.execute(f"INSERT INTO mail (job, due, tries) {rows}", [JOB, size])

    def work() -> None:
        mail.push(JOB)
        job = mail.take()
        assert job is not None and job.value == JOB
        job.done()

    return work


def _theirs(con: Any, key: str, mark: str, lock: str) -> Callable[[], None]:
    columns = "job text, due double precision, tries integer DEFAULT 0, max_tries integer DEFAULT 5"
    con.execute(f"CREATE TABLE mail (id {key}, {columns})")
    con.execute("CREATE INDEX due ON mail (due, id) WHERE tries < max_tries")
    push = f"INSERT INTO mail (job, due) VALUES ({mark}, {mark}) RETURNING id"
    first = f"SELECT id FROM mail WHERE due <= {mark} AND tries < max_tries ORDER BY due, id LIMIT 1 {lock}"
    take = f"UPDATE mail SET due = {mark}, tries = tries + 1 WHERE id = ({first}) RETURNING id, job, tries"
    done = f"DELETE FROM mail WHERE id = {mark} AND tries = {mark}"
    for _ in range(_BACKLOG):
        con.execute(push, [json.dumps(JOB), time.time()]).fetchall()

    def work() -> None:
        con.execute(push, [json.dumps(JOB), time.time()]).fetchall()
        [(number, job, tries)] = con.execute(take, [time.time() + 30, time.time()]).fetchall()
        assert json.loads(job) == JOB
        con.execute(done, [number, tries])

    return work


@contextmanager
def _folder() -> Iterator[kvql.Store]:
    with tempfile.TemporaryDirectory() as folder, kvql.open(folder) as store:
        yield store


def in_folder() -> Figure:
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        lite = stack.enter_context(closing(sqlite3.connect(f"{folder}/jobs.db", isolation_level=None)))
        lite.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")
        ours = _ours(stack.enter_context(_folder()), _BACKLOG)
        theirs = _theirs(lite, "integer PRIMARY KEY AUTOINCREMENT", "?", "")
        return _compared("a job in a folder", {"kvql": Side(ours), "sqlite3": Side(theirs)})


def among_many() -> Iterator[Figure]:
    with _folder() as small:
        few = Side(_ours(small, 10))
        for state in _STATES:
            with _folder() as large:
                sides = {"kvql": Side(_ours(large, MEMBERS, state)), "ten jobs": few}
                yield _compared(f"a job among {MEMBERS:,} {state} ones", sides)
                if state == "waiting":
                    with large.connection() as con:
                        con.execute("DELETE FROM mail BATCHES OF 1000")
                    yield _compared(f"a job after {MEMBERS:,} finished ones", sides)


@contextmanager
def _postgres() -> Iterator[Side]:
    import psycopg

    if (programs := cluster.programs()) is None:
        raise SystemExit(cluster.HOW_TO_INSTALL)
    with cluster.started(programs) as started:
        started.run("ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf();")
        folder = started.run("SHOW unix_socket_directories").strip()
        with psycopg.connect(host=folder, user="postgres", autocommit=True) as con:
            yield Side(_theirs(con, "bigserial PRIMARY KEY", "%s", "FOR UPDATE SKIP LOCKED"), con.info.backend_pid)


def _awaited(store: kvql.Store, threads: ThreadPoolExecutor, workers: int) -> Callable[[], object]:
    """Start workers, and return a function that pushes a job and waits until it is done."""
    mail = store.queue(f"awaited{workers}")
    finished = queue.SimpleQueue[int]()

    def work() -> None:
        for job in mail:
            job.done()
            finished.put(job.id)

    for _ in range(workers):
        threads.submit(work)
    return lambda: (mail.push(JOB), finished.get(timeout=600))


def on_server() -> Iterator[Figure]:
    with ExitStack() as stack:
        server = Server(Path(stack.enter_context(tempfile.TemporaryDirectory()))).start()
        stack.callback(server.kill)
        assert server.process is not None
        process = server.process.pid
        threads = stack.enter_context(ThreadPoolExecutor(WORKERS + 1))
        store = stack.enter_context(kvql.open(f"{server.url}/main", password=PASSWORD, ca=str(server.ca)))
        with _postgres() as peer:
            yield _compared("a job on a server", {"kvql": Side(_ours(store, _BACKLOG), process), "postgres": peer})
        many = Side(_awaited(store, threads, WORKERS), process)
        one = Side(_awaited(store, threads, 1), process)
        yield _compared(f"a job, {WORKERS} waiting workers", {"kvql": many, "one worker": one})


def measure(*, with_large: bool) -> list[Figure]:
    figures = [in_folder(), *on_server()]
    if with_large:
        figures += among_many()
    return figures
