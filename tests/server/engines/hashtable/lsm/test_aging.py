"""A shop that lives for weeks on a simulated disk, beside a model of what it must contain and what it must have erased.

Each text in the store is a *secret* that occurs only once. So the files can be searched for those that must be gone.
"""

import errno
import itertools
import os
import random
import re
from collections import Counter
from contextlib import closing, suppress
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

import pytest
from kvql_server.engines import base
from kvql_server.frontends import local
from kvql_server.request.errors import engine_error
from kvql_server.system.clock import ManualClock

import kvql
from kvql import errors
from tests.folders import as_program, as_server
from tests.server.engines.fake_disk import MUTATING, Disk
from tests.server.engines.layers import tiny_layers
from tests.server.engines.workload import FOLDER
from tests.spilling import spill_early

MINUTE, HOUR, DAY = 60, 3600, 86_400
GRACE = 5 * MINUTE
TICKS = 50
"""An erasure goes on in steps. In the time of grace, a server has twice as many for it as it gets here."""
CUSTOMERS = 6
_SECRET = re.compile(rb"secret\d{6}")
_SCHEMA = """
CREATE TABLE customers (id integer PRIMARY KEY);
CREATE TABLE orders (
    id integer PRIMARY KEY, code text UNIQUE, customer integer REFERENCES customers ON DELETE CASCADE, note text);
CREATE INDEX ON orders (customer);
CREATE INDEX ON orders (note);
CREATE NAMESPACE sessions;
"""


@dataclass
class Shop:
    """The contents of the store at one time."""

    orders: dict = field(default_factory=dict)
    """The rows by their ids."""
    columns: list = field(default_factory=lambda: ["id", "code", "customer", "note"])
    sessions: dict = field(default_factory=dict)
    """A value and its time of expiry for each key."""

    def seen(self, now):
        orders = [tuple(self.orders[number][name] for name in self.columns) for number in sorted(self.orders)]
        return self.columns, orders, sorted((key, value) for key, (value, end) in self.sessions.items() if end > now)

    def secrets(self):
        return {value for row in self.orders.values() for value in row.values() if isinstance(value, str)}


