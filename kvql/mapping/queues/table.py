"""What a queue and its jobs share: the table, the way to reach it, and the conversion of values."""

from __future__ import annotations

import math
from typing import Any, Final, Generic, Protocol, TypeVar

from kvql.language.names import in_quotes
from kvql.mapping.coding import Coding, Holder, Place

B = TypeVar("B")

# The statements for one job or a batch of them, without their WHERE.
DONE: Final = "DELETE FROM {}"
EXTEND: Final = "UPDATE {} SET due = now() + ?"
RENEW: Final = "UPDATE {} SET due = greatest(due, now() + ?)"
"""An automatic renewal can arrive after a retry, for example from another process, and must not shorten its delay."""
GIVE_BACK: Final = "UPDATE {} SET due = now(), max_tries = max_tries + 1"


class Host(Protocol[B]):
    """The dict that a queue belongs to."""

    _kvql_backend: B

    def _kvql_coding_for(self, kind: object) -> Coding: ...


class JobTable(Generic[B]):
    """``B`` is the type of the store's backend, which differs between threads and asyncio."""

    def __init__(self, store: Host[B], name: str, coding: Coding, timeout_s: float = math.inf) -> None:
        if not isinstance(name, str):
            raise TypeError(f"queue name must be str, not {type(name).__name__}")
        self.store = store
        self.backend = store._kvql_backend
        self.name = name
        self.quoted_name = in_quotes(name)
        self.coding = coding.at(Place(Holder.QUEUE, name))
        self.timeout_s = timeout_s
        """How long workers wait during an outage."""
        self.has_error_column: bool | None = None
        """None until it is needed. A table that CREATE QUEUE didn't make can lack this column."""

    @classmethod
    def of_type(cls, store: Host[B], name: str, kind: object, timeout_s: float) -> JobTable[B]:
        """``kind`` is the argument ``type`` of ``store.queue``."""
        return cls(store, name, store._kvql_coding_for(kind), timeout_s)

    def __reduce__(self) -> tuple[Any, ...]:
        """Let queues and jobs be sent to other processes, where the copy of the store has its own backend."""
        return JobTable, (self.store, self.name, self.coding, self.timeout_s)
