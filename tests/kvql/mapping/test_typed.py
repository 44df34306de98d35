"""``type=`` and ``pickle=True``: objects come back equal, and SQL can query and correct them."""

import dataclasses
import enum
import pickle
import random
import re
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import partial
from pathlib import PurePosixPath
from typing import Any, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgspec
import pydantic
import pytest

import kvql

NOON = datetime(2026, 1, 2, 12, tzinfo=UTC)
CLASSES = {
    "dataclass": lambda fields: dataclasses.make_dataclass("Made", fields.items()),
    "attrs": lambda fields: attrs.define(type("Made", (), {"__annotations__": fields})),
    "TypedDict": lambda fields: TypedDict("Made", fields),
    "msgspec": lambda fields: msgspec.defstruct("Made", list(fields.items())),
    "pydantic": lambda fields: pydantic.create_model("Made", **{name: (kind, ...) for name, kind in fields.items()}),
}


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


@dataclasses.dataclass
class Order:
    total: Decimal
    counts: list[int] = dataclasses.field(default_factory=list)


def _moment(dice):
    at = NOON + timedelta(seconds=dice.randint(-(10**10), 10**10), microseconds=dice.choice([0, 1, 500_000]))
    return at.replace(tzinfo=dice.choice([None, UTC, timezone(timedelta(minutes=dice.randint(-700, 700)))]))


LEAVES = {
    int: lambda dice: dice.choice([1, -1]) * dice.getrandbits(dice.choice([3, 64, 90])),
    str: lambda dice: "".join(dice.choices('a1 "\\\n\0é😀', k=dice.randrange(5))),
    Decimal: lambda dice: Decimal(f"{dice.getrandbits(dice.choice([7, 120]))}e{dice.randint(-30, 3)}"),
    datetime: _moment,
    date: lambda dice: _moment(dice).date(),
    UUID: lambda dice: UUID(int=dice.getrandbits(128)),
    Colour: lambda dice: dice.choice(list(Colour)),
    float: lambda dice: dice.choice([1, dice.random()]) * 10.0 ** dice.choice([0, 2, 20, -7, 300, -320]),
    bool: lambda dice: dice.random() < 0.5,
    bytes: lambda dice: LEAVES[str](dice).encode(),
    time: lambda dice: _moment(dice).timetz(),
    timedelta: lambda dice: timedelta(microseconds=dice.randint(-(10**14), 10**14)),
    PurePosixPath: lambda dice: PurePosixPath(f"/a/{dice.random()}"),
}


def generated(dice, make_class, depth):
    """Return a type, and a function that makes its values."""
    if not depth:
        kind = dice.choice(list(LEAVES))
        return kind, lambda: LEAVES[kind](dice)
    if dice.random() < 0.5:
        fields = {name: generated(dice, make_class, dice.randrange(depth)) for name in "abcd"}
        cls = make_class({name: kind for name, (kind, _) in fields.items()})
        return cls, lambda: cls(**{name: make() for name, (_, make) in fields.items()})
    kind, make = generated(dice, make_class, depth - 1)
    key = dice.choice(list(LEAVES)[:8])
    return dice.choice([
        (list[kind], lambda: [make() for _ in range(dice.randrange(3))]),
        (tuple[kind, int], lambda: (make(), 1)),
        (kind | None, lambda: dice.choice([make(), None])),
        (dict[key, kind], lambda: {LEAVES[key](dice): make() for _ in range(2)}),
        (frozenset[key], lambda: frozenset(LEAVES[key](dice) for _ in range(3))),
    ])  # fmt: skip


@pytest.mark.guarantee("python-objects")
@pytest.mark.parametrize("library", CLASSES)
def test_generated_objects_come_back_equal(library):
    dice = random.Random(library)
    with kvql.ConnectionPool(":memory:", max_size=1, autocommit=True) as pool:
        for _ in range(40):
            kind, make = generated(dice, CLASSES[library], dice.randrange(4))
            store = kvql.Store(pool, "main", type=kind)
            model = {key: make() for key in "abcd"}
            store.update(model)
            assert dict(store) == dict(store.items()) == model


