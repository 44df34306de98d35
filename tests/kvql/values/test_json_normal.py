"""JSON that is converted in the fast way has the same text as JSON that is converted member by member."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

import msgspec  # noqa: F401 - the fast way for texts is taken once msgspec is imported
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kvql.errors import Error
from kvql.protocol.codec import decode_values, encode_values
from kvql.values import Json, json_normal
from kvql.values.json_text import _dumps, _loads
from tests.repetitions import enough

TEXTS = st.text(st.characters())
SCALARS = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=True, allow_infinity=True) | TEXTS
VALUES = st.recursive(SCALARS, lambda v: st.lists(v, max_size=4) | st.dictionaries(TEXTS, v, max_size=4), max_leaves=12)
DOCUMENTS = st.lists(VALUES, max_size=4) | st.dictionaries(TEXTS, VALUES, max_size=4)
NUMBERS = st.from_regex(r"\A-?(0|[1-9][0-9]{0,24})(\.[0-9]{1,12})?([eE][+-]?[0-9]{1,5})?\Z")
ODD = [
    '{"a":1,"a":2}', '{"a":1,"\\u0061":2}', '{"a": 1.10, "b":1e3,"c":1E+5}', '{"x":"\\u00e9\\u0001\\n\\b\\f\\/"}',
    "[ ]", '{"x":"\u007f\u2028é"}', "[-0]", "[-0.0]", "[0.0000001]", '["\\ud83d\\ude00"]', '["\\ud83d"]', "[1e400]",
    "[1E+999]", "[1E+1000]", "[1E-1000]", "[NaN]", "[Infinity]", "5", '"x"', "", '{"a":tru}', "[1,]", "[1]x",
    "[" * 100 + "]" * 100, "[" * 101 + "]" * 101, "[" * 5000, "[" + "[]," * 200 + "[]]",
    '{"a":' * 100 + "[]" + "}" * 100, "[" + "9" * 1000 + "]", "[" + "9" * 1001 + "]", "[0." + "9" * 1000 + "]",
    "[0." + "9" * 1001 + "]", "[" + "9" * 5000 + "]", '["' + "9" * 2000 + '"]', '["5E+1000"]', "\ufeff[1]",
    '["\x00"]', '["\x1f"]', '["\\u001F"]', " \t\r\n[1]\n", "[1\u00a0]",
]  # fmt: skip


def outcome(read: Any, value: Any) -> str:
    try:
        return str(read(value).text)
    except (Error, ValueError, TypeError, RecursionError) as e:
        return f"{type(e).__name__}: {e}"


def slowly(text: str) -> Json:
    return Json(_dumps(_loads(text))) if type(_loads(text)) in (dict, list) else Json.dump(_loads(text))


def check_text(text: str) -> None:
    fast = json_normal.of_text(text)
    assert fast is None or fast == outcome(slowly, text)
    assert outcome(Json.parse, text) == outcome(slowly, text)


@pytest.mark.parametrize("text", ODD, ids=lambda text: text[:20])
def test_odd_texts(text: str) -> None:
    check_text(text)


@pytest.mark.long
@settings(max_examples=enough(100, soak=300), deadline=None)
@given(DOCUMENTS, st.booleans(), st.sampled_from([(",", ":"), (", ", ": "), (" ,\n", "  :\t")]))
def test_texts(document: Any, ascii_only: bool, separators: tuple[str, str]) -> None:
    check_text(json.dumps(document, ensure_ascii=ascii_only, separators=separators))


@pytest.mark.long
@settings(max_examples=enough(100, soak=300), deadline=None)
@given(st.lists(NUMBERS, min_size=1, max_size=3))
def test_numbers(numbers: list[str]) -> None:
    check_text(f'{{"n": [{", ".join(numbers)}]}}')


@pytest.mark.long
@settings(max_examples=enough(100, soak=300), deadline=None)
@given(DOCUMENTS)
def test_values(document: Any) -> None:
    fast = json_normal.of_value(document)
    assert fast is None or fast == _dumps(document)


@pytest.mark.parametrize(
    "value",
    [
        {1: 2},
        {None: 1},
        [(1, 2)],
        {"a": Decimal("1.10")},
        [10**1000],
        [10**1000 - 1],
        ["\ud800"],
        [b"x"],
        [[Json("[1]")]],
    ],
)
def test_odd_values(value: Any) -> None:
    assert outcome(Json.dump, value) == outcome(lambda v: Json(_dumps(v)), value)


def test_each_character() -> None:
    characters = [chr(n) for n in range(0x3100) if not 0xD800 <= n < 0xE000]
    random.Random(5).shuffle(characters)
    for at in range(0, len(characters), 64):
        some = "".join(characters[at : at + 64])
        check_text(json.dumps([some, {some: some}], ensure_ascii=False))
        assert json_normal.of_value([some, {some: some}]) == _dumps([some, {some: some}])


def test_common_documents_take_the_fast_way() -> None:
    document = {"name": "Zoë", "age": 31, "price": 0.1, "tags": ["a", "b"], "address": {"city": "Ulm"}, "gone": None}
    assert json_normal.of_value(document) is not None
    assert json_normal.of_text(json.dumps(document)) is None, "the escaped ë is written as it is"
    assert json_normal.of_text(json.dumps(document, ensure_ascii=False)) is not None


# ── many texts at once ────────────────────────────────────────────────────────────────────────────────────────────

_USUAL = ['{"a": 1, "b": [1.50, "é"]}', "[]", '{"a":{"b":null}}', ' [ true ,\n"x, y" ] ']
_UNUSUAL = [
    *(['{"a": 1, "a": 2}'], ['["\\u00e9"]'], ["[1e5]"], ["[-0]"], ["[1E+999]"], ["[1E+1000]"], ["[1e999999999]"]),
    *(["7"], ['"a"'], [""], ["[NaN]"], ['["\\ud800"]'], ["[" + "9" * 1001 + "]"], ["[" + "9" * 5000 + "]"]),
    *(["[" * depth + "]" * depth] for depth in (100, 101, 50_000)),
    # these are valid only if they are joined
    *(["[1", "2]"], ["[1], [2]"], ["[1], [2", "3]"], ['["a', 'b"]', "[], []"], ['{"a": 1', '"b": 2}', "{}, {}"]),
]


def _outcomes(values: Iterator[Json]) -> list[str]:
    found: list[str] = []
    try:
        found.extend(value.text for value in values)
    except Error as e:
        found.append(f"{e.sqlstate} {e.message}")
    return found


@pytest.mark.parametrize("usual", [_USUAL[:2], _USUAL], ids=["stored form", "other spaces"])
@pytest.mark.parametrize("unusual", _UNUSUAL, ids=lambda texts: "|".join(texts)[:20])
def test_many_texts_give_what_each_gives_alone(usual: list[str], unusual: list[str]) -> None:

    texts = [*usual * 150, *unusual, *usual]
    alone = _outcomes(map(Json.parse, texts))
    assert _outcomes(Json.parse_many(texts)) == alone
    for between in ([], ["[1"]):
        message = encode_values([one for text in texts for one in (*between, Json(text))])
        try:
            assert [value.text for value in decode_values(message) if value != "[1"] == alone
        except Error as e:
            assert f"{e.sqlstate} {e.message}" == alone[-1]


def test_a_value_without_floats_has_the_same_text_with_msgspec() -> None:
    assert json_normal._reader.load(json_normal.IMPORT_AFTER)
    characters = "".join(map(chr, [*range(0x300), 0x2028, 0xFFFF, 0x1F600]))
    flat = {characters: characters, "": '",":', "n": -(2**63) + 1, "yes": True, "nothing": None}
    for value in (flat, {}, [], [flat, [], {"a": [{}, -(10**30)]}], {"a": [1, 1e22]}):
        assert json_normal.of_value(value) == _dumps(value)
    for other in ({"a": 10**2000}, [10**5000], {1: "a"}, {"a": "\ud800"}, [{"\ud800": 1}], {"a": b"x"}):
        assert json_normal.of_value(other) is None
