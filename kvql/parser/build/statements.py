"""Functions that make the syntax tree nodes of statements and clauses. The parser calls them."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from kvql import ast, errors
from kvql.ast import Item, Literal, Name, Pair, Select
from kvql.language.names import exact
from kvql.node import changed, maker
from kvql.parser.build.expressions import fixed, further
from kvql.parser.build.queries import has_outer_clauses, without_format
from kvql.span import Span
from kvql.support.records import NamedTuple

BATCH_PAIRS: Final = 1000
"""The number of pairs in each commit if BATCHES is written without OF."""


def together(*parts: Any, span: Span) -> tuple[Any, ...]:
    return parts


def keyword(word: str, *, span: Span) -> str:
    return word.upper()


def update_key(key: ast.Expression, value: ast.Expression, comment: ast.Operand | None, *, span: Span) -> ast.UpdateKey:
    assert key.span is not None
    assert value.span is not None
    pair = Pair(key, value, span=Span(key.span.start, value.span.end))
    return ast.UpdateKey(pair, comment, span=span)


_Destination = tuple[ast.Expression | None, Name | None]
"""The key after TO, and the namespace after INTO."""


def into_first(into: Name, new_key: ast.Expression | None, *, span: Span) -> _Destination:
    return new_key, into


_new_put: Final = maker(ast.Put)


def _put(
    pairs: tuple[ast.Pair, ...],
    ttl: ast.Operand | None,
    on_conflict: str | None,
    comment: ast.Operand | None,
    *,
    span: Span,
) -> ast.Put:
    return _new_put(pairs, ttl, comment, on_conflict, span=span)


def _key_transfer(
    kind: type[ast.KeyTransfer],
    key: ast.Expression,
    destination: _Destination,
    on_conflict: str | None,
    comment: ast.Operand | None,
    *,
    span: Span,
) -> ast.KeyTransfer:
    new_key, into = destination
    return kind(key, new_key, comment, into, on_conflict, span=span)


def let_default(name: Name, value: ast.Expression, *, span: Span) -> ast.Let:
    return ast.Let(name, value, is_default=True, span=span)


# ── writes ────────────────────────────────────────────────────────────────────────────────────────────────────────


_Into = tuple[Name | None, Name | None, bool]
"""The namespace of an INSERT, its alias, and whether it follows MEMBERS OF."""
_Inserted = tuple[tuple[ast.Column, ...], str, Select | None]
"""The columns of an INSERT, the word after OVERRIDING, and the query. DEFAULT VALUES has no query."""


def into(namespace: Name, alias: Name | None = None, *, span: Span) -> _Into:
    return namespace, alias, False


def into_members(namespace: Name | None = None, *, span: Span) -> _Into:
    return namespace, None, True


def inserted(
    columns: tuple[ast.Column, ...], overriding: str, select: Select | None = None, *, span: Span
) -> _Inserted:
    return columns, overriding, select


def insert(
    resolution: str,
    into: _Into,
    inserted: _Inserted,
    ttl: ast.Operand | None,
    on_conflict: ast.OnConflict | None,
    returning: tuple[Item, ...],
    comment: ast.Operand | None,
    *,
    span: Span,
) -> ast.Insert:
    columns, overriding, select = inserted
    rows: tuple[tuple[ast.Expression, ...], ...] = ()
    if select is not None and type(select.source) is ast.Values and not has_outer_clauses(select):
        rows, select = select.source.rows, None
    return ast.Insert(
        into[0], columns, rows, ttl, on_conflict, returning, comment, select, None, into[1], overriding, resolution,
        into[2], span=span,
    )  # fmt: skip


def assignments(
    listed: tuple[Any, ...], removals: tuple[ast.Removal, ...] = (), *, span: Span
) -> tuple[ast.Assignment | ast.Removal, ...]:
    """Return the changes of SET and REMOVE. In ``listed``, an assignment of a row is a list."""
    return (*[one for item in listed for one in (item if isinstance(item, list) else [item])], *removals)


def for_each(
    variable: str, array: ast.Column | ast.Index | ast.Field | ast.Each, condition: ast.Expression | None, *, span: Span
) -> ast.ForEach:
    return ast.ForEach(exact(variable), array, condition, span=span)


def row_assignment(columns: tuple[ast.Column, ...], value: ast.Expression, *, span: Span) -> list[ast.Assignment]:
    """Return ``(a, b) = (1, 2)`` or ``(a, b) = (SELECT …)`` as an assignment for each column."""
    values: tuple[ast.Expression, ...] = (value,)
    match value:
        case ast.Row(items=items) | ast.Call(name="row", arguments=items):
            values = items
        case ast.Subquery(select=select) if len(select.items) == len(columns) > 1:
            names = tuple([Name(f"column{n + 1}") for n in range(len(columns))])
            source = ast.Derived(select, Name("assigned"), names)
            picks = [Select((Item(ast.Column(("assigned", name.text))),), source=source) for name in names]
            values = tuple([ast.Subquery(pick, span=value.span) for pick in picks])
    if len(values) != len(columns):
        raise errors.error(errors.SYNTAX, "number of columns does not match number of values", span=span)
    return [ast.Assignment(*both, span=span) for both in zip(columns, values, strict=True)]


def when_matched(condition: ast.Expression | None, action: ast.MergeClause, *, matched: bool = True, span: Span) -> Any:
    return changed(action, matched=matched, condition=condition, span=span)


def merge_action(word: str, *, span: Span) -> ast.MergeClause:
    return ast.MergeClause(word.upper())


def merge_insert(
    columns: tuple[ast.Column, ...], overriding: str, row: tuple[ast.Expression, ...], *, span: Span
) -> ast.MergeClause:
    return ast.MergeClause("INSERT", columns=columns, values=row, overriding=overriding)


def truncate(
    relations: tuple[Name, ...], restart: bool, cascade: bool, comment: ast.Operand | None, *, span: Span
) -> ast.Truncate:
    return ast.Truncate(relations[0], comment, relations[1:], cascade, restart, span=span)


_Scope = tuple[ast.FromItem | None, ast.Expression | None, ast.Operand | None]
"""The clauses FROM (or USING), WHERE and BATCHES of UPDATE and DELETE."""


def scope_all(batches: ast.Operand | None, *, span: Span) -> _Scope:
    return None, None, batches


def scope_joined(source: ast.FromItem, *, span: Span) -> _Scope:
    return source, None, None


def update(
    namespace: Name,
    alias: Name | None,
    assignments: tuple[ast.Assignment | ast.Removal, ...],
    scope: _Scope,
    returning: tuple[Item, ...],
    comment: ast.Operand | None,
    *,
    members: bool = False,
    span: Span,
) -> ast.Update:
    source, where, batches = scope
    return ast.Update(
        namespace, assignments, where, batches, returning, comment, alias, source, None, members, span=span
    )


def delete(
    namespace: Name,
    alias: Name | None,
    scope: _Scope,
    returning: tuple[Item, ...],
    comment: ast.Operand | None,
    *,
    members: bool = False,
    span: Span,
) -> ast.Delete:
    source, where, batches = scope
    return ast.Delete(namespace, where, batches, returning, comment, alias, source, None, members, span=span)


def arbiter_column(indexed: ast.Expression, collation: Any, operators: Name | None, *, span: Span) -> ast.Expression:
    """Leave out the collation and the operator class. All of them find the same values equal."""
    return indexed


def arbiter(columns: tuple[ast.Expression, ...], where: ast.Expression | None, *, span: Span) -> ast.OnConflict:
    target = tuple([".".join(map(exact, one.parts)) if isinstance(one, ast.Column) else "" for one in columns])
    computed = tuple([one for one in columns if not isinstance(one, ast.Column)])
    return ast.OnConflict(target=target, target_where=where, target_expressions=computed)


def conflict(
    arbiter: ast.OnConflict | None,
    assignments: tuple[ast.Assignment | ast.Removal, ...] = (),
    where: ast.Expression | None = None,
    *,
    span: Span,
) -> Any:
    return changed(arbiter or ast.OnConflict(), assignments=assignments, where=where, span=span)


def place_of_field(operand: ast.Expression, name: str, *, span: Span) -> ast.Field | ast.Each:
    if isinstance(operand, ast.Each):
        return further(operand, exact(name), span)
    return ast.Field(operand, exact(name), span=span)


def place_of_item(operand: ast.Expression, index: ast.Expression, *, span: Span) -> ast.Index | ast.Each:
    return further(operand, index, span) if isinstance(operand, ast.Each) else ast.Index(operand, index, span=span)


def place_of_items(operand: ast.Expression, *, span: Span) -> ast.Each:
    return (
        further(operand, ast.Star(span=span), span) if isinstance(operand, ast.Each) else ast.Each(operand, span=span)
    )


# ── namespaces, users, rights, scripts ────────────────────────────────────────────────────────────────────────────


_LEVELS: Final = {
    "SERIALIZABLE": "serializable", "REPEATABLE": "repeatable read", "COMMITTED": "read committed",
    "UNCOMMITTED": "read uncommitted",
}  # fmt: skip


def begin(modes: tuple[str, ...] = (), *, span: Span) -> ast.Begin:
    access = next((mode for mode in reversed(modes) if mode in ("ONLY", "WRITE")), "")
    level = next((_LEVELS[mode] for mode in reversed(modes) if mode in _LEVELS), "")
    return ast.Begin(access == "ONLY", level, access == "WRITE", span=span)


def begin_immediate(*, span: Span) -> ast.Begin:
    return ast.Begin(immediate=True, span=span)


def grant_select(namespace: Name, grantee: Name, *, span: Span) -> ast.Grant:
    return ast.Grant(("READ",), namespace, grantee, None, span=span)


def revoke_select(namespace: Name, grantee: Name, *, span: Span) -> ast.Grant:
    return ast.Grant(("READ",), namespace, grantee, None, revoke=True, span=span)


def revoke(
    privileges: tuple[str, ...], namespace: Name | None, key_like: ast.Operand | None, grantee: Name, *, span: Span
) -> ast.Grant:
    return ast.Grant(privileges, namespace, grantee, key_like, revoke=True, span=span)


# ── files ─────────────────────────────────────────────────────────────────────────────────────────────────────────


_OLDER_OPTIONS: Final = ("CSV", "HEADER", "DELIMITER", "NULL", "QUOTE", "ESCAPE", "ENCODING")


def copy(source: Name | ast.Select, path: ast.Operand, options: tuple[ast.Option, ...], *, span: Span) -> ast.Export:
    form, options = without_format(options)
    if isinstance(source, Name):
        return ast.Export(path, source, None, form, options, is_copy=True, span=span)
    return ast.Export(path, None, None, form, options, source, is_copy=True, span=span)


def copy_columns_from(
    source: Name, columns: tuple[Name, ...], path: ast.Operand, options: tuple[ast.Option, ...], *, span: Span
) -> ast.Import:
    form, options = without_format(options)
    return ast.Import(path, source, form, options=options, is_copy=True, columns=columns, span=span)


def copy_from(source: Name, path: ast.Operand, options: tuple[ast.Option, ...], *, span: Span) -> ast.Import:
    return copy_columns_from(source, (), path, options, span=span)


def older_options(words: tuple[Name | Literal, ...], *, span: Span) -> tuple[ast.Option, ...]:
    """Read the options of COPY without brackets, such as ``DELIMITER AS ';' CSV HEADER``."""
    options = []
    rest = iter([word for word in words if not isinstance(word, Name) or word.text.upper() != "AS"])
    for word in rest:
        name = word.text.upper() if isinstance(word, Name) else ""
        if not isinstance(word, Name) or name not in _OLDER_OPTIONS:
            hint = "put the options in parentheses: (FORMAT csv, HEADER)"
            raise errors.error(errors.SYNTAX, "unrecognized COPY option", hint=hint, span=word.span)
        if name == "CSV":
            options.append(ast.Option(Name("format", span=word.span), Literal("csv", span=word.span), span=word.span))
        elif name == "HEADER":
            options.append(ast.Option(word, Literal(True, span=word.span), span=word.span))
        elif isinstance(value := next(rest, None), Literal):
            options.append(ast.Option(word, value, span=word.span))
        else:
            raise errors.error(errors.SYNTAX, f"{name} requires a value in single quotes", span=word.span)
    return tuple(options)


class Clause(NamedTuple):
    """A clause of IMPORT: the field of ``ast.Import`` that it sets, and its keyword."""

    field: str
    word: str
    value: Any
    span: Span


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
    "import_into": partial(Clause, "namespace", "INTO"),
    "import_format": partial(Clause, "format", "FORMAT"),
    "import_keys": partial(Clause, "key", "KEY"),
    "import_with": partial(Clause, "options", "WITH"),
    "import_ttl": partial(Clause, "ttl", "TTL"),
    "import_conflict": partial(Clause, "on_conflict", "ON CONFLICT"),
    "import_comment": partial(Clause, "comment", "COMMENT"),
    "put": _put,
    "upsert": maker(ast.Upsert),
    "get": maker(ast.Get),
    "rename_key": partial(_key_transfer, ast.RenameKey),
    "copy_key": partial(_key_transfer, ast.CopyKey),
    "rename_prefix": partial(_key_transfer, ast.RenamePrefix),
    "copy_prefix": partial(_key_transfer, ast.CopyPrefix),
    "usual_batches": partial(Literal, BATCH_PAIRS),
    "keep_later": partial(fixed, "KEEP LATER"),
    "yes": partial(fixed, True),
    "no": partial(fixed, False),
    "explain_analyze": partial(ast.Explain, analyze=True),
    "inserted_all": partial(inserted, (), ""),
    "inserted_overriding": partial(inserted, ()),
    "update_members": partial(update, members=True),
    "delete_members": partial(delete, members=True),
    "watch_members": partial(ast.Watch, members=True),
    "when_not_matched": partial(when_matched, matched=False),
    "merge_update": partial(ast.MergeClause, "UPDATE", True, None),
    "privilege": keyword,
    "allow_login": partial(ast.AlterUser, login=True),
    "forbid_login": partial(ast.AlterUser, login=False),
    "revoke_role": partial(ast.GrantRole, revoke=True),
}