@pytest.mark.parametrize("library", CLASSES)
def test_sql_compares_and_corrects_numbers_and_times(library):
    cls = CLASSES[library]({"total": Decimal, "at": datetime, "day": date | None, "n": int})
    moments = [NOON.astimezone(timezone(timedelta(hours=9))), NOON + timedelta(microseconds=5), NOON + timedelta(0, 1)]
    with kvql.open(":memory:", type=cls) as store, store.connection() as con:
        for key, total, at in zip("abc", ["9.50", "10", "100.1"], moments, strict=True):
            store[key] = cls(total=Decimal(total), at=at, day=None, n=2)
        for field in ("total", "at"):
            assert con.execute(f"SELECT key ORDER BY {field}").fetchall() == [("a",), ("b",), ("c",)]
        assert list(dict(store.find("total < 100 AND at > ?", [NOON]))) == ["b"]
        con.execute("UPDATE main SET total = total * 2, day = ?, n = n * 1.5 WHERE key = 'a'", [NOON.date()])
        assert store["a"] == cls(total=Decimal(19), at=NOON, day=NOON.date(), n=3)
        assert "Decimal('19.00')" in repr(store["a"])


@pytest.mark.parametrize("options", [{"type": Order}, {"pickle": True}])
@pytest.mark.parametrize(
    "opened", [kvql.open, partial(kvql.open, replica=True), partial(kvql.Cache, namespace="cache")]
)
def test_every_read_returns_the_object(target, options, opened):
    order = Order(Decimal("1.50"))
    with opened(**target, **options, any_keys=True) as store:
        read = [store.setdefault(1, order), store[1], store.get(1), dict(store)[1], store.get_many([1, 2])[1]]
        read += [*store.values(), dict(store.find("true"))[1]]
        with pickle.loads(pickle.dumps(store)) as copy:  # noqa: S301 - our own bytes
            read.append(copy[1])
        store.push(2, order, order)
        assert store[2]["size"] == 2
        read += [store.pull(2), store.pull(2, timeout=1), store.pop(1)]
        assert list(map(repr, read)) == 11 * [repr(order)]


@pytest.mark.parametrize("options", [{"type": Order}, {"pickle": True}])
async def test_asyncio(target, options):
    order = Order(Decimal("1.50"))
    async with kvql.aio.open(**target, **options, any_keys=True) as store:
        await store.update({(1, "a"): order, "a\n": order})
        assert await store[1, "a"] == order
        assert await store.get_many([0, "a\n"]) == {"a\n": order}
        assert [item async for item in store.items(prefix="a")] == [("a\n", order)]


@pytest.mark.parametrize("kind", [Order, CLASSES["pydantic"]({"total": Decimal, "counts": list[int]})])
def test_a_stored_value_that_does_not_fit_stays(tmp_path, kind):
    wrong = {"total": 1, "counts": [1, 2.5]}
    with kvql.open(tmp_path) as plain, kvql.open(tmp_path, type=kind) as store:
        plain["a"] = {"total": 1, "counts": []}
        plain["a"] = wrong
        for read in (store.get, store.pop, store.setdefault, lambda _: list(store.values())):
            with pytest.raises(kvql.DataError, match=r"22P02: the value of 'a' does not match type .*`\$.counts\[1\]`"):
                read("a")
        plain.push("list", wrong)
        with pytest.raises(kvql.DataError, match="'list' does not match type"):
            store.pull("list")
        assert plain["a"] == plain.pull("list") == wrong
        with pytest.warns(kvql.ResultWarning, match="returns the raw value"):
            store.undo(store.history("a")[-1].revision)
        assert store["a"].counts == []
        with pytest.warns(kvql.ResultWarning):
            assert [change.value for change in store.history("a")] == [store["a"], wrong, store["a"]]


@pytest.mark.parametrize("library", CLASSES)
def test_sql_does_not_divide_whole_amounts_as_integers(library):
    cls = CLASSES[library]({"total": Decimal, "weight": float})
    with kvql.open(":memory:", type=cls) as store, store.connection() as con:
        store["a"] = cls(total=Decimal(10), weight=10)
        con.execute("UPDATE main SET total = total / 4")
        con.execute("UPDATE main SET weight = weight / 4")
        assert store["a"] == cls(total=Decimal("2.5"), weight=2.5)


def test_the_users_classes_stay_as_they_are():
    cls = CLASSES["dataclass"]({"n": int})
    before = set(vars(cls))
    with kvql.open(":memory:", type=list[cls] | None) as store:
        store.update(a=[cls(1)], b=None)
    assert set(vars(cls)) == before


