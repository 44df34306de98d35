"""Spell out the meaning of a write that PostgreSQL refuses and KVQL accepts on purpose.

The code of an error excuses nothing. PostgreSQL must accept the rewritten statements, and leave the tables as KVQL did.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from tests.twin import intended, tree, values
from tests.twin.expressions import EXISTING
from tests.twin.sides import Answer
from tests.twin.tree import Constant, Spelling, Sql, sql


def readings(statement: Sql, refusal: Answer) -> Iterator[tuple[intended.Entry, list[Sql]]]:
    """Yield the entries that may explain a refusal, each with statements that must all have KVQL's outcome."""
    if refusal.error == "42702":
        yield intended.EXISTING_ROW, [_qualified(statement)]
    if refusal.message in ("integer out of range", "smallint out of range"):
        yield intended.WIDE_IN_WRITE, [_widened(statement)]
    if refusal.error in ("22P02", "22007", "22003"):
        for constant in tree.constants(statement):
            if constant.spelling is Spelling.QUOTED:
                cast = replace(constant, spelling=Spelling.CAST)
                yield intended.OTHER_OVERLOAD, [tree.rewritten(statement, {constant: cast})]
    if refusal.error.startswith(("21", "22")):
        for node in dict.fromkeys(tree.walk(statement)):
            if others := _stand_ins(node.type):
                yield intended.UNNEEDED, [tree.rewritten(statement, {node: other}) for other in others]


def _qualified(statement: Sql) -> Sql:
    bare = [node for node in tree.walk(statement) if node.label.startswith(EXISTING)]
    return tree.rewritten(statement, {node: sql(node.label.removeprefix(EXISTING), ".", *node.parts) for node in bare})


def _widened(node: Sql, *, is_operand: bool = False) -> Sql:
    """Compute the operators of small integers in 64 bits."""
    is_small = node.type in ("int2", "int4")
    is_operator = is_small and re.match(r"[-+*/]\(int[24]|precedence", node.label) is not None
    has_operands = is_operator or (is_operand and node.is_optional)
    parts = tuple(part if isinstance(part, str) else _widened(part, is_operand=has_operands) for part in node.parts)
    new = replace(node, parts=parts) if parts else node
    return sql("(", new, ")::int8") if is_operand and is_small else new


def _stand_ins(type: str) -> list[Constant]:
    """Return values for the place of an expression. If all give one outcome, the statement does not need it."""
    pool = values.POOLS.get(type.removesuffix("[]"))
    if pool is None:
        return []
    texts = ["{" + values.as_item(one) + "}" for one in pool.usual] if type.endswith("[]") else pool.usual
    return [Constant(type=type, values=(text,)) for text in (None, *texts)]
