"""A class changes between releases: KVQL warns once, and the statement in the warning migrates the data."""

import dataclasses
import itertools
import warnings
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, NamedTuple, NotRequired, TypedDict, TypeVar
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

import kvql

NAMESPACE = "order"  # a keyword, so the statements must quote it
LIBRARIES = ["dataclass", "attrs", "msgspec", "pydantic"]


def make(library, **fields):
    """Return a class. A field is a type, or a type and a default. A function as the default is a factory."""
    field = {"dataclass": dataclasses.field, "attrs": attrs.field, "msgspec": msgspec.field, "pydantic": pydantic.Field}
    body = {"__annotations__": {}}
    for name, spec in fields.items():
        kind, *default = spec if type(spec) is tuple else (spec,)
        body["__annotations__"][name] = kind
        if default:
            factory = "factory" if library == "attrs" else "default_factory"
            body[name] = field[library](**{factory: default[0]}) if callable(default[0]) else default[0]
    base = {"msgspec": msgspec.Struct, "pydantic": pydantic.BaseModel}.get(library, object)
    decorate = {"dataclass": dataclasses.dataclass, "attrs": attrs.define}.get(library, lambda cls: cls)
    return decorate(type(base)("User", (base,), body))


def doubts_of(work):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        work()
    assert all(one.category is kvql.ResultWarning for one in caught)
    return [str(one.message) for one in caught]


def run_advice(store, message):
    with store.connection() as con:
        assert not doubts_of(lambda: con.execute(message.partition(" with: ")[2]))


def migrated(kind, documents):
    """Read the documents, follow the only warning, and return it with the documents that result."""
    with kvql.ConnectionPool(":memory:", namespace=NAMESPACE, max_size=1, autocommit=True) as pool:
        plain = kvql.Store(pool, NAMESPACE)
        plain.update(documents)
        others = {"~number": 5, "~other": {"colour": "red"}}
        plain.update(others)
        plain.push("~list", 1)
        store = kvql.Store(pool, NAMESPACE, type=kind)
        [message] = doubts_of(lambda: [store[key] for key in 2 * list(documents)])
        run_advice(plain, message)
        run_advice(plain, message)
        assert plain.get_many(others) == others
        assert not doubts_of(lambda: kvql.Store(pool, NAMESPACE, type=kind).get_many(documents))
        return message, plain.get_many(documents)


@pytest.mark.guarantee("python-objects")
@pytest.mark.parametrize("library", LIBRARIES)
def test_a_renamed_and_an_added_field(library):
    cls = make(library, name=str, mobile=(str, ""), plan=(str, "it's free"))
    message, after = migrated(
        cls,
        {"a": {"name": "Ann", "phone": "1"}, "b": {"name": "Bob", "mobile": "2"}, "c": {"name": "Cy", "plan": "paid"}},
    )
    assert 'would drop "phone"' in message
    assert after == {
        "a": {"name": "Ann", "mobile": "1", "plan": "it's free"},
        "b": {"name": "Bob", "mobile": "2", "plan": "it's free"},
        "c": {"name": "Cy", "mobile": "", "plan": "paid"},
    }


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_field_of_another_type_is_not_taken_for_a_rename(library):
    cls = make(library, name=str, tags=(list[str], list))
    assert migrated(cls, {"a": {"name": "Ann", "age": 3}})[1] == {"a": {"name": "Ann", "tags": []}}


@pytest.mark.guarantee("python-objects")
@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize(
    ("wrap_type", "wrap"),
    [
        (lambda kind: kind | None, lambda one: one),
        (lambda kind: list[kind | None], lambda one: [one, None, one]),
        (lambda kind: dict[str, list[kind]], lambda one: {"x y": [one], "z": []}),
        (lambda kind: tuple[int, kind], lambda one: [1, one]),
    ],
)
def test_nested_classes(library, wrap_type, wrap):
    # the outer class has both names, so comparing only the sets of names would miss the change
    cls = make(library, key=str, value=str, item=wrap_type(make(library, n=int, value=(str, ""))))
    outer = {"key": "k", "value": "v"}
    _, after = migrated(cls, {"a": outer | {"item": wrap({"n": 1, "key": "x"})}})
    assert after == {"a": outer | {"item": wrap({"n": 1, "value": "x"})}}