def test_a_new_field_needs_only_a_default():
    with kvql.open(":memory:", type=Order) as store, store.connection() as con:
        con.execute("PUT a ?", [{"total": 5}])
        with pytest.warns(kvql.ResultWarning, match='lacks "counts"'):
            assert store["a"] == Order(Decimal(5), [])


@pytest.mark.guarantee("python-objects")
@pytest.mark.parametrize(
    ("kind", "value", "reason"),
    [
        (Order, {"total": 1}, "dict would be read back as Order"),
        (Order, type("Rush", (Order,), {})(Decimal(1)), "Rush would be read back as Order"),
        (Order, Order(Decimal(1), ["1"]), "got `str` - at `$.counts[0]`"),
        (Order, Order(0.1), "float would be read back as Decimal - at `$.total`"),
        (Order, Order(Decimal("NaN")), "cannot contain NaN - at `$.total`"),
        (list[Any], [NOON], "datetime would be read back as str - at `$[0]`"),
        (CLASSES["TypedDict"]({"a": int}), {"a": 1, "b": 2}, "lost - at `$['b']`"),
        (secret := CLASSES["pydantic"]({"a": pydantic.SecretStr}), secret(a="x"), "different value - at `$.a"),
        (int, object(), "an object of type object"),
    ],
)
def test_an_object_that_would_change_is_refused(kind, value, reason):
    with kvql.open(":memory:", type=kind) as store:
        with pytest.raises(kvql.DataError, match=re.escape(reason)):
            store["a"] = value
        assert not store


def test_objects_that_python_does_not_call_equal():
    cls = dataclasses.make_dataclass("Visit", [("at", datetime)], eq=False)
    repeated = datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1)
    with kvql.open(":memory:", type=cls) as store:
        assert store.setdefault("a", cls(repeated)).at == datetime(2026, 10, 25, 1, 30, tzinfo=UTC)


def test_a_strict_model_with_an_alias_inside_a_dataclass():
    class Line(pydantic.BaseModel, strict=True):
        unit_price: Decimal = pydantic.Field(alias="unitPrice")
        at: datetime = NOON

    cls = CLASSES["dataclass"]({"line": Line})
    value = cls(Line(unitPrice=Decimal("0.1234567890123456789012")))
    with kvql.open(":memory:", type=cls) as store:
        store["a"] = value
        assert dict(store.find("line.unit_price < 1")) == {"a": value}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"type": Order, "pickle": True}, "mutually exclusive"),
        ({"type": Order, "decoder": str}, "mutually exclusive"),
        ({"pickle": True, "encoder": str}, "mutually exclusive"),
        ({"pickle": "false"}, "True or False"),
        ({"type": "Order"}, "must be a class"),
        ({"type": random.Random}, "pickle=True"),
    ],
)
def test_wrong_options_create_no_folder(tmp_path, options, message):
    with pytest.raises(TypeError, match=message):
        kvql.open(tmp_path / "new", **options)
    assert not (tmp_path / "new").exists()


def test_only_the_program_switches_pickle_on(tmp_path):
    large = {bytes(2 << 20)}
    with kvql.open(tmp_path, pickle=True) as store, kvql.open(tmp_path) as plain:
        store["a"] = large
        assert store["a"] == pickle.loads(plain["a"]) == large  # noqa: S301 - our own bytes
        plain["b"] = [1]
        with pytest.raises(kvql.DataError, match="the value of 'b': it was stored without pickle"):
            store.pop("b")
        assert plain["b"] == [1]


@pytest.mark.parametrize("library", ["dataclass", "pydantic"])
def test_sql_reads_a_timedelta_as_python_does(library):
    made = CLASSES[library]({"term": timedelta})
    terms = [timedelta(days=360), timedelta(days=365), timedelta(400, 10, 5), timedelta(-400, 10), timedelta()]
    with kvql.open(":memory:", type=made) as store:
        store.update({str(term): made(term=term) for term in terms})
        for term in terms:
            assert dict(store.find("term::interval = ?", [term])) == {str(term): made(term=term)}


