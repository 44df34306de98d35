"""A ``Compare`` can have any infix operator, as in 0.7.0."""

import pytest

import kvql
from kvql import ast

A = ast.Column(("a",))
B = ast.Column(("b",))
SUBQUERY = ast.Subquery(ast.Select((ast.Item(B),)))
PLAIN = "@>", "?|", "||", "+", "!~~*", "^@", "AND", "OR", "IN", "NOT IN", "NOT SIMILAR TO", "AT TIME ZONE"


@pytest.mark.parametrize(
    ("operator", "right", "text"),
    [
        *[(operator, B, f"a {operator} b") for operator in PLAIN],
        ("IS", ast.Literal(None), "a IS NULL"),
        ("IS NOT", ast.Literal(True), "a IS NOT TRUE"),
        ("in", ast.Row((A, B)), "a in (a, b)"),
        ("NOT IN", SUBQUERY, "a NOT IN (SELECT b)"),
        ("*", ast.Compare("+", A, B), "a * (a + b)"),
    ],
)
def test_it_is_printed(operator, right, text):
    assert kvql.unparse(ast.Compare(operator, A, right)) == text


@pytest.mark.parametrize(("operator", "right"), [("= 1 OR c =", B), ("IS", ast.Literal(1)), ("--", B)])
def test_other_text_is_rejected(operator, right):
    with pytest.raises(TypeError, match=r"Compare\.operator"):
        kvql.unparse(ast.Compare(operator, A, right))
