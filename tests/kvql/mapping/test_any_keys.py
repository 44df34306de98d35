"""``any_keys=True``, ``get_many``, and the errors and warnings that name an option."""

import queue
import random
import shelve
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from uuid import UUID

import pytest
from kvql_server.model.validation import keys_are_valid

import kvql
from kvql.mapping.any_keys import listed_key, stored_key
from tests.servers import WAIT_S

PIECES = [*"a1 \n\\'\"%_é😀\u200d\u202f\udc80\ud83d\U000e0001", "~py", "~str", "\\x0a", "None"]
OTHERS = [
    None,
    True,
    1,
    1.0,
    -1,
    2**70,
    1e300,
    -float("inf"),
    1j,
    Decimal("1.5"),
    Fraction(1, 3),
    UUID(int=1),
    date.min,
]


def generated(dice, depth=2):
    text = "".join(dice.choices(PIECES, k=dice.randrange(4)))
    if not depth or dice.random() < 0.6:
        return dice.choice([text, text, text.encode(errors="surrogatepass"), dice.choice(OTHERS)])
    items = tuple(generated(dice, depth - 1) for _ in range(dice.randrange(3)))
    return dice.choice([items, frozenset(items[:1]), stored_key(generated(dice, depth - 1))])


@pytest.mark.guarantee("python-objects")
def test_generated_keys_come_back_and_never_share_a_pair():
    dice = random.Random(1)
    keys = {repr(key): key for key in [generated(dice) for _ in range(1000)]}
    with kvql.open(":memory:", any_keys=True) as store:
        store.update([(key, text) for text, key in keys.items()])
        assert {repr(key): text for key, text in store.items()} == {text: text for text in keys}
        assert [store[key] for key in keys.values()] == list(keys)
        for prefix in ["a", "1", " ", "a\n", "\\", "%", "(", "é\u200d"]:
            wanted = {key for key in keys.values() if isinstance(key, str) and key.startswith(prefix)}
            assert set(store.keys(prefix=prefix)) == wanted
            assert store.count(prefix=prefix) == len(wanted)


def test_exactly_the_texts_that_the_server_refuses_are_escaped():
    for code in [*range(0xD800), *range(0xFE00, 0x10000), *range(0x1BC00, 0x1D200), *range(0xDFFFF, 0xE1001)]:
        key = f"a{chr(code)}b"
        assert (stored_key(key) == key) == keys_are_valid([key], text=True)


def test_the_stored_forms_never_change():
    keys = ["two\nlines", "", (1, "a", b"\xff", None, -0.0), "1~py", "notes~py", frozenset([2, Decimal("1.50")])]
    texts = [
        r"two\x0alines~str",
        "~str",
        r"(1,'a',b'\xff',None,0.0)~py",
        "1~py~str",
        "notes~py",
        "frozenset(2,Decimal('1.5'))~py",
    ]
    assert list(map(stored_key, keys)) == texts
    assert list(map(listed_key, texts)) == keys
    assert stored_key(600 * "a") == 460 * "a" + "~639d37bbb7982fd6626cb49873798150873ae18b"


def test_a_shortened_key_finds_its_pair():
    keys = [600 * "é", 600 * "é" + "a", 600 * "\n", 600 * r"\x0a", bytes(600), 10**5000, (1, int), (1, str)]
    with kvql.open(":memory:", any_keys=True) as store:
        store.update({key: n for n, key in enumerate(keys)})
        assert [store[key] for key in keys] == sorted(store[key] for key in store) == list(range(8))
        assert store.count(prefix="éé") == 2


@pytest.mark.parametrize("replica", [False, True])
def test_the_methods_take_and_return_the_key(target, replica):
    changes = queue.SimpleQueue()
    with kvql.open(**target, any_keys=True, type=int, replica=replica) as store:
        store.on_change(changes.put)
        assert (store.incr(7), store.incr(7), store.add(7, 0)) == (1, 2, False)
        assert changes.get(timeout=WAIT_S).keys == {7}
        assert store.touch(7, 3600) and store.ttl(7)
        assert 7 in store and (7, 2) in store.items() and "7" not in store
        assert list(store.keys(prefix="7")) == []
        assert store.popitem() == (7, 2)
        with pytest.raises(KeyError, match=r"^7$"):
            del store[7]
        with pytest.raises(TypeError, match="cannot be or contain list"):
            store[1, [2]] = 1


