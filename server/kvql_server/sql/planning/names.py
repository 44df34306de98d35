"""Find the source to which a name in a query belongs.

The rules are in ``docs/reference``, "Names in queries with several sources".
"""

from __future__ import annotations

import dataclasses
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from kvql import errors
from kvql.errors import Error
from kvql.language import names
from kvql.language.dialects import Dialect
from kvql.language.full_names import means, own_name, without_database
from kvql.language.names import CLOCKS, RESERVED, exact, listed, nearest, short, sql_name, sql_table
from kvql.protocol import phrases
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.records import Field
from kvql_server.catalog.view_names import Sight
from kvql_server.sql.expressions.code_fragments import HAS_ELSE, HAS_OPERAND, NEGATED, OF_ROW
from kvql_server.sql.expressions.comparands import note
from kvql_server.sql.expressions.library.operand_types import (
    AS_JSON_TYPE,
    FIELD_TYPE,
    NULL_TYPE,
    OperandType,
    exactly,
    united,
)
from kvql_server.sql.expressions.scope import COLUMNS, Found, Scope, can_have_fields, missing_source, retired
from kvql_server.sql.expressions.trees import Node, Reference, Slot, WholeRow
from kvql_server.sql.operators.base import Context
from kvql_server.sql.operators.sources import Given
from kvql_server.sql.operators.subqueries import Replanner
from kvql_server.sql.operators.tables import Table

Named = tuple[str, Node]
"""A column of a result, with its name."""


class NeedsRows(Exception, ABC):
    """Ends the planning, which needs to know something about the rows. It is kept under ``place`` for the next one."""

    place: Hashable

    @abstractmethod
    async def read(self) -> object: ...


class TypesNeeded(NeedsRows):
    """The planning cannot go on without the types of the fields in ``parent``."""

    place = None

    def __init__(self, context: Context, table: Table, parent: tuple[str, ...] | None) -> None:
        self._transaction, self._call, self._table, self._parent = context.transaction, context.call, table, parent

    async def read(self) -> None:
        from kvql_server.sql.type_inference.document_field_types import members_of

        table, parent = self._table, self._parent
        table.seen[parent] = await members_of(
            self._transaction, self._call, table.namespace, table.record, parent, with_history=not table.is_current
        )


class Member(ABC):
    """A source after FROM, as the expressions of its query see it. ``name`` is its alias, or its own name."""

    has_documents = False
    """Whether any name can be one of its fields."""
    origins: Sequence[tuple[Table, Slot]] = ()
    """The namespaces whose present pairs its rows are, each with the slot of their keys. FOR UPDATE locks these."""
    presence: Slot | None = None
    """A slot that is NULL only where an outer join has found no row."""
    renamed: Mapping[str, Field] = {}
    """In a view: the columns that have got other names, by the names that the view has for them."""

    def __init__(self, context: Context, name: str, slots: Sequence[Slot], columns: Sequence[str]) -> None:
        self.nodes, self.name, self.slots = context.nodes, name, slots
        self.columns = columns
        """The names of the columns that ``*`` stands for."""

    @abstractmethod
    def declares(self, part: str) -> bool: ...

    def lists(self, part: str) -> bool:
        return exact(part).lower() in map(str.lower, self.columns)

    def may_have(self, part: str) -> bool:
        return self.has_documents or self.declares(part)

    @abstractmethod
    def column(self, parts: Sequence[str], written: Sequence[str]) -> Node:
        """Return a column or field of this source. ``written`` is the whole name, with that of the source."""

    def type_of(self, part: str) -> OperandType:
        """Return the type of a column that the source declares."""
        reference = self.column([part], [part]).reference
        assert reference is not None
        return reference.slot.type if reference.columns is None else reference.found.type

    def star(self, *, is_alone: bool = False) -> list[Named]:
        before = [] if is_alone else [self.name]
        return [(name, self.column([names.part(name)], [*before, names.part(name)])) for name in self.columns]

    def whole(self, imported: Callable[[Node], Node], *, is_json: bool) -> Node:
        """Return the row as a JSON object, for the query whose ``imported`` reads the columns. If columns share a name,
        the last keeps it. The others get a number, unless the row ``is_json``, as for ``to_jsonb``."""
        nodes = self.nodes
        present = {old: field.name for old, field in self.renamed.items()}
        columns = [(present.get(name, name), imported(node)) for name, node in self.star()]
        row = self._object(columns if is_json else _numbered(columns))
        exists = None
        if self.presence is not None:
            exists = nodes.operator(pb.OP_IS_NULL, [imported(nodes.of_slot(self.presence))], flags=NEGATED)
            row = nodes.operator(pb.OP_CASE, [exists, row], arity=1)
        if not self.has_documents:
            nodes.rows[row.identity] = WholeRow([node for _, node in columns], exists)
        return row

    def _object(self, columns: Sequence[Named]) -> Node:
        nodes = self.nodes

        def built(members: Sequence[Named]) -> Node:
            operands = [one for name, node in members for one in (nodes.constant(name), node)]
            return nodes.operator(pb.OP_JSON_OBJECT, operands, flags=OF_ROW, arity=len(members))

        if not self.has_documents:
            return built(columns)
        # a document that is an object gives its fields in the place of ``value``
        value, others = dict(columns)["value"], built([one for one in columns if one[0] != "value"])
        kind = nodes.operator(pb.OP_CALL, [value], "jsonb_typeof")
        branch = [kind, nodes.constant("object"), nodes.operator(pb.OP_CONCAT, [others, value]), built(columns)]
        return nodes.operator(pb.OP_CASE, branch, flags=HAS_OPERAND | HAS_ELSE, arity=1)

    @abstractmethod
    def has(self, part: str) -> bool:
        """Return whether a name is a column, or a field of some document."""


