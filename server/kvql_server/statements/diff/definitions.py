"""Compare the definitions of tables, views, sequences, enum types and schemas, for SHOW DIFF VERBOSE.

A definition is split into parts, such as columns, constraints and options. Each part that differs becomes a row that
has no key::

    CREATE  shop  NULL  index by_price  NULL       (price)
    ALTER   shop  NULL  column price    price int  price int NOT NULL

As in SHOW HISTORY, privileges, owners and temporary objects don't count as definitions.

Users see the definitions of the tables that they can read, and of the sequences, types and schemas that they own. With
LIKE, definitions aren't compared. Between two different tables, the names of constraints and indexes are ignored.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from kvql.language.dialects import Dialect
from kvql.language.full_names import PUBLIC as PUBLIC_SCHEMA
from kvql.language.full_names import is_temporary
from kvql.language.namespace_options import display_option
from kvql.values import literal
from kvql_server.catalog import records, schemas
from kvql_server.catalog.auth import Subject
from kvql_server.catalog.records import NAMESPACE, PUBLIC, SCHEMA, SEQUENCES, TYPE, Namespace, decode, decode_entry
from kvql_server.engines.base import Change
from kvql_server.request.context import Call
from kvql_server.request.key_rule import KEYS
from kvql_server.sql.ddl_printing.creation import sequence_options
from kvql_server.sql.ddl_printing.printing import Printer, with_tuning
from kvql_server.sql.ddl_printing.statements_for_copy import column_definition

PREFIXES: Final = (NAMESPACE, SCHEMA, SEQUENCES, TYPE)
"""The catalog keys that hold definitions."""


class Part(NamedTuple):
    path: str
    text: str


Parts: TypeAlias = dict[Hashable, Part]
"""The parts of a definition. Parts with the same key are compared with each other."""


class Named(NamedTuple):
    name: str
    record: Namespace


class Redefinition(NamedTuple):
    """An object before and after a change. It has no parts in a state in which it doesn't exist."""

    name: str
    identity: Hashable
    old: Parts
    new: Parts

    def rows(self) -> Iterator[tuple[Any, ...]]:
        for key, last in (self.old | self.new).items():
            old = self.old[key].text if key in self.old else None
            new = self.new[key].text if key in self.new else None
            if old != new:
                if old is None:
                    change = "CREATE"
                elif new is None:
                    change = "DROP"
                else:
                    change = "ALTER"
                yield change, self.name, None, last.path, old, new

    @property
    def is_bare_namespace(self) -> bool:
        """Whether this only creates a namespace without options, as the first write to a namespace does."""
        return not self.old and [part.path for part in self.new.values()] == ["namespace"]


def tables_in(changes: Sequence[Change]) -> dict[Hashable, tuple[Named | None, Named | None]]:
    """Return the old and the new record of each changed table, by an identity that a rename doesn't change."""
    before: dict[Hashable, Named] = {}
    after: dict[Hashable, Named] = {}
    for change in changes:
        name = change.key.removeprefix(NAMESPACE)
        if not change.key.startswith(NAMESPACE) or is_temporary(name):
            continue
        for entry, side in ((change.previous, before), (change.entry, after)):
            if entry is not None:
                record = decode_entry(entry, Namespace)
                side[record.identity(name)] = Named(name, record)
    return {identity: (before.get(identity), after.get(identity)) for identity in before | after}


async def redefinitions(
    call: Call, subject: Subject, changes: Sequence[Change], shown_name: Callable[[Named], Awaitable[str | None]]
) -> list[Redefinition]:
    """Return the changed definitions that the user may see, sorted by name.

    ``changes`` are those of the catalog. ``shown_name`` returns the name under which the rows of a table are listed, or
    None if the table is hidden.
    """
    found = []
    visible = set()
    for identity, sides in tables_in(changes).items():
        await call.work.turn()
        existing = [one for one in sides if one is not None]
        if (name := await shown_name(existing[-1])) is not None:
            visible.update([one.name for one in existing])
            old, new = [{} if one is None else of_table(*one, call.dialect) for one in sides]
            found.append(Redefinition(name, identity, old, new))
    for change in changes:
        await call.work.turn()
        name = change.key.partition("/")[2]
        if change.key.startswith((SCHEMA, SEQUENCES, TYPE)) and _may_see(subject, change, visible):
            old, new = [{} if one is None else _of_object(change.key, one) for one in (change.previous, change.entry)]
            found.append(Redefinition(name, change.key, old, new))
    # a dropped object comes before a new one that has taken its name
    return sorted([one for one in found if one.old != one.new], key=lambda one: (one.name, bool(one.new)))


