"""Functions that make the syntax tree nodes of queries and their clauses. The parser calls them."""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from kvql import ast, errors
from kvql.ast import Expression, FromItem, Item, Joined, JoinStep, Name, Order, Select, Source, Star
from kvql.language.full_names import BesideWith, InPublic
from kvql.language.names import exact, is_data_file
from kvql.node import Node, changed, found, maker, replaced
from kvql.parser.build.calls import with_arrays
from kvql.parser.build.expressions import SCHEMAS, ArrayOrLabel, all_members, bare_word, fixed
from kvql.span import Span
from kvql.values import Json

_item: Final = maker(Item)
_select: Final = maker(Select)
_source: Final = maker(Source)
_values: Final = maker(ast.Values)
FILE_FUNCTIONS: Final = {
    "read_file": "", "read_csv": "csv", "read_json": "json", "read_jsonl": "jsonl", "read_parquet": "parquet",
    "read_xlsx": "xlsx", "read_csv_auto": "csv", "read_json_auto": "json", "read_ndjson": "jsonl",
}  # fmt: skip
"""The functions after FROM that read a file, each with the format that it implies."""

# ── SELECT ────────────────────────────────────────────────────────────────────────────────────────────────────────

GROUP_ALL: Final = (Star(),)


def simple_select(
    distinct: bool | tuple[Expression, ...],
    items: tuple[Item, ...],
    source: FromItem | None,
    where: Expression | None,
    group: tuple[Expression, ...],
    having: Expression | None,
    windows: tuple[ast.NamedWindow, ...],
    qualify: Expression | None,
    *,
    span: Span,
) -> Select:
    """Make a query without ORDER BY and LIMIT. For DISTINCT ON, ``distinct`` is the list of its expressions."""
    group_all = group is GROUP_ALL
    group_by = () if group_all else group
    on = distinct if type(distinct) is tuple else ()
    return _select(
        items, distinct is True, source, where, group_by, group_all, having, (), None, None, on, windows, None,
        qualify, False, (), span,
    )  # fmt: skip


def star_item(excluded: tuple[Name, ...], *, span: Span) -> Item:
    return _item(Star(None, (), excluded, span=span), None, span)


def namespace_star(qualifier: Expression, excluded: tuple[Name, ...], *, span: Span) -> Item:
    if isinstance(qualifier, ast.Each) and not excluded:
        return _item(all_members(qualifier, span=span), None, span)
    if not isinstance(qualifier, ast.Column):
        hint = "give the value an alias in a subquery: SELECT x.* FROM (SELECT … AS x)"
        raise errors.error(errors.SYNTAX, ".* can only follow a table or column name", hint=hint, span=qualifier.span)
    return _item(Star(qualifier.parts[0], qualifier.parts[1:], excluded, span=span), None, span)


def whole_row(qualifier: Expression, *, span: Span) -> Expression:
    if not isinstance(qualifier, ast.Column):
        return all_members(qualifier, span=span)
    return namespace_star(qualifier, (), span=span).expression


_MISTAKES: Final = {
    **{word: f"an expression is missing before {word}" for word in ("FROM", "WHERE", "AS", "AND", "OR")},
    **{word: f"{word} is not allowed here" for word in ("ALL", "DISTINCT", "NOT", "SELECT")},
}
"""The keywords that are not read as a field if a name follows, each with the likely mistake."""


def unlabelled(expression: Expression, *, span: Span) -> Item:
    """Make an item from an expression alone. In ``x::int array``, the last word is a label after all."""
    last = last_type(expression, span.end)
    if last is None or not isinstance(name := last.name, ArrayOrLabel):
        return _item(expression, None, span)
    label = Name(name.word, span=Span(span.end - len(name.word), span.end))
    return _item(replaced(expression, ast.TypeName, lambda one: name.item if one is last else one), label, span)


def last_type(expression: Expression, end: int) -> ast.TypeName | None:
    """Return the type of the cast that ends at ``end``, if there is one."""
    waiting: list[Any] = [] if type(expression) is ast.Column else [expression]
    for one in waiting:  # the list grows
        if type(one) is tuple:
            waiting += one
        elif isinstance(one, Node) and (one.span is None or one.span.end == end):
            if type(one) is ast.TypeName and one.span is not None:
                return one
            waiting += [getattr(one, name) for name in one._fields]
    return None