@pytest.mark.parametrize("library", ["dataclass", "pydantic"])
def test_find_takes_the_enums_and_paths_of_fields(library):
    made = CLASSES[library]({"colour": Colour, "file": PurePosixPath})
    red = made(colour=Colour.RED, file=PurePosixPath("a/b"))
    with kvql.open(":memory:", type=made) as store:
        store.update(a=red, b=made(colour=Colour.BLUE, file=PurePosixPath("c")))
        assert dict(store.find("colour = ?", [Colour.RED])) == {"a": red}
        assert dict(store.find("colour = ANY(?)", [[Colour.RED]])) == {"a": red}
        assert dict(store.find("file = :file", {"file": red.file})) == {"a": red}


@pytest.mark.parametrize("library", CLASSES)
def test_sql_sets_bytes(library):
    cls = CLASSES[library]({"data": bytes | None, "parts": list[bytes], "text": str})
    with kvql.open(":memory:", type=cls) as store, store.connection() as con:
        store["a"] = cls(data=None, parts=[b"a", b"x'61'"], text="x'61'")
        con.execute("UPDATE main SET data = ?, parts[0] = x'62'", [b"\xff\0"])
        assert store["a"] == cls(data=b"\xff\0", parts=[b"b", b"x'61'"], text="x'61'")


@pytest.mark.parametrize(
    "cls",
    [NamedTuple("Made", [("data", bytes)]), msgspec.defstruct("Made", [("data", bytes)], array_like=True, tag=True)],
)
def test_a_text_is_not_taken_for_base64(cls):
    with kvql.open(":memory:", type=dict[bytes, cls]) as store, store.connection() as con:
        assert store.setdefault("a", {b"k": cls(b"\xff")}) == {b"k": cls(b"\xff")}
        con.execute("UPDATE main SET value[?][-1] = 'abcd'", ["x'6b'"])
        with pytest.raises(kvql.DataError, match="Expected `bytes`, got `str`"):
            store["a"]


@pytest.mark.parametrize("count", [1, 40])
@pytest.mark.parametrize("clause", ["a.at = {}", "b[*].at = {}", "i.at = {} FOR i IN b END"])
@pytest.mark.parametrize("old", [NOON, NOON.replace(tzinfo=None)])
def test_sql_keeps_the_form_of_a_time(count, clause, old):
    cls = CLASSES["dataclass"]({"a": dict[str, datetime], "b": list[dict[str, datetime]]})
    pairs = {f"k{n}": cls({"at": old}, [{"at": old}]) for n in range(count)}
    update = f"UPDATE main SET {clause}" + (" WHERE key = 'k0'" if count == 1 else "")
    with kvql.open(":memory:", type=cls) as store, store.connection() as con:
        store["k0"] = cls({}, [])
        for _ in range(5):  # this prepares the statement
            con.execute(update.format("?"), [old])
        store.update(pairs)
        assert not con.execute(update.format("?"), [old]).notices
        assert dict(store.find("a = b[0]")) == pairs


@pytest.mark.parametrize("at", [NOON, NOON.replace(tzinfo=None)])
def test_find_takes_times_inside_lists_and_documents(at):
    with kvql.open(":memory:", type=dict[str, datetime]) as store:
        store.update(a={"at": at}, b={"at": at + timedelta(1)})
        assert list(dict(store.find("at = ANY(?)", [[at]]))) == ["a"]
        assert list(dict(store.find("value @> :part", {"part": {"at": at}}))) == ["a"]


def test_a_collection_is_not_an_object_with_its_defaults():
    cls = dataclasses.make_dataclass("Shirt", [("size", int, 40)])
    with kvql.open(":memory:", type=cls) as store:
        store.push("list", cls())
        assert store["list"] == {"collection": "list", "size": 1}
    alike = CLASSES["dataclass"]({"collection": str, "size": int})
    with kvql.open(":memory:", type=alike) as store:
        assert store.setdefault("a", alike("set", 3)) == alike("set", 3)


def test_find_refuses_a_field_of_pickled_values():
    with kvql.open(":memory:", pickle=True) as store:
        store["a"] = Order(Decimal(1))
        with pytest.raises(kvql.ProgrammingError, match="cannot look inside pickled values"):
            store.find("urgency = ?", [1])


def test_find_reports_a_field_that_is_not_stored():
    with kvql.open(":memory:", type=Order) as store:
        store["a"] = Order(Decimal(1))
        with pytest.warns(kvql.ResultWarning, match="no row has a field urgency"):
            assert not list(store.find("urgency = ?", [1]))
