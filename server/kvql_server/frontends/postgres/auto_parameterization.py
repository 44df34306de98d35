"""Run a simple query as a prepared statement if it differs from earlier ones only in its integer and string literals.

Many drivers insert parameters into the text themselves. Parsing, describing and compiling each of these texts takes
longer than running it. A parameterized statement is only substituted if it compiles to exactly the same request.

A user's sessions share these statements, as well as the queries that already have parameters. Otherwise, each of
hundreds of connections would have to parse and describe them again.
"""

from __future__ import annotations

from contextlib import suppress
from copy import copy
from typing import Any, Final

from kvql.errors import Error
from kvql.parser.literals import Shape, with_parameters
from kvql.support.recent import Recent
from kvql_server.frontends.postgres import in_list_statement_reuse
from kvql_server.frontends.postgres.prepared import REPEATED_MAX, Prepared, computed, parsed
from kvql_server.frontends.postgres.session import Session
from kvql_server.frontends.shared.text_statements import INLINE_MAX

_SIGHTS: Final = 1
_SHAPES_MAX: Final = 64
_SHARED_MAX: Final = 1_024
_PART_LENGTH: Final = 8
"""Each part of a shape takes the memory of so many characters."""
Known = Recent[tuple[Shape, str, tuple[str, ...]], Prepared | int]
"""For a shape, a current namespace and a search path: its statement, or the number of its sights.

A query that is shared as it is has its text and the OIDs of its parameters as its shape. With a third part, which is
empty, it stands for all widths of their integers."""


class Similar:
    """The shapes that one session can use."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._shared: Known = session.connection.server.shapes.setdefault(session.user, Recent(_SHARED_MAX))
        self._own: Known = Recent(_SHAPES_MAX)
        self._refused: Recent[Shape, None] = Recent(_SHAPES_MAX)
        """The shapes that can have no statement. This may depend on the state of the session."""

    def _place_of(self, shape: Shape) -> tuple[Known, tuple[Shape, str, tuple[str, ...]]]:
        """Return the table and the key for a shape. With a search path, a statement belongs to its session."""
        path = self._session.path
        return self._own if path.is_active else self._shared, (shape, self._session.lane.namespace, path.schemas)

    async def find(self, shape: Shape) -> Prepared | None:
        table, key = self._place_of(shape)
        known = table.get(key)
        if not isinstance(known, Prepared):
            return None
        if await known.is_current(self._session):
            table[key] = known
            return known
        table[key] = 0
        return None

    async def shared(self, text: str, oids: tuple[int, ...]) -> Prepared | None:
        """Return a copy of a query from ``share``. Each session needs its own, because ``check_columns`` changes it."""
        known = await self.find((text, oids))
        if known is not None:
            return copy(known)
        alike = (
            await self.find((text, in_list_statement_reuse.widened(oids), ""))
            if in_list_statement_reuse.may_be_in(oids)
            else None
        )
        return None if alike is None else await alike.with_widths(self._session, oids)

    def share(self, statement: Prepared, oids: tuple[int, ...]) -> None:
        """Let ``shared`` return a query for its own text and the types of its parameters."""
        # a repeated write has the origin of one session
        if statement.is_query and not statement.is_described_late and len(statement.text) <= REPEATED_MAX:
            table, key = self._place_of((statement.text, oids))
            table[key] = shared = copy(statement)
            if in_list_statement_reuse.may_be_in(oids):
                _, key = self._place_of((statement.text, in_list_statement_reuse.widened(oids), ""))
                table[key] = shared
            if len(statement.text) > INLINE_MAX:
                self._trim(table)

    async def note(self, shape: Shape, literals: list[Any], statement: Prepared) -> None:
        """Count a statement that has succeeded."""
        table, key = self._place_of(shape)
        sights = table.get(key, 0)
        if not isinstance(sights, int) or not statement.is_planned or shape in self._refused:
            return
        if sights < _SIGHTS:
            table[key] = sights + 1
            if len(statement.text) > INLINE_MAX:
                self._trim(table)
        elif (general := await self._general(shape, literals, statement)) is not None:
            table[key] = general
        else:
            self._refused[shape] = None

    async def _general(self, shape: Shape, literals: list[Any], statement: Prepared) -> Prepared | None:
        text = with_parameters(shape)
        with suppress(Error, ValueError):
            session = self._session
            [node] = await parsed(session, text)
            statement = await statement.renewed(session) if statement.is_described_late else statement
            general = statement.with_parameters(text, node)
            work = await session.new_work()
            if general is None:
                return None
            is_alike = await computed(work, len(text), self._stands_for, general, literals, statement)
            return general if is_alike else None
        return None

    def _stands_for(self, general: Prepared, literals: list[Any], statement: Prepared) -> bool:
        return general.compiled(self._session, literals).request == statement.compiled(self._session, ()).request

    def _trim(self, table: Known) -> None:
        """Forget the oldest shapes if the texts are too long. A statement takes about twenty times its length."""
        lengths = [len("".join(shape[::2])) + _PART_LENGTH * len(shape) for shape, _, _ in table]
        excess = sum(lengths) - INLINE_MAX * (_SHAPES_MAX if table is self._own else _SHARED_MAX)
        for length in lengths:
            if excess <= 0:
                break
            table.popitem(last=False)
            excess -= length
