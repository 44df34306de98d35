"""Play scripts at a prompt, and keep all that the terminal shows.

A script has one entry on each line. Lines with these first words do something else:

- ``!press KEYS`` presses keys, such as ``\\x03`` for Ctrl-C
- ``!wait TEXT`` waits for a text while the last entry runs. The next keys belong to that entry
- ``!other STATEMENT`` lets another client of the same server run a statement
- ``!first STATEMENT`` runs a statement in another shell, which has opened the same folder before
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pyte

from tests.shell.terminal import Terminal


class Recording(Terminal):
    """A terminal whose ``text`` contains all lines of the session, also those that have left the screen."""

    def __init__(self, arguments: list[str], env: dict[str, str], cwd: Path, columns: int, lines: int) -> None:
        super().__init__(arguments, env, cwd, columns, lines, forks=True)
        self._history = self.screen = pyte.HistoryScreen(columns, lines, history=1_000_000)
        self._stream = pyte.ByteStream(self.screen)

    def text(self) -> str:
        columns = range(self.screen.columns)
        above = ["".join(line[x].data for x in columns).rstrip() for line in self._history.history.top]
        return "\n".join([*above, super().text()])


def fill(connection: Any) -> None:
    """Create 3,000 orders and two products."""
    names, cities, states = ("Ann", "Bob", "Zoe", "名前"), ("Ulm", "Köln", "Gent"), ("open", "paid", "sent", "void")

    def order(i: int) -> dict[str, Any]:
        made = {"customer": names[i % 4], "city": cities[i % 3], "status": states[i * i % 7 % 4]}
        return made | {"total": i * 7919 % 90_000 / 100, "items": i % 9 + 1}

    shoe = {
        "name": "Trail shoe",
        "price": {"net": 151.26, "vat": 28.74, "gross": 180.0, "currency": "EUR"},
        "stock": [{"store": cities[i % 3], "size": 33 + i // 2, "left": i * 7 % 5} for i in range(24)],
        "tags": ["outdoor", "running", "new"],
        "text": "A light shoe for long runs on soft ground. " * 8,
    }
    connection.execute("USE orders")
    connection.executemany("PUT ? ?", [(f"order:{i:05}", order(i)) for i in range(1, 3001)])
    connection.execute("USE products")
    connection.executemany("PUT ? ?", [("shoe", shoe), ("sock", {"name": "Sock", "price": {"gross": 9}})])


def pasted(line: str) -> str:
    """Return the keys for a line that is pasted, so that it opens no completion menu."""
    return f"\x1b[200~{line}\x1b[201~\r"


class FirstShell(Terminal):
    """A shell that opens a folder before the recorded one."""

    def execute(self, statement: str) -> None:
        self.keys(pasted(statement))


def play(t: Terminal, script: str, other: Any) -> None:
    """Type the lines of a script."""
    prompts, running, before = 1, False, ""
    prompt = "\n" + re.search(r"^.*ann@", t.wait_for("ann@main >").rpartition("\n")[2])[0]
    for line in script.splitlines():
        command, _, rest = line.partition(" ")
        if command == "!wait":
            t.wait_for(rest, before.count(rest) + 1)
            running = True
            continue
        if not running:
            t.wait_for(prompt, prompts)
        if command in ("!other", "!first"):
            other.execute(rest)
            continue
        keys = rest.encode().decode("unicode_escape") if command == "!press" else pasted(line)
        before = t.text()
        t.keys(keys)
        prompts += 0 if running else keys.count("\r")
        running = False
    t.wait_for(prompt, prompts)
