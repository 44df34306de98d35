"""A dict with ``type=`` on a table, and ``find`` with an order and a limit."""

import pickle
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Annotated

import msgspec
import pydantic
import pytest

import kvql
from tests.kvql.mapping.test_changed_classes import LIBRARIES, doubts_of, make, run_advice

NAIVE = datetime(2026, 1, 2, 12, 0, 0, 5)
AWARE = NAIVE.replace(tzinfo=UTC)
NaiveDatetime = Annotated[datetime, msgspec.Meta(tz=False)]
COLUMNS = {
    "key": ("text", str, "own"),
    "value": ("int", int, 5),
    "term": ("interval", timedelta, timedelta(400, 3, 5)),
    "terms": ("interval[]", list[timedelta], [timedelta(-1, 7, 1), timedelta(), timedelta(hours=1)]),
    "naive": ("timestamp", NaiveDatetime, NAIVE),
    "aware": ("timestamptz", datetime, AWARE),
    "day": ("date", date, NAIVE.date()),
    "data": ("bytea", bytes, b"a\\b"),
    "total": ("numeric", Decimal, Decimal("1.50")),
    "note": ("text", str | None, None),
}


def create(target, columns):
    with kvql.connect(**target, autocommit=True) as con:
        con.execute(f"CREATE TABLE things ({columns}) WITH (keys = 'text')")


def naive_type(library):
    return pydantic.NaiveDatetime if library == "pydantic" else NaiveDatetime


def thing(target, library):
    create(target, ", ".join(f"{name} {column[0]}" for name, column in COLUMNS.items()))
    fields = {name: column[1] for name, column in COLUMNS.items()}
    cls = make(library, **fields | {"naive": naive_type(library)})
    return cls, cls(**{name: column[2] for name, column in COLUMNS.items()})


@pytest.mark.long
@pytest.mark.filterwarnings("error::kvql.ResultWarning")
@pytest.mark.parametrize("library", LIBRARIES)
def test_every_operation_works_on_a_table(target, library):
    cls, value = thing(target, library)
    with kvql.open(**target, namespace="things", type=cls) as store:
        store["a"] = value
        store.update(b=value, c=value)
        assert store.add("d", value)
        assert store.add("e", value, ttl=60)
        assert not store.add("a", value)
        assert list(store) == list("abcde")
        assert "a" in store
        assert "own" not in store
        assert store.touch("a", 60)
        assert store.ttl("a")
        assert store.count(prefix="a") == 1
        read = [store["a"], store.setdefault("f", value), store.get_many(["b"])["b"], *store.values(prefix="c")]
        read += [store.history("a")[0].value, store.pop("b"), store.popitem()[1]]
        read += dict(store.find("key = 'own' AND term > INTERVAL '1 day'", limit=1)).values()
        assert read == 8 * [value]
        assert store.delete("c")
        with store.connection() as con:
            assert con.execute("SELECT DISTINCT data FROM things").fetchall() == [(b"a\\b",)]
            con.execute("UPDATE things SET value = 9, term = '-1 days +02:00:00' WHERE key.key = 'e'")
        assert store["e"].term == timedelta(hours=-22)
        assert list(dict(store.find(order_by="value DESC"))) == ["e", "d", "f"]


def test_a_pickled_dict_still_knows_its_table(tmp_path):
    create({"target": tmp_path}, "key interval")
    with kvql.open(tmp_path, namespace="things", type=dict[str, timedelta]) as store:
        store["a"] = {"key": timedelta(1, 2)}
        with pickle.loads(pickle.dumps(store)) as copy:  # noqa: S301 - our own bytes
            assert dict(copy) == {"a": {"key": timedelta(1, 2)}}


async def test_asyncio(target):
    cls, value = thing(target, "dataclass")
    async with kvql.aio.open(**target, namespace="things", type=cls) as store:
        assert await store.add("a", value)
        assert [pair async for pair in store.find(order_by="term", limit=1)] == [("a", value)]


