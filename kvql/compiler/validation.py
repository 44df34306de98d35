"""Validate a syntax tree that an application has built or edited, before it is executed or printed.

The compiler and the printer rely on rules that the parser always follows: a keyword is one of a known few, a list of
terms isn't empty, and so on. ``validated`` enforces these rules. Where the intention is clear, it corrects the tree
instead: a list becomes a tuple, ``left`` becomes ``LEFT``, and ``!=`` becomes ``<>``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from functools import cache
from typing import Any, Final, TypeVar, get_args

from kvql import ast, errors
from kvql.compiler.loose_operators import CHAIN_OPERATORS, proper_node
from kvql.language import node_fields
from kvql.language.full_names import PUBLIC, BesideWith
from kvql.language.names import QUOTED_NAME, exact, is_metadata, listed, part, short
from kvql.node import Node, changed
from kvql.v1 import kvql_pb2 as pb
from kvql.values import INTEGER_MAX, INTEGER_MIN, from_python

_N = TypeVar("_N", bound=Node)

_COMPARISONS: Final = (
    "=", "<>", "<", "<=", ">", ">=", "~", "~*", "!~", "!~*", "^=", "IS DISTINCT FROM", "IS NOT DISTINCT FROM", "LIKE",
    "NOT LIKE", "ILIKE", "NOT ILIKE",
)  # fmt: skip
_REFERENTIAL_ACTIONS: Final = ("", "CASCADE", "RESTRICT", "SET NULL", "SET DEFAULT")
_OVERRIDING: Final = ("", "SYSTEM", "USER")
_OBJECTS: Final = ("TABLE", "VIEW", "MATERIALIZED VIEW", "SEQUENCE", "INDEX", "SCHEMA", "TYPE")
_LOCK_MODES: Final = (
    "ACCESS SHARE", "ROW SHARE", "ROW EXCLUSIVE", "SHARE UPDATE EXCLUSIVE", "SHARE", "SHARE ROW EXCLUSIVE", "EXCLUSIVE",
    "ACCESS EXCLUSIVE",
)  # fmt: skip
_KEYWORDS: Final[dict[type, dict[str, Collection[str]]]] = {
    ast.Compare: {"operator": _COMPARISONS},
    ast.Quantified: {"operator": _COMPARISONS},
    ast.Sign: {"operator": ("+", "-")},
    ast.Frame: {"unit": ("ROWS", "RANGE", "GROUPS"), "exclude": ("CURRENT ROW", "GROUP", "TIES")},
    ast.FrameEnd: {"kind": ("PRECEDING", "CURRENT ROW", "FOLLOWING")},
    ast.Sampled: {"method": ("SYSTEM", "BERNOULLI")},
    ast.JoinStep: {"kind": ("INNER", "LEFT", "RIGHT", "FULL", "CROSS", ",")},
    ast.SetStep: {"operator": ("UNION", "INTERSECT", "EXCEPT")},
    **{kind: {"on_conflict": ("NOTHING", "UPDATE")} for kind in get_args(ast.KeyTransfer)},
    ast.RowLock: {"strength": ("UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"), "wait": ("", "NOWAIT", "SKIP LOCKED")},
    ast.Insert: {"overriding": _OVERRIDING, "resolution": ("", "IGNORE", "REPLACE")},
    ast.MergeClause: {"action": ("UPDATE", "DELETE", "INSERT", "NOTHING"), "overriding": _OVERRIDING},
    ast.Begin: {"isolation": ("", "serializable", "repeatable read", "read committed", "read uncommitted")},
    ast.Put: {"on_conflict": ("NOTHING",)},
    ast.RestoreRevision: {"on_conflict": ("NOTHING", "UPDATE", "KEEP LATER", "MERGE")},
    ast.UseRules: {"name": ("kvql", "kvql_0_10", "postgres", "postgres_0_10", "sqlite")},
    ast.FieldDef: {"identity": ("", "ALWAYS", "BY DEFAULT", "ON NULL")},
    ast.CreateNamespace: {"on_commit": ("", "DROP", "DELETE ROWS")},
    ast.Constraint: {
        "kind": ("", "PRIMARY KEY", "UNIQUE", "CHECK", "FOREIGN KEY"),
        "on_delete": _REFERENTIAL_ACTIONS,
        "on_update": _REFERENTIAL_ACTIONS,
    },
    ast.Alteration: {"action": pb.Alteration.Action.keys()[1:]},
    ast.Alter: {"kind": _OBJECTS},
    ast.Grant: {"privileges": ("READ", "WRITE", "ADMIN")},
    ast.Lock: {"mode": _LOCK_MODES},
}
"""The fields that hold a keyword or an operator, with their possible values."""
_SYNONYMS: Final = {
    "!=": "<>", "==": "=", "LEFT OUTER": "LEFT", "RIGHT OUTER": "RIGHT", "FULL OUTER": "FULL", "NO ACTION": "",
}  # fmt: skip
_NOT_EMPTY: Final[dict[type, str]] = {
    ast.Column: "parts", ast.And: "terms", ast.Or: "terms", ast.Case: "whens", ast.Select: "items", ast.Values: "rows",
    ast.With: "queries", ast.Update: "assignments", ast.Merge: "clauses",
    ast.Call: "name", ast.Grant: "privileges", ast.Alter: "actions", ast.CreateIndex: "columns",
}  # fmt: skip
_SIZED_TYPE: Final = re.compile(r"(\w+(?: \w+)?) ?\(([0-9]{1,9}(?:, ?[0-9]{1,9})?)\)")
_ZONED_TYPE: Final = re.compile(r"(time|timestamp) with(out)? time zone", re.IGNORECASE)


def executable(tree: _N) -> _N:
    """Do the same as ``validated``, but raise ``InterfaceError``, as the methods of a connection must."""
    try:
        return validated(tree)
    except TypeError as error:
        raise errors.InterfaceError(str(error), sqlstate=errors.INVALID) from None


def validated(tree: _N) -> _N:
    """Return a tree that follows the parser's rules, which is the same object if nothing needs correcting.

    Raise ``TypeError`` for a field with an invalid value, naming the class and the field.
    """
    # This doesn't recurse, because the compiler accepts trees that are deeper than Python's stack.
    visited: list[tuple[Node, Node]] = []
    waiting: list[Any] = [tree]
    is_corrected = False
    while waiting:
        item = waiting.pop()
        if type(item) is tuple:
            waiting += item
        elif isinstance(item, Node):
            node = _corrected(item)
            is_corrected |= node is not item
            visited.append((item, node))
            waiting += [value for name in node_fields.child_fields(node) if (value := getattr(node, name))]
    if not is_corrected:
        return tree
    rebuilt: dict[int, Any] = {}
    for item, node in reversed(visited):  # children come before their parents
        fields = {name: _rebuilt(getattr(node, name), rebuilt) for name in node_fields.child_fields(node)}
        rebuilt[id(item)] = changed(node, **fields)
    result: _N = _rebuilt(tree, rebuilt)
    return result


def _rebuilt(value: Any, nodes: dict[int, Any]) -> Any:
    if type(value) is tuple:
        return tuple([_rebuilt(one, nodes) for one in value])
    return nodes[id(value)] if isinstance(value, Node) else value


def _corrected(node: Any) -> Node:
    """Check a single node, without its children, and return it or its corrected copy."""
    cls: type = type(node)
    for name in node_fields.misfits(node):
        value = _converted(cls, name, getattr(node, name))
        node_fields.check_field(cls, name, value)
        node = changed(node, **{name: value})
    if cls in _NOT_EMPTY and not getattr(node, _NOT_EMPTY[cls]):
        raise TypeError(f"{cls.__name__}.{_NOT_EMPTY[cls]} must not be empty")
    if cls is ast.Compare and node.operator not in _COMPARISONS and (proper := proper_node(node)) is not node:
        return _corrected(proper)
    for rule in _rules(cls):
        node = rule(node)
    checked: Node = node
    return checked


def _converted(cls: Any, name: str, value: Any) -> Any:
    """Convert a value that has the wrong type for its field, if it can only mean one thing."""
    if cls is ast.Literal:
        return from_python(value)
    annotation = str(cls.__annotations__[name])
    if isinstance(value, list | tuple):
        return _as_tuple(value)
    if annotation.startswith("tuple[") and (value is None or (isinstance(value, str) and len(value) < 2)):
        return tuple(value or ())
    if annotation.startswith("bool") and (value is None or isinstance(value, int)):
        return bool(value)
    return cls._defaults.get(name) if value is None else value


def _as_tuple(value: Any) -> Any:
    return tuple(map(_as_tuple, value)) if isinstance(value, list | tuple) else value


@cache
def _rules(cls: Any) -> list[Callable[[Any], Any]]:
    rules = [_RULES[cls]] if cls in _RULES else []
    if cls in _KEYWORDS:
        rules.insert(0, _keywords)
    if "namespace" in cls._fields:
        rules.append(_public_schema)
    return rules


# ── the rules: each returns its node or a corrected one, or raises TypeError ──────────────────────────────────────


def _keywords(node: Any) -> Any:
    for name, choices in _KEYWORDS[type(node)].items():
        given = getattr(node, name)
        if given is None or given in choices:
            continue
        field = f"{type(node).__name__}.{name}"
        if type(given) is tuple:
            meant: Any = tuple([_keyword(field, one, choices) for one in given])
        else:
            meant = _keyword(field, given, choices)
        if meant != given:
            node = changed(node, **{name: meant})
    return node


def _keyword(field: str, given: str, choices: Collection[str]) -> str:
    spelling = " ".join(given.upper().split())
    for candidate in (_SYNONYMS.get(spelling), spelling, spelling.lower()):
        if candidate is not None and candidate in choices:
            return candidate
    raise TypeError(f"{field} must be one of {listed([repr(one) for one in choices])}, not {short(given)!r}")


def _public_schema(node: Any) -> Any:
    """Read ``Name("public.t")`` as the table ``t``, even if WITH defines the same name."""
    name = node.namespace
    if name is None or name.span or not isinstance(name.text, str) or not name.text.startswith(f"{PUBLIC}."):
        return node
    return changed(node, namespace=ast.Name(BesideWith(name.text.partition(".")[2])))


def _column(node: ast.Column) -> Any:
    if not any(one.startswith('"') for one in node.parts):
        return node
    parts = tuple(map(_column_part, node.parts))
    return node if parts == node.parts else changed(node, parts=parts)


def _column_part(text: str) -> str:
    if not text.startswith('"'):
        return text
    # Only a well-formed quoted identifier loses its quotes. Any other string is the name itself, quotes included.
    return part(exact(text) if QUOTED_NAME.fullmatch(text) else text)


def _chain(node: ast.Chain) -> Any:
    for operator, _ in node.rest:
        if operator not in CHAIN_OPERATORS:
            choices = " ".join(CHAIN_OPERATORS)
            raise TypeError(f"an operator in Chain.rest must be one of {choices}, not {short(operator)!r}")
    return node if node.rest else _corrected(node.first)


def _literal(node: ast.Literal) -> Any:
    if type(node.value) is int and not INTEGER_MIN <= node.value <= INTEGER_MAX:
        return changed(node, value=from_python(node.value))
    return node


def _row(node: ast.Row) -> Any:
    return ast.Call("row", node.items, span=node.span) if len(node.items) == 1 else node


def _comparison(node: ast.Compare | ast.Quantified | ast.In | ast.Between | ast.IsTest) -> Any:
    """An empty row is only meaningful in GROUP BY."""
    operands = (node.left, node.right) if isinstance(node, ast.Compare | ast.Quantified) else (node.operand,)
    if any(isinstance(one, ast.Row) and not one.items for one in operands):
        raise TypeError(f"Row.items must not be empty inside {type(node).__name__}")
    return node


def _array(node: ast.Array) -> Any:
    """Only ``array[x]`` with a single item can also be a subscript."""
    return changed(node, word="") if node.word and len(node.items) != 1 else node


def _field(node: ast.Field) -> Any:
    """Read a field of a column as the parser reads ``a.b``, unless that would turn it into metadata."""
    if not isinstance(node.operand, ast.Column):
        return node
    parts = (*validated(node.operand).parts, part(node.name))
    return node if is_metadata(parts) else ast.Column(parts, span=node.span)


def _select(node: ast.Select) -> Any:
    return changed(node, with_ties=False) if node.with_ties and node.limit is None else node


def _on_conflict(node: ast.OnConflict) -> Any:
    """DO NOTHING has no condition."""
    return changed(node, where=None) if node.where is not None and not node.assignments else node


def _terms(node: ast.And | ast.Or) -> Any:
    return _corrected(node.terms[0]) if len(node.terms) == 1 else node


def _param(node: ast.Param) -> Any:
    if isinstance(node.name, int) and (node.name < 0 or isinstance(node.name, bool)):
        raise TypeError(f"Param.name must be a name or a zero-based position, not {node.name}")
    return node


def _as_of(node: ast.AsOf) -> Any:
    if node.revision is None and node.timestamp is None:
        raise TypeError("AsOf requires either a revision or a timestamp")
    return node


def _undo(node: ast.RestoreRevision) -> Any:
    if node.first is None and (node.where is None or node.last is not None):
        raise TypeError("RestoreRevision requires a first revision, unless it has a condition and no last revision")
    return node


def _diff(node: ast.ShowDiff) -> Any:
    has_commits = node.first is not None or node.where is not None
    if node.where is not None and node.old_state is not None:
        raise TypeError("ShowDiff.where selects commits, and can't be combined with old_state")
    if node.transaction and (has_commits or node.old_state is not None):
        raise TypeError("ShowDiff.transaction can't be combined with states or commits")
    if node.where is not None and node.first is None and node.last is not None:
        raise TypeError("ShowDiff.last requires a first revision")
    return node


def _values(node: ast.Values | ast.Insert) -> Any:
    if not all(node.rows):
        raise TypeError(f"each row in {type(node).__name__}.rows must have at least one value")
    return node


def _joined(node: ast.Joined) -> Any:
    for table in (node.first, *[step.source for step in node.steps]):
        if getattr(table, "as_of", None) not in (None, node.as_of):
            raise TypeError("AS OF applies to all tables of a join; set Joined.as_of, or put the table in a subquery")
    return node


def _index(node: ast.CreateIndex) -> Any:
    for name in ("collations", "operators"):
        if len(getattr(node, name)) not in (0, len(node.columns)):
            raise TypeError(f"CreateIndex.{name} must be empty, or have one entry for each column")
    for name in ("descending", "other_nulls"):
        if not set(getattr(node, name)) <= set(range(len(node.columns))):
            raise TypeError(f"CreateIndex.{name} must contain zero-based column positions")
    return node


def _type_name(node: ast.TypeName) -> Any:
    if not all(0 <= one < 2**31 for one in node.arguments):
        raise TypeError("a number in TypeName.arguments is out of range")
    if not node.arguments and (sized := _SIZED_TYPE.fullmatch(node.name)):
        return changed(node, name=sized[1], arguments=tuple(map(int, sized[2].split(","))))
    if zoned := _ZONED_TYPE.fullmatch(node.name):
        return changed(node, name=zoned[1] if zoned[2] else f"{zoned[1]}tz")
    return node


def _sequence(node: ast.SequenceOptions) -> Any:
    for name in ("start", "increment", "minimum", "maximum", "restart_with"):
        if not INTEGER_MIN <= (getattr(node, name) or 0) <= INTEGER_MAX:
            raise TypeError(f"SequenceOptions.{name} is out of range")
    return node


def _transfer(node: ast.KeyTransfer) -> Any:
    if node.new_key is None and node.into is None:
        raise TypeError(f"{type(node).__name__} requires new_key, into or both")
    return node


_RULES: Final[dict[type, Callable[[Any], Any]]] = {
    ast.Column: _column,
    ast.Chain: _chain,
    ast.Literal: _literal,
    ast.Row: _row,
    ast.And: _terms,
    ast.Or: _terms,
    **dict.fromkeys((ast.Compare, ast.Quantified, ast.In, ast.Between, ast.IsTest), _comparison),
    ast.Array: _array,
    ast.Field: _field,
    ast.Select: _select,
    ast.OnConflict: _on_conflict,
    ast.Param: _param,
    ast.AsOf: _as_of,
    ast.RestoreRevision: _undo,
    ast.ShowDiff: _diff,
    **dict.fromkeys(get_args(ast.KeyTransfer), _transfer),
    ast.Values: _values,
    ast.Insert: _values,
    ast.Joined: _joined,
    ast.CreateIndex: _index,
    ast.TypeName: _type_name,
    ast.SequenceOptions: _sequence,
}
