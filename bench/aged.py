"""Measure a store after 30 days of use: what its upkeep has written, and its reads against those of a new store.

For another size than that of ``make bench``, run ``python -m bench.aged ROWS``.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from typing import Final

from bench import record
from bench.aged_shop import DAYS, QUESTIONS, SHIFTS, Figures
from bench.measure import Figure, compare

METHOD: Final = (
    f"a table with a primary key, UNIQUE, a foreign key and two indexes, in a folder. For {DAYS} days of a shifted "
    f"clock, {SHIFTS} programs a day each insert, update and delete a thousandth of its rows, work on a queue, and "
    "write pairs that expire; two of them change a column. The bytes are of one seeded run. The *bound* is ten "
    "times the log, plus the store once in each period of history in which a program ran. Times are the CPU time of a "
    "new process from the opening of the store, with its late imports; medians of three."
)
_PERIODS: Final = {"1h": DAYS * SHIFTS, "7d": DAYS / 7}


def _run(history: str, *arguments: object) -> Figures:
    command = [sys.executable, "-m", "bench.aged_shop", *map(str, arguments)]
    done = subprocess.run(
        command, env=os.environ | {"KVQL_SERVER_HISTORY": history}, stdout=subprocess.PIPE, check=True
    )
    figures: Figures = json.loads(done.stdout)
    return figures


def _of_upkeep(history: str, life: Figures, first_bytes: float) -> list[Figure]:
    bound = 10 * life["log"] + _PERIODS[history] * first_bytes
    written = {"kvql": life["upkeep"] / 1e6, "bound": bound / 1e6}
    size = {"kvql": life["bytes"] / 1e6, "first day": first_bytes / 1e6}
    return [
        compare(f"{history}: written by upkeep", "MB", [written], more_is_better=False),
        Figure(f"{history}: of this, erasure that was overdue at a start", life["overdue"] / 1e6, "MB"),
        Figure(f"{history}: most other upkeep in one statement or close", life["longest wait"] / 1e6, "MB"),
        compare(f"{history}: size of the folder", "MB", [size], more_is_better=False),
    ]


def _of_reads(history: str, rows: int, folders: dict[str, str]) -> list[Figure]:
    figures = []
    for name, question in QUESTIONS.items():
        rounds = [
            {age: _run(history, "ask", folder, rows, question)["ms"] for age, folder in folders.items()}
            for _ in range(3)
        ]
        figures.append(compare(f"{history}: {name}", "ms", rounds, more_is_better=False))
    return figures


def measure(rows: int) -> list[Figure]:
    figures = []
    with tempfile.TemporaryDirectory() as root:
        first_bytes = _run("7d", "create", f"{root}/first", rows, "old")["bytes"]
        _run("7d", "create", f"{root}/new", rows, "new")
        for history in _PERIODS:
            folder = shutil.copytree(f"{root}/first", f"{root}/{history}")
            figures += _of_upkeep(history, _run(history, "age", folder, rows), first_bytes)
            figures += _of_reads(history, rows, {"kvql": folder, "new": f"{root}/new"})
    return figures


if __name__ == "__main__":
    print(record.table(measure(int(sys.argv[1]))))