@pytest.mark.parametrize("column", ["timestamp", "timestamptz"])
@pytest.mark.parametrize("library", LIBRARIES)
def test_aware_times_come_back_aware(library, column):
    cls = make(library, at=datetime, times=list[datetime], seen=(datetime | None, NAIVE))
    value = cls(at=AWARE, times=[AWARE], seen=AWARE)
    with kvql.open(":memory:") as first, first.connection() as con:
        con.execute(f"CREATE TABLE things (at {column}, times {column}[], seen {column})")
        assert not doubts_of(lambda: first.open("things", type=cls).set("a", value))
        assert first.open("things", type=cls)["a"] == value


@pytest.mark.parametrize("column", ["timestamp", "timestamptz"])
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_naive_time_is_refused_until_its_field_is_declared_naive(library, column):
    cls = make(library, at=datetime)
    with kvql.open(":memory:") as first, first.connection() as con:
        con.execute(f"CREATE TABLE things (at {column})")
        with pytest.raises(kvql.DataError, match="has no time zone") as caught:
            first.open("things", type=cls).update(a=cls(at=NAIVE), b=cls(at=NAIVE))
        message = caught.value.hint
        suggested = eval(message.partition("declare its type as ")[2])  # noqa: S307 - the hint must work as printed
        declared = make(library, at=suggested | None)
        store = first.open("things", type=declared)
        assert not doubts_of(lambda: store.set("c", declared(at=NAIVE)))
        assert list(store.values()) == [declared(at=NAIVE)]


def test_a_naive_field_rejects_an_aware_time():
    cls = make("dataclass", at=NaiveDatetime)
    with kvql.open(":memory:", type=cls) as store, pytest.raises(kvql.DataError, match="would lose its time zone"):
        store["a"] = cls(AWARE)


def test_a_union_that_allows_aware_times_keeps_them():
    cls = make("pydantic", at=pydantic.NaiveDatetime | pydantic.AwareDatetime)
    with kvql.open(":memory:") as first, first.connection() as con:
        con.execute("CREATE TABLE things (at timestamp)")
        store = first.open("things", type=cls)
        store["a"] = cls(at=AWARE)
        assert store["a"].at == AWARE


@pytest.mark.parametrize("field", [(datetime, AWARE), (datetime, NAIVE), (NaiveDatetime, NAIVE)])
def test_the_column_for_a_new_time_field_keeps_its_default(field):
    cls = make("dataclass", n=int, at=field)
    with kvql.open(":memory:") as first:
        with first.connection() as con:
            con.execute("CREATE TABLE things (n int)")
        first.open("things")["a"] = {"n": 1}
        [message] = doubts_of(lambda: first.open("things", type=cls)["a"])
        run_advice(first, message)
        assert first.open("things", type=cls)["a"] == cls(1)


def test_a_generated_column_that_the_class_lacks_is_not_a_difference():
    cls = make("dataclass", n=int)
    with kvql.open(":memory:") as first, first.connection() as con:
        con.execute("CREATE TABLE things (n int, twice int GENERATED ALWAYS AS (2 * n) STORED)")
        store = first.open("things", type=cls)
        store["a"] = cls(1)
        assert not doubts_of(lambda: store["a"])
        assert dict(store.find("twice = 2")) == {"a": cls(1)}


def test_a_changed_class_alters_the_table(tmp_path):
    create({"target": tmp_path}, "n int, phone text, age int, note text")
    cls = make("dataclass", n=int, mobile=(str, ""), note=(str | None, None), term=(timedelta, timedelta(1)))
    with kvql.open(tmp_path, namespace="things", type=cls) as store:
        with store.connection() as con:
            con.execute("PUT a ?", [{"n": 1, "phone": "5", "age": 3}])
        [message] = doubts_of(lambda: store["a"])
        run_advice(store, message)
    with kvql.open(tmp_path, namespace="things", type=cls) as store:
        assert not doubts_of(lambda: store.set("a", store["a"]))
        assert store["a"] == cls(1, "5")


@pytest.mark.parametrize("field", ["n", "key", "value"])
def test_objects_in_a_column_called_value_are_still_read(tmp_path, field):
    create({"target": tmp_path}, "key text PRIMARY KEY, value jsonb")
    with kvql.open(tmp_path, namespace="things", type=(cls := make("dataclass", **{field: int}))) as store:
        assert store.add("a", cls(1))
        assert dict(store) == {"a": cls(1)}


