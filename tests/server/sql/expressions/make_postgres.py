"""Ask PostgreSQL for the value of every expression in ``expressions.txt``, and write ``postgres.tsv``.

Run this by hand where ``psql`` reaches a server (see PGHOST). The result is committed, so the tests need no server. A
line contains an expression for both languages, or ``ours ⇒ theirs`` if they write it differently. An answer is the type
and text of the value, or the SQLSTATE of the error.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
TYPES = {
    "boolean": "BOOLEAN", "integer": "INTEGER", "bigint": "INTEGER", "numeric": "DECIMAL", "double precision": "FLOAT",
    "text": "TEXT", "character varying": "TEXT", "unknown": "TEXT", "bytea": "BYTES",
    "timestamp with time zone": "TIMESTAMP", "interval": "INTERVAL", "jsonb": "JSON", "json": "JSON",
    "timestamp without time zone": "TIMESTAMP", "date": "TIMESTAMP",
}  # fmt: skip


def expressions() -> list[tuple[str, str]]:
    """Return (ours, theirs) for every line."""
    out = []
    for line in (HERE / "expressions.txt").read_text().splitlines():
        if line and not line.startswith("#"):
            ours, _, theirs = line.partition(" ⇒ ")
            out.append((ours, theirs or ours))
    return out


def ask(expression: str) -> tuple[str, str]:
    """Ask PostgreSQL for the type and text of a value. For an error, return ("ERROR", SQLSTATE)."""
    script = (
        "\\set VERBOSITY sqlstate\nSET timezone = 'UTC';\nSET bytea_output = 'hex';\nSET extra_float_digits = 1;\n"
        "SELECT pg_typeof(x), CASE WHEN x IS NULL THEN 'NULL' WHEN pg_typeof(x)::text LIKE '%[]' THEN to_jsonb(x)::text"
        f" ELSE x::text END FROM (SELECT {expression} AS x) AS t;\n"
    )
    run = subprocess.run(
        ["psql", "-X", "-q", "-A", "-t", "-F", "\t", "-v", "ON_ERROR_STOP=1"],
        input=script,
        capture_output=True,
        text=True,
        check=False,
    )
    if run.returncode:
        return "ERROR", run.stderr.split("ERROR:")[-1].split()[0]
    kind, _, text = run.stdout.rstrip("\n").partition("\t")
    return ("NULL" if text == "NULL" else "JSON" if kind.endswith("[]") else TYPES[kind]), text


def main() -> None:
    lines = ["\t".join((ours, *ask(theirs))) for ours, theirs in expressions()]
    (HERE / "postgres.tsv").write_text("\n".join(lines) + "\n")
    print(f"{len(lines)} answers", file=sys.stderr)


if __name__ == "__main__":
    main()
