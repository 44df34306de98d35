"""Store Python objects with one release, and read them with another: ``python stored_objects.py VERSION [read]``.

Each class below covers one kind of object. The release runs ``write`` in the current folder, and the current code then
runs ``read`` there. Both run this file as a script, because pickles and memoized results record their module's name.
"""

import copy
import enum
import pickle
import sys
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import msgspec
import pydantic
from stored_data import is_at_least

import kvql

QUERY = "SELECT key, count(*) FROM t WHERE value IN (1, ?1) AND key LIKE 'a%' GROUP BY key ORDER BY key LIMIT 5"


class Size(enum.Enum):
    SMALL = "s"


@dataclass
class Order:
    id: UUID
    total: Decimal
    placed: datetime
    wait: timedelta
    receipt: bytes
    size: Size = Size.SMALL
    tags: list[str] = field(default_factory=list)


@dataclass
class Setting:
    key: str
    value: int


class Person(pydantic.BaseModel):
    name: str
    born: date


class Point(msgspec.Struct):
    place: tuple[float, float]


ORDER = Order(UUID(int=1), Decimal("1.50"), datetime(2020, 1, 2, tzinfo=UTC), timedelta(hours=25), b"\0abc")
ANN = Person(name="Ann", born=date(2000, 1, 2))
DOCUMENT = {"n": 1, "price": Decimal("1.50"), "items": [None, True, "é"]}
DICTS = (
    # the first release, and a namespace with its options, a key and a value
    ("0.2", "plain", {}, "a", DOCUMENT),
    ("0.4", "coded", {"encoder": pickle.dumps, "decoder": pickle.loads}, "a", {1, 2}),
    ("0.7", "documents", {"type": Order}, "a", ORDER),
    ("0.7", "settings", {"type": Setting}, "a", Setting("a", 1)),
    ("0.7", "people", {"type": Person}, "a", ANN),
    ("0.7", "points", {"type": Point}, "a", Point((0.1, 2.0))),
    ("0.7", "pickles", {"pickle": True}, "a", [ORDER, {1}, 1j]),
    ("0.7", "keyed", {"any_keys": True}, (1, b"a"), 1),
    ("0.8", "timed", {"any_keys": True}, (ORDER.placed, ORDER.wait), 1),
    ("0.8", "orders", {"type": Order}, str(ORDER.id), ORDER),
)


def save(name, value):
    Path(f"{name}.pickle").write_bytes(pickle.dumps(value))


def load(name):
    return pickle.loads(Path(f"{name}.pickle").read_bytes())  # noqa: S301 - save() wrote this file


def connect():
    return kvql.connect("./objects", autocommit=True)


def expect(found, expected):
    assert found == expected, f"expected {expected!r}, but found {found!r}"


class Positions:
    since = "0.0"

    def write(self, version):
        with connect() as con:
            con.execute("PUT a 0")
            with con.watch("WATCH") as watch:
                con.execute("PUT b 1, c 2")
                save("event", watch.next())
                save("position", watch.position)

    def read(self, version):
        event = load("event")
        expect((event.key, event.value), ("b", 1))
        with connect() as con, con.watch("WATCH", after=load("position"), timeout=120) as watch:
            expect(watch.next().key, "c")


class Errors:
    since = "0.0"

    def write(self, version):
        with connect() as con:
            try:
                con.execute("SELECT 1 / 0")
            except kvql.Error as error:
                save("error", (error, error.message))

    def read(self, version):
        error, message = load("error")
        expect((type(error), error.sqlstate, error.message), (kvql.DataError, "22012", message))
        assert message in str(error)


class Notices:
    since = "0.2"

    def write(self, version):
        with connect() as con:
            [notice] = con.execute("SELECT colour FROM main").notices
            save("notice", (notice, notice.message))

    def read(self, version):
        notice, message = load("notice")
        expect(notice.message, message)
        assert notice.severity


class SyntaxTrees:
    since = "0.0"

    def write(self, version):
        save("tree", kvql.parse(QUERY)[0])

    def read(self, version):
        tree = copy.deepcopy(load("tree"))
        expect(tree, kvql.parse_statement(QUERY))
        expect(kvql.unparse(tree), QUERY)


class Intervals:
    since = "0.4"

    def write(self, version):
        with connect() as con:
            save("interval", con.execute("SELECT INTERVAL '1 month 2 days'").fetchall())

    def read(self, version):
        with connect() as con:
            expect(repr(load("interval")), repr(con.execute("SELECT INTERVAL '1 month 2 days'").fetchall()))


class Dicts:
    since = "0.2"

    def cases(self, version):
        return [case for first, *case in DICTS if is_at_least(version, first)]

    def write(self, version):
        if is_at_least(version, "0.7"):
            with connect() as con:
                con.execute("CREATE TABLE settings (key text PRIMARY KEY, value jsonb)")
                con.execute("""CREATE TABLE orders (id uuid PRIMARY KEY, total numeric, placed timestamptz,
                    wait interval, receipt bytea, size text, tags text[])""")
        for name, options, key, value in self.cases(version):
            with kvql.open("./objects", namespace=name, **options) as store:
                store[key] = value
                if is_at_least(version, "0.3"):
                    save(name, store)

    def read(self, version):
        for name, options, key, value in self.cases(version):
            with kvql.open("./objects", namespace=name, **options) as store:
                expect(dict(store.items()), {key: value})
            if is_at_least(version, "0.3"):
                with load(name) as store:
                    expect(store[key], value)


class Caches:
    since = "0.6"

    def call(self, cache, version):
        @cache.memoize()
        def fetch(name):
            with open("calls", "a") as calls:
                calls.write("x")
            return {"name": name}

        @cache.memoize(**({"type": Order} if is_at_least(version, "0.8") else {}))
        def fetch_order(person, day):
            with open("calls", "a") as calls:
                calls.write("y")
            return ORDER

        expect(fetch("Ann"), {"name": "Ann"})
        if is_at_least(version, "0.8"):
            expect(fetch_order(ANN, day=date(2020, 1, 2)), ORDER)

    def write(self, version):
        with kvql.Cache("./cache", "1MB") as cache:
            cache["a"] = [1, "é"]
            self.call(cache, version)
            save("cache", cache)

    def read(self, version):
        calls = Path("calls").read_text()
        with load("cache") as cache:
            expect(cache["a"], [1, "é"])
            self.call(cache, version)
        expect(Path("calls").read_text(), calls)


class Queues:
    since = "0.7"

    def write(self, version):
        with kvql.open("./objects") as store:
            queue = store.queue("jobs", type=Order, lease=3600)
            queue.push(ORDER)
            queue.push(ORDER)
            save("queue", queue)
            save("job", queue.take())

    def read(self, version):
        job = load("job")
        expect((job.value, job.tries), (ORDER, 1))
        job.done()
        queue = load("queue")
        expect(queue.count(), 1)
        expect(queue.take().value, ORDER)
        expect(queue.take(), None)


KINDS = (Positions, Errors, Notices, SyntaxTrees, Intervals, Dicts, Caches, Queues)


def main(version, action="write"):
    for kind in KINDS:
        if is_at_least(version, kind.since):
            getattr(kind(), action)(version)


if __name__ == "__main__":
    main(*sys.argv[1:])