def _is_other_table(member: Member) -> bool:
    """Return whether a source is a table under the alias of another name."""
    return isinstance(member, Pairs) and bool(member.table.alias) and member.table.name != member.name


def _numbered(columns: Sequence[Named]) -> list[Named]:
    left = Counter([name for name, _ in columns])
    out = []
    for position, (name, node) in enumerate(columns, 1):
        left[name] -= 1
        out.append((f"{name}:{position}" if left[name] else name, node))
    return out


class Pairs(Member):
    """A namespace, perhaps in the ``sight`` of a view. With ``nullable``, an outer join can leave its pair out."""

    def __init__(self, context: Context, name: str, table: Table, sight: Sight | None, *, nullable: bool) -> None:
        self.table = table
        fields = table.record.fields if sight is None else sight.fields(table.record.fields)
        if sight is not None and sight.earlier:
            self.renamed = {old.name: new for old, new in zip(fields, table.record.fields, strict=False) if old != new}
        self.keys, self.entries = context.slot(exactly(Type.TEXT), name="key"), context.slot()
        super().__init__(context, name, [self.keys, self.entries], [one.name for one in fields] or ["key", "value"])
        self.scope = Scope("", fields, history=table.is_history, nullable=nullable, members=table.of_members)
        self.scope.has_large_hashes = table.has_large_hashes
        context.builder.scope.sources += (name,)
        self.keys.is_key = True
        if table.record.keyed:
            from kvql_server.request.key_rule import padded, padded_column

            if padded_column(table.record) is not None:
                context.builder.padded_keys[self.keys.code] = partial(padded, table.record)
        context.builder.scope.has_collections |= table.record.has_collections and not table.of_members
        if table.of_members:
            self.columns = names.OF_MEMBERS
        if sight is None:  # the names in a view keep the meaning that they had
            self.scope.restrict(table.record, context.dialect)
        self.has_documents, self._context = not fields, context
        self.presence = self.keys if nullable else None
        self.origins = [(table, self.keys)] if table.is_current and table.lent is None else ()
        self.is_typed = (context.describes or context.dialect.types_documents) and not table.of_members
        """Whether the fields of documents have the types that were seen."""
        self.is_star_typed = False
        """The same for the ``value`` of ``*``, which most queries do not use."""
        self.assigned: dict[tuple[str, ...], OperandType] = {}
        """While RETURNING is described: the types that the write gives to fields."""
        context.builder.scope.history |= table.is_history  # hints can then suggest its columns

    def declares(self, part: str) -> bool:
        own = names.OF_MEMBERS if self.table.of_members else RESERVED
        return part.lower() in own or self.scope.declares(exact(part))

    def has_retired(self, parts: Sequence[str]) -> bool:
        """Return whether a name was that of a column, and does not mean the pair's key or value instead."""
        return parts[0].lower() in self.scope.retired and (len(parts) == 1 or parts[0].lower() == names.VALUE)

    def column(self, parts: Sequence[str], written: Sequence[str]) -> Node:
        # after the name of its source, ``old`` is a field like any other
        is_field = len(written) > len(parts) and parts[0].lower() in self.scope.strangers
        try:
            found = (replace(self.scope, strangers=frozenset()) if is_field else self.scope).find(parts)
        except Error as e:
            if e.sqlstate == errors.UNKNOWN_COLUMN and len(written) > len(parts):
                from kvql_server.model import common_errors

                common_errors.as_missing_column(e, written)
            raise
        is_in_column = len(found.path) > 1 and not self.has_documents and found.path[0] == written[0]
        if is_in_column and self._context.dialect.prefers_sources and not can_have_fields(self.type_of(written[0])):
            raise missing_source(written[0])
        if found.clock and len(written) > len(parts):  # after the name of a namespace, it is always a field
            found = self.scope.find(["key", "value", *parts])
        if self.renamed and found.path and (field := self.renamed.get(found.path[0])) is not None:
            found = found._replace(path=(field.name, *found.path[1:]), declared=found.declared and field)
        if self.is_typed and self.has_documents and found.column == "value" and not found.clock:
            found = found._replace(seen=self.seen(found.path))
        elif found.path in self.table.file_types:
            found = found._replace(seen=self.table.file_types[found.path])
        elif not found.path and (column := self.table.file_types.get((found.column,))) and found.column == "value":
            found = found._replace(seen=found.type.computed_from([column]))  # the file's column is the whole value
        is_key = found.column == "key"
        found = found._replace(entry=self.entries.code, key=self.keys.code, nullable=found.nullable and not is_key)
        return self.nodes.named(Reference(self.keys if is_key else self.entries, found, self.scope.columns, written))

    def star(self, *, is_alone: bool = False) -> list[Named]:
        is_typed, self.is_typed = self.is_typed, self.is_typed and self.is_star_typed
        columns = super().star(is_alone=is_alone)
        self.is_typed = is_typed
        return columns

    def seen(self, path: tuple[str, ...]) -> OperandType | None:
        """Return the type of a field of the documents, or None if none has it."""
        parent, name = (path[:-1], path[-1]) if path else (None, "value")
        if parent not in self.table.seen:
            raise TypesNeeded(self._context, self.table, parent)
        seen: OperandType | None = self.table.seen[parent].of(name)
        self.table.relied[parent, name] = seen
        if any(path[:end] in self.assigned for end in range(len(path))):
            return AS_JSON_TYPE
        return united([seen or NULL_TYPE, self.assigned[path]]) if path in self.assigned else seen

    def has(self, part: str) -> bool:
        if self.table.of_members:  # their fields are not recorded
            return self.lists(part)
        return self.lists(part) or (self.has_documents and self.seen((exact(part),)) is not None)

    @property
    def key(self) -> Node:
        found = Found("key", self.entries.code, False, key=self.keys.code)
        return self.nodes.named(Reference(self.keys, found, self.scope.columns, ["key"]))

    def is_decided_by(self, identities: Collection[int]) -> bool:
        """Return whether rows that are equal in these expressions have the same pair."""
        primary = self.primary_key()
        unique = [[self.key], primary] if primary and self.table.is_current else [[self.key]]
        return not self.table.repeats_keys and any(all(one.identity in identities for one in each) for each in unique)

    def primary_key(self) -> list[Node]:
        """Return the columns of the primary key, if the query sees them all."""
        declared = self.table.record.primary_key
        earlier = {field.name: old for old, field in self.renamed.items()}
        columns = [earlier.get(name, name) for name in declared.columns] if declared else []
        is_seen = all(map(self.declares, columns))
        return [self.column([names.part(name)], [name]) for name in columns] if is_seen else []


