"""A hit is the answer that the function would give."""

import asyncio
import dataclasses
import enum
import functools
import inspect
import pickle
import random
import threading
from collections import deque, namedtuple
from datetime import date
from decimal import Decimal

import numpy as np
import pytest

import kvql
from kvql.cache.wrappers import has_true_signature
from tests.repetitions import enough

pytestmark = [pytest.mark.filterwarnings("error::kvql.CacheWarning"), pytest.mark.usefixtures("without_syncs")]


@dataclasses.dataclass
class Order:
    total: Decimal
    day: date


class Client:
    def __init__(self, host):
        self.host = host

    def fetch(self):
        return self.host


def with_session(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        return function("session", *args, **kwargs)

    return call


def forwarding(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        return function(*args, **kwargs)

    return call


def with_size(function):
    @functools.wraps(function)
    def call(*args, **kwargs):
        kwargs.setdefault("size", 5)
        return function(*args, **kwargs)

    return call


def reversing(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args[::-1], **kwargs))


def defined(source):
    scope = {"__name__": "shop", "functools": functools}
    exec(source, scope)  # noqa: S102 - the source is the test's own
    return scope["f"]


@pytest.fixture
def program(tmp_path):
    """Return a function that opens the cache as a new program would. It returns a call's result, and the hits."""

    def run(source, name=None, key=None, **options):
        with kvql.Cache(tmp_path, **options) as cache:
            return cache.memoize(name=name, key=key)(defined(source))(), cache.stats()["hits"]

    return run


ALIKE = [
    1, 1.0, True, "1", "1, 1", "_", b"1", None, 20, np.int64(1), np.int32(1), np.float64(1), np.str_("1"),
    np.zeros(2), np.zeros(2, int), np.zeros((1, 2)), np.array([1, "1"], object), np.array(["1", 1], object),
    np.datetime64(1, "D"), np.datetime64(1, "s"), np.arange(4).reshape(2, 2), np.arange(4).reshape(2, 2).T,
    enum.Enum("Level", {"LOW": 1}).LOW, enum.Enum("Level", {"LOW": 2}).LOW, "x" * 500, "x" * 501,
]  # fmt: skip
BOXES = [
    *[namedtuple("Row", column) for column in ("usd", "eur")],
    *[dataclasses.make_dataclass("Row", [column]) for column in ("gbp", "chf")],
    lambda item: (item,),
    lambda item: [item],
    lambda item: {"size": item},
    lambda item: deque([item]),
    lambda item: deque([item], 1),
]


def describe(session=1, user=1, page=1, *more, size=20):
    return repr((session, user, page, more, size))


@pytest.mark.guarantee("python-objects")
@pytest.mark.parametrize("seed", range(enough(1, soak=40)))
def test_different_calls_never_share_a_pair(cache, seed):
    dice = random.Random(seed)
    plain = [describe, *[decorate(describe) for decorate in (forwarding, with_session, with_size, reversing)]]
    functions = [(one, cache.memoize()(one)) for one in plain]
    answers = {}
    for number in range(4000):
        function, memoized = dice.choice(functions)
        values = [dice.choice(dice.choice([ALIKE, [1, 20], [1]])) for _ in range(dice.randrange(4))]
        values = [dice.choice(BOXES)(one) if dice.random() < 0.3 else one for one in values]
        kwargs = {name: values.pop() for name in ("page", "size") if values and dice.random() < 0.3}
        try:
            answer = function(*values, **kwargs)
        except TypeError:
            continue
        assert answers.setdefault(memoized.cache_key(*values, **kwargs), answer) == answer
        if number % 20 == 0:
            assert memoized(*values, **kwargs) == answer
    assert 1000 < len(answers) < 3000 and cache.stats()["hits"] > 20


@pytest.mark.parametrize(
    ("wrapper", "is_proven"),
    [
        ("def call(*a, **k): print(g.__name__); x = 1; return g(*a, **k)", True),
        ("async def call(*a, **k): return await g(*a, **k)", True),
        ("def call(self, *a, **k):\n  with self.lock: return g(self, *a, **k)", True),
        ("def call(self, x=1): return g(x, self)", True),
        ("call = functools.cache(g)", True),
        ("def call(*a, **k): log.debug(f'{a!r} %s', k, stacklevel=2); return g(*a, **k)", True),
        ("def call(*a, **k): log.debug(k.pop('x')); return g(*a, **k)", False),
        ("def call(self, x=2): return g(self, x)", False),
        ("def call(other, *a, **k): return g(*a, **k)", False),
        ("def call(*a, **k): a = a[1:]; return g(*a, **k)", False),
        ("def call(*a, **k): return g(*a, x=2, **k)", False),
        ("def call(*a, **k): return functools.partial(g, 1)(*a, **k)", False),
        ("def call(*a, **k): (lambda: k.clear())(); return g(*a, **k)", False),
        ("call = functools.partial(g, 1)", False),
    ],
)
def test_which_decorators_keep_the_signature(wrapper, is_proven):
    source = f"def outer(g):\n {wrapper}\n return functools.wraps(g)(call)\nf = outer(lambda self, x=1: 0)"
    assert has_true_signature(defined(source)) is is_proven


@pytest.mark.parametrize("forget", ["delete", "pop", "__delitem__"])
def test_deleting_a_key_forgets_every_spelling(cache, forget):
    function = cache.memoize()(reversing(lambda a, b=2: [a, b]))
    assert [function(1), function(1, 2), function(a=1), function(3)] == [[1, 2], [2, 1], [1, 2], [3, 2]]
    getattr(cache, forget)(function.cache_key(1, b=2))
    assert list(cache) == [function.cache_key(3)]


def test_an_ignored_position_behind_a_decorator_counts_and_warns(cache):
    profile = cache.memoize(ignore="session")(with_session(lambda session, user, language="en": user))
    with pytest.warns(kvql.CacheWarning, match="position of session") as caught:
        assert [profile("ann", "de"), profile("bob", "de")] == ["ann", "bob"]
    assert [one.filename for one in caught] == [__file__]


def test_a_name_tells_the_spellings_behind_a_decorator_apart(cache):
    function = cache.memoize(name="f")(with_size(lambda size=1: size))
    assert function.cache_key() != function.cache_key(1)
    function()
    assert cache.delete("f(1)")


@pytest.mark.parametrize(
    "source",
    [
        "def f(): return %d",
        "def outer(x):\n def f(): return x['db']\n return f\nf = outer({'db': %d})",
        "def outer(x):\n def f():\n  nonlocal x\n  x += 0\n  return x\n return f\nf = outer(%d)",
        "def g(x=%d): return x\nf = (lambda h: lambda: h())(g)",
        "def g(): return %d\ndef outer(g):\n def f(): return g()\n return f\nf = outer(functools.partial(g))",
        "def g(x): return x\nf = functools.wraps(g)(functools.partial(g, %d))",
    ],
)
def test_another_function_of_one_name_has_its_own_results(program, source):
    assert [program(source % number) for number in (1, 2, 2, 1)] == [(1, 0), (2, 0), (2, 1), (1, 1)]


def test_the_first_function_of_a_name_finds_the_results_of_the_last_release(tmp_path, program):
    with kvql.Cache(tmp_path) as cache:
        cache["shop.f()"] = "old"
    assert program("def f(): return 1", read_only=True) == program("def f(): return 1") == ("old", 1)
    assert program("# moved\ndef f(): return 1") == ("old", 1)
    with kvql.Cache(tmp_path) as cache:
        cache.clear()
        assert cache.memoize()(defined("def f(): return 2")).cache_key().startswith("shop.f()~")


@pytest.mark.parametrize(("number", "hits"), [(2, 1), (3, 0)])
def test_a_copy_without_the_records_does_not_give_the_first_results_to_later_code(tmp_path, program, number, hits):
    program("def f(): return 1")
    program("def f(): return 2")
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("DROP TABLE cache_memoized")
    assert [program(f"def f(): return {number}") for _ in range(2)] == [(number, hits), (number, 1)]


def test_a_name_does_not_outlive_its_results(cache, sql):
    cache.memoize(name="profile:ann@example.org")(lambda: 1)()
    assert "cache_memoized" not in [name for name, *_ in sql("SHOW NAMESPACES")]


class Proxy:
    """It passes for the function inside, as the decorators of wrapt do."""

    __class__ = type(describe)

    def __init__(self, function):
        self.__wrapped__ = function

    def __getattr__(self, name):
        return getattr(self.__wrapped__, name)

    def __call__(self, *args):
        return self.__wrapped__("session", *args)


def with_copied_signature(function):
    wrapper = with_session(function)
    wrapper.__signature__ = inspect.signature(function)
    return wrapper


@pytest.mark.parametrize("decorate", [with_copied_signature, Proxy])
def test_a_borrowed_signature_proves_nothing(cache, decorate):
    size = cache.memoize()(decorate(lambda session, user, page=1, size=20: size))
    assert [size("ann", 3), size("ann", 3, 1)] == [20, 1]


def test_stored_bytes_are_never_unpickled(program):
    download = pickle.dumps("unpickled")
    source = f"def f(): return {download!r}"
    for options in ({}, {"pickle": True}, {"encoder": pickle.dumps, "decoder": pickle.loads}):
        assert [program(source, **options) for _ in range(2)] == [(download, 0), (download, 1)]
    assert program(source, "f") == program(source, "f", pickle=True) == (download, 0)


def test_a_name_for_other_code_has_other_results(program):
    program("def f(): return 1", "f")
    assert [program("def f(): return 2", "f") for _ in range(2)] == [(2, 0), (2, 1)]


def test_a_name_and_a_key_do_not_hide_captured_data(program):
    source = "def outer(data):\n def f(): return data[0]\n return f\nf = outer([%d])"
    assert [program(source % n, "f", key=lambda: 0) for n in (1, 2, 1)] == [(1, 0), (2, 0), (1, 1)]


def test_two_objects_that_each_open_the_cache(tmp_path):
    for host in ("live", "test"):
        with kvql.Cache(tmp_path) as cache:
            assert cache.memoize(key=lambda: 0)(Client(host).fetch)() == host


def test_locks_and_the_cache_raise_no_doubt(cache):
    lock = threading.Lock()
    assert cache.memoize()(lambda: [lock.locked(), len(cache)])() == [False, 0]


def test_closures_over_constants_share_one_record(cache, sql):
    def constant(number):
        return cache.memoize()(lambda: number)

    assert [constant(number)() for number in range(5)] == [0, 1, 2, 3, 4]
    assert sql("SELECT count(*) FROM cache_memoized") == [(1,)]


def test_a_record_that_is_rolled_back_is_written_again(cache, sql):
    with pytest.raises(ZeroDivisionError), cache.transaction():
        function = cache.memoize()(lambda: 0)
        assert 1 / function()
    assert function() == 0
    assert sql("SELECT count(*) FROM cache_memoized") == [(1,)]


def test_key_chooses_what_identifies_a_call(cache):
    fetch = cache.memoize(name="fetch", key=lambda client: client.host)(Client.fetch)
    assert [fetch(Client(host)) for host in "aba"] == list("aba")
    assert [key.partition("/")[0] for key in cache] == ["fetch(key='a')", "fetch(key='b')"]
    with pytest.raises(TypeError, match="the result of key= for fetch cannot be a key: an object of type MaskedArray"):
        fetch(Client(np.ma.array([1])))
    for options in ({"key": "host"}, {"key": len, "ignore": "self"}, {"wait": "1s"}):
        with pytest.raises(TypeError, match=next(iter(options))):
            cache.memoize(**options)


@pytest.mark.parametrize("on_cache", [False, True])
def test_typed_results_come_back_exactly(on_cache):
    with kvql.Cache(":memory:", type=Order if on_cache else None) as cache:

        @cache.memoize(type=None if on_cache else Order)
        async def order(total):
            return total and Order(Decimal(total), date(2030, 1, 2))

        assert {repr(asyncio.run(order("1.50"))) for _ in range(2)} == {repr(Order(Decimal("1.50"), date(2030, 1, 2)))}
        assert cache.stats()["hits"] == 1
        with pytest.warns(kvql.CacheWarning, match="cannot store this NoneType as Order"):
            assert asyncio.run(order(None)) is None