@pytest.mark.parametrize("name", ['say "hi"', "select", "a.b", "Value", "txet", "two\nlines", ""])
def test_odd_names_are_quoted(name):
    cls = make("dataclass", n=int, text=(str, ""))
    assert migrated(cls, {"a": {"n": 1, name: "x"}})[1] == {"a": {"n": 1, "text": "x"}}


@pytest.mark.parametrize("library", LIBRARIES)
def test_each_object_gets_its_own_uuid(library):
    _, after = migrated(make(library, n=int, id=(UUID, uuid4)), {"a": {"n": 1}, "b": {"n": 2}})
    assert UUID(after["a"]["id"]) != UUID(after["b"]["id"])


def test_a_computed_default_is_not_copied_to_other_objects():
    numbers = itertools.count()
    cls = make("dataclass", n=int, serial=(int, lambda: next(numbers)))
    message, after = migrated(cls, {"a": {"n": 1}, "b": {"n": 2, "serial": 77}})
    assert "read and save every object" in message
    assert "key = 'a'" in message
    assert after["a"] == {"n": 1, "serial": 0}


class Cat(msgspec.Struct, tag=True):
    lives: int = 9


class Dog(msgspec.Struct, tag=True):
    name: str = ""


class Fish(pydantic.BaseModel):
    kind: Literal["fish"]
    fins: int = 2


class Bird(pydantic.BaseModel):
    wings: int


@dataclasses.dataclass
class Tree:
    children: "list[Tree]"
    size: Decimal = Decimal("1.50")


class Point(NamedTuple):
    x: int
    y: int = 0


class Aliased(pydantic.BaseModel):
    n: int
    fax: str = ""
    mobile: str = pydantic.Field("", validation_alias="phone")


@pytest.mark.parametrize(
    ("kind", "before", "after"),
    [
        (list[Cat | Dog], [{"type": "Cat"}, DOG := {"type": "Dog", "name": ""}], [{"type": "Cat", "lives": 9}, DOG]),
        (list[Fish | Bird], [{"kind": "fish"}, {"wings": 2}], [{"kind": "fish", "fins": 2}, {"wings": 2}]),
        (
            Tree,
            {"size": 1, "children": [{"size": 1, "children": [{"children": []}]}]},
            {"size": 1, "children": [{"size": 1, "children": [{"children": [], "size": 1.5}]}]},
        ),
        (Point, [1], [1, 0]),
        (TypedDict("Named", {"n": int}), {"n": 1, "old": 2}, {"n": 1}),
        (Aliased, {"n": 1, "phone": "5"}, {"n": 1, "fax": "", "mobile": "5"}),
        (make("dataclass", bird=Bird), {"bird": {"wings": 2, "old": 1}}, {"bird": {"wings": 2}}),
    ],
)
def test_other_kinds_of_classes(kind, before, after):
    assert migrated(kind, {"a": before})[1] == {"a": after}


class Sparse(msgspec.Struct, omit_defaults=True):
    n: int
    plan: str = "free"
    tags: list[str] = []
    note: str | msgspec.UnsetType = msgspec.UNSET


class Guarded(pydantic.BaseModel):
    n: int
    password: str = pydantic.Field("", exclude=True)


class Open(pydantic.BaseModel, extra="allow"):
    n: int


class Renaming(pydantic.BaseModel):
    n: int = pydantic.Field(validation_alias="number")

    @pydantic.model_serializer
    def _write(self):
        return {"number": self.n}


