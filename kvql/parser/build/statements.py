"""Functions that make the syntax tree nodes of statements and clauses. The parser calls them."""

from __future__ import annotations

from functools import partial
from typing import Any, Final, NamedTuple

from kvql import ast, errors
from kvql.ast import Item, Literal, Name, Order, Pair, Select, Source, Star
from kvql.names import exact
from kvql.node import maker
from kvql.span import Span

BATCH_PAIRS: Final = 1000
_item: Final = maker(Item)
_select: Final = maker(Select)


def flag(value: bool, *, span: Span) -> bool:
    """Return True or False for a clause that is only a keyword, such as PURGE or DESC."""
    return value


def update_key(key: ast.Operand, value: ast.Expression, comment: ast.Operand | None, *, span: Span) -> ast.UpdateKey:
    assert key.span is not None
    assert value.span is not None
    pair = Pair(key, value, span=Span(key.span.start, value.span.end))
    return ast.UpdateKey(pair, comment, span=span)


# ── SELECT ────────────────────────────────────────────────────────────────────────────────────────────────────────

GROUP_ALL: Final = (Star(),)


def select(
    distinct: bool,
    items: tuple[Item, ...],
    source: Source | None,
    where: ast.Expression | None,
    group: tuple[ast.Expression, ...],
    having: ast.Expression | None,
    order: tuple[Order, ...],
    limit: ast.Operand | None,
    offset: ast.Operand | None,
    *,
    span: Span,
) -> Select:
    group_all = group is GROUP_ALL
    group_by = () if group_all else group
    return _select(
        items, distinct, source, where, group_by, group_all, having, order, limit, offset, (), (), None, span
    )


def group_all(*, span: Span) -> tuple[ast.Expression, ...]:
    return GROUP_ALL


def star_item(*, span: Span) -> Item:
    return _item(Star(span=span), None, span)


def namespace_star(qualifier: ast.Column, *, span: Span) -> Item:
    return _item(Star(qualifier.parts[0], span=span), None, span)


def source_joined(namespace: Name, joins: tuple[ast.Join, ...], as_of: ast.AsOf | None = None, *, span: Span) -> Source:
    return Source(namespace, as_of, joins=joins, span=span)


def source_named(namespace: Name, alias: Name, as_of: ast.AsOf | None = None, *, span: Span) -> Source:
    return Source(namespace, as_of, alias=alias, span=span)


def source_named_joined(
    namespace: Name, alias: Name, joins: tuple[ast.Join, ...], as_of: ast.AsOf | None = None, *, span: Span
) -> Source:
    return Source(namespace, as_of, alias=alias, joins=joins, span=span)


def join(left: bool, namespace: Name, condition: ast.Expression, *, span: Span) -> ast.Join:
    return ast.Join(namespace, condition, None, left, span=span)


def join_named(left: bool, namespace: Name, alias: Name, condition: ast.Expression, *, span: Span) -> ast.Join:
    return ast.Join(namespace, condition, alias, left, span=span)


def as_of_timestamp(timestamp: ast.Expression, *, span: Span) -> ast.AsOf:
    return ast.AsOf(timestamp=timestamp, span=span)


# ── writes ────────────────────────────────────────────────────────────────────────────────────────────────────────


def insert_select(
    namespace: Name | None,
    columns: tuple[ast.Column, ...],
    select: Select,
    ttl: ast.Operand | None,
    on_conflict: ast.OnConflict | None,
    returning: tuple[Item, ...],
    comment: ast.Operand | None,
    *,
    span: Span,
) -> ast.Insert:
    return ast.Insert(namespace, columns, (), ttl, on_conflict, returning, comment, select, span=span)


def conflict_nothing(target: tuple[ast.Column, ...], *, span: Span) -> ast.OnConflict:
    return ast.OnConflict(target=_names(target), span=span)


def conflict_update(
    target: tuple[ast.Column, ...], assignments: tuple[ast.Assignment, ...], where: ast.Expression | None, *, span: Span
) -> ast.OnConflict:
    return ast.OnConflict(assignments, where, _names(target), span=span)


def _names(columns: tuple[ast.Column, ...]) -> tuple[str, ...]:
    return tuple([".".join(map(exact, c.parts)) for c in columns])


def place_of_field(operand: ast.Expression, name: str, *, span: Span) -> ast.Field:
    return ast.Field(operand, exact(name), span=span)


def usual_batches(*, span: Span) -> Literal:
    """Return the number of pairs in each commit if BATCHES is written without OF."""
    return Literal(BATCH_PAIRS, span=span)


def restore_rows(
    namespace: Name, where: ast.Expression | None, as_of: ast.AsOf, comment: ast.Operand | None, *, span: Span
) -> ast.Restore:
    return ast.Restore(as_of, namespace=namespace, where=where, comment=comment, span=span)


def restore_keys(
    keys: tuple[ast.Operand, ...], as_of: ast.AsOf, comment: ast.Operand | None, *, span: Span
) -> ast.Restore:
    return ast.Restore(as_of, keys, comment=comment, span=span)


# ── namespaces, users, rights, scripts ────────────────────────────────────────────────────────────────────────────


def check_access_as(user: Name, statement: ast.Data, *, span: Span) -> ast.CheckAccess:
    return ast.CheckAccess(statement, user, span=span)


def create_namespace(
    if_not_exists: bool,
    namespace: Name,
    fields: tuple[ast.FieldDef, ...],
    options: tuple[ast.Option, ...],
    *,
    span: Span,
) -> ast.CreateNamespace:
    return ast.CreateNamespace(namespace, fields, options, if_not_exists, span=span)


