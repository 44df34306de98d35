"""The key of a call. Its text must stay, because programs of several releases share a cache."""

import dataclasses
import enum
import hashlib
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from datetime import UTC, datetime, time
from pathlib import PurePosixPath
from typing import Generic, TypeVar
from zoneinfo import ZoneInfo

import pytest

from kvql.cache.keys import CallKeys

T = TypeVar("T")
Pair = namedtuple("Pair", "a b", module="__mp_main__")
Right = enum.Flag("Right", "READ WRITE", module="shop")
UNSET = object()


@dataclasses.dataclass
class Box(Generic[T]):
    item: T


@dataclasses.dataclass(slots=True)
class Slim:
    item: int


@dataclasses.dataclass(eq=False)
class Session:
    number: int


def key_of(function, *args, **kwargs):
    return CallKeys(function, "f", frozenset()).of(args, kwargs)


@pytest.mark.parametrize(
    ("argument", "text"),
    [
        ([12, ("é", None)], r"[12, ('\xe9', None)]"),
        ({"b": {2, 1}, "a": frozenset()}, "dict('b': set(1, 2), 'a': frozenset())"),
        (OrderedDict(b=1, a=2), "collections.OrderedDict(('b', 1), ('a', 2))"),
        (Counter("aa"), "collections.Counter({'a': 2})"),
        (defaultdict(int, a=2), "collections.defaultdict({'a': 2})"),
        (deque([2, 1]), "collections.deque(2, 1)"),
        (Pair(1, 2), "__main__.Pair(1, 2)"),
        ([Right.READ, Right(0)], "[shop.Right('READ'), shop.Right(0)]"),
        (time(1, fold=1), "datetime.time('01:00:00', 1, None)"),
        (datetime(2030, 1, 2), "datetime.datetime('2030-01-02T00:00:00', 0, None)"),
        (UTC, "datetime.timezone(datetime.timedelta(0), 'UTC')"),
        (ZoneInfo("Europe/Rome"), "zoneinfo.ZoneInfo('Europe/Rome')"),
        (PurePosixPath("a/b"), f"{PurePosixPath.__module__}.PurePosixPath('a/b')"),
        (Box[int](Slim(1)), f"{__name__}.Box({__name__}.Slim(1))"),
        (int, "builtins.type('builtins.int')"),
    ],
)
def test_the_text_of_an_argument(argument, text):
    assert key_of(lambda x: 0, argument) == key_of(lambda x: 0, x=argument) == f"f({text})"


def test_a_long_key_ends_with_its_digest():
    assert key_of(len, "x" * 395) == f"f('{'x' * 395}')"
    whole = f"f('{'x' * 396}')"
    assert key_of(len, "x" * 396) == f"{whole[:200]}#{hashlib.sha256(whole.encode()).hexdigest()}"


def test_unusual_signatures():
    assert key_of(lambda a, b=UNSET: 0, 1) == key_of(lambda a, b=UNSET: 0, 1, UNSET) == "f(1, default)"
    assert key_of(lambda *numbers: 0, 1) == "f((1))"
    assert key_of(lambda added_by_a_decorator, a, b: 0, 1, b=2) == "f(*(1), **{'b': 2})"
    assert key_of(max, 1, 2, key=None) == "f((1, 2), {'key': None})"


def test_a_refusal_names_the_parameter_and_the_type():
    class Local(tuple):
        pass

    for argument, kind in ((Session(1), "Session"), (Local, "type"), (Local(), "Local")):
        with pytest.raises(
            TypeError, match=rf"argument b of f .* of type {kind} has no representation .*ignore=\['b'\]"
        ):
            key_of(lambda a, b=UNSET: 0, 1, argument)


def test_calls_by_name_get_the_keys_that_pythons_binding_gives():
    def price(item, count=2, unit=UNSET): ...
    def strict(item, /, count=2, *, unit=3): ...

    names = [[], ["item"], ["count"], ["unit", "item"], ["unit", "count", "item"], ["other"], ["count", "other"]]
    for function in (price, strict, lambda item, count=2, unit=None: 0):
        keys = CallKeys(function, "f", frozenset())
        for args in [(), (1,), (1, 5), (1, 5, 6), (1, 5, 6, 7)]:
            for kwargs in [{name: name for name in some} for some in names]:
                assert keys.of(args, kwargs) == f"f({keys._bound(args, kwargs, None)})"
