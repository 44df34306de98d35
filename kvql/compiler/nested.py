"""Collect the queries inside a statement. A request has them in one flat list, and refers to them by their indexes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from kvql import ast, errors
from kvql.language.full_names import BesideWith
from kvql.support.records import NamedTuple

if TYPE_CHECKING:
    from kvql.language.dialects import Dialect
    from kvql.protocol.inputs import Input

LANGUAGE: Final = 2
"""The value of ``Request.language`` for a request that the first servers do not understand."""
LEVEL_3: Final = 3
"""The same for a request with anything that ``kvql.proto`` marks as language 3."""
WITH_PATHS: Final = 5
"""The same for a request with ``[*]``, FOR or REMOVE."""
ACROSS_OBJECTS: Final = 6
"""The same for a path with ``.*``."""
WITH_MEMBERS: Final = 5
"""The same for PUSH, POP and MEMBERS OF."""
WITH_REPORTS: Final = 7
"""The same for SHOW DIFF or SHOW HISTORY after FROM, and for all else that ``kvql.proto`` marks as language 7."""


class Waiting(NamedTuple):
    """A query that is compiled after the statement. ``names`` are the names of WITH that it can use."""

    select: ast.Select | ast.RowWrite
    names: Mapping[str, int]
    columns: tuple[ast.Name, ...] = ()


class Nested:
    """The queries of the statement that is being compiled."""

    def __init__(self, dialect: Dialect) -> None:
        self._name_key = dialect.name_key
        self.queries: list[Waiting] = []
        self.names: Mapping[str, int] = {}
        """The index of each query of WITH that the current query can use, by the ``name_key`` of its name."""
        self.is_new = False
        """Whether the statement uses anything of ``LANGUAGE`` besides scalar subqueries."""
        self.needs_level_3 = False
        """Whether the statement uses anything of ``LEVEL_3``."""
        self.has_paths = False
        """Whether the statement has ``[*]``, FOR or REMOVE."""
        self.crosses_objects = False
        """Whether a path has ``.*``."""
        self.has_members = False
        """Whether the statement has MEMBERS OF."""
        self.has_reports = False
        """Whether the statement has SHOW DIFF or SHOW HISTORY in the place of a query."""
        self.has_prefixes = False
        """Whether the statement has SHOW PREFIXES in the place of a query."""
        self.keys: list[ast.Expression] = []
        """The keys in parentheses, which the server computes."""
        self.operator_level = 0
        """The highest level among the statement's operators in ``expressions.OPERATOR_LEVELS``."""
        self.resolves = False
        """Whether the statement names an enum or the temporary schema."""
        self.in_public: set[str] = set()
        """The names that are written after ``public.``."""
        self.locks_rows = False
        self.writes = False
        """Whether the statement has a write in its WITH, or changes a sequence."""
        self.inputs: list[Input] = []
        """The rows of the files after FROM."""

    def named(self, name: str) -> int | None:
        """Return the index of the query of WITH that a name after FROM means."""
        return None if isinstance(name, BesideWith) else self.names.get(self._name_key(name))

    def add(self, select: ast.Select) -> int:
        self.queries.append(Waiting(select, self.names))
        return len(self.queries) - 1

    def define(self, clause: ast.With) -> range:
        """Add the queries of a WITH, and return their indexes. Raise 42712 if two have the same name."""
        first, own = len(self.queries), dict[str, int]()
        for at, query in enumerate(clause.queries, first):
            if own.setdefault(self._name_key(query.name.text), at) != at:
                message = f'WITH query name "{query.name.text}" specified more than once'
                raise errors.error(errors.DUPLICATE_ALIAS, message, span=query.name.span)
        if len(own) > _NAMES_MAX:
            raise errors.error(
                errors.TOO_COMPLEX, f"too many queries in WITH (the limit is {_NAMES_MAX:,})", span=clause.span
            )
        if clause.recursive:
            self.names = {**self.names, **own}
        for query, (name, at) in zip(clause.queries, own.items(), strict=True):
            if not isinstance(query.select, ast.Select):
                if first:
                    message = "WITH clause containing a data-modifying statement must be at the top level"
                    raise errors.error(errors.NOT_SUPPORTED, message, span=query.span)
                self.writes = True
            self.queries.append(Waiting(query.select, self.names, query.columns))
            self.names = {**self.names, name: at}
        self.is_new = True
        return range(first, len(self.queries))


_NAMES_MAX: Final = 1_000
