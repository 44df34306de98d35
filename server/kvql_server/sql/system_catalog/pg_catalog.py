"""Compute the rows of ``pg_catalog`` that describe a store's own objects."""

from __future__ import annotations

from typing import Any, Final

from kvql.language.dialects import KVQL, Dialect
from kvql.language.full_names import is_temporary
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog import records
from kvql_server.catalog.records import ALWAYS, BY_DEFAULT, CHECK, PRIMARY_KEY, Role, User
from kvql_server.catalog.schemas import OF_CATALOG
from kvql_server.sql.ddl_printing.printing import has_sequence_default
from kvql_server.sql.session_settings import SETTINGS, TIME_LIMITS, spelt
from kvql_server.sql.system_catalog import access_lists, methods
from kvql_server.sql.system_catalog.layouts import LAYOUTS
from kvql_server.sql.system_catalog.objects import (
    MATERIALIZED,
    TABLE,
    VIEW,
    Relation,
    Rows,
    Schema,
    each_statement,
    identity_of,
    rows_of,
    type_of,
)

HEAP: Final = 2
CLASS: Final = LAYOUTS["pg_class"].oid
_ACTIONS: Final = {
    records.NO_ACTION: "a",
    records.RESTRICT: "r",
    records.CASCADE: "c",
    records.SET_NULL: "n",
    records.SET_DEFAULT: "d",
}


def collation_of(sql: SqlType, name: str = "") -> int:
    return records.COLLATIONS[name or "default"] if (sql.element or sql).category == "S" else 0


def storage_of(sql: SqlType, prefix: str, collation: str = "") -> dict[str, Any]:
    """Return the columns that ``pg_type`` and ``pg_attribute`` share."""
    return {
        f"{prefix}len": sql.size, f"{prefix}byval": 0 < sql.size <= 8,
        f"{prefix}collation": collation_of(sql, collation),
        f"{prefix}align": {1: "c", 2: "s", 8: "d"}.get(sql.size, "i"),
        f"{prefix}storage": "p" if sql.size > 0 else "m" if sql.name == "numeric" else "x",
    }  # fmt: skip


def class_row(one: Relation, owner: int, home: int, count: int = -1) -> dict[str, Any]:
    record = one.record
    persistence = "t" if is_temporary(one.full_name) else "u" if one.unlogged else "p"
    has_rows = one.kind in (TABLE, MATERIALIZED)
    # relpages stays 0, or DuckDB would read by ctid. psql shows foreign keys only with relhastriggers.
    return {
        "oid": one.oid, "relname": one.name, "relnamespace": home, "relowner": owner, "reltype": one.row_type,
        "relam": HEAP if has_rows else methods.method_oid(one.method), "reltuples": float(count),
        "reloptions": list(one.tuning) or None,
        "relhasindex": bool(record.shown_indexes), "relpersistence": persistence,
        "relkind": one.kind, "relnatts": len(one.fields), "relhasrules": bool(record.query),
        "relispopulated": one.kind != MATERIALIZED or bool(record.refresh),
        "relchecks": sum(constraint.kind == CHECK for constraint in record.constraints),
        "relhastriggers": bool(record.foreign_keys or record.children),
        "relreplident": "d" if has_rows and one.schema not in OF_CATALOG else "n",
    }  # fmt: skip


def attribute_rows(one: Relation, fields: tuple[records.Field, ...], reader: Dialect = KVQL) -> Rows:
    for at, field in enumerate(fields, 1):
        sql = type_of(field)
        yield {
            "attrelid": one.oid, "attname": field.name, "atttypid": sql.oid, "attnum": at, "atttypmod": sql.modifier,
            "attndims": int(sql.category == "A"), "attnotnull": field.not_null,
            "atthasdef": bool(field.default or field.generated or has_sequence_default(field, reader)),
            "attidentity": {ALWAYS: "a", BY_DEFAULT: "d", None: ""}[identity_of(field)],
            "attgenerated": "s" if field.generated else "", "attstattarget": -1, "attcacheoff": -1, "attislocal": True,
            **storage_of(sql, "att", field.collation),
        }  # fmt: skip


@rows_of("pg_class", varies_with=Schema.counts)
def _classes(schema: Schema) -> Rows:
    counts = schema.counts()
    for one in schema.relations.values():
        row = class_row(one, schema.role(one.owner), schema.homes[one.schema], counts.get(one.oid, -1))
        if one.row_type and not schema.is_for_dump:  # pg_dump would write GRANT statements that KVQL cannot read
            row["relacl"] = access_lists.of_table(schema, one)
        yield row


@rows_of("pg_attribute", varies_with=lambda schema: schema.members)
def _attributes(schema: Schema) -> Rows:
    for one in schema.relations.values():
        index = schema.indexes.get(one.oid)
        for row in attribute_rows(one, schema.columns(one), schema.dialect):
            is_included = index is not None and row["attnum"] > len(index.record.paths)
            yield row | {"attcollation": 0} if is_included else row


