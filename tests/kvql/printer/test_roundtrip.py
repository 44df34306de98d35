"""Printing a syntax tree and parsing the text gives the same tree, for all statements of the grammar."""

from __future__ import annotations

import pickle
import random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from kvql_shell.script_format import layout
from kvql_shell.script_format.script import reformat

from kvql.errors import Error
from kvql.parser import parse
from kvql.printer import unparse
from tests.fuzz.statements import grammar, mutate
from tests.repetitions import enough

ANY = settings(max_examples=enough(150, soak=400), deadline=None, suppress_health_check=list(HealthCheck))
seeds = st.integers(0, 2**32)


def check(text: str) -> bool:
    try:
        parsed = parse(text)
    except Error:
        return False
    for statement in parsed:
        printed = unparse(statement)
        assert parse(printed) == (statement,), f"{text!r} prints as {printed!r}"
        assert unparse(parse(printed)[0]) == printed
        assert hash(statement) == hash(parse(printed)[0])
        assert pickle.loads(pickle.dumps(statement)) == statement  # noqa: S301 - our own bytes
    return bool(parsed)


@pytest.mark.long
@ANY
@given(seeds)
def test_statements_from_the_grammar(seed: int) -> None:
    check(grammar().statement(random.Random(seed)))


@pytest.mark.long
@ANY
@given(seeds)
def test_changed_statements_that_are_still_valid(seed: int) -> None:
    rng = random.Random(seed)
    check(mutate(grammar().statement(rng), rng))


@pytest.mark.parametrize(
    ("text", "printed"),
    [
        ('SELECT KEY, "key", "Key", "VALUE", shop."Value"', 'SELECT KEY, key, "Key", "VALUE", shop."Value"'),
        ('SELECT key."ttl", "a b"."c""d", """x""", value."Key"', 'SELECT key.ttl, "a b"."c""d", """x""", value."Key"'),
        ("UPDATE n SET a [ 0 ] . b['c d'] = 1", "UPDATE n SET a[0].b['c d'] = 1"),
        ('UPDATE n SET "Value" = 1, key.ttl = 5m, a."x.y" = 2', 'UPDATE n SET "Value" = 1, key.ttl = 5m, a."x.y" = 2'),
        (
            'INSERT INTO n (key, key.ttl, "key.ttl") VALUES (1, 5m, 2)',
            'INSERT INTO n (key, key.ttl, "key.ttl") VALUES (1, 5m, 2)',
        ),
    ],
)
def test_names_have_quotes_where_necessary(text: str, printed: str) -> None:
    assert unparse(parse(text)[0]) == printed
    assert check(text)


@pytest.mark.long
@ANY
@given(st.text(min_size=1, max_size=30), st.one_of(st.text(max_size=30), st.integers(), st.booleans(), st.none()))
def test_keys_and_values_of_any_text(key: str, value: object) -> None:
    """The content of keys and values must never change the meaning of a statement."""
    from kvql import ast
    from kvql.errors import Error as AnyError
    from kvql.values import from_python

    try:
        pair = ast.Pair(ast.Literal(from_python(key)), ast.Literal(from_python(value)))
    except AnyError:
        return  # the language cannot write these values
    statement = ast.Put((pair,))
    assert parse(unparse(statement)) == (statement,)
    assert parse(unparse(ast.Get((pair.key,)))) == (ast.Get((pair.key,)),)


@pytest.mark.long
def test_lines_keep_the_meaning(monkeypatch: pytest.MonkeyPatch) -> None:
    """``kvql fmt`` can break every statement into short lines, and does not change them again."""
    monkeypatch.setattr(layout, "WIDTH", 20)
    monkeypatch.setattr(layout, "_INNER_MIN", 1)
    rng = random.Random(7)
    broken = 0
    for _ in range(600):
        try:
            statements = parse(grammar().statement(rng))
        except Error:
            continue
        for statement in statements:
            lines = reformat(iter([unparse(statement)]))[1].removesuffix("\n")
            broken += "\n" in lines
            assert parse(lines) == (statement,), lines
            assert reformat(iter([lines]))[1] == lines + "\n"
    assert broken > 100


@pytest.mark.long
def test_the_property_is_not_empty() -> None:
    rng = random.Random(7)
    assert sum(check(grammar().statement(rng)) for _ in range(400)) > 150
