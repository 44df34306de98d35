"""Generate one mistake with later work that may depend on it, and play the work in a twin without the mistake.

A step is a statement, a ``Save``, a ``Copy`` or a ``Wait``. ``#`` stands for a random number, and ``@`` for 1, 2 or 3.
Outside a transaction, no program copies a value to another path, because an undo cannot see that.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import NamedTuple
from zlib import crc32

from kvql_server.executor import step as carry_out

from kvql.errors import Error
from kvql.values import Json
from tests.server.statements.undoing.twins import Store

UNDO = "the mistake is undone a first time"
UNDO_LAST = "the last good commit is undone"
FILLER = "; ".join([f"UPDATE filler SET {'long_' * 12}{n} = 1, {'name_' * 12} = 1, {'x' * 60} = 1" for n in range(20)])


class Save(NamedTuple):
    """A program that reads the document k1, changes it, and saves all of it."""

    change: Callable
    number: int = 0


class Copy(NamedTuple):
    """A transaction that runs a query, and writes a number that it computes from the result somewhere else."""

    query: str
    write: str


class Wait(NamedTuple):
    seconds: int
    sweeps: bool


class Subject(NamedTuple):
    setup: str
    mistakes: list
    work: list
    tables: tuple = ("main",)


def of_key(*changes):
    return [f"UPDATE main {change} WHERE key = 'k1'" for change in changes]


def of_row(*changes):
    return [f"UPDATE t SET {change} WHERE id = @" for change in changes]


def copies(queries, writes):
    return [Copy(query, write) for query in queries for write in writes]


WAITS = [Wait(20, sweeps=True), Wait(20, sweeps=False)]
DOCUMENT = '{"n": 100, "unit-price": 5, "tags": [1], "p": {"x": 1, "y": 1}}'
INCR = "INSERT VALUES ('k@', 1) ON CONFLICT DO UPDATE SET value = value + 1"
ADD = "INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('k1', 'SET', 'm@')"
SCORE = "INSERT INTO MEMBERS OF main (key, member, score) VALUES ('k1', 'm@', #)"
REMOVE = "DELETE FROM MEMBERS OF main WHERE key = 'k1' AND member = 'm@'"
TO_MEMBER = "UPDATE MEMBERS OF main SET {} WHERE key = 'k1' AND {}"
TO_ANY = ["DELETE k1", "EXPIRE k1 10s", "RENAME KEY k1 TO k2", "UPSERT k1 7"]
AFTER_ANY = [*TO_ANY, *WAITS, "PERSIST k1", UNDO, UNDO_LAST]
ITEMS = ", ".join([f'{{"id": {n}, "price": #, "qty": @}}' for n in (1, 2, 3, 4)])
ROUNDING = ["n = n::int + @", "n = (n + 0.@)::int", "n = (n - 0.26)::numeric(12, 1)", "n = n::varchar(2)::numeric + 1"]
WITH_CASTS = [*ROUNDING, "n = n::int + @", "n = n + 0.5", "n = n::numeric + #", "s = (s || '#')::varchar(4)"]
BEFORE_CASTS = ["n = 17", "n = 17.44", "n = n - 130", "n = n * 1.5", "s = 'wrong'"]
SUBJECTS = {
    "casts in rows": Subject(
        """CREATE TABLE t (id int PRIMARY KEY, n numeric, s text);
        INSERT INTO t VALUES (1, 100, 'a'), (2, 10.44, 'b'), (3, -2.5, 'c')""",
        [f"UPDATE t SET {change}" for change in BEFORE_CASTS],
        of_row(*WITH_CASTS),
        ("t",),
    ),
    "casts in documents": Subject(
        'PUT k1 {"n": 100, "s": "a"}, k2 {"n": 10.44, "s": "b"}, k3 {"n": -2.5, "s": "c"}',
        [f"UPDATE main SET {change}" for change in BEFORE_CASTS],
        [f"UPDATE main SET {change} WHERE key = 'k@'" for change in WITH_CASTS],
    ),
    "documents": Subject(
        f"PUT k1 {DOCUMENT}, k3 {DOCUMENT}",
        [
            *of_key("SET n = 0", "SET n = n - 30", 'SET "unit-price" = #', "SET p.x = 0", "REMOVE p", "SET q.x = 1"),
            *of_key("SET tags = array_append(tags, 9)", "SET m = n REMOVE n", "SET n = NULL", "SET p = 5"),
            *[*TO_ANY, "UPDATE main SET n = n * 100", f"PUT k2 {DOCUMENT}"],
        ],
        [
            *of_key("SET n = n + #", "SET n = n + 30", "SET n = 100", "SET n = 0", "SET n = n * 2", "SET p.y = #"),
            *of_key('SET total = "unit-price" * 2', "SET tags = array_append(tags, #)", "SET m = m + 5", "REMOVE p.x"),
            *of_key("SET q.y = #", "SET n = greatest(n - 150, 0)", "SET value = value - 'p'"),
            "UPDATE k1 (jsonb_set(value, '{y}', to_jsonb(n)))",
            "UPDATE main SET rich = # WHERE n > 80",
            f"UPSERT k@ {DOCUMENT}",
            Save(lambda doc, n: doc.update(n=doc["n"] + n)),
            Save(lambda doc, n: doc.update(n=doc["n"] * 2)),
            Save(lambda doc, n: doc["tags"].insert(0, n)),
            Save(lambda doc, n: doc["p"].update(x=0, y=n)),
            *AFTER_ANY,
        ],
    ),
    "counters": Subject(
        "PUT k1 100; PUT k3 5 TTL 15s",
        [*TO_ANY, "UPSERT k@ 0", "TRUNCATE NAMESPACE main", "PERSIST k3", "UPDATE k1 (value - 30)"],
        [INCR, INCR, "UPDATE k@ (value + 30)", "UPSERT k@ 100", "PUT k@ 0", "DELETE k@", *AFTER_ANY],
    ),
    "rows": Subject(
        """CREATE TABLE t (id int PRIMARY KEY, "Unit Price" int, total int, note text DEFAULT 'none');
        CREATE TABLE sums (id int PRIMARY KEY, total int);
        CREATE VIEW v AS SELECT id, "Unit Price" AS cost, total FROM t;
        INSERT INTO t VALUES (1, 100, 0, 'a'), (2, 200, 0, 'b')""",
        [
            *of_row('"Unit Price" = "Unit Price" - 30', '"Unit Price" = NULL', "id = 9", "note = 'x', total = #"),
            *["UPDATE v SET cost = 0", "DELETE FROM t WHERE id = @", "TRUNCATE t", "INSERT INTO t VALUES (3, #, 0)"],
            "ALTER TABLE t ALTER note SET DEFAULT 'wrong'",
        ],
        [
            *of_row('total = "Unit Price" * 2', '"Unit Price" = "Unit Price" + 30', '"Unit Price" = 100', "id = 8"),
            *of_row("note = '#'", "total = total + #", "\"Unit Price\" = 0, total = 0, note = 'saved'"),
            *["UPDATE v SET total = cost * 2 WHERE id = @", "UPDATE t SET note = 'all'", "DELETE FROM t WHERE id = @"],
            *["DELETE FROM v WHERE cost < 80", "INSERT INTO t VALUES (@, 100, 0)", UNDO, UNDO_LAST],
            *["INSERT INTO sums SELECT #, sum(cost) FROM v", "INSERT INTO sums SELECT #, total FROM t WHERE id = @"],
            "INSERT INTO t VALUES (@, 1, 1) ON CONFLICT (id) DO UPDATE SET total = t.total + 1",
        ],
        ("t", "sums"),
    ),
    "arrays": Subject(
        f'PUT k1 {{"items": [{ITEMS}]}}',
        [
            *of_key("SET items[*].price = 0", "SET items[@].price = #", "REMOVE items[@]", "REMOVE items[*].price"),
            *of_key("SET i.price = i.price * 100 FOR i IN items END", "SET items[*].sent = true"),
            *of_key('SET items = array_append(items, {"id": 9, "price": 1, "qty": 1})'),
        ],
        [
            *of_key("SET i.qty = # FOR i IN items WHEN i.id = @ END", "REMOVE i FOR i IN items WHEN i.id = @ END"),
            *of_key("SET i.price = # FOR i IN items WHEN i.id = @ END", "SET i.qty = i.qty + 1 FOR i IN items END"),
            *of_key('SET items = array_append(items, {"id": #, "price": #, "qty": @})'),
            Save(lambda doc, n: doc["items"].insert(0, {"id": n, "price": n, "qty": 1})),
            Save(lambda doc, n: doc["items"][0].update(qty=n)),
            Save(lambda doc, n: doc["items"].sort(key=lambda item: -item["id"])),
        ],
    ),
    "lists": Subject(
        'PUSH k1 {"id": 1, "tries": 0}, {"id": 2, "tries": 0}',
        [*TO_ANY, "POP k1", 'PUSH k1 {"id": 3}', TO_MEMBER.format("tries = 9", "true")],
        [
            *["POP k1", 'PUSH k1 {"id": #, "tries": 0}'] * 3,
            *[TO_MEMBER.format(change, "id = @") for change in ("tries = tries + 1", "note = #", "tries = 9")],
            *AFTER_ANY,
        ],
    ),
    "sets": Subject(
        f"{ADD.replace('@', '1')}, ('k1', 'SET', 'm2')", [*TO_ANY, ADD, REMOVE], [*[ADD, REMOVE] * 4, *AFTER_ANY]
    ),
    "scores": Subject(
        f"{SCORE.replace('@', '1')}, ('k1', 'm2', 5)",
        [*TO_ANY, SCORE, REMOVE, TO_MEMBER.format("score = score - 30", "true")],
        [
            *[TO_MEMBER.format(f"score = {new}", "member = 'm@'") for new in ("score + 30", "score * 2", "5")],
            *[SCORE, SCORE, REMOVE, REMOVE, *AFTER_ANY],
        ],
    ),
    "caches": Subject(
        "PUT k1 1, k2 2; PUSH k3 3; ALTER NAMESPACE main SET (evict = TRUE, max_keys = 4, history = '1h')",
        ["UPSERT a 1, b 2", "UPSERT a 1, b 2, c 3, d 4", "UPSERT a 1", "ALTER NAMESPACE main SET (max_keys = 2)"],
        [INCR, "UPSERT k@ #", "PUSH k3 #", "UPSERT k4 #"],
    ),
    "transactions on rows": Subject(
        """CREATE TABLE t (id int PRIMARY KEY, price int, stock int); CREATE INDEX ON t (price);
        CREATE TABLE sums (id int PRIMARY KEY, total int); CREATE VIEW v AS SELECT id, price AS cost FROM t;
        INSERT INTO t VALUES (1, 100, 50), (2, 200, 50); INSERT INTO sums VALUES (1, 0), (2, 0), (3, 0)""",
        [
            *of_row("price = 1", "price = price * 10", "stock = 0", "id = 9"),
            *["UPDATE t SET price = 0", "DELETE FROM t WHERE id = @", "TRUNCATE t", "INSERT INTO t VALUES (3, #, 5)"],
        ],
        [
            *copies(
                [
                    *[f"SELECT {column} FROM t WHERE id = @" for column in ("price", "stock", "*")],
                    *[f"SELECT {item} FROM t" for item in ("count(*)", "sum(price)", "max(stock)")],
                    *[f"SELECT id FROM t {rest}" for rest in ("WHERE price > 150", "ORDER BY price LIMIT 1")],
                    "SELECT cost FROM v WHERE id = @",
                    "SELECT price + total FROM t JOIN sums USING (id) WHERE id = @",
                    "UPDATE t SET stock = stock - 1 WHERE id = @ RETURNING price",
                    *["SELECT total FROM sums WHERE id = @"] * 3,
                ],
                [
                    "INSERT INTO sums VALUES (#, ?) ON CONFLICT (id) DO UPDATE SET total = excluded.total",
                    "UPDATE sums SET total = ? WHERE id = @",
                    "INSERT INTO t VALUES (@, 1, ?) ON CONFLICT (id) DO UPDATE SET stock = excluded.stock",
                ],
            ),
            *[*of_row("price = #", "price = price + #", "stock = stock + #"), UNDO, UNDO_LAST] * 2,
        ],
        ("t", "sums"),
    ),
    "transactions on pairs": Subject(
        f"PUT k1 {DOCUMENT}, k3 {DOCUMENT}; PUSH q 1, 2",
        [*TO_ANY, *of_key("SET n = 0", "SET p.x = 0", "REMOVE p"), f"PUT k2 {DOCUMENT}", "POP q", "PUSH q #"],
        [
            *copies(
                [
                    *["GET k@", "HAS k@", "SHOW KEYS", "COUNT", "SHOW DATA LIKE 'k%'", "POP q", "GET copy@"],
                    *[f"SELECT {path} FROM main WHERE key = 'k@'" for path in ("n", "p", "p.y", "key.expires_at")],
                    "SELECT value FROM MEMBERS OF main WHERE key = 'q'",
                ],
                ["UPSERT copy@ ?", "UPSERT other# ?"],
            ),
            *[*of_key("SET n = n + #", "SET n = #", "SET p.y = #"), f"UPSERT k@ {DOCUMENT}", "PUSH q #", *AFTER_ANY],
        ],
    ),
}
INDEPENDENT = {
    "documents": Subject(
        SUBJECTS["documents"].setup,
        [*of_key("SET n = 0", "SET p.x = 0", "SET tags = [9]", "REMOVE n"), 'UPDATE main SET "unit-price" = 0'],
        of_key("SET n = coalesce(n, 0) + @", "SET p.x = p.x + #", "SET p.y = #", "SET tags = array_append(tags, #)"),
    ),
    "counters": Subject("PUT k1 100, k2 200", ["UPSERT k@ 50", "TRUNCATE NAMESPACE main"], [INCR]),
    "rows": SUBJECTS["rows"]._replace(
        mistakes=["UPDATE v SET cost = 0", *of_row("total = #")],
        work=[*of_row("note = '#'", "total = total + @"), "UPDATE v SET cost = cost + @ WHERE id = @"],
    ),
    "lists": SUBJECTS["lists"]._replace(mistakes=["DELETE k1", "EXPIRE k1 10s"], work=["PUSH k1 #", *WAITS]),
}
"""Here, the later writes only add, or set other paths to constants."""


class Mishap:
    """Has the damaged ``store``, its ``twin``, and the statement ``undo``."""

    def __init__(self, subject: Subject, seed: int) -> None:
        self._random = random = Random(seed)
        self._subject = subject
        self.tables = subject.tables
        setup = self._filled(subject.setup)
        self.store = Store(script=setup)
        self.twin = Store(script=setup)
        self.story = [setup]
        self._last = None
        while not run(self.store, mistake := self._filled(random.choice(subject.mistakes))):
            pass
        self.story.append(f"!{mistake}")
        self.undo = f"RESTORE REVISION {last_commit(self.store)}"
        self.notices = []
        """Those of earlier undos."""
        for _ in range(random.randint(1, 5)):
            self._work(self._filled(random.choice(subject.work)))

    def close(self) -> None:
        self.store.close()
        self.twin.close()

    def _filled(self, step):
        random = self._random
        if isinstance(step, str):
            return re.sub("[#@]", lambda sign: str(random.randint(*(10, 999) if sign[0] == "#" else (1, 3))), step)
        if isinstance(step, Copy):
            return Copy(*map(self._filled, step))
        return step._replace(number=random.randint(10, 999)) if isinstance(step, Save) else step

    def _work(self, step) -> None:
        stores = self.store, self.twin
        last, self._last = self._last, None
        if step == UNDO:
            self.notices += self.store.first.result(f"{self.undo} ON CONFLICT MERGE").notices
        elif step == UNDO_LAST:
            for store, revision in zip(stores, last or (), strict=False):
                run(store, f"RESTORE REVISION {revision}")
        elif isinstance(step, Wait):
            for store in stores:
                wait(store, step)
        elif not run(self.store, step, is_late=self._random.random() < 0.01):
            return  # a statement that wrote nothing is a blind spot, so the twin does not get it
        elif run(self.twin, step):
            self._last = [store.revision for store in stores]
        self.story.append(step)

    def pairs(self, store: Store) -> dict:
        """Return the content of each pair, by its table and its name in a notice."""
        found = {}
        for table in self._subject.tables:
            if table != "main":
                found |= {(table, f"(id)=({row[0]})"): row for row in store(f"SELECT * FROM {table}")}
                continue
            for key, kind, value, expiry in store("SELECT key, key.type, value, key.expires_at FROM main"):
                content = value.load() if isinstance(value, Json) else value
                if kind in ("LIST", "SET", "ZSET"):
                    content = store("SELECT value, score FROM MEMBERS OF main WHERE key = ?", [key])
                found[table, f"key {key}"] = content, expiry
        return found


def last_commit(store: Store) -> int:
    """Return the newest revision that is not an eviction."""
    return store("SHOW HISTORY WHERE expired = 0 LIMIT 1")[0][0]


def wait(store: Store, step: Wait) -> None:
    store.clock.advance(step.seconds)
    while step.sweeps and (store.engine.expire_due() or carry_out(store.executor.tick())):
        pass


def copy(store: Store, step: Copy) -> bool:
    store("BEGIN")
    try:
        rows = store(step.query)
        if step.query.startswith("UPDATE") and not rows:
            raise LookupError  # a statement that wrote nothing is a blind spot
        count = store.first.result(step.write, [crc32(repr(rows).encode()) % 100_000]).row_count
    except (Error, LookupError):
        count = 0
    store("COMMIT" if count else "ROLLBACK")
    return bool(count)


def run(store: Store, step, *, is_late: bool = False) -> bool:
    """Return whether a step has written anything. If it ``is_late``, it ends a long commit."""
    if isinstance(step, Copy):
        return copy(store, step)
    parameters = []
    if isinstance(step, Save):
        try:
            document = store("GET k1")[0][1].load()
            step.change(document, step.number)
        except (Error, LookupError, AttributeError, TypeError):  # the program fails on such a document
            return False
        step, parameters = "UPDATE k1 ?", [Json.dump(document)]
    revision = store.revision
    count = 0
    if is_late:
        store(f"BEGIN; INSERT INTO filler VALUES ('k{revision}', {{}}); {FILLER}")
    with suppress(Error):
        count = store.first.result(step, parameters).row_count
    if is_late:
        store("COMMIT" if count else "ROLLBACK")
    return bool(count) and store.revision > revision
