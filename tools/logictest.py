"""Run sqllogictest files on a store in memory, and count the right, refused and wrong answers.

    python tools/logictest.py [--most N] [--show] FILE_OR_FOLDER…

Records are chosen as for PostgreSQL. Queries run unchanged. From CREATE TABLE, the constraints PRIMARY KEY and UNIQUE
are removed, and from CREATE INDEX, the words ASC and DESC. A wrong answer or an internal error gives exit code 1.
"""

from __future__ import annotations

import argparse
import hashlib
import re
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Any, Final, NamedTuple

import kvql

DIALECT: Final = "postgresql"
OUTCOMES: Final = ("right", "refused", "wrong", "internal")
GROUPS: Final = ("with FROM", "without FROM", "statements")
_HASH: Final = re.compile(r"\d+ values hashing to [0-9a-f]{32}")


class Record(NamedTuple):
    """A statement or a query. ``head`` has the words of its first line, such as ``query III rowsort``."""

    line: int
    head: list[str]
    sql: str
    expected: list[str]

    @property
    def group(self) -> str:
        if self.head[0] == "statement":
            return "statements"
        return "with FROM" if re.search(r"\bFROM\b", self.sql, re.IGNORECASE) else "without FROM"


def records(text: str) -> Iterator[Record]:
    """Yield the records that apply to the dialect, up to ``halt``."""
    lines = enumerate(text.splitlines(), 1)
    applies = True
    for number, line in lines:
        head = line.partition("#")[0].split()
        if not head:
            continue
        if head[0] in ("skipif", "onlyif"):
            applies &= (head[1] == DIALECT) == (head[0] == "onlyif")
            continue
        if head[0] == "halt" and applies:
            return
        if head[0] in ("statement", "query"):
            body = list(iter(lambda: next(lines, (0, ""))[1], ""))
            end = body.index("----") if "----" in body else len(body)
            if applies:
                yield Record(number, head, "\n".join(body[:end]), body[end + 1 :])
        applies = True


def sampled(found: list[Record], most: int | None) -> list[Record]:
    """Keep all statements, and at most ``most`` queries at even distances."""
    queries = [record.line for record in found if record.head[0] == "query"]
    if most is None or len(queries) <= most:
        return found
    kept = {queries[n * len(queries) // most] for n in range(most)}
    return [record for record in found if record.head[0] == "statement" or record.line in kept]


def adapted(sql: str) -> str:
    if re.match(r"\s*CREATE\s+TABLE\b", sql, re.IGNORECASE):
        return re.sub(r"\s+(PRIMARY\s+KEY|UNIQUE)\b(?!\s*\()", "", sql, flags=re.IGNORECASE)
    if re.match(r"\s*CREATE\s+(UNIQUE\s+)?INDEX\b", sql, re.IGNORECASE):
        return re.sub(r"\s+(ASC|DESC)\b", "", sql, flags=re.IGNORECASE)
    return sql


def cell(value: Any, kind: str) -> str:
    """Format a value for a column of the kind I (cut to an integer), R (three decimals) or T (printable ASCII)."""
    if value is None:
        return "NULL"
    if kind == "T":
        return re.sub(r"[^ -~]", "@", str(value)) or "(empty)"
    if isinstance(value, str):  # the files expect the number with which a text begins, or 0
        found = re.match(r"\s*[-+]?\d+(\.\d*)?", value)
        value = Decimal(found[0] if found else 0)
    return str(int(value)) if kind == "I" else f"{float(value):.3f}"


def answer(record: Record, rows: Sequence[Sequence[Any]]) -> list[str]:
    """Return the rows as the file would list them: sorted as texts if the record asks for it, and perhaps hashed."""
    kinds, mode = record.head[1], "".join(record.head[2:3])
    if rows and len(rows[0]) != len(kinds):
        return [f"{len(rows[0])} columns instead of {len(kinds)}"]
    table = [list(map(cell, row, kinds)) for row in rows]
    values = [value for row in (sorted(table) if mode == "rowsort" else table) for value in row]
    if mode == "valuesort":
        values.sort()
    if len(record.expected) == 1 and _HASH.fullmatch(record.expected[0]):
        digest = hashlib.md5("".join(f"{value}\n" for value in values).encode(), usedforsecurity=False)
        return [f"{len(values)} values hashing to {digest.hexdigest()}"]
    return values


def run(connection: kvql.Connection, record: Record) -> tuple[str, str]:
    """Return the outcome of a record, and the reason if it is not right."""
    must_fail = record.head[:2] == ["statement", "error"]
    try:
        cursor = connection.execute(adapted(record.sql))
        found = answer(record, cursor.fetchall()) if record.head[0] == "query" else []
    except Exception as e:  # noqa: BLE001 - counted as an internal error
        if not isinstance(e, kvql.Error) or (e.sqlstate or "XX").startswith("XX"):
            return "internal", repr(e)
        return ("right", "") if must_fail else ("refused", f"{e.sqlstate} {e.message}")
    if record.head[0] == "statement":
        return ("wrong", "it must fail") if must_fail else ("right", "")
    if found == record.expected:
        return "right", ""
    return "wrong", f"expected {' '.join(record.expected)}\n   found {' '.join(found)}"


def run_file(path: Path, most: int | None, show: bool) -> Counter[tuple[str, str]]:
    counts: Counter[tuple[str, str]] = Counter()
    with kvql.connect(":memory:", autocommit=True) as connection:
        for record in sampled(list(records(path.read_text(encoding="utf-8"))), most):
            outcome, reason = run(connection, record)
            counts[record.group, outcome] += 1
            if show and outcome != "right":
                print(f"{path}:{record.line}: {outcome}\n{record.sql}\n{reason}\n")
    return counts


def report(title: str, counts: Counter[tuple[str, str]]) -> None:
    print(title)
    for group in GROUPS:
        if total := sum(counts[group, outcome] for outcome in OUTCOMES):
            figures = "".join(f"{counts[group, outcome]:>7} {outcome}" for outcome in OUTCOMES)
            print(f"  {group:<12}{figures}  {counts[group, 'right'] / total:>8.2%} right", flush=True)


def main(argv: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description="Run sqllogictest files on a store in memory.")
    parser.add_argument("paths", nargs="+", type=Path, metavar="PATH", help="a file, or a folder with .test files")
    parser.add_argument("--most", type=int, metavar="N", help="run at most N queries of each file, evenly sampled")
    parser.add_argument("--show", action="store_true", help="print each statement that is not right")
    arguments = parser.parse_args(argv)
    files = []
    for path in arguments.paths:
        found = [path] if path.is_file() else sorted(path.rglob("*.test"))
        files += found or parser.error(f"{path} is neither a file nor a folder with .test files")
    total: Counter[tuple[str, str]] = Counter()
    for path in files:
        started = time.monotonic()
        counts = run_file(path, arguments.most, arguments.show)
        report(f"{path} ({time.monotonic() - started:.1f} s)", counts)
        total += counts
    report("total", total)
    return int(any(outcome in ("wrong", "internal") for _, outcome in total))


if __name__ == "__main__":
    sys.exit(main())