def alter_owner(namespace: Name, owner: Name, *, span: Span) -> ast.AlterNamespace:
    return ast.AlterNamespace(namespace, owner=owner, span=span)


def alter_user_options(user: Name, options: tuple[ast.Option, ...], *, span: Span) -> ast.AlterUser:
    return ast.AlterUser(user, options=options, span=span)


def drop_namespace(if_exists: bool, namespace: Name, purge: bool, *, span: Span) -> ast.DropNamespace:
    return ast.DropNamespace(namespace, if_exists, purge, span=span)


def create_index(
    unique: bool,
    if_not_exists: bool,
    name: Name | None,
    namespace: Name,
    columns: tuple[ast.Column, ...],
    where: ast.Expression | None,
    *,
    span: Span,
) -> ast.CreateIndex:
    return ast.CreateIndex(namespace, columns, name, unique, if_not_exists, where, span=span)


def drop_index(if_exists: bool, name: Name, namespace: Name, *, span: Span) -> ast.DropIndex:
    return ast.DropIndex(name, namespace, if_exists, span=span)


EVERY: Final = Name("*")


def every_namespace(*, span: Span) -> Name:
    return EVERY


def privilege(word: str, *, span: Span) -> str:
    return word.upper()


def grant(
    privileges: tuple[str, ...],
    namespace: Name,
    key_like: ast.Operand | None,
    grantee: Name,
    *,
    revoke: bool = False,
    span: Span,
) -> ast.Grant:
    return ast.Grant(privileges, None if namespace is EVERY else namespace, grantee, key_like, revoke, span=span)


# ── files ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def export(
    namespace: Name | None,
    where: ast.Expression | None,
    path: ast.Operand,
    format: Name | None,
    options: tuple[ast.Option, ...],
    *,
    span: Span,
) -> ast.Export:
    return ast.Export(path, namespace, where, format, options, span=span)


class Clause(NamedTuple):
    """A clause of IMPORT: the field of ``ast.Import`` that it sets, and its keyword."""

    field: str
    word: str
    value: Any
    span: Span


def clause(field: str, word: str, value: Any, *, span: Span) -> Clause:
    return Clause(field, word, value, span)


def import_(path: ast.Operand, clauses: tuple[Clause, ...], *, span: Span) -> ast.Import:
    fields: dict[str, Any] = {}
    for one in clauses:
        if one.field in fields:
            raise errors.error(errors.SYNTAX, f"{one.word} specified more than once", span=one.span)
        fields[one.field] = one.value
    return ast.Import(path, **fields, span=span)


def option_on(name: Name, *, span: Span) -> ast.Option:
    return ast.Option(name, Literal(True, span=span), span=span)


BUILDERS: Final[dict[str, Any]] = {
    "pair": maker(Pair),
    "import": import_,
    "import_into": partial(clause, "namespace", "INTO"),
    "import_format": partial(clause, "format", "FORMAT"),
    "import_keys": partial(clause, "key", "KEY"),
    "import_with": partial(clause, "options", "WITH"),
    "import_ttl": partial(clause, "ttl", "TTL"),
    "import_conflict": partial(clause, "on_conflict", "ON CONFLICT"),
    "import_comment": partial(clause, "comment", "COMMENT"),
    "option_on": option_on,
    "put": maker(ast.Put),
    "upsert": maker(ast.Upsert),
    "update_key": update_key,
    "get": maker(ast.Get),
    "select": select,
    "distinct": partial(flag, True),
    "group_all": group_all,
    "star_item": star_item,
    "namespace_star": namespace_star,
    "item": _item,
    "source": maker(Source),
    "source_joined": source_joined,
    "source_named": source_named,
    "source_named_joined": source_named_joined,
    "join": join,
    "join_named": join_named,
    "join_inner": partial(flag, False),
    "join_left": partial(flag, True),
    "source_history": partial(Source, history=True),
    "as_of_revision": ast.AsOf,
    "as_of_timestamp": as_of_timestamp,
    "order": maker(Order),
    "ascending": partial(flag, False),
    "descending": partial(flag, True),
    "nulls_first": partial(flag, True),
    "nulls_last": partial(flag, False),
    "insert_select": insert_select,
    "conflict_nothing": conflict_nothing,
    "conflict_update": conflict_update,
    "place_of_item": ast.Index,
    "place_of_field": place_of_field,
    "read_only": partial(flag, True),
    "initial": partial(flag, True),
    "purge": partial(flag, True),
    "usual_batches": usual_batches,
    "restore_keys": restore_keys,
    "restore_rows": restore_rows,
    "explain_analyze": partial(ast.Explain, analyze=True),
    "check_access_as": check_access_as,
    "create_namespace": create_namespace,
    "alter_owner": alter_owner,
    "alter_user_options": alter_user_options,
    "drop_namespace": drop_namespace,
    "create_index": create_index,
    "drop_index": drop_index,
    "unique": partial(flag, True),
    "unless": partial(flag, True),
    "field": ast.FieldDef,
    "field_not_null": partial(ast.FieldDef, not_null=True),
    "if_exists": partial(flag, True),
    "if_not_exists": partial(flag, True),
    "every_namespace": every_namespace,
    "privilege": privilege,
    "grant": grant,
    "revoke": partial(grant, revoke=True),
    "revoke_role": partial(ast.GrantRole, revoke=True),
    "cancel": ast.CancelSession,
    "export": export,
}
