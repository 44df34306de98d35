"""The statement of a hint means what the first try meant. Python computes the answers, also those at each border."""

import operator

import pytest

import kvql
from kvql.hints import improve

NUMBERS = {"a": 1, "b": 2, "c": 3}
COMPARISONS = [
    ("$eq", "==", operator.eq),
    ("$ne", "!=", operator.ne),
    ("$lt", "<", operator.lt),
    ("$lte", "<=", operator.le),
    ("$gt", ">", operator.gt),
    ("$gte", ">=", operator.ge),
]


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        for name, number in NUMBERS.items():
            made.execute("PUT ? ?", [name, {"name": name, "n": number, "items": [{"n": number}]}])
        yield made


def answer(con, text):
    """Run the hint for a text, and return the first column."""
    hint = improve(kvql.ProgrammingError("", sqlstate="42601"), text, "main").hint
    return [row[0] for row in con.execute(hint.partition("write ")[2])]


@pytest.mark.parametrize(("word", "sign", "holds"), COMPARISONS)
def test_a_comparison_keeps_its_border(con, word, sign, holds):
    matching = [name for name, number in NUMBERS.items() if holds(number, 2)]
    others = [name for name in NUMBERS if name not in matching]
    for field, border in (("n", "2"), ("items.n", "2"), ("name", "'b'"), ("_id", "'b'")):
        test = f"{{{word}: {border}}}"
        assert sorted(answer(con, f"db.main.find({{'{field}': {test}}})")) == matching
        assert sorted(answer(con, f"db.main.find({{'{field}': {{$not: {test}}}}})")) == others
    assert sorted(answer(con, f".[] | select(.n {sign} 2) | .name")) == matching


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("db.main.find({$and: [{n: {$gt: 1}}, {n: {$lt: 3}}]})", "b"),
        ("db.main.find({$or: [{n: 1}, {n: 3}], name: 'c'})", "c"),
        ("db.main.find({$nor: [{n: 1}, {n: 3}]})", "b"),
        ("db.main.find({n: {$nin: [1, 2]}})", "c"),
        ("db.main.find().sort({n: -1}).skip(1).limit(2)", "ba"),
        (".[] | select((.n == 1 or .n == 3) and .n > 1) | .name", "c"),
    ],
)
def test_conditions_and_orders_keep_their_meaning(con, text, names):
    assert answer(con, text) == list(names)


@pytest.mark.parametrize(("first", "last"), [(0, 0), (1, 2), (0, -1), (1, -2), (-3, -2), (2, 9)])
def test_a_range_of_redis_includes_its_end(con, first, last):
    con.execute("PUT word abcd")
    assert answer(con, f"GETRANGE word {first} {last}") == ["abcd"[first : last + 1 or None]]


@pytest.mark.parametrize(
    ("call", "values"), [("contains('a or c', name)", [True, False, True]), ("size('abcd')", [4, 4, 4])]
)
def test_a_string_constant_is_not_parsed_as_json(con, call, values):
    with pytest.raises(kvql.ProgrammingError) as caught:
        con.execute(f"SELECT {call} FROM main ORDER BY key")
    assert [row[0] for row in con.execute(caught.value.hint.partition("write ")[2])] == values
