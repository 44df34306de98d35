"""Measure the requests of a client in a process of its own, while the benchmark does something else."""

from __future__ import annotations

import multiprocessing
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from typing import Any

import kvql
from bench.measure import seconds
from tests.servers import PASSWORD, Server

_KEYS = 1_000


@contextmanager
def running(client: Callable[..., None], *arguments: Any) -> Iterator[Connection]:
    """Start a process that calls ``client`` with the arguments and a pipe. Yields the other end of the pipe.

    A message begins a measurement, and the next one ends it. Then the process sends the milliseconds of each request.
    """
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    process = context.Process(target=client, args=(*arguments, theirs))
    process.start()
    try:
        yield ours
        ours.send(False)
    finally:
        process.join(10)
        process.kill()


def measure(pipe: Connection, request: Callable[[int], object], pause_s: float = 0.0) -> None:
    """Repeat ``request`` as ``running`` describes. It gets the number of the request in the measurement."""
    while pipe.recv():
        times: list[float] = []
        while not pipe.poll():
            times.append(seconds(request, len(times)) * 1_000)
            if pause_s:
                time.sleep(pause_s)
        pipe.recv()
        pipe.send(times)


def during(pipe: Connection, work: Callable[[], object]) -> list[float]:
    """Return the milliseconds of each request that the other process sends while ``work`` runs."""
    pipe.send(True)
    work()
    pipe.send(True)
    times: list[float] = pipe.recv()
    return times


def p99(times: list[float]) -> float:
    return statistics.quantiles(times, n=100)[98]


@contextmanager
def gets(server: Server) -> Iterator[Connection]:
    """Start a process that sends one GET after the other, for the pairs of a small namespace of its own."""
    with server.connect("small") as connection:
        connection.executemany("UPSERT ? ?", ((f"k{n}", n) for n in range(_KEYS)))
    with running(_gets, f"{server.url}/small", str(server.ca)) as reader:
        during(reader, lambda: time.sleep(2))  # the process starts and connects
        yield reader


def _gets(url: str, ca: str, pipe: Connection) -> None:
    with kvql.connect(url, password=PASSWORD, ca=ca, autocommit=True) as connection:
        measure(pipe, lambda number: connection.execute("GET ?", [f"k{number % _KEYS}"]).fetchall())