def test_a_table_can_replace_the_namespace_of_an_open_dict():
    with kvql.open(":memory:", namespace="things", type=(cls := make("dataclass", key=NaiveDatetime))) as store:
        with store.connection() as con:
            con.execute("DROP NAMESPACE things")
            con.execute("CREATE TABLE things (key timestamp)")
        store["a"] = cls(NAIVE)
        assert store["a"] == cls(NAIVE)


def test_find_sorts_and_limits(target, monkeypatch):
    monkeypatch.setattr("kvql.mapping.pairs.PAGE_ROWS", 2)
    with kvql.open(**target) as store:
        store.update({key: {"total": total} for key, total in zip("abcde", [3, 10, 3, 1, 7], strict=True)})

        def keys(*arguments, **options):
            return "".join(key for key, _ in store.find(*arguments, **options))

        assert keys("total > ?", [1], order_by="total DESC -- largest first") == "beac"
        assert keys("total > :n", {"n": 1}, order_by="abs(total - :n), key DESC", limit=3) == "cae"
        assert [keys(limit=limit) for limit in (0, 1, 3, 4, 2**70)] == ["", "a", "abc", "abcd", "abcde"]
        assert keys(order_by="total", limit=0) == ""
        with pytest.warns(kvql.ResultWarning, match="no row has a field urgency"):
            keys(order_by="urgency")


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"order_by": "total LIMIT 1"}, kvql.ProgrammingError),
        ({"order_by": "total; DELETE FROM main; SELECT 1"}, kvql.ProgrammingError),
        ({"order_by": ""}, kvql.ProgrammingError),
        ({"order_by": ["total"]}, TypeError),
        ({"limit": "1"}, TypeError),
        ({"limit": True}, TypeError),
        ({"limit": -1}, ValueError),
    ],
)
def test_find_checks_its_options_at_once(options, error):
    with kvql.open(":memory:") as store, pytest.raises(error):
        store.find("true", **options)


async def test_the_first_operation_after_store_open_knows_the_columns(target):
    cls, value = thing(target, "dataclass")
    async with kvql.aio.open(**target) as first:

        def things():
            return first.open("things", type=cls)

        assert await things().add("a", value)
        await things().set("b", value)
        assert await things().contains("a")
        assert [pair async for pair in things().items()] == [("a", value), ("b", value)]
        assert [key async for key, _ in things().find("value = 5", limit=1)] == ["a"]
        assert await things().pop("a") == await things().get("b") == value
    with kvql.open(**target) as first:
        assert dict(first.open("things", type=cls)) == {"b": value}


class Base64Model(pydantic.BaseModel, ser_json_bytes="base64", val_json_bytes="base64"):
    data: bytes


@pytest.mark.long
@pytest.mark.parametrize(
    ("cls", "data"),
    [
        (Base64Model, b"\xff\x00"),
        (make("pydantic", data=pydantic.Base64Bytes), b"/wA="),
        (make("pydantic", data=bytes), b"x'00'"),
        (make("pydantic", data=bytes), "\\xé".encode()),
    ],
)
def test_bytes_that_a_model_encodes_itself(target, cls, data):
    create(target, "data bytea")
    with kvql.open(**target, namespace="things", type=cls) as store:
        store["a"] = cls(data=data)
        assert store["a"] == cls(data=data)


def test_an_object_that_release_0_7_nested_in_the_value_column_is_readable():
    setting = msgspec.defstruct("Setting", [("key", str), ("value", str)])
    with kvql.open(":memory:") as store, store.connection() as con:
        con.execute("CREATE TABLE kv (key text PRIMARY KEY, value jsonb)")
        con.execute("INSERT INTO kv VALUES ('old', ?)", [{"key": "old", "value": "nested"}])
        settings = store.open("kv", type=setting)
        settings["new"] = setting("new", "flat")
        assert list(settings.values()) == [setting("new", "flat"), setting("old", "nested")]
        con.execute("INSERT INTO kv VALUES ('bad', ?)", [{"other": 1}])
        with pytest.raises(kvql.DataError, match="does not match type Setting"):
            settings["bad"]