def of_table(name: str, record: Namespace, dialect: Dialect, *, has_own_names: bool = True) -> Parts:
    """Return the parts of a table, view or namespace.

    Pass ``has_own_names=False`` to compare two different tables. Their own names then don't count, and neither do those
    of their constraints and indexes, which are usually derived from the name of the table.
    """
    printer = Printer(name, record, dialect)
    parts: Parts = {"name": Part(record.noun, name)} if has_own_names else {}
    if record.query is not None:
        parts["query"] = Part("query", printer.view({}))
    comments: dict[Hashable, Part] = {"table": Part("comment", record.comment)}
    for field in record.fields:
        # the number of a column survives a rename
        key: Hashable = "column", field.number if has_own_names and field.number else field.name
        parts[key] = Part(f"column {field.name}", f"{printer.name(field.name)} {column_definition(field, printer)}")
        comments[key] = Part(f"comment on column {field.name}", field.comment)
    for constraint in record.constraints:
        text = printer.constraint(constraint)
        key = "constraint", constraint.name if has_own_names else text
        parts[key] = Part(f"constraint {constraint.name}", text)
        comments[key] = Part(f"comment on constraint {constraint.name}", constraint.comment)
    for index in record.shown_indexes:
        text = f"UNIQUE {printer.index(index)}" if index.unique else printer.index(index)
        key = "index", index.name if has_own_names else text
        if not index.constraint:
            parts[key] = Part(f"index {index.name}", text)
        comments[key] = Part(f"comment on index {index.name}", index.comment)
    for option, value in sorted(record.options.items()):
        is_implied = option == KEYS and record.keyed  # the primary key sets it
        if option != PUBLIC and not is_implied:  # to be public is a privilege
            parts["option", option] = Part(f"option {option}", display_option(option, value))
    if record.unlogged or record.tuning:
        persistence = "UNLOGGED" if record.unlogged else ""
        parts["storage"] = Part("storage", f"{persistence}{with_tuning(record.tuning)}".strip())
    return parts | {("comment", key): part for key, part in comments.items() if part.text}


def _may_see(subject: Subject, change: Change, tables: set[str]) -> bool:
    """Return whether the user may see a sequence, an enum type or a schema. ``tables`` are the visible ones."""
    name = change.key.partition("/")[2]
    value = (change.entry or change.previous).value
    if is_temporary(name):
        return False
    if change.key.startswith(SEQUENCES):
        sequence = decode(value, records.Sequence)
        return subject.is_admin or sequence.table in tables or (sequence.owner, sequence.owner_id) in subject.names
    record = schemas.decode(value, schemas.SchemaRecord)
    if record.machine or change.key == SCHEMA + PUBLIC_SCHEMA:
        return False
    return subject.is_admin or record.belongs_to(subject)


def _of_object(key: str, entry: Any) -> Parts:
    """Return the parts of a sequence, an enum type or a schema."""
    if key.startswith(SEQUENCES):
        sequence = decode(entry.value, records.Sequence)
        owner = f"OWNED BY {sequence.table}.{sequence.column}" if sequence.table else ""
        main = Part("sequence", " ".join(filter(None, [f"AS {sequence.type}", sequence_options(sequence), owner])))
        comment = sequence.comment
    elif key.startswith(TYPE):
        enum = schemas.decode(entry.value, schemas.EnumRecord)
        main = Part("type", f"ENUM ({', '.join(map(literal, enum.labels))})")
        comment = enum.comment
    else:
        main = Part("schema", key.removeprefix(SCHEMA))
        comment = schemas.decode(entry.value, schemas.SchemaRecord).comment
    return {"name": main, "comment": Part("comment", comment)} if comment else {"name": main}
