"""A statement that is sent again with other parameters gives the same request as one that is compiled anew."""

import re
from datetime import timedelta
from decimal import Decimal

import pytest

from kvql import ast, compiler
from kvql.compiler.templates import template_of
from kvql.errors import Error
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from tests.checkout import ROOT
from tests.repetitions import enough

SCRIPTS = ROOT / "tests" / "golden"
VALUES = ("k7", 5, None, True, Decimal("1.50"), 2.5, b"\x00", Json('{"a": 1}'), "ß", ("a", "list"), "\ud800")
TEMPLATED = (ast.Select, ast.Insert, ast.Get, ast.Update, ast.Delete, ast.Put, ast.Upsert, ast.UpdateKey)
_LITERAL = re.compile(r"'[^']*'|(?<![\w.'])[0-9]+(?![\w.'])")


def _compiled(compile_with: object, parameters: object) -> pb.Request | str:
    try:
        return compile_with(parameters)  # type: ignore[operator]  # both functions take the parameters
    except Error as e:
        return f"{e.sqlstate} {e.message} {e.span} {e.hint}"


def _bound(template, statement, given):
    """Do what a client does: leave unusual parameters to the compiler."""
    values = template.values(given)
    return _compiled(
        lambda _: compiler.compile_statement(statement, given) if values is None else template.bind(values), given
    )


def _statements() -> list[ast.Statement]:
    """Return the statements of the golden scripts that can have a template, with parameters instead of constants."""
    found: list[ast.Statement] = []
    for script in sorted(SCRIPTS.glob("**/*.kvql")):
        for text in script.read_text().split(";"):
            text = "\n".join(line for line in text.split("\n") if not line.startswith("--"))
            for changed in (text, _LITERAL.sub("?", text)):
                try:
                    found += [one for one in parse(changed) if isinstance(one, TEMPLATED)]
                except Error:
                    continue
    return list(dict.fromkeys(found))


@pytest.mark.long
def test_a_template_gives_the_same_request() -> None:
    statements, templates, inserted = _statements(), 0, 0
    for statement in statements:
        count = max([0, *[place + 1 for place in _places(statement)]])
        for first in (VALUES[:1] * count, [1] * count):
            try:
                request = compiler.compile_statement(statement, first)
            except Error:
                continue
            template = template_of(statement, first, request)
            if template is None:
                continue
            templates += 1
            shifts = range(len(VALUES)) if count else [0]
            for shift in enough(shifts[templates % 3 :: 3], soak=shifts):
                others = [VALUES[(shift + at) % len(VALUES)] for at in range(count)]
                expected = _compiled(lambda given: compiler.compile_statement(statement, given), others)  # noqa: B023 - called at once
                assert _bound(template, statement, others) == expected
                inserted += count * (template.values(others) is not None)
            assert template.values([1] * (count + 1)) is None
    assert templates > 1000
    assert inserted > enough(3_000, soak=10_000)


def _places(node: object) -> list[int]:
    """Return the numbers of the parameters in a syntax tree."""
    if isinstance(node, ast.Param):
        return [node.name] if isinstance(node.name, int) else []
    if isinstance(node, tuple):
        return [place for part in node for place in _places(part)]
    fields = getattr(node, "__dataclass_fields__", None) or getattr(node, "__slots__", ())
    return [place for name in fields for place in _places(getattr(node, name))]


@pytest.mark.parametrize("text", ["DELETE FROM n WHERE key = ? COMMENT ?", "SAVEPOINT s"])
def test_other_statements_are_compiled_each_time(text: str) -> None:
    (statement,) = parse(text)
    given = [1, "x"][: text.count("?")]
    assert template_of(statement, given, compiler.compile_statement(statement, given)) is None


@pytest.mark.parametrize(
    "text", ["UPSERT ? (value + ?) TTL ?", "PUT a 1, ? (? + 1), c (now()) TTL ?", "UPDATE ? (coalesce(value, ?) || ?)"]
)
def test_a_template_of_a_write_gives_the_same_request(text: str) -> None:
    (statement,) = parse(text)
    good = ["first", 1, timedelta(seconds=5)]
    template = template_of(statement, good, compiler.compile_statement(statement, good))
    assert template is not None
    for at in range(len(good)):
        for value in (*VALUES, timedelta(0), timedelta(days=1)):
            given = [*good[:at], value, *good[at + 1 :]]
            expected = _compiled(lambda others: compiler.compile_statement(statement, others), given)
            assert _bound(template, statement, given) == expected
