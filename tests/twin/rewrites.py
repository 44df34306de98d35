"""Spell out the meaning of a write that PostgreSQL refuses and KVQL accepts on purpose.

The code of an error excuses nothing. PostgreSQL must accept the rewritten statements, and leave the tables as KVQL did.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from tests.twin import intended, tree, values
from tests.twin.expressions import EXISTING
from tests.twin.sides import Answer
from tests.twin.tree import Constant, Spelling, Sql, sql

_SUBTRACTION: Final = (
    "CASE WHEN jsonb_typeof({0}) IN ('number', 'null') THEN to_jsonb(({0} #>> '{}')::numeric - {1}) ELSE {0} - {1} END"
)
_PRODUCT: Final = "CASE WHEN abs({0}::numeric * {1}::numeric) < 2e-324 THEN 0::float8 * {0} * {1} ELSE {0} * {1} END"
_DOCUMENTS: Final = {
    "_to_record|_each|_object_keys": (None, '{"a": 1, "b": 2}', '{"a": 3, "b": 0}'),
    "_array_elements|_array_length": (None, "[1]", '["a", 2]'),
}
"""Stand-ins for the argument of functions that accept only objects or arrays, and so reject most usual documents."""


def readings(statement: Sql, refusal: Answer) -> Iterator[tuple[intended.Entry, list[Sql]]]:
    """Yield the entries that may explain a refusal, each with statements that must all have KVQL's outcome."""
    if refusal.error == "42702":
        yield intended.EXISTING_ROW, [_qualified(statement)]
    if unread := _unread_clauses(statement):
        yield intended.UNREAD_WITH, [tree.rewritten(statement, dict.fromkeys(unread))]
    if refusal.message.startswith("key value must be scalar"):
        for node in dict.fromkeys(tree.walk(statement)):
            if node.type in ("json", "jsonb"):
                yield intended.JSON_AS_NAME, [tree.rewritten(statement, {node: _scalar_as_text(node)})]
            if "_build_object(" in node.label:  # it may have several such names
                names = [one for one in [*tree.operands(node)][::2] if one.type in ("json", "jsonb")]
                yield intended.JSON_AS_NAME, [tree.rewritten(statement, {one: _scalar_as_text(one) for one in names})]
    if refusal.message == "cannot delete from scalar":
        yield intended.JSON_MINUS, [spelt_out(statement, r"-\(jsonb, int", _SUBTRACTION)]
    if refusal.message == "value out of range: underflow":
        yield intended.UNDERFLOW, [spelt_out(statement, r"\*\(.*float8", _PRODUCT)]
    if refusal.message in ("integer out of range", "smallint out of range"):
        yield intended.WIDE_IN_WRITE, [_widened(statement)]
    if refusal.error in ("22P02", "22007", "22003"):
        quoted = [one for one in tree.constants(statement) if one.spelling is Spelling.QUOTED]
        casts = {one: replace(one, spelling=Spelling.CAST) for one in quoted}
        for constant, cast in casts.items():
            yield intended.OTHER_OVERLOAD, [tree.rewritten(statement, {constant: cast})]
        for node in tree.walk(statement):
            if node.label.startswith("overlaps("):  # one cast can leave its overload undecided
                changes = {one: casts.get(one, one) for one in tree.operands(node)}
                yield intended.OTHER_OVERLOAD, [tree.rewritten(statement, changes)]
    if refusal.error.startswith(("21", "22")):
        for node in dict.fromkeys(tree.walk(statement)):
            if others := _stand_ins(node.type):
                yield intended.UNNEEDED, [tree.rewritten(statement, {node: other}) for other in others]
                if "RETURNING" in tree.labels(statement):  # a stand-in must also keep the name of its column
                    name = call[1] if (call := re.match(r"(\w+)\(", node.label)) else "?column?"
                    named = [sql("(SELECT ", other, f' AS "{name}")') for other in others]
                    yield intended.UNNEEDED, [tree.rewritten(statement, {node: other}) for other in named]
            for functions, texts in _DOCUMENTS.items() if node.type in ("json", "jsonb") else ():
                if re.search(functions, " ".join(tree.labels(statement))):
                    documents = [Constant(type=node.type, values=(text,)) for text in texts]
                    yield intended.UNNEEDED, [tree.rewritten(statement, {node: other}) for other in documents]