class Rows(Member):
    """A subquery, VALUES, a name of WITH, or a function."""

    def __init__(self, context: Context, name: str, slots: Sequence[Slot], columns: Sequence[str]) -> None:
        super().__init__(context, name, slots, columns)
        self.item: Slot | None = None
        """The column whose fields are those of the source: the item of a function, or the ``value`` of a query."""
        self.namespaces: Sequence[Pairs] = ()
        """With ``has_documents``: the sources from which these may come."""
        self.synonym = ""
        """The other name for the item of a function: its alias, or the name that PostgreSQL gives it."""
        self.is_scalar = False
        """Whether the source is a function with one column, so that its name means this column and not a row."""
        self._exact: dict[str, list[Slot]] = {}
        self._folded: dict[str, list[Slot]] = {}
        for column, slot in zip(columns, slots, strict=True):
            self._exact.setdefault(column, []).append(slot)
            self._folded.setdefault(column.lower(), []).append(slot)

    def has(self, part: str) -> bool:
        return self.declares(part) or any(one.has_documents and one.has(part) for one in self.namespaces)

    def _slots(self, part: str) -> list[Slot]:
        return self._exact.get(exact(part)) or self._folded.get(part.lower(), [])

    def declares(self, part: str) -> bool:
        return bool(self._slots(part))

    def may_have(self, part: str) -> bool:
        return self.declares(part) or (self.item is not None and Type.JSON in self.item.type.stored)

    def column(self, parts: Sequence[str], written: Sequence[str]) -> Node:
        shown = short(".".join(written))
        if names.is_metadata(parts) and len(parts) == 2 and self.declares("key"):
            parts = [".".join(parts)]
            if not self.declares(parts[0]):
                hint = f"add the column to the subquery's select list: {parts[0]} AS {parts[0][4:]}"
                from kvql_server.model import common_errors

                raise common_errors.missing_column(written, hint)
        slots, path = self._slots(parts[0]), tuple(map(exact, parts[1:]))
        if not slots and self.item is not None and parts[0].lower() == self.synonym:
            slots = [self.item]
        elif not slots and self.item is not None and Type.JSON in self.item.type.stored:
            slots, path = [self.item], tuple(map(exact, parts))
        if len(set(slots)) > 1:
            hint = "give the columns of the subquery different names"
            raise errors.error(errors.AMBIGUOUS_COLUMN, f'column reference "{shown}" is ambiguous', hint=hint)
        if not slots:
            raise unknown(written, self.columns)
        if len(path) == 1 and (sql := slots[0].type.sql) is not None and path[0] in sql.field_names:
            # unlike a path, this operator gives the field of a record its type
            return self.nodes.operator(pb.OP_FIELD, [self.nodes.of_slot(slots[0], parts=written[:-1])], path[0])
        seen = self._type_in_file(path) if slots[0] is self.item else None
        return self.nodes.of_slot(slots[0], parts=written, path=path, seen=seen)

    def _type_in_file(self, path: tuple[str, ...]) -> OperandType | None:
        """Return the type of a field if the documents can only be the rows of the shell's target file."""
        types = {one.table.file_types.get(path) for one in self.namespaces if one.has_documents}
        return types.pop() if len(types) == 1 else None

    def star(self, *, is_alone: bool = False) -> list[Named]:
        return [
            (name, self.nodes.of_slot(slot, parts=[name])) for name, slot in zip(self.columns, self.slots, strict=False)
        ]


