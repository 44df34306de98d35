"""What a nested statement, and a part of a statement, inherit from the outer one."""

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.request.session_state import Lane
from kvql_server.sql.context import WritesInWith, sql_context
from kvql_server.sql.expressions.constants import Constants

import kvql
from kvql.v1 import kvql_pb2 as pb
from tests.server.statements.prepared.test_prepared import executor_of


@pytest.fixture
def outer():
    """A call with a value in every field of its SQL context, except ``sent``."""
    with kvql.connect(":memory:") as connection:
        connection.execute("PUT a 1")
        executor = executor_of(connection)
        call = executor.call(pb.Request(namespace="outer"), Lane("main"), LOCAL, executor.work())
        context = sql_context(call)
        context.constants = Constants(0, [])
        context.places["a + 1"] = 1
        context.schema = object()
        context.written = WritesInWith({}, {})
        context.records_reads = True
        yield call


def test_a_nested_statement_is_planned_afresh(outer):
    request = pb.Request(namespace="inner")
    inner = outer.nested(request)
    assert (inner.request, inner.statement) == (request, request)
    assert (inner.lane, inner.principal, inner.work) == (outer.lane, outer.principal, outer.work)
    context = sql_context(inner)
    assert (context.constants, context.places, context.schema) == (None, {}, None)
    assert context.written is sql_context(outer).written
    assert context.records_reads


def test_the_clients_request_is_known_at_any_depth(outer):
    innermost = outer.nested(pb.Request(namespace="inner")).nested(pb.Request())
    assert sql_context(innermost).sent is outer.statement


def test_a_part_belongs_to_the_same_statement(outer):
    request = pb.Request(namespace="part")
    part = outer.part(request)
    assert (part.request, part.statement) == (request, outer.statement)
    context = sql_context(outer)
    for field in context.__struct_fields__:
        assert getattr(sql_context(part), field) is getattr(context, field)


@pytest.mark.parametrize("method", ["nested", "part"])
def test_an_inner_call_does_not_change_the_outer_one(outer, method):
    inner = sql_context(getattr(outer, method)(pb.Request()))
    inner.written = None
    inner.records_reads = False
    assert sql_context(outer).written is not None
    assert sql_context(outer).records_reads