def spelt_out(statement: Sql, label: str, template: str) -> Sql:
    """Replace the calls whose label matches a pattern. In the template, ``{0}`` is the first operand."""
    changes: dict[Sql, Sql | None] = {}
    for node in tree.walk(statement):
        if re.match(label, node.label):
            operands = {f"{{{at}}}": sql("(", one, ")") for at, one in enumerate(tree.operands(node))}
            parts = [operands.get(part, part) for part in re.split(r"(\{\d\})", template)]
            changes[node] = sql(*parts, type=node.type)
    return tree.rewritten(statement, changes)


def _qualified(statement: Sql) -> Sql:
    # a column with its table's name hides the row, and only ``to_json`` takes both in PostgreSQL
    calls = [node for node in tree.walk(statement) if node.label == "row_to_json(row)"]
    statement = tree.rewritten(statement, {node: sql("to_json", *node.parts[1:]) for node in calls})
    bare = [node for node in tree.walk(statement) if node.label.startswith(EXISTING)]
    return tree.rewritten(statement, {node: sql(node.label.removeprefix(EXISTING), ".", *node.parts) for node in bare})


def _unread_clauses(statement: Sql) -> list[Sql]:
    """Return the WITH clauses whose name no source outside them has."""
    unread = []
    for clause in tree.walk(statement):
        if clause.label in ("WITH", "WITH RECURSIVE"):
            name = str(clause).removeprefix(clause.label).split()[0]
            rest = tree.walk(tree.rewritten(statement, {clause: None}))
            sources = [str(node) for node in rest if node.type == "table" or node.label == "column aliases"]
            if all(one.removeprefix("ONLY ").split()[0] != name for one in sources):
                unread.append(clause)
    return unread


def _scalar_as_text(node: Sql) -> Sql:
    """Return the text of a JSON scalar. Other JSON becomes NULL, which PostgreSQL still refuses as a name."""
    value = sql("(", node, ")::jsonb")
    return sql("CASE WHEN jsonb_typeof(", value, ") IN ('string', 'number', 'boolean') THEN ", value, " #>> '{}' END")


def with_wide_index(statement: Sql) -> Sql:
    """Compute the key ``(n + 1)`` of an index in 64 bits. Return any other statement itself."""
    if statement.label != "CREATE INDEX":
        return statement
    keys = [node for node in tree.walk(statement) if re.fullmatch(r'\([\w"]+ \+ 1\)', str(node))]
    return tree.rewritten(statement, {key: sql(str(key).removesuffix(")"), "::int8)") for key in keys})


def with_reversed_rows(statement: Sql) -> Sql:
    """Reverse the VALUES of an INSERT … ON CONFLICT DO UPDATE. Return any other statement itself."""
    if "DO UPDATE" not in tree.labels(statement):
        return statement
    lists = [node.parts[-1] for node in tree.walk(statement) if node.parts[-2:-1] == ("VALUES ",)]
    changes = {rows: replace(rows, parts=rows.parts[::-1]) for rows in lists if isinstance(rows, Sql)}
    return tree.rewritten(statement, {**changes})


def with_hidden_any(statement: Sql) -> Sql:
    """Keep the meaning of ANY and ALL, but hide them from the planner. PostgreSQL 15 takes ``b.x > ANY ('{}')`` for
    NULL if ``b.x`` is, and so loses rows of a LEFT JOIN under ``WHERE (b.x > ANY ('{}')) = a.y``."""
    calls = [node for node in tree.walk(statement) if node.label.startswith(("ANY(", "SOME(", "ALL("))]
    return tree.rewritten(statement, {one: sql("(coalesce(", one, ") AND true)", type=one.type) for one in calls})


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
