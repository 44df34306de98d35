"""A case is a script that every road must carry out alike. An outcome is what a user sees of one statement."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

Outcome = dict[str, Any]
"""It has only the parts that a road shows: ``error``, which is None after success, and others such as ``rows`` and
``count``. Two outcomes are compared in the parts that both have."""


class Sent(NamedTuple):
    """A statement with its parameters. In its text, ``@2`` is the revision two commits before the end of the setup."""

    text: str
    parameters: tuple[Any, ...] = ()
    origin: Any = None
    """The case of ``tests.twin`` from which it comes, for the shrinker."""

    @property
    def verb(self) -> str:
        return self.text.split(None, 1)[0].upper()

    @property
    def is_control(self) -> bool:
        return self.verb in ("BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE", "SET", "--")

    @property
    def is_read(self) -> bool:
        words = {*self.text.upper().replace("(", " ").split()}
        has_effect = words & {"INSERT", "UPDATE", "DELETE", "MERGE", "NEXTVAL", "SETVAL"}
        return self.verb.lstrip("(") in ("SELECT", "WITH", "VALUES", "TABLE", "GET", "HAS", "") and not has_effect

    def __str__(self) -> str:
        return f"{self.text};" + (f"  -- with {self.parameters!r}" if self.parameters else "")


PAUSE = Sent("-- a second passes")
"""The clock moves only here. Outside a transaction, a road may also restart its store."""


@dataclass(frozen=True)
class Case:
    setup: tuple[Sent, ...]
    """These go the general way on every road."""
    statements: tuple[Sent, ...]
    indexes: tuple[str, ...] = ()
    """Statements that create indexes which change no result."""
    is_postgres: bool = False
    namespace: str = "main"

    def __str__(self) -> str:
        head = "-- on the PostgreSQL port" if self.is_postgres else f"USE {self.namespace};"
        indexes = [f"-- on roads with indexes: {one};" for one in self.indexes]
        return "\n".join([head, *map(str, self.setup), *indexes, "-- end of the setup", *map(str, self.statements)])