def labelled(expression: Expression, label: Name, *, span: Span) -> Item:
    """Make an item with a name without AS. Refuse ``SELECT a, FROM shop``, which would read a field called FROM."""
    last = _last_operand(expression)
    if isinstance(last, ast.Column) and (mistake := _MISTAKES.get(bare_word(last))):
        raise errors.error(
            errors.SYNTAX,
            f'syntax error at or near "{label.text[:40]}"',
            hint=f'{mistake} (to use it as a name, put it in double quotes: "{last.parts[0]}")',
            span=label.span,
        ).about(is_misread=True)
    return _item(expression, label, span)


def _last_operand(node: Expression) -> Expression:
    while True:
        match node:
            case ast.Chain():
                node = node.rest[-1][1]
            case ast.And() | ast.Or():
                node = node.terms[-1]
            case ast.Compare():
                node = node.right
            case ast.Not() | ast.Sign():
                node = node.operand
            case _:
                return node


# ── whole queries ─────────────────────────────────────────────────────────────────────────────────────────────────

_Limits = tuple[Expression | None, Expression | None, bool, tuple[ast.RowLock, ...]]
"""The numbers after LIMIT and OFFSET, whether WITH TIES is written, and the locking clauses."""
_NO_LIMITS: Final[_Limits] = (None, None, False, ())
_Limit = Expression | tuple[Expression] | None
"""The number of rows. For WITH TIES, it is in a tuple."""


def _all_of(source: FromItem | ast.Values | ast.Combined | ast.Summary | ast.Report, span: Span | None) -> Select:
    items = (_item(Star(span=span), None, span),)
    return _select(items, False, source, None, (), False, None, (), None, None, (), (), None, None, False, (), span)


def values(rows: tuple[tuple[Expression, ...], ...], *, span: Span) -> Select:
    return _all_of(_values(rows, span), span)


def combined(first: Select, steps: list[ast.SetStep], *, span: Span) -> Select:
    return _all_of(ast.Combined(first, tuple(steps), span=span), span)


def set_step(operator: str, all: bool, select: Select, *, span: Span) -> ast.SetStep:
    return ast.SetStep(operator.upper(), select, all, span=span)


def bracketed(query: Select, *, span: Span) -> Any:
    return changed(query, span=span)


def has_outer_clauses(query: Select) -> bool:
    """Return whether a query has WITH, ORDER BY, LIMIT, OFFSET or a locking clause."""
    return bool(query.with_ or query.order_by or query.limit or query.offset or query.locks)


def ordered(query: Select, order: tuple[Order, ...], limits: _Limits | None, *, span: Span) -> Select:
    """Add ORDER BY, LIMIT and OFFSET to a query. A query in brackets that has such clauses becomes a subquery."""
    if not order and limits is None:
        return query
    limit, offset, ties, locks = limits or _NO_LIMITS
    if not (order or limit or offset):
        locked: Select = changed(query, locks=query.locks + locks, span=span)
        return locked
    q = _all_of(ast.Derived(query, span=query.span), span) if has_outer_clauses(query) else query
    if ties and not order:
        raise errors.error(errors.SYNTAX, "WITH TIES cannot be specified without ORDER BY", span=span)
    return _select(
        q.items, q.distinct, q.source, q.where, q.group_by, q.group_all, q.having,
        order, limit, offset, q.distinct_on, q.windows, None, q.qualify, ties, locks, span,
    )  # fmt: skip


def from_first(
    source: FromItem, where: Expression | None, order: tuple[Order, ...], limits: _Limits | None, *, span: Span
) -> Select:
    return ordered(changed(_all_of(source, span), where=where), order, limits, span=span)


def describe(described: Name | ast.File, *, span: Span) -> ast.Describe | Select:
    source = _file_or_name(described) if isinstance(described, Name) else described
    if isinstance(source, Name):
        return ast.Describe(source, span=span)
    return _all_of(changed(source, is_described=True), span)


def summarize(query: Select | Name | ast.File, *, span: Span) -> Select:
    if not isinstance(query, Select):
        query = _all_of(table_or_file(query, None, span=span) if isinstance(query, Name) else query, query.span)
    return _all_of(ast.Summary(query, span=span), span)