class Shared(Member):
    """The name in ``JOIN … USING (id) AS j``. It has the columns of USING."""

    def __init__(self, context: Context, name: str, merged: Sequence[Named]) -> None:
        super().__init__(context, name, (), [own for own, _ in merged])
        self._merged = merged

    def declares(self, part: str) -> bool:
        return self.lists(part)

    def has(self, part: str) -> bool:
        return self.lists(part)

    def type_of(self, part: str) -> OperandType:
        return FIELD_TYPE if self.column([part], [part]).reference is None else super().type_of(part)

    def column(self, parts: Sequence[str], written: Sequence[str]) -> Node:
        found = [node for name, node in self._merged if name == exact(parts[0])]
        found = found or [node for name, node in self._merged if name.lower() == parts[0].lower()]
        if not found or len(parts) > 1:
            raise unknown(written, self.columns)
        return found[0]


def unknown(parts: Sequence[str], known: Sequence[str]) -> Error:
    dotted = ".".join(map(exact, parts))
    near = names.quoted(dotted) if len(parts) > 1 and dotted in known else nearest(exact(parts[-1]), known)
    written = names.quoted(near) if near and "." not in near else near  # key.ttl must not be quoted
    hint = phrases.DID_YOU_MEAN.format(written) if near else f"the columns are {listed(known)}" if known else None
    from kvql_server.model import common_errors

    return common_errors.missing_column(parts, hint).about(suggestion=near)


class Rivalry(NamedTuple):
    """A name without its source that means a column of USING, although a source outside that join has it, too."""

    name: str
    meant: Node
    other: Node


class Nest:
    """A query that runs inside another one, and the values of the outer rows that it reads."""

    def __init__(self, context: Context, parent: Nest | None) -> None:
        self.parent = parent
        self.imports: list[Node] = []
        """The outer values, as the parent reads them. ``outer`` has a slot for each."""
        self.outer = Given(context, [], "outer rows")
        self.number: Slot | None = context.slot(exactly(Type.INTEGER))
        """The slot that tells the outer rows apart. None if the query takes only one at a time."""
        self.has_unread_list = False
        """Whether the SELECT list does not count, not even for its effects, as after EXISTS."""
        self.use: int | None = None
        """After EXISTS or IN: the operator that reads the rows."""
        self.variants: Replanner | None = None
        self.rivalries: list[Rivalry] = []
        self._context = context
        self._slots: dict[int, Slot] = {}

    @property
    def slots(self) -> list[Slot]:
        """The slots that ``outer`` has."""
        return [*self.outer.added, *([self.number] if self.number and self.imports else [])]

    def imported(self, owner: Nest, node: Node) -> Node:
        """Return how this query reads a column of ``owner``, which is this query or one around it."""
        if owner is self or self.parent is None or not node.slots:
            return node
        outer = self.parent.imported(owner, node)
        slot = self._slots.get(outer.identity)
        if slot is None:
            slot = self._slots[outer.identity] = self._context.slot_for(outer)
            slot.origin = outer.reference
            self.imports.append(outer)
            self.outer.added.append(slot)
            self.outer.detail = self._context.text(self.imports)
        return self._context.nodes.of_slot(slot, parts=node.reference.parts if node.reference else ())


