"""ROW=import: measure IMPORT and EXPORT of files, including the start of the process."""

from __future__ import annotations

import csv
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

from bench import peers
from bench.measure import Figure, compare, seconds
from tests.golden.harness import KVQL
from tests.servers import Server

COUNT = 100_000
ROWS = 500_000
ROUNDS = 3
SQLITE_UTILS = Path(sys.executable).with_name("sqlite-utils")
FORMS = ("csv", "jsonl")
USAGE = """\
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(used.ru_utime + used.ru_stime, used.ru_maxrss)
"""
LOOP = """\
import json, redis, sys
client = redis.Redis(port=int(sys.argv[2]))
pipeline = client.pipeline(transaction=False)
with open(sys.argv[1]) as file:
    for number, line in enumerate(file, 1):
        document = json.loads(line)
        pipeline.set(document.pop("id"), json.dumps(document))
        if number % 1000 == 0:
            pipeline.execute()
pipeline.execute()
"""


def documents(path: Path, count: int) -> None:
    """Write orders with six fields: as CSV, or as a JSON object of about 110 bytes on each line."""
    names, cities = ("Ann", "Bob", "Zoe", "Finn", "Vera"), ("Ulm", "Bonn", "Gent")
    with path.open("w", encoding="utf-8", newline="") as file:
        table = csv.writer(file, lineterminator="\n")
        for n in range(count):
            row = {"id": f"order:{n:06}", "customer": names[n % 5], "city": cities[n % 3], "status": "paid"}
            whole = row | {"total": n * 7919 % 90_000 / 100, "items": n % 9 + 1}
            if path.suffix == ".csv":
                table.writerows([whole.values()] if n else [whole.keys(), whole.values()])
            else:
                file.write(json.dumps(whole) + "\n")


def measure() -> list[Figure]:
    return _in_a_folder() + _on_a_server()


def used(folder: Path, *command: str | Path) -> tuple[float, float]:
    """Run a program in ``folder``. Return its CPU time in seconds, and its peak of resident memory in MB."""
    # a child starts with the peak of its parent, so a small process must start it
    done = subprocess.run([sys.executable, "-Sc", USAGE, *command], cwd=folder, stdout=subprocess.PIPE, check=True)
    cpu_s, peak = map(float, done.stdout.split())
    return cpu_s, peak / (1e6 if sys.platform == "darwin" else 1e3)


def _round(folder: Path) -> dict[str, dict[str, float]]:
    """Return the CPU seconds of each program for each task."""
    work = folder / "work"
    work.mkdir()

    def cpu(*command: str | Path) -> float:
        return used(work, *command)[0]

    def imported(file: str) -> float:
        return cpu(KVQL, f"./{file}.store", "-c", f"IMPORT FROM '../{file}' KEY id")

    times = {
        "IMPORT csv": {"kvql": imported("all.csv"), "sqlite3": cpu("sqlite3", "a.db", ".import --csv ../all.csv t")},
        "IMPORT jsonl": {
            "kvql": imported("all.jsonl"),
            "sqlite-utils": cpu(SQLITE_UTILS, "insert", "b.db", "t", "../all.jsonl", "--nl", "--pk", "id"),
        },
        "EXPORT csv": {
            "kvql": cpu(KVQL, "./all.csv.store", "-c", "EXPORT TO 'ours.csv'"),
            "sqlite3": cpu("sqlite3", "-csv", "-header", "a.db", ".once theirs.csv", "SELECT * FROM t"),
        },
        "tenth": {"csv": imported("tenth.csv"), "jsonl": imported("tenth.jsonl")},
    }
    shutil.rmtree(work)
    return times


def _in_a_folder() -> list[Figure]:
    """Measure the CPU time of whole processes with a store in a folder, and how time and memory grow with the file."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        files = {f"{size}.{form}": n for size, n in (("all", ROWS), ("tenth", ROWS // 10)) for form in FORMS}
        for file, count in files.items():
            documents(folder / file, count)
        rounds = [_round(folder) for _ in range(ROUNDS)]
        peaks = {
            file: used(folder, KVQL, ":memory:", "-c", f"DRY RUN IMPORT FROM '{file}' KEY id")[1] for file in files
        }
    figures = [
        compare(f"{task}, {ROWS:,} rows", "CPU s", [times[task] for times in rounds], more_is_better=False)
        for task in ("IMPORT csv", "IMPORT jsonl", "EXPORT csv")
    ]
    for form in FORMS:
        growth = statistics.median(times[f"IMPORT {form}"]["kvql"] / times["tenth"][form] for times in rounds)
        figures.append(Figure(f"IMPORT {form}, ten times the rows", growth, "times the CPU time"))
        memory = [{"kvql": peaks[f"all.{form}"], "a tenth of the rows": peaks[f"tenth.{form}"]}]
        figures.append(compare(f"DRY RUN IMPORT {form}, peak memory", "MB", memory, more_is_better=False))
    return figures


def _on_a_server() -> list[Figure]:
    """Measure 100,000 documents, compared with a loop in Python that sends them with redis-py in pipelines of 1,000."""
    rounds = []
    with tempfile.TemporaryDirectory() as name, peers.redis() as redis:
        folder = Path(name)
        documents(folder / "orders.jsonl", COUNT)
        server = Server(folder / "server").start()
        try:
            for n in range(ROUNDS):
                statement = f"IMPORT FROM '{folder}/orders.jsonl' INTO orders{n} KEY id"
                ours = [str(KVQL), server.url, *server.options, "-c", statement]
                theirs = [sys.executable, "-c", LOOP, str(folder / "orders.jsonl"), str(redis.port)]
                run = partial(subprocess.run, capture_output=True, check=True)
                times = {"kvql": seconds(run, ours, env=server.environment), "redis-py pipeline": seconds(run, theirs)}
                rounds.append({peer: COUNT / t for peer, t in times.items()})
        finally:
            server.stop()
    return [compare(f"IMPORT of {COUNT:,} JSON documents", "documents/s", rounds, more_is_better=True)]
