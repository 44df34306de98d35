"""Compare a store after an undo with a twin that never had the accident."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from kvql_server.engines.hashtable.memory import in_memory
from kvql_server.executor import Executor, step

from kvql.errors import Reason
from kvql.result import Notice, Result
from tests.server.timed import TimedStore

SHOP = """
CREATE TABLE customers (
    id serial PRIMARY KEY, email text NOT NULL UNIQUE, phone varchar(20), credit numeric(8,2) CHECK (credit >= 0));
CREATE TABLE orders (
    id serial PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE ON UPDATE CASCADE,
    note text DEFAULT 'none', state text, total numeric(8,2));
CREATE TABLE lines (ord int REFERENCES orders ON DELETE CASCADE, n int, item text, PRIMARY KEY (ord, n));
CREATE TABLE tickets (
    id serial PRIMARY KEY, customer int REFERENCES customers ON DELETE SET NULL ON UPDATE CASCADE, body text,
    size int GENERATED ALWAYS AS (length(body)) STORED);
CREATE INDEX by_phone ON customers (lower(phone)) WHERE credit > 1;
CREATE VIEW unpaid AS SELECT id, customer FROM orders WHERE state = 'new';
CREATE SEQUENCE receipts START 100;
INSERT INTO customers (email, phone, credit) VALUES ('a@x', '011', 10.25), ('b@x', '022', 20.50), ('c@x', '033', 0);
INSERT INTO orders (customer, state, total) VALUES (1, 'new', 9.99), (1, 'paid', 5.49), (2, 'new', 70.10);
INSERT INTO lines VALUES (1, 1, 'cup'), (1, 2, 'pot'), (2, 1, 'tea'), (3, 1, 'urn');
INSERT INTO tickets (customer, body) VALUES (1, 'late'), (2, 'broken');
UPSERT s1 one TTL 30d; UPSERT s2 two, doc {"a": 1, "b": [1.50], "c": null}
"""


class Store(TimedStore):
    """A store in a folder, or without one in memory."""

    def __init__(self, folder: Path | None = None, script: str = SHOP) -> None:
        super().__init__("hashtable" if folder else "memory", folder or Path(), keeps_week=True)
        self(script)

    def open(self) -> None:
        if self.kind == "hashtable":
            super().open()
            return
        self.engine = in_memory(clock=self.clock)
        self.executor = Executor(self.engine, self.clock, start_namespace="main")
        step(self.executor.start())
        self.first = self.session()

    def happen(self, statements: str) -> str:
        """Run statements a moment later, and return the one that undoes them."""
        first = self.revision + 1
        self.clock.advance(1)
        self(statements)
        self.clock.advance(1)
        return f"RESTORE REVISION {first} TO {self.revision}"

    def release(self, commits: Iterable[str]) -> str:
        """Run each text a moment after the one before. The application ``bad`` sends those that begin with ``!``.
        Return the statement that undoes these."""
        first = self.revision + 1
        bad = self.session()
        bad.application = "bad"
        for text in commits:
            self.clock.advance(1)
            (bad if text.startswith("!") else self.first)(text.removeprefix("!"))
        self.clock.advance(1)
        return f"RESTORE REVISION {first} TO {self.revision} WHERE application = 'bad'"

    def state(self) -> dict[str, Any]:
        return state_of(self) | {"expiry": self("SELECT key.expires_at FROM main")}


def findings_of(result: Result) -> list[Notice]:
    """Return the notices of an undo, except for the one that only counts the commits outside a transaction."""
    return [notice for notice in result.notices if notice.reason != Reason.UNCHECKED_COMMITS]


def state_of(ask: Callable[[str], list[Any]]) -> dict[str, Any]:
    """Return all definitions and rows, but not the counters of sequences."""
    seen: dict[str, Any] = {}
    for name, *_ in ask("SHOW TABLES"):
        seen[f"definition of {name}"] = ask(f"SHOW CREATE TABLE {name}")
        seen[name] = sorted(map(repr, ask(f"SELECT * FROM {name}")))
    seen["pairs"] = repr(ask("SELECT key, value, key.ttl IS NULL FROM main"))
    seen["sequences"] = ask("SELECT * FROM information_schema.sequences ORDER BY sequence_name")
    return seen