def report(statement: ast.ShowDiff | ast.ShowHistory | ast.ShowPrefixes, *, span: Span) -> Select:
    return _all_of(ast.Report(changed(statement, span=span), span=span), span)


def limited(query: Select, limits: _Limits, *, span: Span) -> Select:
    return ordered(query, (), limits, span=span)


def limits(limit: _Limit, offset: Expression | None, *, span: Span) -> _Limits:
    return (limit[0], offset, True, ()) if isinstance(limit, tuple) else (limit, offset, False, ())


def offset_first(offset: Expression, limit: _Limit, *, span: Span) -> _Limits:
    return limits(limit, offset, span=span)


def row_lock(strength: str | None, of: tuple[Name, ...], wait: str, *, span: Span) -> ast.RowLock | None:
    """Make a locking clause. FOR READ ONLY has no strength, and locks nothing."""
    return None if strength is None else ast.RowLock(strength, of, wait, span=span)


def locks_first(locks: tuple[ast.RowLock | None, ...], counts: _Limits = _NO_LIMITS, *, span: Span) -> _Limits:
    return (*counts[:3], tuple(filter(None, locks)))


def locks_last(counts: _Limits, locks: tuple[ast.RowLock | None, ...], *, span: Span) -> _Limits:
    return locks_first(locks, counts, span=span)


def with_statement(with_: ast.With, statement: Select | ast.RowWrite, *, span: Span) -> Any:
    if isinstance(statement, Select) and statement.with_ is not None:
        statement = _all_of(ast.Derived(statement, span=statement.span), span)
    if any(isinstance(one.text, InPublic) for one in found((with_, statement), Name)):
        names = [one.name.text.lower() for one in with_.queries]
        queries = [_beside_with(one, names if with_.recursive else names[:at]) for at, one in enumerate(with_.queries)]
        with_ = changed(with_, queries=tuple(queries))
        statement = _beside_with(statement, names)
    return changed(statement, with_=with_, span=span)


def _beside_with(node: Node, hiding: list[str]) -> Any:
    """Mark the tables that have ``public.`` before one of the ``hiding`` names of WITH."""

    def marked(name: Name) -> Name:
        is_hidden = isinstance(name.text, InPublic) and name.text.lower() in hiding
        return changed(name, text=BesideWith(name.text)) if is_hidden else name

    return replaced(node, Name, marked)


# ── FROM ──────────────────────────────────────────────────────────────────────────────────────────────────────────

_Heading = tuple[Name | None, tuple[Name, ...]]
"""The alias of a subquery or function, and the names of its columns."""


def source(tables: FromItem, as_of: ast.AsOf | None, *, span: Span) -> FromItem:
    """Make the node of a whole FROM clause. Namespaces with only ``[LEFT] JOIN … ON`` become one ``Source``."""
    if type(tables) is Joined:
        first = tables.first
        joins = tuple([join for step in tables.steps if (join := _simple_join(step))])
        if type(first) is Source and not (first.history or first.members) and len(joins) == len(tables.steps):
            return _source(first.namespace, as_of, False, first.alias, joins, False, span)
    if as_of is None:
        return tables
    if any(one.select.span is None for one in found(tables, ast.Derived)):
        message = "AS OF cannot follow a table that has column aliases"
        hint = "use (SELECT * FROM t AS OF …) AS x (a, b)"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=hint, span=as_of.span)
    if type(tables) is ast.Sampled:
        return Joined(tables, (), as_of, span=span)
    if type(tables) is Joined or (type(tables) is Source and not tables.history):
        with_time: FromItem = changed(tables, as_of=as_of, span=span)
        return with_time
    history, other = type(tables) is Source, "a file" if type(tables) is ast.File else "a subquery or a function"
    raise errors.error(
        errors.SYNTAX,
        f"AS OF cannot follow {'HISTORY OF' if history else other}",
        hint="filter the changes with WHERE key.revision <= n" if history else "put AS OF after a namespace",
        span=as_of.span,
    )


def _simple_join(step: JoinStep) -> ast.Join | None:
    table = step.source
    if step.kind not in ("INNER", "LEFT") or step.condition is None or type(table) is not Source:
        return None
    if table.history or table.members:
        return None
    return ast.Join(table.namespace, step.condition, table.alias, step.kind == "LEFT", span=step.span)