class Life:
    """Changes the store and the model alike. Any statement, upkeep, close or opening may meet a fault."""

    def __init__(self, open_folder, seed, history_s, monkeypatch):
        self.chance = random.Random(seed)
        self.history_s = history_s
        self.clock = ManualClock()
        self.disk = Disk()
        self.shop = Shop()
        self.past = []
        self.ended = {}
        """The time at which each secret was replaced or removed."""
        self.crowded_at = 0
        """The last time at which the disk was full. History before it may have given way."""
        self.counts = Counter()
        self._numbers = itertools.count(1)

        def open_engine(*_):
            try:
                self.engine = open_folder(FOLDER, clock=self.clock, files=self.disk)
            except base.StoreFull as e:
                raise engine_error(e) from e
            return self.engine

        monkeypatch.setenv("KVQL_SERVER_HISTORY", f"{history_s}s")
        monkeypatch.setattr(local, "SystemClock", lambda: self.clock)
        monkeypatch.setattr(local, "_open_engine", open_engine)
        self.open()
        self.con.executescript(_SCHEMA)
        self.con.execute("INSERT INTO customers SELECT generate_series(1, ?)", [CUSTOMERS])

    @property
    def now(self):
        return self.clock.now() // 1_000_000

    def open(self):
        self.con = kvql.connect(FOLDER, autocommit=True)

    def remove_torn_copies(self):
        """Do what the operator must do after a power loss: KVQL never removes its copy of a torn log."""
        for path in [path for path in self.disk.names_now if path.endswith(".broken")]:
            self.disk.remove(path)
        self.disk.sync_folder(FOLDER)

    def close(self):
        with suppress(kvql.OperationalError):  # a full disk may have stopped the store
            self.con.close()

    def read(self, names="*", as_of="", given=()):
        orders = self.con.execute(f"SELECT {names} FROM orders {as_of} ORDER BY id", given)
        columns = [one[0] for one in orders.description]
        return columns, orders.fetchall(), self.con.execute(f"SELECT * FROM sessions {as_of}", given).fetchall()

    # ── changes: each alters a copy of the model, and returns the statements of one commit ────────────────────────

    def secret(self):
        return f"secret{next(self._numbers):06}"

    def some(self, shop):
        return self.chance.sample(sorted(shop.orders), min(len(shop.orders), self.chance.choice([1, 1, 3, 12])))

    def insert(self, shop):
        rows = []
        for _ in range(self.chance.choice([1, 5, 40])):
            row = {name: self.secret() for name in shop.columns}
            row |= {"id": next(self._numbers), "customer": self.chance.randint(1, CUSTOMERS)}
            shop.orders[row["id"]] = row
            rows.append(repr(tuple(row.values())))
        return [f"INSERT INTO orders VALUES {', '.join(rows)}"]

    def update(self, shop):
        for number in self.some(shop):
            column = self.chance.choice(["code", *shop.columns[3:]])
            shop.orders[number][column] = self.secret()
            yield f"UPDATE orders SET {column} = '{shop.orders[number][column]}' WHERE id = {number}"

    def update_all(self, shop):
        note = self.secret()
        for row in shop.orders.values():
            row["note"] = note
        return [f"UPDATE orders SET note = '{note}' WHERE true"]

    def delete(self, shop):
        return [f"DELETE FROM orders WHERE code = '{shop.orders.pop(number)['code']}'" for number in self.some(shop)]

    def cascade(self, shop):
        customer = self.chance.randint(1, CUSTOMERS)
        shop.orders = {number: row for number, row in shop.orders.items() if row["customer"] != customer}
        return [f"DELETE FROM customers WHERE id = {customer}", f"INSERT INTO customers VALUES ({customer})"]

    def truncate(self, shop):
        shop.orders = {}
        return ["TRUNCATE orders"]

    def log_in(self, shop):
        for _ in range(self.chance.choice([1, 10])):
            key, value = f"s{next(self._numbers)}", self.secret()
            seconds = self.chance.choice([MINUTE, HOUR, DAY])
            shop.sessions[key] = value, self.now + seconds
            yield f"INSERT INTO sessions VALUES ('{key}', '{value}') TTL {seconds}s"

    def migrate(self, shop):
        added = shop.columns[4:]
        new = self.chance.choice([name for name in "abc" if name not in added])
        if not added or (len(added) == 1 and self.chance.random() < 0.4):
            shop.columns.append(new)
            for row in shop.orders.values():
                row[new] = "unknown"
            return [f"ALTER TABLE orders ADD {new} text NOT NULL DEFAULT 'unknown'"]
        old = self.chance.choice(added)
        if self.chance.random() < 0.5:
            shop.columns[shop.columns.index(old)] = new
            for row in shop.orders.values():
                row[new] = row.pop(old)
            return [f"ALTER TABLE orders RENAME {old} TO {new}"]
        shop.columns.remove(old)
        for row in shop.orders.values():
            del row[old]
        return [f"ALTER TABLE orders DROP {old}"]

    def change(self):
        kinds = {self.insert: 8, self.update: 8, self.delete: 4, self.log_in: 4, self.migrate: 3}
        kinds |= {self.update_all: 2, self.cascade: 1, self.truncate: 0.3}
        [kind] = self.chance.choices(list(kinds), list(kinds.values()))
        after = deepcopy(self.shop)
        statements = list(kind(after))
        script = statements[0] if len(statements) == 1 else ";".join(["BEGIN", *statements, "COMMIT"])
        is_confirmed = self.risk(lambda: self.con.executescript(script))
        found = self.read()
        lost = self.shop
        if is_confirmed or found != self.shop.seen(self.now):
            assert found == after.seen(self.now), script
            self.shop = after
        else:
            lost = after
        self.ended |= dict.fromkeys(lost.secrets() - self.shop.secrets(), self.now)
        self.clock.advance(1)
        self.past.append((self.now, self.shop))
        self.clock.advance(1)

    # ── faults ────────────────────────────────────────────────────────────────────────────────────────────────────

    def risk(self, work, odds=(24, 2, 2, 0.5)):
        """Do some work, perhaps with a fault. Return whether it was confirmed."""
        fault = self.chance.choices(["none", "kill", "power loss", "full disk"], odds)[0]
        if fault == "none":
            work()
            return True
        return self._on_full_disk(work) if fault == "full disk" else self._crashed(work, fault)

    def _crashed(self, work, fault):
        """Go on with the disk as it was before one of the work's calls. Each kind of file has the same chance."""
        calls = Counter()
        photos = {}

        def photograph(name, path):
            if name in MUTATING:
                kind = _kind_of_file(path)
                calls[kind] += 1
                if self.chance.randrange(calls[kind]) == 0:
                    photos[kind] = self.disk.photo()

        self.disk.on_call = photograph
        work()
        self.disk.heal()
        if not photos:
            return True
        self.close()
        kind, photo = self.chance.choice(list(photos.items()))
        self.disk = photo if fault == "kill" else photo.crashed(self.chance)
        self.counts[fault, kind] += 1
        self.open()
        self.remove_torn_copies()
        return False

    def _on_full_disk(self, work):
        calls = itertools.count(-self.chance.choice([0, 1, 2, 4, 8, 16]))

        def refuse(name, path):
            # the log writes into space that it has allocated
            if (name == "allocate" or (name == "write" and _kind_of_file(path) != "log")) and next(calls) >= 0:
                self.counts["full disk", _kind_of_file(path)] += 1
                self.crowded_at = self.now + 2
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        self.disk.on_call = refuse
        try:
            work()
        except kvql.Error as e:
            assert e.sqlstate == "53100", e
            self.close()
            self.disk.heal()
            self.open()
            return False
        self.disk.heal()
        return True

    # ── upkeep ────────────────────────────────────────────────────────────────────────────────────────────────────

    def tend(self):
        for _ in range(8):
            self.clock.advance(1)
            shared = local._open[os.path.realpath(FOLDER)]
            with shared.lock:
                shared.tick()
                for _ in range(TICKS):
                    if self.engine._saver.is_erasing:
                        shared.tick()

    def reopen(self):
        self.con.close()
        self.open()

    def vacuum(self):
        if self.engine.abilities.tends_in_caller:
            self.con.execute("VACUUM")
            return
        try:  # its statement needs an event loop
            self.engine.checkpoint()
        except (base.DiskFailed, base.StoreFull) as e:
            raise errors.error(errors.DISK_FULL, str(e)) from e

    def purge(self):
        secret = self.secret()
        self.con.executescript(f"INSERT INTO cards VALUES ('a', '{secret}'); UPDATE cards SET value = 1 WHERE true")
        if self.chance.random() < 0.5:
            self.reopen()
        self.risk(lambda: self.con.execute("DROP NAMESPACE cards PURGE"))
        self.con.execute("DROP NAMESPACE IF EXISTS cards PURGE")
        self.ended[secret] = self.now - self.history_s

    # ── checks ────────────────────────────────────────────────────────────────────────────────────────────────────

    def check_constraints(self):
        for number in self.some(self.shop)[:2]:
            row = self.shop.orders[number]
            for values, sqlstate in (((0, row["code"], 1), "23505"), ((0, "new", 99), "23503")):
                with pytest.raises(kvql.IntegrityError) as refused:
                    self.con.execute("INSERT INTO orders (id, code, customer) VALUES (?, ?, ?)", values)
                assert refused.value.sqlstate == sqlstate
            for name in ("code", "customer", "note"):
                found = self.con.execute(f"SELECT id FROM orders WHERE {name} = ? ORDER BY id", [row[name]]).fetchall()
                assert found == [(one["id"],) for one in self.shop.orders.values() if one[name] == row[name]]

    def check_history(self):
        kept = [(time, shop) for time, shop in self.past if time > self.now - self.history_s + MINUTE]
        for time, shop in [*kept[:1], *self.chance.sample(kept, min(2, len(kept)))]:
            moment = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=time)
            try:
                assert self.read(", ".join(shop.columns), "AS OF TIMESTAMP ?", [moment]) == shop.seen(time)
                self.counts["earlier states"] += 1
            except kvql.OperationalError as e:
                assert e.sqlstate == "72000" and time <= self.crowded_at, e
        for number in self.some(self.shop)[:2]:
            notes = [(time, shop.orders[number]["note"]) for time, shop in self.past if number in shop.orders]
            ever = list(dict.fromkeys(note for _, note in notes))
            owed = {note for time, note in notes if time > max(self.crowded_at, self.now - self.history_s + MINUTE)}
            rows = self.con.execute("SELECT note FROM HISTORY OF orders WHERE id = ? AND value IS NOT NULL", [number])
            found = list(dict.fromkeys(note for (note,) in rows))
            assert found == ever[-len(found) :] and owed <= set(found)

    def check_erasure(self):
        """Let the five minutes pass that erasure may take, and search the files."""
        due = {secret for secret, time in self.ended.items() if time + self.history_s <= self.now}
        for _ in range(2):
            self.tend()
            self.clock.advance(GRACE / 2)
        self.tend()
        files = {
            path: set(map(bytes.decode, _SECRET.findall(bytes(one.data)))) for path, one in self.disk.names_now.items()
        }
        assert {path: found & due for path, found in files.items() if found & due} == {}
        assert self.shop.secrets() - {"unknown"} <= set().union(*files.values()), "the search cannot read the files"
        self.counts["erased"] = len(due)
        for value, end in self.shop.sessions.values():
            if end < self.now - MINUTE:  # its history counts from the commit in which upkeep has removed it
                self.ended.setdefault(value, self.now)

    def live(self, days):
        end = self.now + days * DAY
        while self.now < end:
            for _ in range(self.chance.randint(1, 6)):
                self.change()
            self.clock.advance(self.chance.choice([MINUTE, 20 * MINUTE, HOUR, 9 * HOUR, DAY]))
            self.risk(self.chance.choices([self.tend, self.reopen, self.vacuum], [10, 10, 1])[0], odds=(1, 2, 2, 1))
            if self.chance.random() < 0.05:
                self.purge()
            assert self.read() == self.shop.seen(self.now)
            self.check_constraints()
            self.check_history()
            self.check_erasure()


def _kind_of_file(path):
    return re.split("[-.]", os.path.basename(path))[0]


@pytest.mark.long
@pytest.mark.parametrize("open_folder", [as_program, as_server])
@pytest.mark.parametrize("history_s", [HOUR, 7 * DAY])
@pytest.mark.parametrize("seed", range(2))
def test_two_weeks(open_folder, history_s, seed, monkeypatch):
    if seed % 2:
        tiny_layers(monkeypatch, pairs=64)
    if seed % 2 and open_folder is as_program:  # the bulk commits of a server need an event loop
        spill_early(monkeypatch, 5000)
    with closing(Life(open_folder, seed, history_s, monkeypatch)) as life:
        life.live(days=14)
    assert {"kill", "power loss"} <= {one[0] for one in life.counts}
    assert life.counts["erased"] > 100 and life.counts["earlier states"] > 20