@dataclass(slots=True)
class Names:
    """The sources that an expression can use. ``outer`` has those of the query around it."""

    nest: Nest
    outer: Names | None = None
    members: Sequence[Member] = ()
    merged: Sequence[Named] = ()
    """The columns of USING, which belong to both sides of a join."""
    columns: Sequence[Named] = ()
    """The columns that ``*`` stands for."""
    unavailable: Sequence[str] = ()
    """The names of the sources of the same FROM clause that the expression must not use."""
    states: Mapping[str, Member] = dataclasses.field(default_factory=dict)
    """In a write: the versions of the changed row, such as ``old``. Their columns always need this name before them."""
    written: Member | None = None
    """In SET, ON CONFLICT and RETURNING: the changed row. A field wins over its name in more cases than in a query,
    because the statement may be about to create that field."""
    hint: str = ""
    """For a clause without sources: what to write instead of a column."""

    @property
    def has_sources(self) -> bool:
        return bool(self.members) or (self.outer is not None and self.outer.has_sources)

    @property
    def _dialect(self) -> Dialect:
        return self.nest.outer.context.dialect

    @property
    def is_conflict(self) -> bool:
        """Whether these are the names of ON CONFLICT."""
        return "excluded" in self.states

    def _levels(self) -> list[Names]:
        return [self, *(self.outer._levels() if self.outer is not None else ())]

    def find(self, parts: Sequence[str], *, has_rows: bool = True) -> Node:
        """Return the column or field that a name refers to. Raise 42703 if it does not exist, and 42702 if several
        sources can have it. ``has_rows`` is false where an expression refers to groups."""
        parts = self.with_source(parts) if len(parts) > 2 else parts
        levels, first = self._levels(), parts[0]
        if (node := self._as_in_postgres(parts)) is not None:
            return node
        if (
            len(parts) == 1
            and first.lower() in CLOCKS
            and not any(m.declares(first) for one in levels for m in one.members)
        ):
            own = [one for one in self.members if isinstance(one, Pairs) and one.has_documents and has_rows]
            if own:
                return own[0].column(parts, parts)
            clock = Found(first.lower(), "", False, clock=first.lower())
            return self.nest.outer.context.nodes.named(Reference(Slot(""), clock, COLUMNS, parts))
        for depth, level in enumerate(levels):
            if (node := level._by_source(parts)) is not None:
                return self.nest.imported(level.nest, node)
            if level.is_conflict and level.member(first) is None:
                # with two rows in sight, a plain name in a subquery rather means a field of its own item
                inner = [one for one in levels[:depth] if any(member.may_have(first) for member in one.members)]
                if (node := self._of_item(parts, inner)) is not None:
                    return node
            if len(parts) == 1 and level._means_row(first):
                return level._whole(first, self.nest)
            if len(parts) > 1 and (outside := self._beyond_column(parts, level)) is not None:
                return outside
            if (node := level._declared(parts)) is not None:
                return self.nest.imported(level.nest, node)
            if any(member.has_documents for member in level.members):
                # the name of an outer source counts, but not its columns
                for outer in level._levels()[1:]:
                    if first.lower() in outer.states and not outer.is_conflict and level.has(first):
                        continue  # documents, such as those of an audit trail, have their own ``old`` or ``new``
                    if (node := outer._by_source(parts)) is not None:
                        return self.nest.imported(outer.nest, node)
                    if len(parts) == 1 and outer._means_row(first):
                        return outer._whole(first, self.nest)
                self._check_source(parts)
                self._note_others(parts, level)
                return self.nest.imported(level.nest, level._of_documents(parts))
        self._check_source(parts)
        if any(isinstance(one, Pairs) and one.has_retired(parts) for level in levels for one in level.members):
            raise retired(first)
        if len(parts) == 1 and (row := self.row(first)) is not None:
            return row
        if (node := self._of_item(parts, levels)) is not None:
            return node
        if self.hint:
            from kvql_server.model import common_errors

            raise common_errors.missing_column(parts, self.hint)
        for member in self.members:
            if isinstance(member, Pairs) and first.lower() in member.scope.strangers:
                return member.column(parts, parts)  # it has the error for a state that belongs to another clause
        if len(parts) > 1 and self._dialect.types_documents:
            raise missing_source(exact(first))
        if len(self.members) == 1 and isinstance(self.members[0], Pairs):
            raise self.members[0].scope.unknown(exact(first))
        raise unknown(parts, [name for member in self.members for name in member.columns])

    def _of_item(self, parts: Sequence[str], levels: Sequence[Names]) -> Node | None:
        """Return a field of the item of a function, if one of these queries has exactly one such source."""
        for level in levels:
            items = [one for one in level.members if isinstance(one, Rows) and one.item is not None]
            if len(items) == 1 and not any(isinstance(one, Pairs) for one in self.members):
                return self.nest.imported(level.nest, items[0].column(parts, parts))
        return None

    def _as_in_postgres(self, parts: Sequence[str]) -> Node | None:
        """Return the meaning that PostgreSQL gives a name, if it has one and the dialect prefers it."""
        if len(parts) > 1:
            return self._of_exact_source(parts) if self._dialect.prefers_sources else None
        if not self._dialect.prefers_exact_case:
            return None
        name, levels = exact(parts[0]), self._levels()
        for level in levels:
            if any(member.has_documents for member in level.members):
                return None  # any name can be a field
            if (node := level._exact_column(parts)) is not None:
                return self.nest.imported(level.nest, node)
        for level in levels:
            for member in [one for one in level.members if own_name(one.name) == name]:
                if isinstance(member, Rows) and member.is_scalar:
                    return self.nest.imported(level.nest, member.nodes.of_slot(member.slots[0], parts=parts))
                return level._whole(parts[0], self.nest)
        return None

    def _of_exact_source(self, parts: Sequence[str]) -> Node | None:
        name = exact(parts[0])
        for level in self._levels():
            if any(name in (one.name, own_name(one.name)) for one in level.members):
                member = level.member(parts[0])
                assert member is not None
                if name in RESERVED and (member.has_documents or not member.declares(parts[1])):
                    if names.is_metadata(parts[:2]) or self._has_members(name, member):
                        return None
                    raise unknown(parts, member.columns)
                return self.nest.imported(level.nest, member.column(parts[1:], parts))
        return None

    def _has_members(self, word: str, source: Member) -> bool:
        """Return whether ``key`` or ``value`` can mean a document or JSON, although ``source`` has this name. A table
        wins over every column."""
        members = [one for level in self._levels() for one in level.members]
        if any(one.has_documents for one in members):
            return True
        is_table = isinstance(source, Pairs)
        return not is_table and any(one.lists(word) and can_have_fields(one.type_of(word)) for one in members)

    def _exact_column(self, parts: Sequence[str]) -> Node | None:
        name = exact(parts[0])
        for own, node in reversed(self.merged):
            if own == name:
                return self._of_using(own, node)
        owners = [member for member in self.members if name in member.columns]
        if len(owners) > 1:
            raise _ambiguous(parts, owners)
        return owners[0].column(parts, parts) if owners else None

    def _of_using(self, name: str, node: Node) -> Node:
        """Return a column of USING. Raise 42702 if another column has its name, as PostgreSQL does."""
        name_key = self._dialect.name_key
        for own, other in self.columns:
            if name_key(own) == name_key(name) and other.identity != node.identity:
                self.nest.rivalries.append(Rivalry(name, node, other))
                if self.nest.outer.context.builder.may_refuse:
                    shown = short(sql_name(name))
                    raise errors.error(
                        errors.AMBIGUOUS_COLUMN,
                        f'column reference "{short(name)}" is ambiguous',
                        hint=f"it is a USING column, but another table has one too; qualify {shown} with a table name",
                    )
        return node

    def _beyond_column(self, parts: Sequence[str], level: Names) -> Node | None:
        """Return the column of an outer source, if ``a.b`` begins with its name and with that of a column of
        ``level``. Return None if it means a member of that column, which only JSON can have."""
        first = parts[0]
        owners = [one for one in level.members if one.declares(first)]
        if not owners or first.lower() in RESERVED:
            return None
        types = [one.type_of(first) for one in owners]
        has_members = any(map(can_have_fields, types))
        for outer in level._levels()[1:]:
            if (member := outer.member(first)) is None:
                continue
            if not has_members:
                return self.nest.imported(outer.nest, member.column(parts[1:], parts))
            if member.may_have(parts[1]):
                message = f"{short('.'.join(parts))} refers to a field of column {first}, not to a column of the table"
                note(
                    self.nest.outer.context.builder,
                    message,
                    f"give the table an alias: {sql_name(exact(first))} AS other",
                )
            return None
        if self._dialect.prefers_sources and all(one.declared and not can_have_fields(one) for one in types):
            self._check_source(parts)
            raise missing_source(exact(first))
        return None

    def with_source(self, parts: Sequence[str]) -> Sequence[str]:
        """Join the first two parts of a name, if they are the schema and the name of a source."""
        parts = without_database(parts, self._has_member)
        if len(parts) < 2:
            return parts
        written = ".".join(map(exact, parts[:2]))
        found = [one.name for level in self._levels() for one in level.members if means(written, one.name)]
        return [found[0], *parts[2:]] if found else parts

    def check_public(self, part: str) -> None:
        """Raise 0A000 if a source of a subquery hides the outer table in ``public.table.column``. The text of a view
        does not keep that schema, so it must not decide the meaning."""
        name = exact(part)
        levels = [[one for one in level.members if own_name(one.name) == name] for level in self._levels()]
        inner, *outer_levels = [members for members in levels if members] or [[]]
        outer = [one for members in outer_levels for one in members if one.name == name and not _is_other_table(one)]
        inner_tables = {one.table.namespace for one in inner if isinstance(one, Pairs)}
        outer_tables = {one.table.namespace for one in outer if isinstance(one, Pairs)}
        # in a view, a renamed table still has its old name
        if not outer or inner_tables & {name, *outer_tables}:
            return
        if not outer_tables and any(isinstance(one, Rows) and one.name == name for one in inner):
            return  # both can be the same view
        message = f"public.{short(name)} is not supported in a subquery that has another FROM item named {short(name)}"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="give one of the two tables an alias")

    def _has_member(self, name: str) -> bool:
        return any(one.name == name for level in self._levels() for one in level.members)

    def is_source(self, name: str) -> bool:
        return any(
            own_name(one.name).lower() == exact(name).lower() for level in self._levels() for one in level.members
        )

    def row(self, name: str, *, is_star: bool = False, is_json: bool = False) -> Node | None:
        """Return the row of the source with this name, unless a column has it too. ``is_star`` is for ``name.*``, and
        ``is_json`` that of ``Member.whole``."""
        levels = self._levels()
        for at, level in enumerate(levels, 1):
            if (member := level.member(name)) is not None:
                if not is_star and isinstance(member, Rows) and member.item is not None and not member.has_documents:
                    return None  # the name can mean the item of a function
                if not is_star and member is self.written and member.has_documents:
                    return None
                searched = levels if self._dialect.prefers_exact_case and not member.has_documents else levels[:at]
                if not is_star and any(one.has(name) for one in searched):
                    return None
                return level._whole(name, self.nest, is_json=is_json)
        return None

    def _whole(self, name: str, reader: Nest, *, is_json: bool = False) -> Node:
        member = self.member(name)
        assert member is not None
        if isinstance(member, Rows) and member.is_scalar and self._dialect.has_records:
            return reader.imported(self.nest, member.nodes.of_slot(member.slots[0], parts=[name]))
        return member.whole(partial(reader.imported, self.nest), is_json=is_json)

    def has(self, name: str) -> bool:
        """Return whether a source of this query has a column, or some of its documents have a field."""
        return any(one.has(name) for one in self.members)

    def has_exactly(self, name: str) -> bool:
        """Do the same as ``has``, but ignore columns in another case."""
        return any(one.has(name) if one.has_documents else exact(name) in one.columns for one in self.members)

    def means_column(self, name: str) -> bool:
        """Return whether the name in ``name.*`` is that of a column, whose fields are meant, and not of a source."""
        owners = [one for one in self.members if one.declares(name)]
        if not owners or self.member(name) is not None or name.lower() == names.KEY:
            return False
        if not self.is_source(name):
            return True
        return not self._dialect.prefers_sources and any(Type.JSON in one.type_of(name).stored for one in owners)

    def member(self, name: str) -> Member | None:
        if self.states and name.lower() in self.states:
            return self.states[name.lower()]
        found = [one for one in self.members if one.name == exact(name)]
        if not found:
            found = [one for one in self.members if own_name(one.name) == exact(name)]
            if len(found) > 1:
                message = f'table reference "{name}" is ambiguous'
                raise errors.error(
                    errors.AMBIGUOUS_COLUMN, message, hint="qualify the table name with its schema"
                ).about(specific_sqlstate="42P09")
        # with one source of documents, a name in another case is its field
        if not found and (self.outer is not None or sum([one.has_documents for one in self.members]) != 1):
            found = [one for one in self.members if own_name(one.name).lower() == name.lower()]
        return found[0] if found else None

    def nearest_member(self, name: str) -> Member | None:
        """Do the same as ``member``, but also search the queries around this one."""
        return next(filter(None, [level.member(name) for level in self._levels()]), None)

    def _by_source(self, parts: Sequence[str]) -> Node | None:
        """Return the column if the name begins with that of a source."""
        member = None if parts[0].lower() in RESERVED else self.member(parts[0])
        if member is None:
            return None
        if len(parts) > 1:
            return None if self._is_json_column(member, parts[0]) else member.column(parts[1:], parts)
        is_item = isinstance(member, Rows) and member.columns[0] == member.name and member.item is not None
        return self._declared(parts) if is_item else None

    def _is_json_column(self, member: Member, name: str) -> bool:
        """Return whether the changed table has a JSON column of this name, and its own name is in another case."""
        if member is not self.written or name.lower() in self.states or exact(name) == own_name(member.name):
            return False
        return member.declares(name) and can_have_fields(member.type_of(name))

    def _means_row(self, name: str) -> bool:
        """Return whether a name is that of a subquery, and no column or field of this query can have it."""
        member = None if name.lower() in RESERVED else self.member(name)
        return isinstance(member, Rows) and not any(one.declares(name) or one.has_documents for one in self.members)

    def _note_others(self, parts: Sequence[str], level: Names) -> None:
        """Prepare a hint for the case that no document of ``level`` has this field."""
        own = {one.name for one in level.members if one.has_documents}
        others = [
            f"{sql_table(member.name)}.{short(names.sql_path(parts))}"
            for one in self._levels()
            for member in one.members
            if member.name and member.name not in own and member.may_have(parts[0])
        ]
        if others:
            self.nest.outer.context.builder.scope.elsewhere[exact(parts[0])] = " or ".join(others[:3])

    def _declared(self, parts: Sequence[str]) -> Node | None:
        first = parts[0]
        for name, node in reversed(self.merged):
            if len(parts) == 1 and first.lower() == name.lower() and (name == first or not self._may_differ(first)):
                return self._of_using(name, node)
        owners = [member for member in self.members if member.declares(first)]
        owners = [one for one in owners if not (isinstance(one, Pairs) and one.has_retired(parts))]
        if len(parts) == 1 and first.lower() in RESERVED and self._is_column(first):
            owners = [one for one in owners if one.lists(first)]
        if not owners and len(parts) == 1:
            owners = [one for one in self.members if isinstance(one, Rows) and one.synonym == first.lower()]
        if len(owners) > 1:
            raise _ambiguous(parts, owners)
        return owners[0].column(parts, parts) if owners else None

    def _is_column(self, word: str) -> bool:
        """Return whether ``key`` or ``value`` names a column of ``*``, and so not the pair of a table without one."""
        found = [one for level in self._levels() for one in level.members if one.lists(word)]
        return any(
            self._dialect.columns_hide_pair
            or (not one.has_documents and (isinstance(one, Pairs) or one in self.members))
            for one in found
        )

    def _may_differ(self, name: str) -> bool:
        """Return whether the name in another case is another field."""
        return name.lower() not in RESERVED and any(member.has_documents for member in self.members)

    def _of_documents(self, parts: Sequence[str]) -> Node:
        owners = [member for member in self.members if member.has_documents]
        if len(owners) > 1:
            raise _ambiguous(parts, owners)
        return owners[0].column(parts, parts)

    def _check_source(self, parts: Sequence[str]) -> None:
        """Raise 42P01 if the name begins with a source that cannot be used here, or not by this name."""
        if len(parts) < 2:
            return
        first = exact(parts[0])
        for level in self._levels():
            if first in level.unavailable:
                hint = (
                    "a JOIN condition can refer only to the tables being joined, "
                    "and a subquery in FROM requires LATERAL to refer to other tables"
                )
                raise errors.error(errors.UNKNOWN_TABLE, f"invalid reference to namespace {first}", hint=hint)
            if level.is_conflict and any(one.has_documents for one in self.members):
                continue  # there, an alias frees the name of the namespace for a field
            for member in level.members:
                if isinstance(member, Pairs) and member.table.name == first:
                    raise Scope(renamed={first: member.name}).hidden([first, *parts[1:]])

    def star(self, qualifier: str) -> Sequence[Named]:
        """Return the columns that ``*`` stands for, or ``orders.*`` if ``qualifier`` is ``orders``."""
        if not qualifier:
            if not self.members:
                raise errors.error(
                    errors.SYNTAX,
                    "SELECT * requires a FROM clause",
                    hint="name a table or namespace, as in SELECT * FROM ns",
                )
            return self.columns
        for level in self._levels():
            if (member := level.member(qualifier)) is not None:
                return [(name, self.nest.imported(level.nest, node)) for name, node in member.star()]
        renamed = {one.table.name: one.name for one in self.members if isinstance(one, Pairs)}
        raise Scope(renamed=renamed).unread(qualifier, [member.name for member in self.members])


def _ambiguous(parts: Sequence[str], owners: Sequence[Member]) -> Error:
    shown = short(".".join(parts))
    path = short(names.sql_path(parts))
    hint = "use " + " or ".join([f"{sql_table(one.name)}.{path}" for one in owners if one.name])
    if any(member.name == shown for member in owners):
        hint = f"for the whole document, use {sql_table(shown)}.value"
    return errors.error(errors.AMBIGUOUS_COLUMN, f'column reference "{shown}" is ambiguous', hint=hint)