@pytest.mark.parametrize(
    ("kind", "value", "document"),
    [
        (Sparse, Sparse(1), {"n": 1}),
        (Guarded, Guarded(n=1, password="x"), {"n": 1}),
        (TypedDict("Partial", {"n": int, "note": NotRequired[str]}), {"n": 1}, {"n": 1}),
        (Open, Open(n=1, more=2), {"n": 1, "more": 2}),
        (Renaming, Renaming(number=1), {"number": 1}),
        (dict[str, Any], {"a": {"b": 1}}, {"a": {"b": 1}}),
    ],
)
def test_fields_that_are_omitted_on_purpose_are_no_difference(tmp_path, kind, value, document):
    with kvql.open(tmp_path, type=kind) as store, kvql.open(tmp_path) as plain:
        assert not doubts_of(lambda: store.set("a", value) or store.set("a", store["a"]))
        assert plain["a"] == document


def test_the_error_for_a_renamed_required_field_has_the_statement():
    with kvql.open(":memory:", type=(cls := make("dataclass", n=int, mobile=str))) as store:
        with store.connection() as con:
            con.execute("PUT a ?", [{"n": 1, "phone": "5"}])
        with pytest.raises(kvql.DataError, match="does not match type") as caught:
            store["a"]
        run_advice(store, caught.value.hint)
        assert store["a"] == cls(1, "5")


class StrictStruct(msgspec.Struct, forbid_unknown_fields=True):
    n: int
    mobile: str = ""


class StrictModel(pydantic.BaseModel, extra="forbid"):
    n: int
    mobile: str = ""


@pytest.mark.parametrize("cls", [StrictStruct, StrictModel])
def test_the_error_of_a_class_that_forbids_unknown_fields_has_the_statement(cls):
    with kvql.open(":memory:") as plain:
        plain.update(a={"n": 1, "phone": "5", "age": 7}, b={"n": "many", "phone": "5"})
        store = plain.open("main", type=cls)
        with pytest.raises(kvql.DataError) as caught:
            store["b"]
        assert "migrate" not in caught.value.hint  # a migration wouldn't make this one readable
        with pytest.raises(kvql.DataError) as caught:
            store["a"]
        run_advice(store, caught.value.hint)
        assert plain["a"] == {"n": 1, "mobile": "5"}


@pytest.mark.parametrize("name", ["phone_number", "homePhone"])
def test_a_longer_name_is_a_better_guess_than_the_same_position(name):
    cls = make("dataclass", n=int, plan=(str, "free"), **{name: (str, "")})
    _, after = migrated(cls, {"a": {"n": 1, "phone": "5"}})
    assert after == {"a": {"n": 1, "plan": "free", name: "5"}}


def test_the_warning_for_a_job_points_at_the_worker():
    with kvql.open(":memory:") as store:
        store.queue("mail", type=OLD).push(OLD(1, "a"))
        job = store.queue("mail", type=NEW).take()
        with pytest.warns(kvql.ResultWarning) as caught:
            assert job.value == NEW(1)
        assert [one.filename for one in caught] == [__file__]


def test_a_warning_that_is_an_error_stops_every_read():
    with kvql.open(":memory:", type=make("dataclass", n=int)) as store, warnings.catch_warnings():
        with store.connection() as con:
            con.execute("PUT a ?", [{"n": 1, "phone": "5"}])
        warnings.simplefilter("error", kvql.ResultWarning)
        for read in (store.get, store.pop, store.get):
            with pytest.raises(kvql.ResultWarning):
                read("a")
        assert store.history("a")[0].value.n == 1  # old values can't be migrated


OLD = make("dataclass", n=int, phone=str)
NEW = make("dataclass", n=int, mobile=(str, ""))


def test_jobs_and_lists(target):
    with kvql.open(**target, type=OLD) as old, kvql.open(**target, type=NEW) as new:
        old.push("list", OLD(1, "a"), OLD(2, "b"))
        for number in (1, 2):
            old.queue("select").push(OLD(number, "b"))
        queue = new.queue("select")
        for take in (lambda: new.pull("list"), lambda: queue.take().value):
            [message] = doubts_of(take)
            run_advice(new, message)
            assert take() == NEW(2, "b")