def test_shelve(tmp_path):
    with pytest.raises(TypeError, match=r"use shelve.Shelf\(kvql.open\(folder, any_keys=True\), writeback=True\)"):
        kvql.open(tmp_path, protocol=2, writeback=True)
    with shelve.Shelf(kvql.open(tmp_path, any_keys=True), writeback=True) as shelf:
        shelf.setdefault("é", []).append(1)
    with shelve.Shelf(kvql.open(tmp_path, any_keys=True)) as shelf:
        assert dict(shelf) == {"é": [1]}


@pytest.mark.parametrize("replica", [False, True])
def test_get_many(target, replica):
    with kvql.open(**target, replica=replica) as store:
        store.update(a=[1], b=None)
        assert list(store.get_many(iter(["b", "c", "", "a", "b"])).items()) == [("b", None), ("a", [1])]
        assert store.get_many([]) == {}
        with store.transaction():
            del store["a"]
            assert store.get_many(["a", "b"]) == {"b": None}
        with pytest.raises(TypeError, match="a list of keys"):
            store.get_many("ab")


@pytest.mark.parametrize("opened", [kvql.open, kvql.Cache])
def test_each_refusal_names_the_option_that_helps(target, opened):
    cases = [(key, 1, "any_keys") for key in (1, "", "a\n", "\udc80", 600 * "a")]
    cases += [("a", one, "pickle") for one in ({1}, {1: 2}, [b""], [float("nan")], timedelta(1))]
    if opened is kvql.open:  # a cache already has the highest limit, so pickle=True wouldn't help
        cases.append(("a", ["a" * 2**20], "pickle"))
    with opened(**target, namespace="plain") as store:
        for key, value, option in cases:
            for write in (
                store.set,
                store.add,
                store.setdefault,
                store.push,
                lambda k, v: store.update({"z": 0, k: v}),
            ):
                with pytest.raises((TypeError, kvql.DataError), match=f"{option}=True") as caught:
                    write(key, value)
                assert "?" not in str(caught.value)
    with pytest.raises(kvql.InterfaceError, match="the store is closed"):
        store.get("a")


@pytest.mark.parametrize(
    "options",
    [{"max_bytes": 1000}, {"max_stale": 1}, {"floats": True, "type": int}, {"password": "x"}, {"sync": "interval"}],
)
def test_an_option_without_an_effect_is_refused(options):
    with pytest.raises(ValueError, match=f"{next(iter(options))} has no effect"):
        kvql.open(":memory:", **options).close()


def test_max_size_is_not_the_size_of_a_cache(tmp_path):
    with pytest.raises(ValueError, match="use max_bytes"):
        kvql.Cache(tmp_path, max_size=5).close()
    kvql.Cache(tmp_path, max_size=5, max_bytes="10MB").close()


def test_a_tuple_comes_back_as_a_list():
    with kvql.open(":memory:") as store:
        store["a"] = (1, 2)
        assert store["a"] == [1, 2]


def test_texts_that_only_look_escaped_stay(recwarn):
    for key in ["1if x~py", "01~py", "[1]~py", r"b'\u1234'~py", r"\d~str", 250 * "(" + "~py", "UUID(1)~py"]:
        assert stored_key(key) == listed_key(key) == key
    assert not recwarn


def test_get_many_loses_no_key():
    long = 600 * "a"
    with kvql.open(":memory:", any_keys=True) as store:
        store[long] = 1
        [listed] = store
        assert store.get_many([long, listed]) == {long: 1, listed: 1}
        with pytest.raises(ValueError, match="both 1 and True"):
            store.get_many([1, True])


def test_times_are_keys():
    noon = datetime(2026, 1, 2, 12)
    keys = [noon, noon.replace(tzinfo=UTC), noon.date(), timedelta(-1, 2, 3), timedelta(), ("a", noon, timedelta.max)]
    with kvql.open(":memory:", any_keys=True) as store:
        store.update({key: at for at, key in enumerate(keys)})
        assert dict(store) == {key: at for at, key in enumerate(keys)}
        assert store[noon.replace(hour=14, tzinfo=timezone(timedelta(hours=2)))] == 1
        with store.connection() as con:
            stored = {key for (key,) in con.execute("SELECT key")}
        assert {"datetime('2026-01-02T12:00:00.000000+00:00')~py", "timedelta(-1,2,3)~py"} < stored