def listed(first: FromItem, rest: list[FromItem], *, span: Span) -> Joined:
    return Joined(first, tuple([JoinStep(",", table, span=table.span) for table in rest]), span=span)


def joined(first: FromItem, steps: list[JoinStep], *, span: Span) -> Joined:
    return Joined(first, tuple(steps), span=span)


def table(namespace: Name, alias: Name | None, *, history: bool = False, members: bool = False, span: Span) -> Source:
    return _source(namespace, None, history, alias, (), members, span)


def table_or_file(namespace: Name, alias: Name | None, *, span: Span) -> Source | ast.File:
    source = _file_or_name(namespace)
    return table(source, alias, span=span) if isinstance(source, Name) else changed(source, alias=alias, span=span)


def sampled(
    namespace: Name, alias: Name | None, method: str, percent: Expression, seed: Expression | None, *, span: Span
) -> ast.Sampled:
    if method.upper() not in ("SYSTEM", "BERNOULLI"):
        message = f"tablesample method {method[:40].lower()} does not exist"
        raise errors.error(errors.NO_SUCH_OBJECT, message, hint="use SYSTEM or BERNOULLI", span=span)
    return ast.Sampled(table_or_file(namespace, alias, span=span), method.upper(), percent, seed, span=span)


def renamed_table(namespace: Name, alias: Name, columns: tuple[Name, ...], *, span: Span) -> ast.Derived:
    """Read ``t AS x (a, b)`` as ``(SELECT * FROM t) AS x (a, b)``. Unlike a written query, this one has no span."""
    select = Select((ast.Item(ast.Star(span=span), span=span),), source=table_or_file(namespace, None, span=span))
    return ast.Derived(select, alias, columns, span=span)


def renamed_join(inner_tables: FromItem, heading: _Heading, *, span: Span) -> ast.Derived:
    """Read ``(a JOIN b …) AS x`` as ``(SELECT * FROM a JOIN b …) AS x``, which hides the names of the tables, too."""
    select = Select((ast.Item(ast.Star(span=span), span=span),), source=source(inner_tables, None, span=span))
    has_functions = bool(found(inner_tables, ast.TableFunction))
    is_lateral = has_functions or any(one.lateral for one in found(inner_tables, ast.Derived))
    return ast.Derived(select, *heading, is_lateral, span=span)


def _file_or_name(name: Name) -> Name | ast.File:
    """Read a word such as ``sales.csv`` as a file. In double quotes, it is a table of a schema, or a name of WITH."""
    if "." not in name.text or name.span is None:
        return name
    is_bare = name.span.end - name.span.start == len(name.text)
    if is_bare and is_data_file(name.text):
        return ast.File(ast.Literal(name.text, span=name.span), span=name.span)
    return name


def typed_function(
    name: Name,
    arguments: tuple[Expression, ...],
    ordinality: bool,
    alias: Name,
    typed_names: tuple[ast.FieldDef, ...],
    *,
    span: Span,
) -> ast.TableFunction:
    columns = tuple([one.name for one in typed_names])
    return ast.TableFunction(_function(name, arguments, span), alias, columns, ordinality, typed_names, span=span)


def unnamed_function(
    name: Name,
    arguments: tuple[Expression, ...],
    ordinality: bool,
    typed_names: tuple[ast.FieldDef, ...],
    *,
    span: Span,
) -> ast.TableFunction:
    return typed_function(name, arguments, ordinality, name, typed_names, span=span)


def _function(name: Name, arguments: tuple[Expression, ...], span: Span) -> ast.Call:
    schema, _, own = name.text.lower().partition(".")
    function = own if own and schema in SCHEMAS else name.text.lower()
    return ast.Call(function, with_arrays(function, arguments), span=span)


def derived(select: Select, heading: _Heading = (None, ()), *, lateral: bool = False, span: Span) -> ast.Derived:
    return ast.Derived(select, *heading, lateral, span=span)