async def test_asyncio(target):
    async with kvql.aio.open(**target, type=OLD) as old, kvql.aio.open(**target, type=NEW) as new:
        await old.set("a", OLD(1, "5"))
        await old.queue("mail").push(OLD(1, "5"))
        with pytest.warns(kvql.ResultWarning, match="UPDATE .main. SET"):
            await new["a"]
        job = await new.queue("mail").take()
        assert 'UPDATE "mail" SET job.' in doubts_of(lambda: job.value)[0]


def test_a_memoized_result_with_other_fields_is_a_miss(tmp_path, monkeypatch):
    for cls, result, expected in [(OLD, OLD(1, "a"), "a"), (NEW, NEW(1, "b"), "b"), (NEW, NEW(1, "c"), "b")]:
        monkeypatch.setattr(kvql, "next_result", result, raising=False)  # memoize doesn't look at globals
        with kvql.Cache(tmp_path, type=cls) as cache:
            assert cache.memoize(name="f")(lambda: kvql.next_result)() == cls(1, expected)


@pytest.mark.parametrize("outer", LIBRARIES)
def test_saving_stores_the_defaults(tmp_path, outer):
    cls = make(outer, users=dict[str, list[make("dataclass", n=int, plan=(str, "free"))]])
    with kvql.open(tmp_path, type=cls) as store, kvql.open(tmp_path) as plain:
        plain["a"] = {"users": {"x": [{"n": 1}]}}
        doubts_of(lambda: store.set("a", store["a"]))
        assert plain["a"] == {"users": {"x": [{"n": 1, "plan": "free"}]}}


class Account(pydantic.BaseModel):
    id: int
    password: pydantic.SecretStr

    def __eq__(self, other):
        return self.id == other.id


@dataclasses.dataclass(eq=False)
class Entity:
    id: int

    def __eq__(self, other):
        return self.id == other.id

    def __hash__(self):
        return self.id


@dataclasses.dataclass(eq=False)
class Admin(Entity):
    level: int = 3


@dataclasses.dataclass
class Event:
    at: Any = dataclasses.field(compare=False)


@pytest.mark.parametrize(
    ("kind", "value", "reason"),
    [
        (Account, Account(id=1, password="x"), "`$.password"),
        (list[Entity], [Entity(1), Admin(2)], "Admin would be read back as Entity - at `$[1]`"),
        (set[Entity], {Admin(2)}, "Admin would be read back as Entity"),
        (dict[str, Event], {"a": Event(datetime.now(UTC))}, "datetime would be read back as str"),
    ],
)
def test_a_write_does_not_trust_equality(kind, value, reason):
    with kvql.open(":memory:", type=kind) as store:
        with pytest.raises(kvql.DataError) as caught:
            store.update(a=value, b=value)
        assert reason in caught.value.message
        assert len(store) == 0


@pytest.mark.parametrize("others", [{}, {"price": Decimal("0.1234567890123456789010"), "data": b"x'61'"}])
def test_long_vectors_stay_exact(others):
    cls = make("pydantic", vectors=list[list[float]] | None, **{name: type(one) for name, one in others.items()})
    vector = [n / 7 * 10.0 ** (n % 40 - 20) for n in range(300)]
    with kvql.open(":memory:", type=cls) as store:
        assert repr(store.setdefault("a", value := cls(vectors=[vector, []], **others))) == repr(value)
        with pytest.raises(kvql.DataError, match=r"\$\.vectors\[0\]\[300\]"):
            store["a"] = cls(vectors=[[*vector, float("inf")]], **others)


def test_a_generic_struct_is_read_and_checked():
    T = TypeVar("T")

    class Page(msgspec.Struct, Generic[T], omit_defaults=True):
        entries: list[T]
        number: int = 1

    message, after = migrated(Page[int], {"a": {"entries": [1], "size": 5}})
    assert 'would drop "size"' in message
    assert after == {"a": {"entries": [1]}}


def test_a_validator_always_runs_in_python_mode():
    modes = set()

    class Order(pydantic.BaseModel):
        count: Annotated[int, pydantic.AfterValidator(lambda count, info: modes.add(info.mode) or count)]

    with kvql.open(":memory:", type=Order) as store:
        store["a"] = Order(count=1)
        assert store["a"].count == 1
    assert modes == {"python"}
