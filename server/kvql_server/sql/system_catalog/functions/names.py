"""Define the casts between OIDs and names, such as ``regclass``, and the functions that name an object."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from kvql import errors
from kvql.language.full_names import PG_CATALOG, PUBLIC, TEMPORARY, full_name, parts_in
from kvql.values.enum_types import enum_in
from kvql.values.sql_types import BY_OID, SQL_TYPES, spelling
from kvql.values.texts import in_double_quotes
from kvql_server.request.context import Call
from kvql_server.sql import type_inference
from kvql_server.sql.expressions.library.signatures import INTEGER, TEXT, Signature, or_null
from kvql_server.sql.functions.texts import quote_ident
from kvql_server.sql.system_catalog.built_in import PSEUDO_TYPES, UTF8, parameters_of, procedure_names
from kvql_server.sql.system_catalog.functions.base import NAME_MAX, OID, catalog_help, define_reading, schema_of
from kvql_server.sql.system_catalog.layouts import LAYOUTS
from kvql_server.sql.system_catalog.objects import Relation


def _parts(call: Call, text: str) -> list[str]:
    return parts_in(text[:NAME_MAX], folds=call.dialect.folds_names)


def _searched(call: Call, written: list[str]) -> list[str]:
    """Return the schemas in which to look for a name that follows these parts."""
    if written[-1:] == [TEMPORARY]:
        return [call.lane.path.temporary]
    return written[-1:] or [PG_CATALOG, *schema_of(call).searched]


def _class_oid(call: Call, text: str) -> int | None:
    *homes, name = _parts(call, text)
    if not homes and name in LAYOUTS and schema_of(call).hides_catalog(name):
        homes = [PUBLIC]
    return next((one.oid for home in _searched(call, homes) if (one := schema_of(call).named.get((home, name)))), None)


def class_name(call: Call, oid: int) -> str | None:
    if (one := schema_of(call).relation(oid)) is None:
        return None
    return quote_ident(one.name) if one.schema == PG_CATALOG else schema_of(call).spelling.name(one.full_name)


def _type_oid(call: Call, text: str) -> int | None:
    text = " ".join(re.sub(r"\([\d, ]*\)", "", text[:NAME_MAX]).split())
    *homes, name = parts_in(text.removesuffix("[]"))
    for home in _searched(call, homes) if text not in SQL_TYPES else ():
        if enum := schema_of(call).enums.get(full_name(home, name)):
            return enum.oid + 1 if text.endswith("[]") else enum.oid
    if homes in ([], [PG_CATALOG]):
        sql = SQL_TYPES.get(spelling(text.partition(".")[2] if homes else text))
        if oid := sql.oid if sql else next((oid for oid, own in PSEUDO_TYPES.items() if own == name), None):
            return oid
    table = None if text.endswith("[]") else schema_of(call).relation(_class_oid(call, text) or 0)
    return (table.row_type or None) if table else None


def type_name(call: Call, oid: int) -> str | None:
    if oid in BY_OID:
        return BY_OID[oid].title
    if (table := schema_of(call).row_types.get(oid)) is not None:
        return class_name(call, table.oid)
    sql = schema_of(call).types.get(oid)
    return PSEUDO_TYPES.get(oid) if sql is None else schema_of(call).spelling.type(sql)


def schema_names(call: Call) -> dict[int, str]:
    return {oid: name for name, oid in schema_of(call).homes.items()}


def _define_casts(
    kind: str,
    noun: str,
    example: str,
    code: str,
    oid_of: Callable[[Call, str], int | None],
    name_of: Callable[[Call, int], str | None],
) -> Callable[[Call, str], int]:
    """Define the functions that convert a type such as ``regclass``. Return the one that reads a text."""

    def read(call: Call, text: str) -> int:
        if text == "-":
            return 0
        if re.fullmatch("[0-9]{1,10}", text):
            return int(text)
        oid = oid_of(call, text)
        if oid is None:
            raise errors.error(code, f"{noun} {in_double_quotes(text)} does not exist")
        return oid

    def write(call: Call, oid: int) -> str:
        return name_of(call, oid) or str(oid or "-")

    define_reading(
        f"to_{kind}",
        [Signature([TEXT], kind, oid_of)],
        catalog_help(
            f"to_{kind}(name)", f"Returns the OID of a {noun} such as `'{example}'`, or NULL if it doesn't exist."
        ),
    )
    define_reading(
        f"{kind}in",
        [Signature([TEXT], kind, read)],
        catalog_help(f"{kind}in(name)", f"Works like `to_{kind}`, but raises an error for an unknown name."),
    )
    define_reading(
        f"{kind}out",
        [Signature([INTEGER], "text", write)],
        catalog_help(f"{kind}out(oid)", f"Returns the name of a {noun}."),
    )
    return read


def _define_listed(kind: str, noun: str, example: str, code: str, names: Callable[[Call], Mapping[int, str]]) -> None:
    def oid_of(call: Call, text: str) -> int | None:
        wanted = _parts(call, text)[-1]
        return next((oid for oid, name in names(call).items() if name == wanted), None)

    _define_casts(
        kind, noun, example, code, oid_of, lambda call, oid: (name := names(call).get(oid)) and quote_ident(name)
    )


_read_class: Final = _define_casts("regclass", "relation", "orders", errors.UNKNOWN_TABLE, _class_oid, class_name)
read_type: Final = _define_casts("regtype", "type", "integer", errors.NO_SUCH_OBJECT, _type_oid, type_name)
_define_listed("regproc", "function", "lower", errors.UNKNOWN_FUNCTION, lambda _: procedure_names())
_define_listed("regnamespace", "schema", "public", errors.NO_SUCH_OBJECT, schema_names)
_define_listed("regrole", "role", "admin", errors.NO_SUCH_OBJECT, lambda call: schema_of(call).role_names)


def _procedure_oid(call: Call, text: str) -> int | None:
    written = re.fullmatch(r"([^(]+)\((.*)\)\s*", text[:NAME_MAX])
    if written is None:
        raise errors.error(errors.BAD_CAST, "expected a function name followed by its argument types in parentheses")
    name = _parts(call, written[1].strip())[-1]
    types = [read_type(call, one) for one in re.split(r",(?![\d ]*\))", written[2]) if one.strip()]
    return next((oid for oid, own in procedure_names().items() if own == name and parameters_of(oid) == types), None)


def procedure_name(call: Call, oid: int) -> str | None:
    name = procedure_names().get(oid)
    return name and f"{quote_ident(name)}({','.join([format_type(call, one, None) for one in parameters_of(oid)])})"


read_procedure: Final = _define_casts(
    "regprocedure", "function", "lower(text)", errors.UNKNOWN_FUNCTION, _procedure_oid, procedure_name
)


def relation_of(call: Call, which: str | int) -> Relation | None:
    return schema_of(call).relation(_read_class(call, which) if isinstance(which, str) else which)


def format_type(call: Call, oid: int, modifier: int | None) -> str:
    if (sql := BY_OID.get(oid)) is None:
        return (type_name(call, oid) or "???") if oid else "-"
    if modifier is None or modifier < 0:
        return sql.title
    return sql.with_modifier(modifier).written


define_reading(
    "format_type",
    [Signature([OID, or_null(INTEGER)], "text", format_type)],
    catalog_help(
        "format_type(oid, modifier)",
        "Returns the name of a type. `modifier` is NULL or a column's `pg_attribute.atttypmod`.",
        ["format_type(1043, 24)"],
    ),
)


def user_name(call: Call, oid: int) -> str:
    return schema_of(call).role_names.get(oid, f"unknown (OID={oid})")


define_reading(
    "pg_get_userbyid",
    [Signature([OID], "name", user_name)],
    catalog_help("pg_get_userbyid(oid)", "Returns the name of a user or role."),
)


def encoding_name(call: Call, number: int) -> str:
    return "UTF8" if number == UTF8 else ""


define_reading(
    "pg_encoding_to_char",
    [Signature([INTEGER], "name", encoding_name)],
    catalog_help(
        "pg_encoding_to_char(n)",
        "Returns `UTF8` for encoding number 6, and an empty string for any other number.",
        ["pg_encoding_to_char(6)"],
    ),
)


define_reading(
    "getdatabaseencoding",
    [Signature([], "name", partial(encoding_name, number=UTF8))],
    catalog_help("getdatabaseencoding()", "Returns the encoding of the database.", ["getdatabaseencoding()"]),
)


def is_visible(call: Call, oid: int) -> bool | None:
    one = relation_of(call, oid)
    return None if one is None else one.schema == PG_CATALOG or schema_of(call).spelling.is_visible(one.full_name)


define_reading(
    "pg_table_is_visible",
    [Signature([OID], "boolean", is_visible)],
    catalog_help(
        "pg_table_is_visible(oid)", "Returns true if you can refer to the table without specifying its schema."
    ),
)


def temporary_schema(call: Call) -> int:
    name = call.lane.path.temporary
    return type_inference.oid_of(f"schema/{name}") if name else 0


define_reading(
    "pg_my_temp_schema",
    [Signature([], "oid", temporary_schema)],
    catalog_help("pg_my_temp_schema()", "Returns the OID of the session's temporary schema, or 0 if it has none."),
    reads_catalog=False,
)


def is_type_visible(call: Call, oid: int) -> bool:
    if (table := schema_of(call).row_types.get(oid)) is not None:
        return schema_of(call).spelling.is_visible(table.full_name)
    sql = schema_of(call).types.get(oid)
    return sql is None or schema_of(call).spelling.is_visible(enum_in(sql.key).name)


define_reading(
    "pg_type_is_visible",
    [Signature([OID], "boolean", is_type_visible)],
    catalog_help("pg_type_is_visible(oid)", "Returns true if you can refer to the type without specifying its schema."),
)


_BUILT_IN_KINDS: Final = (
    "collation", "conversion", "opclass", "operator", "opfamily", "statistics_obj", "ts_config", "ts_dict", "ts_parser",
    "ts_template",
)  # fmt: skip


def is_built_in_visible(call: Call, oid: int) -> bool:
    return True  # all of them are in pg_catalog


define_reading(
    "pg_function_is_visible",
    [Signature([OID], "boolean", is_built_in_visible)],
    catalog_help("pg_function_is_visible(oid)", "Returns TRUE for any OID."),
    aliases=[f"pg_{kind}_is_visible" for kind in _BUILT_IN_KINDS],
)
