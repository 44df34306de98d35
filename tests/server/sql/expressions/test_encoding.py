"""Expressions that the server writes itself decode to the trees that it meant."""

from __future__ import annotations

import pytest
from kvql_server.sql.costing import count_steps, starts
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions.decoding import lone, nodes_of, nodes_with, tree_of
from kvql_server.sql.expressions.text import text
from kvql_server.sql.expressions.trees import STARS

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb


def example() -> pb.Expression:
    """Return ``lower(t.a || 'x') = lower(lower || 'y')``."""
    sides = [
        encoding.applied(pb.OP_CONCAT, [encoding.column(parts), encoding.constant(value)])
        for parts, value in ((["t", "a"], "x"), (["lower"], "y"))
    ]
    return encoding.applied(pb.OP_EQ, [encoding.applied(pb.OP_CALL, [side], "lower") for side in sides])


def test_operands_keep_their_names_and_constants() -> None:
    assert text(example()) == "lower(t.a || 'x') = lower(lower || 'y')"


def test_each_node_can_be_cut_out() -> None:
    whole = example()
    nodes = nodes_of(whole, 0)
    assert [text(encoding.part_of(whole, node)) for node in nodes] == [text(node) for node in nodes]


def test_a_column_is_renamed_without_a_function_that_shares_its_name() -> None:
    call = encoding.applied(pb.OP_CALL, [encoding.column(["lower"])], "lower")
    tree_of(call).step.argument = 0  # clients send each name once
    renamed = encoding.with_names(call, (pb.OP_COLUMN,), lambda node: ["t", "b"])
    assert (text(renamed), text(call)) == ("lower(t.b)", "lower(lower)")


def test_an_unchanged_expression_keeps_its_bytes() -> None:
    """The catalog compares stored expressions."""
    same = encoding.with_names(example(), (pb.OP_COLUMN,), lambda node: node.parts)
    assert same.SerializeToString() == example().SerializeToString()


def test_constants_are_replaced_from_the_left() -> None:
    assert text(encoding.with_constants(example(), [1, None])) == "lower(t.a || 1) = lower(lower || NULL)"


def test_chosen_nodes_are_those_of_the_whole_tree() -> None:
    ops = (pb.OP_COLUMN, pb.OP_CALL)
    chosen = [(node.at, node.name, list(node.parts)) for node in nodes_with(example(), ops, 10)]
    assert chosen == [(node.at, node.name, list(node.parts)) for node in nodes_of(example(), 10) if node.op in ops]
    assert chosen == [(11, "", ["t", "a"]), (14, "lower", []), (15, "", ["lower"]), (18, "lower", [])]
    assert starts([example(), encoding.star()], 10) == [10, 10 + count_steps(example()), 20]


def test_only_a_single_operand_is_lone() -> None:
    star = lone(encoding.star("t"), STARS)
    assert star is not None
    assert list(star.parts) == ["t"]
    assert lone(encoding.column(["a"]), STARS) is None
    assert lone(example(), (pb.OP_COLUMN, pb.OP_EQ)) is None


def test_a_missing_name_is_reported_at_its_step() -> None:
    damaged = example()
    del damaged.names[-1]
    with pytest.raises(Error, match="a name is missing") as caught:
        list(nodes_with(damaged, (pb.OP_CALL,), 10))
    assert (caught.value.sqlstate, caught.value.item) == ("22023", 18)
