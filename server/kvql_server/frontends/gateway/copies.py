"""Public namespaces, and the form in which a gateway keeps their pairs. The copy itself is ``kvql.replica.copies``."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from kvql.replica import copies
from kvql.replica.copies import PAIR_BYTES as PAIR_BYTES
from kvql.replica.copies import Full as Full
from kvql.replica.copies import Memory as Memory
from kvql.replica.copies import ServerClock as ServerClock
from kvql.transport.replica_stream import PairEvent
from kvql.values.json_text import HEAD_MARK, Json
from kvql_server.model.content_types import encoded


class Pair(msgspec.Struct, frozen=True, gc=False):
    """A pair, ready to be sent."""

    body: bytes
    content_type: bytes
    revision: int
    expires_at: float
    """Microseconds since 1970 by the server's clock, or infinity."""
    is_collection: bool = False

    @classmethod
    def of(cls, value: Any, revision: int, expires_at: float) -> Pair:
        is_collection = type(value) is Json and value.text.startswith(HEAD_MARK)
        return cls(*encoded(value), revision, expires_at, is_collection)

    @property
    def size(self) -> int:
        return len(self.body)


class Public(NamedTuple):
    """A public namespace, as the server lists it. ``id`` is different for a later namespace of the same name."""

    name: str
    id: str
    max_age_ms: int | None
    types: str | None


class Copy(copies.Copy[Pair]):
    """The copy of a public namespace. Each answer has one pair, so it loads again in place, which saves memory."""

    def __init__(self, public: Public, memory: Memory) -> None:
        super().__init__(Pair.of, memory, in_place=True)
        self.public = public

    def behind_s(self, clock: ServerClock) -> float:
        """Return how many seconds of changes the copy may lack."""
        return (clock.now() - self.time_us) / 1_000_000 if self.complete and self.time_us else math.inf


def changed_keys(events: Sequence[PairEvent]) -> list[str]:
    return [event.key for event in events if event.event != "INITIAL" and event.key is not None]
