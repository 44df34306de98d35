"""The ``kvql`` command beside the ``sqlite3`` command. Each call is a whole process, which has to open the store."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.survey import shop
from bench.survey.runner import ROUNDS, Call, Interface, Operation, Step, both, embedded, ignore

KVQL: Final = str(Path(sys.executable).with_name("kvql"))


@dataclass(frozen=True)
class Shell:
    """A working directory that holds the store ``shop``."""

    folder: Path
    connect: Callable[[Path, str], AbstractContextManager[shop.Sql]]

    def run(self, *command: str, script: str = "") -> list[str]:
        """Run a command with ``script`` as its input, and return the lines of its output."""
        done = subprocess.run(command, input=script, cwd=self.folder, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{command[0]} failed: {done.stderr.strip()}")
        return done.stdout.splitlines()

    def kvql(self, *arguments: str, target: str = "./shop", script: str = "") -> list[str]:
        return self.run(KVQL, target, "--no-header", "--format", "tsv", *arguments, script=script)

    def sqlite(self, *arguments: str, target: str = "shop", script: str = "") -> list[str]:
        settings = "PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON"
        return self.run("sqlite3", "-bail", "-tabs", "-cmd", settings, target, *arguments, script=script)


def contents(shell: Shell) -> object:
    """Return the contents of the store, and of any copies that an operation has made."""
    found = []
    for path in [shell.folder / "shop", *sorted(shell.folder.glob("copy?"))]:
        with shell.connect(shell.folder, path.name) as db:
            found.append(shop.contents(db))
    return found


def write_csv_files(shell: Shell, size: int) -> None:
    """Write a file of new orders for each round."""
    for number in range(ROUNDS):
        rows = [shop.order(order_id) for order_id in Step(number, size, 0).new_ids(size)]
        lines = ["id,customer_id,status,total,note", *(",".join(map(str, row)) for row in rows)]
        (shell.folder / f"orders{number}.csv").write_text("\n".join(lines) + "\n", encoding="utf-8")


def whole(name: str, ours: Call, theirs: Call, *, linear: bool = True) -> Operation:
    """Return an operation that runs one command on each side."""
    return Operation(name, ours, peer=theirs, calls=1, linear=linear, prepare=write_csv_files)


def same_sql(name: str, text: Callable[[Step], str], *, linear: bool = True) -> Operation:
    """Return an operation that pipes the same SQL into both commands."""
    return whole(name, lambda sh, s: sh.kvql(script=text(s)), lambda sh, s: sh.sqlite(script=text(s)), linear=linear)


def dump_and_load(shell: Shell, step: Step) -> None:
    dump = "\n".join(shell.sqlite(".dump"))
    shell.sqlite(target=f"copy{step.number}", script=dump)


TOTAL: Final = "SELECT status, sum(total) FROM orders GROUP BY status ORDER BY status;"
OPERATIONS: Final = (
    same_sql("select by key", lambda s: f"SELECT * FROM orders WHERE id = {s.id};", linear=False),
    same_sql("update by key", lambda s: f"UPDATE orders SET total = 5 WHERE id = {s.id};", linear=False),
    same_sql("print a whole table", lambda s: f"{shop.SELECT_ALL};"),
    same_sql("script of inserts", lambda s: shop.transaction_text(shop.literal_inserts(s))),
    whole(
        "import a CSV file",
        lambda sh, s: ignore(sh.kvql("-c", f"IMPORT FROM 'orders{s.number}.csv' INTO orders")),
        lambda sh, s: ignore(sh.sqlite(f".import --csv --skip 1 orders{s.number}.csv orders")),
    ),
    whole(
        "query a CSV file",
        lambda sh, s: sh.kvql("-c", "SELECT status, sum(total) GROUP BY status", target="orders0.csv"),
        lambda sh, s: sh.sqlite(".import --csv orders0.csv orders", TOTAL, target=":memory:"),
    ),
    whole(
        "copy a store",
        lambda sh, s: ignore(sh.run(KVQL, "copy", "--all", "--create", "./shop", f"./copy{s.number}")),
        dump_and_load,
    ),
)

COMMAND: Final = Interface(
    "command",
    "sqlite3",
    lambda: both(
        embedded(shop.load_kvql, lambda folder: nullcontext(Shell(folder, shop.open_kvql))),
        embedded(shop.load_sqlite, lambda folder: nullcontext(Shell(folder, shop.open_sqlite))),
    ),
    contents,
    OPERATIONS,
)