def table_function(
    name: Name, arguments: tuple[Expression, ...], ordinality: bool, heading: _Heading, *, span: Span
) -> ast.TableFunction | ast.File:
    if name.text.lower() not in FILE_FUNCTIONS:
        return ast.TableFunction(_function(name, arguments, span), *heading, ordinality, span=span)
    if ordinality:
        hint = "number the rows with row_number() OVER ()"
        raise errors.error(errors.NOT_SUPPORTED, "WITH ORDINALITY is not supported for files", hint=hint, span=span)
    return file_table(file_function(name, arguments, span=span), heading, span=span)


def file_table(file: ast.File, heading: _Heading, *, span: Span) -> ast.File:
    return ast.File(file.path, file.format, file.options, *heading, span=span)


def list_option(name: str, items: tuple[ast.Literal, ...], *, span: Span) -> ast.Compare:
    value = Json.dump([item.value for item in items])
    return ast.Compare("=", ast.Column((name,), span=span), ast.Literal(value, span=span), span=span)


def struct_option(name: str, members: tuple[tuple[ast.Literal, ast.Literal], ...], *, span: Span) -> ast.Compare:
    value = Json.dump({key.value: item.value for key, item in members})
    return ast.Compare("=", ast.Column((name,), span=span), ast.Literal(value, span=span), span=span)


def _file_option(argument: Expression) -> ast.Option | None:
    """Return the option for an argument such as ``skip = 1`` or ``skip := 1``, or None for any other argument."""
    match argument:
        case ast.Compare(operator="=", left=ast.Column() as column, right=value):
            name = Name(exact(column.parts[-1]), span=column.span)
        case ast.Compare(operator="=", left=ast.Literal(value=None) as keyword, right=value):
            name = Name("null", span=keyword.span)
        case ast.Call(name="=>", arguments=(ast.Literal() as label, value)):
            name = Name(str(label.value), span=label.span)
        case _:
            return None
    return ast.Option(name, value, span=argument.span)


def file_function(name: Name, arguments: tuple[Expression, ...], *, span: Span) -> ast.File:
    """Make the node of a call such as ``read_csv('sales.csv', skip = 1)``."""
    word = name.text.lower()
    path = arguments[0] if arguments else None
    options = [option for option in map(_file_option, arguments[1:]) if option is not None]
    if word not in FILE_FUNCTIONS:
        hint = f"use SUMMARIZE SELECT * FROM {word[:40]}(…)"
        raise errors.error(errors.SYNTAX, "SUMMARIZE requires a namespace, a file or a query", hint=hint, span=span)
    if not isinstance(path, ast.Literal | ast.Param) or len(options) < len(arguments) - 1:
        message = f"{word} requires a file name (a constant or a parameter), followed only by named options"
        raise errors.error(errors.SYNTAX, message, hint=f"use {word}('file', option = value, …)", span=span)
    form, rest = without_format(tuple(options))
    implied = FILE_FUNCTIONS[word]
    return ast.File(path, form or (Name(implied, span=span) if implied else None), rest, span=span)


def without_format(options: tuple[ast.Option, ...]) -> tuple[Name | None, tuple[ast.Option, ...]]:
    """Return the value of the option ``format``, and the other options."""
    for at, one in enumerate(options):
        if one.name.text.lower() == "format":
            word = one.value.parts[0] if isinstance(one.value, ast.Column) else getattr(one.value, "value", None)
            if type(word) is not str:
                raise errors.error(errors.SYNTAX, "the format must be a word such as csv", span=one.span)
            return Name(word, span=one.value.span), options[:at] + options[at + 1 :]
    return None, options


BUILDERS: Final[dict[str, Any]] = {
    "item": _item,
    "order": maker(Order),
    "empty_group": partial(ast.Row, ()),
    "grouping_sets": partial(ast.Call, "grouping sets"),
    "one_row": partial(ast.Literal, 1),
    "with_recursive": partial(ast.With, recursive=True),
    "group_all": partial(fixed, GROUP_ALL),
    "no_key_update": partial(fixed, "NO KEY UPDATE"),
    "key_share": partial(fixed, "KEY SHARE"),
    "skip_locked": partial(fixed, "SKIP LOCKED"),
    "join_inner": partial(fixed, "INNER"),
    "join_natural": partial(JoinStep, natural=True),
    "join_cross": partial(JoinStep, "CROSS"),
    "table_history": partial(table, history=True),
    "table_members": partial(table, members=True),
    "derived_lateral": partial(derived, lateral=True),
}
