"""Carry out ``CREATE TABLE t (LIKE other INCLUDING …)``."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from kvql import errors
from kvql.language.names import short
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import CHECK, FOREIGN_KEY, Constraint, Field, Index, Namespace
from kvql_server.statements.admin import indexes
from kvql_server.statements.admin.tables import constraints, fields, sequences
from kvql_server.statements.admin.tables.schema import WRONG_KIND, Schema

_PARTS: Final = frozenset(
    {"COMMENTS", "COMPRESSION", "CONSTRAINTS", "DEFAULTS", "GENERATED", "IDENTITY", "INDEXES", "STATISTICS", "STORAGE"}
)


async def create(schema: Schema, command: pb.CreateNamespaceCommand) -> None:
    """Give a new table its own columns and constraints, and those of other tables."""
    name, added, copied = command.namespace, list(command.constraints), list[Index]()
    checks: list[Constraint] = []
    for given in command.fields:
        if not given.like:
            await fields.add(schema, name, [given])
            continue
        source = await schema.call.access.existing(schema.transaction, schema.call.principal, given.like)
        if not source.fields:
            raise errors.error(WRONG_KIND, f"namespace {given.like} has no declared fields")
        parts = _parts(given.including)
        for field in source.fields:
            await schema.call.work.turn()
            await _copy(schema, name, field, parts)
        added += _keys(source) if "INDEXES" in parts else []
        checks += [one for one in source.constraints if one.kind == CHECK and "CONSTRAINTS" in parts]
        copied += [index for index in source.indexes if not index.constraint and "INDEXES" in parts]
    for check in checks:
        await constraints.add_copied_check(schema, name, check)
    await constraints.add_all(schema, name, added)
    if len(copied) > indexes.INDEXES_MAX:
        raise errors.error(errors.LIMIT, f"too many indexes (the limit is {indexes.INDEXES_MAX} per namespace)")
    for index in copied:
        record = await schema.get(name)
        built = await schema.built(
            name, record.fields, replace(index, name=indexes.new_name(schema, name, record, index))
        )
        await schema.change(name, indexes=(*record.indexes, built))


def _parts(words: Iterable[str]) -> frozenset[str]:
    """Return what the clauses INCLUDING and EXCLUDING choose. The words of EXCLUDING begin with a minus."""
    parts = frozenset[str]()
    for word in words:
        some = _PARTS if word.lstrip("-") == "ALL" else {word.lstrip("-")}
        if not some <= _PARTS:
            raise errors.error(errors.SYNTAX, f"unrecognized LIKE option {short(word.lstrip('-'))}")
        parts = parts - some if word.startswith("-") else parts | some
    return parts


async def _copy(schema: Schema, table: str, field: Field, parts: frozenset[str]) -> None:
    given = pb.FieldDefinition(
        name=field.name,
        type=field.type,
        type_arguments=field.arguments,
        not_null=field.not_null,
        collation=field.collation,
    )
    if (
        field.identity
        and "IDENTITY" in parts
        and (old := await schema.catalog.sequence(schema.transaction, field.sequence))
    ):
        given.identity = field.identity
        for option in ("start", "increment", "minimum", "maximum", "cycle"):
            setattr(given.sequence, option, getattr(old, option))
    await fields.add(schema, table, [given])
    named = {"default": "DEFAULTS", "generated": "GENERATED", "comment": "COMMENTS"}
    kept = {part: getattr(field, part) for part, word in named.items() if word in parts}
    if field.sequence and not field.identity and "DEFAULTS" in parts:
        kept["sequence"] = await sequences.as_default(schema, f'"{field.sequence}"')
    await schema.change_field(table, field.name, postgres=field.postgres, edition=field.edition, **kept)


def _keys(source: Namespace) -> list[pb.ConstraintDefinition]:
    """Return a table's primary key and unique constraints, without their names."""
    return [
        pb.ConstraintDefinition(
            kind=one.kind,
            columns=one.columns,
            deferrable=one.deferrable,
            deferred=one.deferred,
            nulls_equal=one.nulls_equal,
        )
        for one in source.constraints
        if one.kind not in (CHECK, FOREIGN_KEY)
    ]
