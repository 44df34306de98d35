"""Find the columns that ``*``, ``orders.*`` and ``value.*`` stand for, without those after EXCLUDE.

The fields of JSON values are known only from the rows. So the planning ends with ``FieldsNeeded``, which has a plan for
these values. ``statements.read.planned`` runs it, and plans the statement again.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from itertools import chain
from typing import Final, NamedTuple

import msgspec

from kvql import errors
from kvql.language.names import RESERVED, VALUE, exact, part
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.scope import without
from kvql_server.sql.expressions.trees import Node, Reference, Slot
from kvql_server.sql.operators.base import Context, Operator
from kvql_server.sql.planning.names import Member, Named, Names, NeedsRows, Pairs

FIELDS_MAX: Final = 4096
_objects: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode_lines


class Fields(NamedTuple):
    """The names in some JSON objects, in the order of their first appearance."""

    names: Sequence[str]
    has_others: bool = False
    """Whether some values are neither objects nor NULL."""


class FieldsNeeded(NeedsRows):
    """The planning cannot go on without the fields of the values that ``last`` returns in ``slot``."""

    def __init__(self, place: Hashable, last: Operator, slot: Slot) -> None:
        self.place, self.last, self.slot = place, last, slot

    async def read(self) -> Fields:
        last, slot, names, has_others = self.last, self.slot, dict[str, None](), False
        last.need(frozenset([slot]))
        last.context.prepare()
        async for whole in last.batches():
            async for batch in whole.pieces([slot], last.work):
                texts = [one.text for one in batch[slot] if type(one) is Json and one.text[0] == "{"]
                has_others = has_others or len(texts) + batch[slot].count(None) < batch.size
                names |= dict.fromkeys(chain.from_iterable(_objects("\n".join(texts))))
                if len(names) > FIELDS_MAX:
                    message = f"the values have more than {FIELDS_MAX:,} different fields"
                    raise errors.error(
                        errors.TOO_COMPLEX, message, hint="list the fields explicitly, or filter the rows with WHERE"
                    )
        return Fields(list(names), has_others)


class Stars:
    """Expands the stars of one query. With ``spreads``, ``*`` has the fields of documents instead of ``value``."""

    def __init__(self, context: Context, names: Names, known: dict[Hashable, Fields], *, spreads: bool) -> None:
        self._context, self._names, self._known, self._spreads = context, names, known, spreads
        self.unknown: tuple[Hashable, Node] | None = None
        """A value whose fields must be read before the query can be planned, and its place in ``known``."""
        self.fields: list[Node] = []
        """The fields among the columns. Some rows have them, so none needs a notice."""

    def columns(self, parts: Sequence[str], excluded: Sequence[str], at: int) -> Sequence[Named]:
        """Return the columns for the names ``parts`` before ``.*``. ``at`` is the position in the statement."""
        names = self._names
        if len(parts) > 1 or (parts and names.means_column(parts[0])):
            return self._without(self._fields(names.find(parts), parts, at), excluded)
        columns = names.star(parts[0] if parts else "")
        own = {name.lower() for name, _ in columns}
        if not self._spreads and all(name.lower() in own for name in excluded):
            return without(columns, excluded)
        # the name of a field after EXCLUDE makes a column of each other field
        out, is_spread = list[Named](), False
        for name, node in columns:
            owner = self._owner(node) if name == VALUE and VALUE not in map(str.lower, excluded) else None
            is_spread |= (spreads := owner is not None and owner.has_documents)
            out += self._fields(node, [VALUE], at) if spreads else [(name, node)]
        return self._without(out, excluded) if is_spread else without(out, excluded)

    def distinguished(self, columns: list[Named]) -> list[Named]:
        """Return all columns of a query. A field called ``key`` is ``value.key`` if another column has its name."""
        fields = {node.identity for node in self.fields}
        taken = {name for name, node in columns if name in RESERVED and node.identity not in fields}
        return [(f"{VALUE}.{n}" if n in taken and node.identity in fields else n, node) for n, node in columns]

    def _owner(self, node: Node) -> Member | None:
        """Return the source of which the node is the whole ``value``."""
        one = node.reference
        if one is None or one.found.path or one.found.column not in ("", VALUE):
            return None
        return next((member for member in self._names.members if one.slot in member.slots), None)

    def _without(self, columns: Sequence[Named], excluded: Sequence[str]) -> Sequence[Named]:
        """Remove columns that depend on the rows. A name that they lack may be right for other rows."""
        own = [name for name, _ in columns]
        known = [name for name in excluded if name.lower() in map(str.lower, own)]
        builder = self._context.builder
        for name in [name for name in excluded if name not in known]:
            # The check after the last row refuses the name if it is similar to a column, and no pair has such a field.
            field = builder.path("", (exact(name),))
            field.asked = field.is_excluded = True
            field.names[0] = dict.fromkeys(own)
            builder.note_field_names(field.steps)
        return columns if self.unknown else without(columns, known)

    def _fields(self, node: Node, parts: Sequence[str], at: int) -> list[Named]:
        owner, nodes, name = self._owner(node), self._context.nodes, exact(parts[-1])
        if isinstance(owner, Pairs) and not owner.has_documents:
            return owner.star(is_alone=len(self._names.members) == 1)
        place = at, None if owner is None else self._names.members.index(owner)
        lent = owner.table.lent if isinstance(owner, Pairs) else None
        found = self._known.get(place) if lent is None else Fields(lent.message.columns)
        if found is None:
            self.unknown = self.unknown or (place, node)
        if found is None or not found.names or (one := node.reference) is None:
            return [(name, node)]
        out: list[Named] = []
        for field in found.names:
            path = (*one.found.path, field)
            seen = self._type_of_field(one, path)
            inner = one._replace(found=one.found._replace(path=path, declared=None, seen=seen))
            out.append((field, nodes.named(inner._replace(parts=[*one.parts, part(field)]))))
        self.fields += [field for _, field in out]
        if not found.has_others:
            return out
        kind = nodes.operator(pb.OP_CALL, [node], "jsonb_typeof")
        is_other = nodes.operator(pb.OP_DISTINCT, [kind, nodes.constant("object")])
        return [(name, nodes.operator(pb.OP_CASE, [is_other, node], arity=1)), *out]

    def _type_of_field(self, parent: Reference, path: tuple[str, ...]) -> OperandType | None:
        """Return the type of a field that a star finds inside ``parent``, if it has one."""
        owner = next((member for member in self._names.members if parent.slot in member.slots), None)
        if not isinstance(owner, Pairs):
            return None
        return owner.table.file_types.get(path) if parent.found.seen is None else owner.seen(path)