@rows_of("pg_attrdef")
def _defaults(schema: Schema) -> Rows:
    for table in schema.tables.values():
        for at, field in enumerate(table.fields, 1):
            if (text := schema.printer(table).default(field)) is not None:
                yield {"oid": schema.oid("default", table.oid, at), "adrelid": table.oid, "adnum": at, "adbin": text}


@rows_of("pg_index")
def _index(schema: Schema) -> Rows:
    for oid, one in schema.indexes.items():
        index, positions, count = one.record, one.positions, len(one.record.paths)
        printer = schema.printer(one.table)
        paths = [text for text, at in zip(printer.index_columns(index), positions, strict=True) if not at]
        fields = schema.relations[oid].fields
        yield {
            "indexrelid": oid, "indrelid": one.table.oid, "indnatts": len(fields), "indnkeyatts": count,
            "indkey": [*positions, *one.included], "indnullsnotdistinct": index.nulls_equal,
            "indisunique": index.unique, "indisprimary": index.constraint == PRIMARY_KEY,
            "indimmediate": True, "indisvalid": True, "indisready": True, "indislive": True,
            "indcollation": [collation_of(type_of(field), field.collation) for field in fields[:count]],
            "indclass": [methods.class_oid(*own) for own in methods.classes_of(schema, oid)],
            "indexprs": ", ".join(paths) or None,
            # the bits of DESC and NULLS FIRST
            "indoption": [3 * (at in index.descending) ^ 2 * (at in index.other_nulls) for at in range(count)],
            "indpred": f"({printer.index_condition(index)})" if index.condition else None,
        }  # fmt: skip


@rows_of("pg_indexes")
def _indexes(schema: Schema) -> Rows:
    for one in schema.indexes.values():
        text = schema.index_definition(one)
        yield {
            "schemaname": one.table.schema,
            "tablename": one.table.name,
            "indexname": one.record.name,
            "indexdef": text,
        }


@rows_of("pg_constraint")
def _constraints(schema: Schema) -> Rows:
    for oid, found in schema.constraints.items():
        (table, one, parent), index = found, found.unique_index
        row = {
            "oid": oid, "conname": one.name, "connamespace": schema.homes[table.schema], "contype": one.kind[0].lower(),
            "condeferrable": one.deferrable, "condeferred": one.deferred, "convalidated": not one.not_valid,
            "conrelid": table.oid, "conindid": schema.oid("index", (parent or table).oid, index.name) if index else 0,
            "conkey": [*map(table.position, one.columns)] or None, "conislocal": True, "connoinherit": not one.check,
            "conbin": f"({schema.printer(table).check(one)})" if one.check else None,
            "confupdtype": " ", "confdeltype": " ", "confmatchtype": " ",
        }  # fmt: skip
        if parent is not None:
            row |= {
                "confrelid": parent.oid, "confkey": [*map(parent.position, one.parent_columns)],
                "confupdtype": _ACTIONS[one.on_update], "confdeltype": _ACTIONS[one.on_delete],
                "confmatchtype": "f" if one.match_full else "s",
            }  # fmt: skip
        yield row


@rows_of("pg_sequence", "pg_sequences", varies_with=lambda schema: dict(schema.counters))
def _sequences(schema: Schema) -> Rows:
    for oid, one in schema.sequences.items():
        relation, kind = schema.relations[oid], named(one.type).oid
        counter = schema.counters.get(oid)
        yield {
            "seqrelid": oid, "seqtypid": kind, "seqstart": one.start, "seqincrement": one.increment,
            "seqmin": one.minimum, "seqmax": one.maximum, "seqcache": 1, "seqcycle": one.cycle,
            "schemaname": relation.schema, "sequencename": relation.name, "sequenceowner": relation.owner,
            "start_value": one.start, "increment_by": one.increment, "min_value": one.minimum, "max_value": one.maximum,
            "data_type": kind, "cache_size": 1, "cycle": one.cycle,
            "last_value": counter if type(counter) is int else None,
        }  # fmt: skip


@rows_of("pg_description")
def _comments(schema: Schema) -> Rows:
    for oid, one in schema.relations.items():
        for at, text in enumerate([one.comment, *[field.comment for field in one.fields]]):
            if text:
                yield {"objoid": oid, "classoid": CLASS, "objsubid": at, "description": text}
    for name, home in schema.schemas.items():
        if home.comment:
            yield {"objoid": schema.homes[name], "classoid": LAYOUTS["pg_namespace"].oid, "description": home.comment}
    for enum in schema.enums.values():
        if enum.comment:
            yield {"objoid": enum.oid, "classoid": LAYOUTS["pg_type"].oid, "description": enum.comment}
    for oid, (_, constraint, _) in schema.constraints.items():
        if constraint.comment:
            yield {"objoid": oid, "classoid": LAYOUTS["pg_constraint"].oid, "description": constraint.comment}


