"""Define the functions that report a user's privileges, and which writes a table or view accepts."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from kvql import errors
from kvql.language.full_names import DATABASE, PUBLIC
from kvql.language.functions import Volatility
from kvql.values import Json
from kvql.values.sql_types import named
from kvql.values.texts import in_double_quotes, shorten
from kvql_server.catalog.auth import ADMIN, READ, WRITE
from kvql_server.catalog.schemas import no_schema
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.functions import define_rows
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.library.signatures import ARRAY, BOOLEAN, INTEGER, TEXT, Signature
from kvql_server.sql.functions.texts import quote_ident
from kvql_server.sql.system_catalog import access_lists
from kvql_server.sql.system_catalog.functions.base import NAME_MAX, OBJECT, OID, catalog_help, define_reading, schema_of
from kvql_server.sql.system_catalog.functions.names import (
    read_procedure,
    read_type,
    relation_of,
    schema_names,
    user_name,
)
from kvql_server.sql.system_catalog.objects import DATABASE_OID, SCHEMAS, TABLE, VIEW

_UPDATE_BIT: Final = 4
_INSERT_BIT: Final = 8
_DELETE_BIT: Final = 16


def possible_writes(call: Call, which: str | int, with_triggers: bool) -> int:
    one = relation_of(call, which)
    columns = schema_of(call).writable_columns(one) if one is not None and one.kind in (TABLE, VIEW) else None
    if columns is None:
        return 0
    return _UPDATE_BIT | _INSERT_BIT | _DELETE_BIT if columns else _DELETE_BIT


define_reading(
    "pg_relation_is_updatable",
    [Signature([OBJECT, BOOLEAN], "integer", possible_writes)],
    catalog_help(
        "pg_relation_is_updatable(table, with_triggers)",
        "Returns a bitmask of the writes that a table or view supports: 4 for UPDATE, 8 for INSERT and 16 for DELETE.",
    ),
)


def is_column_writable(call: Call, which: str | int, at: int, with_triggers: bool) -> bool:
    one = relation_of(call, which)
    if one is None or one.kind not in (TABLE, VIEW):
        return False
    columns = schema_of(call).columns(one)
    return 0 < at <= len(columns) and columns[at - 1].name in (schema_of(call).writable_columns(one) or ())


define_reading(
    "pg_column_is_updatable",
    [Signature([OBJECT, INTEGER, BOOLEAN], "boolean", is_column_writable)],
    catalog_help(
        "pg_column_is_updatable(table, number, with_triggers)",
        "Returns true for a table's columns, and for columns that an updatable view selects unchanged. `number` "
        "is the column's position, counting from 1.",
    ),
)


def default_rights(call: Call, kind: str, owner: int) -> Json:
    letters, name = (
        {"r": "arwdDxt", "s": "rwU", "n": "UC", "f": "X"}.get(kind, "U"),
        quote_ident(user_name(call, owner)),
    )
    return Json.dump([f"{name}={letters}/{name}"])


define_reading(
    "acldefault",
    [Signature([TEXT, OID], "aclitem[]", default_rights)],
    catalog_help(
        "acldefault(kind, owner)",
        "Returns an owner's default privileges on an object. `owner` is an OID. `kind` is `'r'` (table), `'s'` "
        "(sequence), `'n'` (schema) or `'f'` (function).",
    ),
)


def exploded(call: Call, items: Json) -> Iterator[tuple[int, int, str, bool]]:
    oids = {name: oid for oid, name in schema_of(call).role_names.items()} | {"": 0}
    for item in arrays.leaves(items):
        for one in access_lists.privileges_in(arrays.text_of(item) or ""):
            for name in (one.grantor, one.grantee):
                if name not in oids:
                    raise errors.error(errors.NO_SUCH_OBJECT, f"role {in_double_quotes(name)} does not exist")
            yield oids[one.grantor], oids[one.grantee], one.name, one.is_grantable


define_rows(
    "aclexplode",
    [Signature([ARRAY._replace(sql="aclitem[]")], "record", exploded)],
    catalog_help(
        "aclexplode(rights)", "Returns a row for each privilege in an access control list, such as `pg_class.relacl`."
    ),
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
    if arguments[2:] and schema_of(call).role_names.get(arguments[0], arguments[0]) != call.principal.name:
        raise errors.error(
            errors.NOT_SUPPORTED, "checking another user's privileges is not supported", hint="SHOW GRANTS"
        )


def _least_right(call: Call, arguments: tuple[Any, ...], rights: Mapping[str, int] = _RIGHTS) -> int:
    """Return the right that the arguments ``[user,] object, privileges`` ask for."""
    _check_own_user(call, arguments)
    asked = [one.strip().partition(" WITH GRANT OPTION") for one in str(arguments[-1])[:NAME_MAX].upper().split(",")]
    if any(word not in rights for word, _, _ in asked):
        raise errors.error(errors.INVALID, f"unrecognized privilege type: {in_double_quotes(str(arguments[-1]))}")
    return min(ADMIN if grants else rights[word] for word, grants, _ in asked)


def may_use_table(call: Call, *arguments: Any) -> bool | None:
    one = relation_of(call, arguments[-2])
    return None if one is None else one.right >= _least_right(call, arguments)


define_reading(
    "has_table_privilege",
    [Signature([OBJECT, OBJECT, TEXT], "boolean", may_use_table, optional=1)],
    catalog_help(
        "has_table_privilege([user,] table, privilege)",
        "Returns true if you have a privilege, such as `'SELECT'` or `'UPDATE'`, on a table.",
    ),
    aliases=["has_any_column_privilege"],
)


def may_use_sequence(call: Call, *arguments: Any) -> bool | None:
    one = relation_of(call, arguments[-2])
    if one is None:
        return None
    right = one.right if one.writes_all else READ
    return right >= _least_right(call, arguments, _RIGHTS | {"USAGE": WRITE})


define_reading(
    "has_sequence_privilege",
    [Signature([OBJECT, OBJECT, TEXT], "boolean", may_use_sequence, optional=1)],
    catalog_help(
        "has_sequence_privilege([user,] sequence, privilege)",
        "Returns true if you are allowed to call `nextval`, when `privilege` is `'USAGE'`.",
    ),
)


def may_use_column(call: Call, *arguments: Any) -> bool | None:
    *user, table, column, privilege = arguments
    one = relation_of(call, table)
    if one is not None and one.record.fields and isinstance(column, str) and not one.position(column):
        raise errors.error(errors.UNKNOWN_COLUMN, f'column {shorten(column)} of relation "{one.name}" does not exist')
    return may_use_table(call, *user, table, privilege)


define_reading(
    "has_column_privilege",
    [Signature([OBJECT, OBJECT, OBJECT, TEXT], "boolean", may_use_column, optional=1)],
    catalog_help(
        "has_column_privilege([user,] table, column, privilege)",
        "Works like `has_table_privilege`, because a privilege on a table covers all its columns.",
    ),
)


def may_use_built_in(call: Call, *arguments: Any) -> bool:
    _check_own_user(call, arguments)
    asked = {one.strip() for one in str(arguments[-1])[:NAME_MAX].upper().split(",")}
    if any(one.partition(" WITH ")[0] not in ("EXECUTE", "USAGE") for one in asked):
        raise errors.error(errors.INVALID, f"unrecognized privilege type: {in_double_quotes(str(arguments[-1]))}")
    return schema_of(call).subject.is_admin or bool(asked & {"EXECUTE", "USAGE"})


def _define_for_everybody(kind: str, privilege: str, read: Callable[[Call, str], int]) -> None:
    def may_use(call: Call, *arguments: Any) -> bool:
        if isinstance(arguments[-2], str):
            read(call, arguments[-2])  # it has the error for an unknown name
        return may_use_built_in(call, *arguments)

    define_reading(
        f"has_{kind}_privilege",
        [Signature([OBJECT, OBJECT, TEXT], "boolean", may_use, optional=1)],
        catalog_help(
            f"has_{kind}_privilege([user,] {kind}, '{privilege}')",
            f"Always returns TRUE, because {kind}s have no grants.",
        ),
    )


_define_for_everybody("function", "EXECUTE", read_procedure)
_define_for_everybody("type", "USAGE", read_type)


def has_role(call: Call, *arguments: Any) -> bool:
    _check_own_user(call, arguments)
    schema = schema_of(call)
    asked = {one.strip() for one in str(arguments[-1])[:NAME_MAX].upper().split(",")}
    if any(one.partition(" WITH ")[0] not in ("MEMBER", "USAGE") for one in asked):
        raise errors.error(errors.INVALID, f"unrecognized privilege type: {shorten(str(arguments[-1]))}")
    is_member = schema.role_names.get(arguments[-2], arguments[-2]) in dict(schema.subject.names)
    return schema.subject.is_admin or (is_member and bool(asked & {"MEMBER", "USAGE"}))


define_reading(
    "pg_has_role",
    [Signature([OBJECT, OBJECT, TEXT], "boolean", has_role, optional=1)],
    catalog_help(
        "pg_has_role([user,] role, privilege)",
        "Returns true if you have this role or are an administrator. `privilege` can be `'MEMBER'` or `'USAGE'`, "
        "which have the same result.",
    ),
)


def may_use_schema(call: Call, *arguments: Any) -> bool:
    is_public = arguments[-2] in (DATABASE, DATABASE_OID, PUBLIC, SCHEMAS[PUBLIC])
    creates = is_public and schema_of(call).may_create
    name = schema_names(call).get(arguments[-2], arguments[-2])
    if record := schema_of(call).schemas.get(name):
        creates = record.gives(schema_of(call).subject, WRITE)
    elif isinstance(name, str) and name not in (DATABASE, *SCHEMAS):
        raise no_schema(name)
    return (WRITE if creates else READ) >= _least_right(call, arguments)


define_reading(
    "has_schema_privilege",
    [Signature([OBJECT, OBJECT, TEXT], "boolean", may_use_schema, optional=1)],
    catalog_help(
        "has_schema_privilege([user,] name, privilege)",
        "Returns true if you have a privilege, such as `'USAGE'` or `'CREATE'`, on the schema or database `name`.",
    ),
    aliases=["has_database_privilege"],
)
