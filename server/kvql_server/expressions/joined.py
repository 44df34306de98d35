"""Find out what a name means in a SELECT that joins several namespaces.

The first part of a name is then the namespace, or its name after AS: ``orders.total``. It can be left out only if no
other namespace can have the column. In the generated Python code, ``k`` and ``e`` are tuples: the keys and the entries
of the pairs that were joined, in the order of the statement. Both are None for a pair that LEFT JOIN did not find.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from kvql import errors, names
from kvql.names import CLOCKS, RESERVED, short
from kvql.v1 import kvql_pb2 as pb
from kvql_server.expressions.scope import Found, Scope, star


@dataclass(slots=True)
class JoinedScope(Scope):
    """Knows the columns of several namespaces."""

    members: Sequence[tuple[str, Scope]] = ()
    """The namespaces in the order of the statement, each with the name by which its columns are called."""
    visible: int = field(default=0, init=False)
    """The number of namespaces that the expression can use. The condition of a JOIN can use those up to its own."""

    def __post_init__(self) -> None:
        self.namespace = self.members[0][0]
        self.fields = [one for _, scope in self.members for one in scope.fields]
        self.visible = len(self.members)
        Scope.__post_init__(self)

    def find(self, parts: list[str]) -> Found:
        """Return the column or field that a name refers to. Raise error 42703 if it does not exist, and 42702 if
        several namespaces can have it."""
        name, (place, parts) = parts, self._place(parts)
        found = self.members[place][1].find(parts)
        if found.clock and len(name) > 1:  # after the name of a namespace, it is always a field
            found = self.members[place][1].find(["value", *parts])
        return found._replace(key=f"k[{place}]", entry=f"e[{place}]")

    def _place(self, parts: list[str]) -> tuple[int, list[str]]:
        """Return the index of the namespace that has a column, and the name of the column in this namespace."""
        first, shown = names.exact(parts[0]), short(".".join(parts))
        reserved = parts[0].lower() in RESERVED
        if len(parts) > 1 and not reserved:
            for place, (name, _) in enumerate(self.members):
                if name == first and place < self.visible:
                    return place, parts[1:]
                if name == first:
                    raise errors.error(
                        errors.UNKNOWN_TABLE,
                        f"invalid reference to namespace {first}",
                        hint="the condition of a JOIN can use only the namespaces before it and its own",
                    )
            if parts[0] in self.renamed:
                raise self.hidden(parts)
        members = self.members[: self.visible]
        places = [
            place for place, (_, scope) in enumerate(members) if reserved or not scope.fields or scope.declares(first)
        ]
        if len(parts) == 1 and first.lower() in CLOCKS and len(places) != 1:
            declaring = [place for place in places if members[place][1].declares(first)]
            places = declaring or places[:1] or [0]
        if not places:
            raise self.unknown(first)
        if len(places) > 1:
            raise errors.error(
                errors.AMBIGUOUS_COLUMN,
                f'column reference "{shown}" is ambiguous',
                hint="write " + " or ".join([f"{members[place][0]}.{shown}" for place in places]),
            )
        return places[0], parts

    def star(self, qualifier: str = "") -> list[tuple[str, pb.Expression]]:
        exact = names.exact(qualifier)
        members = [(name, scope) for name, scope in self.members if not qualifier or name == exact]
        if not members:
            raise self._unread(qualifier, [name for name, _ in self.members])
        return [column for name, scope in members for column in star(scope.fields, names.part(name))]
