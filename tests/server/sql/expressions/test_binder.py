"""The typed tree knows what each node does, and equal meanings have one canonical form."""

import pytest
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions import Builder, Scope, binder
from kvql_server.sql.expressions.canonical import Forms
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.library.environment import Rules

from kvql.compiler import compile_statement
from kvql.language.dialects import POSTGRES
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb

SCOPE = Scope("t", [Field("i", "integer"), Field("n", "numeric"), Field("v", "varchar"), Field("c", "bpchar")])


def bound(text):
    request = compile_statement(parse(f"SELECT 1 FROM t WHERE {text}", postgres=True)[0])
    return binder.bind(Builder(SCOPE, 0, 100, rules=Rules(POSTGRES)), tree_of(request.select.where))


@pytest.mark.parametrize(
    ("text", "keeps_all_values", "is_transparent"),
    [
        ("v::text", True, True),
        ("i::bigint", True, True),
        ("i::smallint", True, False),
        ("i::numeric", True, False),
        ("n::int", False, False),
        ("n::numeric(5, 1)", False, False),
        ("n::float8", False, False),
        ("v::varchar(2)", False, False),
        ("v::char", False, False),
        ("TRY_CAST(i AS bigint)", True, True),
        ("TRY_CAST(i AS smallint)", False, False),
    ],
)
def test_a_cast_knows_whether_it_keeps_its_operand(text, keeps_all_values, is_transparent):
    cast = bound(text).cast
    assert (cast.keeps_all_values, cast.is_transparent) == (keeps_all_values, is_transparent)


def test_a_node_knows_whether_it_can_fail():
    safe = ["i", "i::bigint > 1 + 2 AND v IS NULL", "'5'::int", "TRY_CAST(v AS int)"]
    unsafe = ["v::int", "1 / 0", "TRY_CAST(1 / i AS text)", "i = 1 OR 1 / i > 0"]
    assert [text for text in safe + unsafe if bound(text).can_fail] == unsafe


def test_a_comparison_has_its_constants_after_all_casts():
    comparison = bound("'12'::char::int < i").comparison
    assert (comparison.operator, [one.peek() for one in comparison.constants]) == (pb.OP_GT, [1])


@pytest.mark.parametrize(
    ("first", "second", "are_equal"),
    [
        ("v IN ('a', 'b')", "t.v::text = ANY (ARRAY['b'::varchar, 'a'::varchar]::text[])", True),
        ("n > -1", "'-1.0'::numeric < n", True),
        ("lower(v)", "lower(v::text)", True),
        ("v = 1::text", "v = 1.0::text", False),
        ("v::int", "TRY_CAST(v AS int)", False),
        ("v::varchar(2)::text", "v::varchar(5)::text", False),
        ("n::numeric(5, 1)", "n::numeric(5, 2)", False),
        ("i / 2", "i / 2.0", False),
        ("i / 2", "i::numeric / 2", False),
        ("v = c", "v::text = c", False),
        ("i IN (1, 2)", "i NOT IN (1, 2)", False),
    ],
)
def test_canonical_forms(first, second, are_equal):
    forms = Forms(SCOPE)
    assert (forms.of(bound(first)) == forms.of(bound(second))) is are_equal
