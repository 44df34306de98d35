"""Read the objects, pickles, jobs, memoized results and files that the release wrote."""

import copy
import enum
import pickle
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import given
import msgspec
import pydantic

import kvql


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


def order():
    return Order(UUID(int=1), Decimal("1.50"), datetime(2020, 1, 2, tzinfo=UTC), timedelta(hours=25), b"\0abc")


def dicts():
    """Return the options, a key and a value for each namespace."""
    return {
        "plain": ({}, "a", {"n": 1, "price": Decimal("1.50"), "items": [None, True, "é"]}),
        "documents": ({"type": Order}, "a", order()),
        "orders": ({"type": Order}, str(order().id), order()),
        "settings": ({"type": Setting}, "a", Setting("a", 1)),
        "people": ({"type": Person}, "a", Person(name="Ann", born=date(2000, 1, 2))),
        "points": ({"type": Point}, "a", Point((0.1, 2.0))),
        "pickles": ({"pickle": True}, "a", [order(), {1}, 1j]),
        "keyed": ({"any_keys": True}, (1, b"a", order().placed, order().wait), 1),
    }


def memoized_call(cache):
    @cache.memoize(type=Order)
    def fetch(person, day):
        with open("calls", "a") as calls:
            calls.write("x")
        return order()

    return fetch(Person(name="Ann", born=date(2000, 1, 2)), day=date(2020, 1, 2))


def save(name, value):
    Path(f"{name}.pickle").write_bytes(pickle.dumps(value))


def load(name):
    return pickle.loads(Path(f"{name}.pickle").read_bytes())


def write():
    with kvql.connect("store", autocommit=True, files=".") as con, kvql.open("store") as store:
        con.execute("""CREATE TABLE orders (id uuid PRIMARY KEY, total numeric, placed timestamptz, wait interval,
            receipt bytea, size text, tags text[])""")
        con.execute("CREATE TABLE settings (key text PRIMARY KEY, value jsonb)")
        for name, (options, key, value) in dicts().items():
            store.open(name, **options).add(key, value)
        con.execute("EXPORT orders TO 'orders.kvql'")
        save("store", store.open("people", type=Person))
        save("tree", kvql.parse_statement("SELECT a, count(*) FROM t JOIN u USING (id) WHERE b IN (1, ?) GROUP BY a"))
        save("notice", con.execute("SELECT colour FROM plain").notices[0])
        try:
            con.execute("SELECT colour FROM orders")
        except kvql.Error as error:
            save("error", error)
        with con.watch("WATCH plain", timeout=120) as watch:
            con.execute("INSERT INTO plain VALUES ('b', 1), ('c', 2)")
            save("event", watch.next())
            save("position", watch.position)
        queue = store.queue("jobs", type=Order, lease=3600)
        queue.push(order())
        queue.push(order())
        save("queue", queue)
        save("job", queue.take())
    with kvql.Cache("cache", "1MB") as cache:
        memoized_call(cache)
        save("cache", cache)


given.call_in_release(write)
store = kvql.open("store")
for name, (options, key, value) in dicts().items():
    assert store.open(name, **options)[key] == value, name
{name: list(store.open(name, **options).items()) for name, (options, _, _) in dicts().items()}
with load("store") as people:
    assert people["a"].name == "Ann"
with load("cache") as cache:
    assert memoized_call(cache) == order()
assert Path("calls").read_text() == "x"

job = load("job")
job.value, job.tries, job.done()
queue = load("queue")
queue.count(), queue.take().value, queue.take()
kvql.unparse(copy.deepcopy(load("tree")))
notice = load("notice")
tuple(notice), notice.severity
error = load("error")
type(error), error.sqlstate, error.line, error.column, str(error)
load("event").key, load("event").value

con = kvql.connect("store", autocommit=True, files=".")
with con.watch("WATCH plain", after=load("position"), timeout=120) as watch:
    assert watch.next().key == "c"
con.execute("IMPORT FROM 'orders.kvql' INTO imported")
con.execute("SELECT * FROM imported")
con.close(), store.close()
