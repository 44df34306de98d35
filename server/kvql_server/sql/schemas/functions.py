"""Define the functions that read the catalog, and the casts between OIDs and names, such as ``regclass``.

``planning.opening`` loads the catalog for a statement that names one of them. An object
that the user may not see is treated as missing.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from decimal import ROUND_HALF_UP, Decimal, localcontext
from functools import partial
from itertools import accumulate
from typing import Any, Final

from kvql import errors
from kvql.full_names import DATABASE, PG_CATALOG, PUBLIC, TEMPORARY, full_name, parts_in
from kvql.functions import Volatility
from kvql.values import Json, Type
from kvql.values.enum_types import enum_in
from kvql.values.sql_types import BY_OID, SQL_TYPES, named, spelling
from kvql.values.texts import shorten
from kvql_server.catalog.auth import ADMIN, READ, WRITE
from kvql_server.catalog.schemas import no_schema
from kvql_server.request.context import Call
from kvql_server.sql import describing
from kvql_server.sql.definitions.spelling import QUALIFIED
from kvql_server.sql.expressions.library import arrays, casts
from kvql_server.sql.expressions.library.functions import Help, define, define_rows
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.library.signatures import (
    ARRAY,
    BOOLEAN,
    INTEGER,
    NUMBER,
    TEXT,
    VALUE,
    Parameter,
    Signature,
    or_null,
)
from kvql_server.sql.functions.texts import quote_ident
from kvql_server.sql.schemas import access_lists, activity
from kvql_server.sql.schemas.built_in import PSEUDO_TYPES, UTF8, parameters_of, procedure_names, signatures
from kvql_server.sql.schemas.language import EXTENSION_NAMES
from kvql_server.sql.schemas.layouts import LAYOUTS
from kvql_server.sql.schemas.objects import (
    BUILT_IN,
    DATABASE_OID,
    INDEX,
    MATERIALIZED,
    SCHEMAS,
    SEQUENCE,
    TABLE,
    VIEW,
    Relation,
    Schema,
)

_help: Final = partial(Help, "catalog")
_define: Final = partial(define, takes_call=True, reads_catalog=True, volatility=Volatility.STABLE)
_OID: Final = Parameter("oid", {Type.INTEGER: None, Type.TEXT: casts.caster("bigint", ())})
_OBJECT: Final = Parameter("text", {Type.TEXT: None, Type.INTEGER: None})
"""The name of an object, or its OID."""
_NAME_MAX: Final = 1024
_UNITS: Final = ("bytes", "kB", "MB", "GB", "TB", "PB")
_SIZE: Final = r"\s*([-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d{1,4})?)\s*([a-z]*)\s*"
_UPDATE_BIT: Final = 4
_INSERT_BIT: Final = 8
_DELETE_BIT: Final = 16


def _schema(call: Call) -> Schema:
    schema: Schema | None = call.schema
    if schema is None:
        raise errors.error(errors.NOT_SUPPORTED, "only a query can read the catalog", hint="use a subquery: (SELECT …)")
    return schema


# ── names and OIDs ────────────────────────────────────────────────────────────────────────────────────────────────


def _parts(call: Call, text: str) -> list[str]:
    return parts_in(text[:_NAME_MAX], folds=call.dialect.folds_names)


def _searched(call: Call, written: list[str]) -> list[str]:
    """Return the schemas in which to look for a name that follows these parts."""
    if written[-1:] == [TEMPORARY]:
        return [call.lane.path.temporary]
    return written[-1:] or [PG_CATALOG, *_schema(call).searched]


def _class_oid(call: Call, text: str) -> int | None:
    *homes, name = _parts(call, text)
    if not homes and name in LAYOUTS and _schema(call).hides_catalog(name):
        homes = [PUBLIC]
    return next((one.oid for home in _searched(call, homes) if (one := _schema(call).named.get((home, name)))), None)


def _class_name(call: Call, oid: int) -> str | None:
    if (one := _schema(call).relation(oid)) is None:
        return None
    return quote_ident(one.name) if one.schema == PG_CATALOG else _schema(call).spelling.name(one.full_name)


def _type_oid(call: Call, text: str) -> int | None:
    text = " ".join(re.sub(r"\([\d, ]*\)", "", text[:_NAME_MAX]).split())
    *homes, name = parts_in(text.removesuffix("[]"))
    for home in _searched(call, homes) if text not in SQL_TYPES else ():
        if enum := _schema(call).enums.get(full_name(home, name)):
            return enum.oid + 1 if text.endswith("[]") else enum.oid
    if homes in ([], [PG_CATALOG]):
        sql = SQL_TYPES.get(spelling(text.partition(".")[2] if homes else text))
        if oid := sql.oid if sql else next((oid for oid, own in PSEUDO_TYPES.items() if own == name), None):
            return oid
    table = None if text.endswith("[]") else _schema(call).relation(_class_oid(call, text) or 0)
    return (table.row_type or None) if table else None


def _type_name(call: Call, oid: int) -> str | None:
    if oid in BY_OID:
        return BY_OID[oid].title
    if (table := _schema(call).row_types.get(oid)) is not None:
        return _class_name(call, table.oid)
    sql = _schema(call).types.get(oid)
    return PSEUDO_TYPES.get(oid) if sql is None else _schema(call).spelling.type(sql)


def _schema_names(call: Call) -> dict[int, str]:
    return {oid: name for name, oid in _schema(call).homes.items()}


def _define_casts(
    kind: str,
    noun: str,
    code: str,
    oid_of: Callable[[Call, str], int | None],
    name_of: Callable[[Call, int], str | None],
) -> Callable[[Call, str], int]:
    """Define the functions that convert a type such as ``regclass``. Return the one that reads a text."""

    def read(call: Call, text: str) -> int:
        oid = 0 if text == "-" else int(text) if re.fullmatch("[0-9]{1,10}", text) else oid_of(call, text)
        if oid is None:
            raise errors.error(code, f'{noun} "{shorten(text)}" does not exist')
        return oid

    def write(call: Call, oid: int) -> str:
        return name_of(call, oid) or str(oid or "-")

    _define(
        f"to_{kind}", [Signature([TEXT], kind, oid_of)], _help(f"to_{kind}(name)", f"The OID of a {noun}, or NULL.")
    )
    _define(f"{kind}in", [Signature([TEXT], kind, read)], _help(f"{kind}in(name)", f"Casts a text to `{kind}`."))
    _define(f"{kind}out", [Signature([INTEGER], "text", write)], _help(f"{kind}out(oid)", f"The name of a {noun}."))
    return read


def _define_listed(kind: str, noun: str, code: str, names: Callable[[Call], Mapping[int, str]]) -> None:
    def oid_of(call: Call, text: str) -> int | None:
        wanted = _parts(call, text)[-1]
        return next((oid for oid, name in names(call).items() if name == wanted), None)

    _define_casts(kind, noun, code, oid_of, lambda call, oid: (name := names(call).get(oid)) and quote_ident(name))


_read_class: Final = _define_casts("regclass", "relation", errors.UNKNOWN_TABLE, _class_oid, _class_name)
_read_type: Final = _define_casts("regtype", "type", errors.NO_SUCH_OBJECT, _type_oid, _type_name)
_define_listed("regproc", "function", errors.UNKNOWN_FUNCTION, lambda _: procedure_names())
_define_listed("regnamespace", "schema", errors.NO_SUCH_OBJECT, _schema_names)
_define_listed("regrole", "role", errors.NO_SUCH_OBJECT, lambda call: _schema(call).role_names)


def _procedure_oid(call: Call, text: str) -> int | None:
    written = re.fullmatch(r"([^(]+)\((.*)\)\s*", text[:_NAME_MAX])
    if written is None:
        raise errors.error(errors.BAD_CAST, "expected a function with the types of its parameters in parentheses")
    name = _parts(call, written[1].strip())[-1]
    types = [_read_type(call, one) for one in re.split(r",(?![\d ]*\))", written[2]) if one.strip()]
    return next((oid for oid, own in procedure_names().items() if own == name and parameters_of(oid) == types), None)


def _procedure_name(call: Call, oid: int) -> str | None:
    name = procedure_names().get(oid)
    return name and f"{quote_ident(name)}({','.join([format_type(call, one, None) for one in parameters_of(oid)])})"


_read_procedure: Final = _define_casts(
    "regprocedure", "function", errors.UNKNOWN_FUNCTION, _procedure_oid, _procedure_name
)


def _relation(call: Call, which: str | int) -> Relation | None:
    return _schema(call).relation(_read_class(call, which) if isinstance(which, str) else which)


def format_type(call: Call, oid: int, modifier: int | None) -> str:
    if (sql := BY_OID.get(oid)) is None:
        return (_type_name(call, oid) or "???") if oid else "-"
    if modifier is None or modifier < 0:
        return sql.title
    return sql.with_modifier(modifier).written


_define(
    "format_type",
    [Signature([_OID, or_null(INTEGER)], "text", format_type)],
    _help("format_type(oid, modifier)", "The name of a type.", ["format_type(1043, 24)"]),
)


def user_name(call: Call, oid: int) -> str:
    return _schema(call).role_names.get(oid, f"unknown (OID={oid})")


_define(
    "pg_get_userbyid",
    [Signature([_OID], "name", user_name)],
    _help("pg_get_userbyid(oid)", "The name of a user or role."),
)


def encoding_name(call: Call, number: int) -> str:
    return "UTF8" if number == UTF8 else ""


_define(
    "pg_encoding_to_char",
    [Signature([INTEGER], "name", encoding_name)],
    _help("pg_encoding_to_char(n)", "The name of an encoding.", ["pg_encoding_to_char(6)"]),
)


_define(
    "getdatabaseencoding",
    [Signature([], "name", partial(encoding_name, number=UTF8))],
    _help("getdatabaseencoding()", "The encoding of the database.", ["getdatabaseencoding()"]),
)


def is_visible(call: Call, oid: int) -> bool | None:
    one = _relation(call, oid)
    return None if one is None else one.schema == PG_CATALOG or _schema(call).spelling.is_visible(one.full_name)


_define(
    "pg_table_is_visible",
    [Signature([_OID], "boolean", is_visible)],
    _help("pg_table_is_visible(oid)", "True if the name of a table needs no schema."),
)


def temporary_schema(call: Call) -> int:
    name = call.lane.path.temporary
    return describing.oid_of(f"schema/{name}") if name else 0


_define(
    "pg_my_temp_schema",
    [Signature([], "oid", temporary_schema)],
    _help("pg_my_temp_schema()", "The OID of the session's temporary schema, or 0."),
    reads_catalog=False,
)


def is_type_visible(call: Call, oid: int) -> bool:
    if (table := _schema(call).row_types.get(oid)) is not None:
        return _schema(call).spelling.is_visible(table.full_name)
    sql = _schema(call).types.get(oid)
    return sql is None or _schema(call).spelling.is_visible(enum_in(sql.key).name)


_define(
    "pg_type_is_visible",
    [Signature([_OID], "boolean", is_type_visible)],
    _help("pg_type_is_visible(oid)", "True if the name of a type needs no schema."),
)


_BUILT_IN_KINDS: Final = (
    "collation", "conversion", "opclass", "operator", "opfamily", "statistics_obj", "ts_config", "ts_dict", "ts_parser",
    "ts_template",
)  # fmt: skip


def is_built_in_visible(call: Call, oid: int) -> bool:
    return True  # all of them are in pg_catalog


_define(
    "pg_function_is_visible",
    [Signature([_OID], "boolean", is_built_in_visible)],
    _help("pg_function_is_visible(oid)", "Always TRUE, because all such objects are in `pg_catalog`."),
    aliases=[f"pg_{kind}_is_visible" for kind in _BUILT_IN_KINDS],
)


# ── definitions ───────────────────────────────────────────────────────────────────────────────────────────────────


def expression(call: Call, text: str, table: int, pretty: bool = False) -> str:
    """Return an expression, which the catalog has as text where PostgreSQL has a syntax tree."""
    signs = re.sub("'[^']*'" + '|"[^"]*"', "x", text)[:-1]
    is_enclosed = signs and all(accumulate((sign == "(") - (sign == ")") for sign in signs))
    return text[1:-1] if pretty and is_enclosed else text


_define(
    "pg_get_expr",
    [Signature([TEXT, _OID, BOOLEAN], "text", expression, optional=1)],
    _help("pg_get_expr(expression, table [, pretty])", "An expression of the catalog, such as a default, as text."),
)


def index(call: Call, oid: int, column: int = 0, pretty: bool = False) -> str | None:
    if (one := _schema(call).indexes.get(oid)) is None:
        return None
    if not column:
        return _schema(call).index_definition(one, is_pretty=pretty)
    printer = _schema(call).printer(one.table)
    texts = [*printer.index_columns(one.record), *map(printer.name, one.record.included)]
    return dict(enumerate(texts, 1)).get(column, "")


_define(
    "pg_get_indexdef",
    [Signature([_OID, INTEGER, BOOLEAN], "text", index, optional=2)],
    _help("pg_get_indexdef(oid [, column, pretty])", "The statement that creates an index, or one of its columns."),
)


def constraint(call: Call, oid: int, pretty: bool = False) -> str | None:
    one = _schema(call).constraints.get(oid)
    return None if one is None else _schema(call).printer(one.table).constraint(one.record, is_enclosed=not pretty)


_define(
    "pg_get_constraintdef",
    [Signature([_OID, BOOLEAN], "text", constraint, optional=1)],
    _help("pg_get_constraintdef(oid [, pretty])", "The definition of a constraint."),
)


def view(call: Call, which: str | int, pretty: Any = False) -> str | None:
    return _schema(call).view_definition(_relation(call, which))


_define(
    "pg_get_viewdef",
    [Signature([_OBJECT, VALUE], "text", view, optional=1)],
    _help("pg_get_viewdef(view [, pretty])", "The query of a view."),
)


def rule(call: Call, oid: int, pretty: bool = False) -> str | None:
    schema = _schema(call)
    for one in schema.tables.values():
        if one.record.query is not None and schema.oid("rule", one.oid) == oid:
            name = (schema.spelling if pretty else QUALIFIED).name(one.full_name)
            return f'CREATE RULE "_RETURN" AS\n    ON SELECT TO {name} DO INSTEAD {schema.view_definition(one)}'
    return None


_define(
    "pg_get_ruledef",
    [Signature([_OID, BOOLEAN], "text", rule, optional=1)],
    _help("pg_get_ruledef(oid [, pretty])", "The rule of a view, as PostgreSQL would define it."),
)


def serial_sequence(call: Call, name: str, column: str) -> str | None:
    schema, table = _schema(call), _relation(call, name)
    if table is None or not table.position(column):
        message = f'column "{shorten(column)}" of relation "{shorten(name)}" does not exist'
        raise errors.error(errors.UNKNOWN_COLUMN, message)
    owned = [oid for oid, one in schema.sequences.items() if (one.table, one.column) == (table.full_name, column)]
    return QUALIFIED.name(schema.relations[owned[0]].full_name) if owned else None


_define(
    "pg_get_serial_sequence",
    [Signature([TEXT, TEXT], "text", serial_sequence)],
    _help("pg_get_serial_sequence(table, column)", "The name of the sequence that belongs to a column."),
)


def comment(call: Call, oid: int, catalog: str = "") -> str | None:
    schema = _schema(call)
    one = schema.constraints[oid].record if oid in schema.constraints else schema.relation(oid)
    if one is not None:
        return one.comment or None
    comments = {enum.oid: enum.comment for enum in schema.enums.values()}
    comments |= {schema.homes[name]: home.comment for name, home in schema.schemas.items()}
    return comments.get(oid) or None


_define(
    "obj_description",
    [Signature([_OID, TEXT._replace(sql="name")], "text", comment, optional=1)],
    _help("obj_description(oid [, catalog])", "The comment on an object."),
    aliases=["shobj_description"],
)


def column_comment(call: Call, oid: int, at: int) -> str | None:
    one = _relation(call, oid)
    return (one.fields[at - 1].comment or None) if one and 0 < at <= len(one.fields) else None


_define(
    "col_description",
    [Signature([_OID, INTEGER], "text", column_comment)],
    _help("col_description(oid, n)", "The comment on column n of a table."),
)


_NOUNS: Final = {TABLE: "table", VIEW: "view", MATERIALIZED: "materialized view", INDEX: "index", SEQUENCE: "sequence"}
_NAMED: Final[dict[str, tuple[str, Callable[[Call, int], str | None]]]] = {
    "pg_type": ("type", _type_name),
    "pg_proc": ("function", _procedure_name),
    "pg_namespace": ("schema", lambda call, oid: _schema_names(call).get(oid)),
    "pg_authid": ("role", lambda call, oid: _schema(call).role_names.get(oid)),
    "pg_database": ("database", lambda _, oid: DATABASE if oid == DATABASE_OID else None),
    "pg_extension": ("extension", lambda _, oid: EXTENSION_NAMES.get(oid)),
}


def _relation_title(call: Call, one: Relation, at: int = 0) -> str | None:
    title = f"{_NOUNS[one.kind]} {_class_name(call, one.oid)}"
    if not at:
        return title
    return f"column {one.fields[at - 1].name} of {title}" if 0 < at <= len(one.fields) else None


def object_title(call: Call, catalog: int, oid: int, at: int) -> str | None:
    schema = _schema(call)
    kind = BUILT_IN[catalog].name if catalog in BUILT_IN else ""
    if kind in _NAMED:
        noun, name_of = _NAMED[kind]
        return (name := name_of(call, oid)) and f"{noun} {name}"
    if kind == "pg_class" and (one := schema.relation(oid)):
        return _relation_title(call, one, at)
    if kind == "pg_constraint" and (found := schema.constraints.get(oid)):
        return f"constraint {found.record.name} on {_relation_title(call, found.table)}"
    for table in schema.tables.values():
        if kind == "pg_rewrite" and table.record.query and schema.oid("rule", table.oid) == oid:
            return f"rule _RETURN on {_relation_title(call, table)}"
        for column in range(1, len(table.fields) + 1) if kind == "pg_attrdef" else ():
            if schema.oid("default", table.oid, column) == oid:
                return f"default value for {_relation_title(call, table, column)}"
    return None


_define(
    "pg_describe_object",
    [Signature([_OID, _OID, INTEGER], "text", object_title)],
    _help("pg_describe_object(catalog, oid, column)", "The kind and the name of an object in `pg_depend`, or NULL."),
)


def function_arguments(call: Call, oid: int) -> str | None:
    return signatures()[oid].arguments() if oid in signatures() else None


def function_result(call: Call, oid: int) -> str | None:
    return signatures()[oid].result() if oid in signatures() else None


_define(
    "pg_get_function_arguments",
    [Signature([_OID], "text", function_arguments)],
    _help(
        "pg_get_function_arguments(oid)",
        "The types of a function's parameters.",
        ["pg_get_function_arguments('chr'::regproc)"],
    ),
    aliases=["pg_get_function_identity_arguments"],
)
_define(
    "pg_get_function_result",
    [Signature([_OID], "text", function_result)],
    _help(
        "pg_get_function_result(oid)", "The type of a function's result.", ["pg_get_function_result('chr'::regproc)"]
    ),
)


def type_names(call: Call, oids: Json) -> str:
    return ", ".join([format_type(call, oid, None) for oid in arrays.leaves(oids) if type(oid) is int])


_define(
    "oidvectortypes",
    [Signature([ARRAY._replace(sql="oidvector")], "text", type_names)],
    _help("oidvectortypes(oids)", "The names of types, such as those in `pg_proc.proargtypes`."),
)


def _of_missing_object(call: Call, *arguments: Any) -> None:
    """Return NULL, as PostgreSQL does for an unknown OID. KVQL has no objects of these kinds."""


_define(
    "pg_tablespace_location",
    [Signature([_OID], "text", _of_missing_object)],
    _help("pg_tablespace_location(oid)", "Always NULL."),
)
_define(
    "pg_get_triggerdef",
    [Signature([VALUE], "text", _of_missing_object, repeats=True)],
    _help("pg_get_triggerdef(oid, …)", "Always NULL, because KVQL has no such objects."),
    aliases=[
        "pg_get_partkeydef",
        "pg_get_partition_constraintdef",
        "pg_get_statisticsobjdef_columns",
        "pg_get_statisticsobjdef",
        "pg_get_functiondef",
        "pg_get_function_sqlbody",
    ],
)


def _never(call: Call, which: str | int) -> bool:
    return False


_define(
    "pg_relation_is_publishable",
    [Signature([_OBJECT], "boolean", _never)],
    _help("pg_relation_is_publishable(object)", "Always FALSE."),
    aliases=["pg_is_other_temp_schema"],
)


# ── sizes and rights ──────────────────────────────────────────────────────────────────────────────────────────────


def size(call: Call, which: str | int, fork: str = "main") -> int | None:
    schema, one = _schema(call), _relation(call, which)
    if one is None:
        return None
    if fork != "main":  # PostgreSQL's other files of a table
        return 0
    if one.oid in schema.indexes:
        return (schema.index_figures(one.oid) or (None, None))[0]
    return schema.sizes[one.oid][1] if one.oid in schema.sizes else None


_define(
    "pg_table_size",
    [Signature([_OBJECT, TEXT], "bigint", size, optional=1)],
    _help(
        "pg_table_size(table [, fork])",
        "The bytes of a table's pairs, without indexes and history. For an index, the bytes of its entries in memory. "
        "It is unknown on MongoDB.",
    ),
    aliases=["pg_relation_size"],
)


def indexes_size(call: Call, which: str | int) -> int | None:
    schema, table = _schema(call), _relation(call, which)
    if table is None or table.oid not in schema.sizes:
        return None
    oids = [schema.oid("index", table.oid, index.name) for index in table.record.shown_indexes]
    return sum([size(call, oid) or 0 for oid in oids])


_define(
    "pg_indexes_size",
    [Signature([_OBJECT], "bigint", indexes_size)],
    _help("pg_indexes_size(table)", "The sum of `pg_table_size` for the indexes of a table."),
)


def total_size(call: Call, which: str | int) -> int | None:
    own = size(call, which)
    return None if own is None else own + (indexes_size(call, which) or 0)


_define(
    "pg_total_relation_size",
    [Signature([_OBJECT], "bigint", total_size)],
    _help("pg_total_relation_size(table)", "The sum of `pg_table_size` and `pg_indexes_size`."),
)


def searches(call: Call, oid: int) -> int | None:
    schema = _schema(call)
    return (schema.index_figures(oid) or (None, None))[1] if oid in schema.indexes else None


_define(
    "pg_stat_get_numscans",
    [Signature([_OID], "bigint", searches)],
    _help(
        "pg_stat_get_numscans(oid)",
        "The number of searches in an index since the store was opened. Reads by key do not count.",
    ),
)


def database_size(call: Call, which: str | int) -> int:
    return sum(size for _, size in _schema(call).sizes.values())


_define(
    "pg_database_size",
    [Signature([_OBJECT], "bigint", database_size)],
    _help("pg_database_size(name)", "The sum of `pg_table_size` for all tables."),
    aliases=["pg_tablespace_size"],
)


def pretty_size(call: Call, size: Any) -> str:
    count = abs(int(size))
    rounded = [(count + 1024**power // 2) // 1024**power for power in range(len(_UNITS))]
    at = next((at for at, one in enumerate(rounded) if one < 10_240), -1)
    return f"{'-' * (size < 0)}{rounded[at]} {_UNITS[at]}"


_define(
    "pg_size_pretty",
    [Signature([NUMBER._replace(sql="int8")], "text", pretty_size)],
    _help("pg_size_pretty(bytes)", "A size with its unit.", ["pg_size_pretty(50000)"]),
)


def size_in_bytes(call: Call, text: str) -> int:
    units = [unit.lower() for unit in _UNITS]
    found = re.fullmatch(_SIZE, text.lower(), re.ASCII) if len(text) <= _NAME_MAX else None
    if found is None or found[2] not in ("", *units):
        hint = f"write a number and one of the units {', '.join(_UNITS)}"
        raise errors.error(errors.INVALID, f'invalid size: "{shorten(text)}"', hint=hint)
    with localcontext(prec=2 * _NAME_MAX):  # the product is exact
        exact = Decimal(found[1]) * 1024 ** units.index(found[2] or "bytes")
    count = int(exact.to_integral_value(ROUND_HALF_UP))
    if not -(2**63) <= count < 2**63:
        raise errors.error(errors.OVERFLOW, "bigint out of range")
    return count


_define(
    "pg_size_bytes",
    [Signature([TEXT], "bigint", size_in_bytes)],
    _help("pg_size_bytes(text)", "The bytes of a size with a unit.", ["pg_size_bytes('1.5 kB')"]),
    reads_catalog=False,
)


def possible_writes(call: Call, which: str | int, with_triggers: bool) -> int:
    one = _relation(call, which)
    columns = _schema(call).writable_columns(one) if one is not None and one.kind in (TABLE, VIEW) else None
    if columns is None:
        return 0
    return _UPDATE_BIT | _INSERT_BIT | _DELETE_BIT if columns else _DELETE_BIT


_define(
    "pg_relation_is_updatable",
    [Signature([_OBJECT, BOOLEAN], "integer", possible_writes)],
    _help(
        "pg_relation_is_updatable(table, with_triggers)",
        "The writes that a table or view accepts, as a sum: 4 for UPDATE, 8 for INSERT and 16 for DELETE.",
    ),
)


def is_column_writable(call: Call, which: str | int, at: int, with_triggers: bool) -> bool:
    one = _relation(call, which)
    if one is None or one.kind not in (TABLE, VIEW):
        return False
    columns = _schema(call).columns(one)
    return 0 < at <= len(columns) and columns[at - 1].name in (_schema(call).writable_columns(one) or ())


_define(
    "pg_column_is_updatable",
    [Signature([_OBJECT, INTEGER, BOOLEAN], "boolean", is_column_writable)],
    _help(
        "pg_column_is_updatable(table, number, with_triggers)",
        "Whether UPDATE can reach the column with this number, in a table or through a view.",
    ),
)


def default_rights(call: Call, kind: str, owner: int) -> Json:
    letters, name = (
        {"r": "arwdDxt", "s": "rwU", "n": "UC", "f": "X"}.get(kind, "U"),
        quote_ident(user_name(call, owner)),
    )
    return Json.dump([f"{name}={letters}/{name}"])


_define(
    "acldefault",
    [Signature([TEXT, _OID], "aclitem[]", default_rights)],
    _help("acldefault(kind, owner)", "The rights that PostgreSQL gives the owner of a new object."),
)


def exploded(call: Call, items: Json) -> Iterator[tuple[int, int, str, bool]]:
    oids = {name: oid for oid, name in _schema(call).role_names.items()} | {"": 0}
    for item in arrays.leaves(items):
        for one in access_lists.privileges_in(arrays.text_of(item) or ""):
            for name in (one.grantor, one.grantee):
                if name not in oids:
                    raise errors.error(errors.NO_SUCH_OBJECT, f'role "{shorten(name)}" does not exist')
            yield oids[one.grantor], oids[one.grantee], one.name, one.is_grantable


define_rows(
    "aclexplode",
    [Signature([ARRAY._replace(sql="aclitem[]")], "record", exploded)],
    _help("aclexplode(rights)", "A row for each privilege in a list of rights, such as `pg_class.relacl`."),
    columns={
        "grantor": of_type(named("oid")),
        "grantee": of_type(named("oid")),
        "privilege_type": of_type(named("text")),
        "is_grantable": of_type(named("bool")),
    },
    takes_call=True,
    reads_catalog=True,
    volatility=Volatility.STABLE,
)


_RIGHTS: Final = {
    **dict.fromkeys(("SELECT", "USAGE", "CONNECT"), READ),
    **dict.fromkeys(("INSERT", "UPDATE", "DELETE", "TRUNCATE", "CREATE", "TEMP", "TEMPORARY"), WRITE),
    **dict.fromkeys(("REFERENCES", "TRIGGER"), ADMIN),
}


def _check_own_user(call: Call, arguments: tuple[Any, ...]) -> None:
    if arguments[2:] and _schema(call).role_names.get(arguments[0], arguments[0]) != call.principal.name:
        raise errors.error(errors.NOT_SUPPORTED, "the privileges of other users are not supported", hint="SHOW GRANTS")


def _least_right(call: Call, arguments: tuple[Any, ...]) -> int:
    """Return the right that the arguments ``[user,] object, privileges`` ask for."""
    _check_own_user(call, arguments)
    asked = [one.strip().partition(" WITH GRANT OPTION") for one in str(arguments[-1])[:_NAME_MAX].upper().split(",")]
    if any(word not in _RIGHTS for word, _, _ in asked):
        raise errors.error(errors.INVALID, f'unrecognized privilege type: "{shorten(str(arguments[-1]))}"')
    return min(ADMIN if grants else _RIGHTS[word] for word, grants, _ in asked)


def may_use_table(call: Call, *arguments: Any) -> bool | None:
    one = _relation(call, arguments[-2])
    return None if one is None else one.right >= _least_right(call, arguments)


_define(
    "has_table_privilege",
    [Signature([_OBJECT, _OBJECT, TEXT], "boolean", may_use_table, optional=1)],
    _help("has_table_privilege([user,] table, privilege)", "True if you have this right on a table or sequence."),
    aliases=["has_any_column_privilege", "has_sequence_privilege"],
)


def may_use_column(call: Call, *arguments: Any) -> bool | None:
    *user, table, column, privilege = arguments
    one = _relation(call, table)
    if one is not None and one.record.fields and isinstance(column, str) and not one.position(column):
        raise errors.error(errors.UNKNOWN_COLUMN, f'column {shorten(column)} of relation "{one.name}" does not exist')
    return may_use_table(call, *user, table, privilege)


_define(
    "has_column_privilege",
    [Signature([_OBJECT, _OBJECT, _OBJECT, TEXT], "boolean", may_use_column, optional=1)],
    _help("has_column_privilege([user,] table, column, privilege)", "True if you have this right on the table."),
)


def may_use_built_in(call: Call, *arguments: Any) -> bool:
    _check_own_user(call, arguments)
    asked = {one.strip() for one in str(arguments[-1])[:_NAME_MAX].upper().split(",")}
    if any(one.partition(" WITH ")[0] not in ("EXECUTE", "USAGE") for one in asked):
        raise errors.error(errors.INVALID, f'unrecognized privilege type: "{shorten(str(arguments[-1]))}"')
    return _schema(call).subject.is_admin or bool(asked & {"EXECUTE", "USAGE"})


def _define_for_everybody(kind: str, read: Callable[[Call, str], int]) -> None:
    def may_use(call: Call, *arguments: Any) -> bool:
        if isinstance(arguments[-2], str):
            read(call, arguments[-2])  # it has the error for an unknown name
        return may_use_built_in(call, *arguments)

    _define(
        f"has_{kind}_privilege",
        [Signature([_OBJECT, _OBJECT, TEXT], "boolean", may_use, optional=1)],
        _help(
            f"has_{kind}_privilege([user,] {kind}, privilege)", f"TRUE, because you may use each {kind} that you see."
        ),
    )


_define_for_everybody("function", _read_procedure)
_define_for_everybody("type", _read_type)


def has_role(call: Call, *arguments: Any) -> bool:
    _check_own_user(call, arguments)
    schema = _schema(call)
    asked = {one.strip() for one in str(arguments[-1])[:_NAME_MAX].upper().split(",")}
    if any(one.partition(" WITH ")[0] not in ("MEMBER", "USAGE") for one in asked):
        raise errors.error(errors.INVALID, f"unrecognized privilege type: {shorten(str(arguments[-1]))}")
    is_member = schema.role_names.get(arguments[-2], arguments[-2]) in dict(schema.subject.names)
    return schema.subject.is_admin or (is_member and bool(asked & {"MEMBER", "USAGE"}))


_define(
    "pg_has_role",
    [Signature([_OBJECT, _OBJECT, TEXT], "boolean", has_role, optional=1)],
    _help("pg_has_role([user,] role, privilege)", "True if you have this role, or are an administrator."),
)


def may_use_schema(call: Call, *arguments: Any) -> bool:
    creates = arguments[-2] in (DATABASE, PUBLIC, SCHEMAS[PUBLIC]) and call.access.may_create(_schema(call).subject)
    name = _schema_names(call).get(arguments[-2], arguments[-2])
    if record := _schema(call).schemas.get(name):
        creates = record.gives(_schema(call).subject, WRITE)
    elif isinstance(name, str) and name not in (DATABASE, *SCHEMAS):
        raise no_schema(name)
    return (WRITE if creates else READ) >= _least_right(call, arguments)


_define(
    "has_schema_privilege",
    [Signature([_OBJECT, _OBJECT, TEXT], "boolean", may_use_schema, optional=1)],
    _help(
        "has_schema_privilege([user,] name, privilege)", "True if you have this right on the schema or the database."
    ),
    aliases=["has_database_privilege"],
)


# ── sessions ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _define_for_session(name: str, result: str, function: Callable[[Call, Schema, int], Any], text: str) -> None:
    def compute(call: Call, number: int) -> Any:
        return call.work.in_loop(function, call, _schema(call), number)

    _define(name, [Signature([INTEGER], result, compute)], _help(f"{name}(pid)", text), volatility=Volatility.VOLATILE)


_define_for_session("pg_blocking_pids", "integer[]", activity.blocking, "The sessions for whose locks one waits.")
_define_for_session(
    "pg_cancel_backend", "boolean", activity.cancel, "Cancels the statement of a session. FALSE if you see no such one."
)
_define_for_session("pg_terminate_backend", "boolean", activity.terminate, "Ends a session, and so releases its locks.")
_define(
    "pg_stat_statements_reset",
    [Signature([], "void", lambda call: call.work.in_loop(activity.reset_statements, call, _schema(call)))],
    _help("pg_stat_statements_reset()", "Empties `pg_stat_statements`. Only for administrators."),
    volatility=Volatility.VOLATILE,
)