@rows_of("pg_tables")
def _tables(schema: Schema) -> Rows:
    for one in schema.tables.values():
        if one.kind == TABLE:
            row = class_row(one, 0, 0)
            yield {
                "schemaname": one.schema, "tablename": one.name, "tableowner": one.owner,
                "hasindexes": row["relhasindex"], "hastriggers": row["relhastriggers"],
            }  # fmt: skip


@rows_of("pg_views")
def _views(schema: Schema) -> Rows:
    for one in schema.tables.values():
        if one.kind == VIEW:
            yield {
                "schemaname": one.schema,
                "viewname": one.name,
                "viewowner": one.owner,
                "definition": schema.view_definition(one),
            }


@rows_of("pg_matviews")
def _materialized_views(schema: Schema) -> Rows:
    for one in schema.tables.values():
        if one.kind == MATERIALIZED:
            yield {
                "schemaname": one.schema,
                "matviewname": one.name,
                "matviewowner": one.owner,
                "hasindexes": bool(one.record.shown_indexes),
                "ispopulated": bool(one.record.refresh),
                "definition": schema.view_definition(one),
            }


@rows_of("pg_rewrite")
def _rules(schema: Schema) -> Rows:
    """List the rule that each view has in PostgreSQL. Programs find the tables of a view through it."""
    rule = {"rulename": "_RETURN", "ev_type": "1", "ev_enabled": "O", "is_instead": True}
    for one in schema.tables.values():
        if one.record.query:
            yield rule | {"oid": schema.oid("rule", one.oid), "ev_class": one.oid}


def roles_of(schema: Schema, name: str) -> list[str]:
    held = one.roles if isinstance(one := schema.accounts[name], User) else {}
    return [role for role, id in held.items() if role in schema.accounts and schema.accounts[role].id == id]


def _limits_of(one: User | Role) -> list[str] | None:
    """List the limits of ``ALTER USER u SET`` as PostgreSQL lists the settings of a role."""
    limits = one.limits if isinstance(one, User) else {}
    return [f"{name}={spelt(value) if name in TIME_LIMITS else value}" for name, value in limits.items()] or None


@rows_of("pg_roles")
def _roles(schema: Schema) -> Rows:
    for name, one in schema.accounts.items():
        is_admin = any(records.ADMIN in schema.accounts[role].perms for role in (name, *roles_of(schema, name)))
        yield {
            "oid": schema.role(name), "rolname": name, "rolsuper": is_admin, "rolcreaterole": is_admin,
            "rolinherit": True, "rolcanlogin": isinstance(one, User) and one.can_login, "rolconnlimit": -1,
            "rolpassword": "********", "rolconfig": _limits_of(one),
        }  # fmt: skip
    for oid, name in list(schema.role_names.items()):
        if name not in schema.accounts:  # only the name of another owner is public
            yield dict.fromkeys(LAYOUTS["pg_roles"].blank) | {"oid": oid, "rolname": name}


@rows_of("pg_user")
def _users(schema: Schema) -> Rows:
    for row in _roles(schema):
        if row["rolcanlogin"]:
            yield {
                "usename": row["rolname"], "usesysid": row["oid"], "usesuper": row["rolsuper"], "passwd": "********",
                "useconfig": row["rolconfig"],
            }  # fmt: skip


@rows_of("pg_authid")
def _roles_without_passwords(schema: Schema) -> Rows:
    return (row | {"rolpassword": None} for row in _roles(schema) if row["rolname"] in schema.accounts)


@rows_of("pg_shadow")
def _users_without_passwords(schema: Schema) -> Rows:
    return (row | {"passwd": None, "usecreatedb": False, "userepl": False} for row in _users(schema))


@rows_of("pg_group")
def _groups(schema: Schema) -> Rows:
    for name, one in schema.accounts.items():
        if not isinstance(one, User):
            members = [schema.role(user) for user in schema.accounts if name in roles_of(schema, user)]
            yield {"groname": name, "grosysid": schema.role(name), "grolist": members}


@rows_of("pg_auth_members")
def _members(schema: Schema) -> Rows:
    for name in schema.accounts:
        for role in roles_of(schema, name):
            yield {"roleid": schema.role(role), "member": schema.role(name)}


@rows_of("pg_settings", varies_with=each_statement)
def _settings(schema: Schema) -> Rows:
    for key, one in SETTINGS.items():
        value = schema.settings.get(key)
        first = schema.settings.first[key] or one.default
        yield {
            "name": one.name, "setting": one.in_unit(value), "unit": one.unit, "vartype": one.type,
            "context": "user" if one.read else "internal",
            "source": "default" if schema.settings.values[key] in (one.default, "") else "session",
            "boot_val": one.in_unit(one.default), "reset_val": one.in_unit(first),
        }  # fmt: skip
