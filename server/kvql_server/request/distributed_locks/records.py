"""The pairs for locks. A lease has the key ``lock/ID``, and its claims have the keys ``lock/ID/NUMBER``."""

from __future__ import annotations

from typing import Final, TypeAlias

import msgspec

PREFIX: Final = "lock/"
Lock: TypeAlias = tuple[tuple[str, str, str | tuple[int, ...] | None], int]
"""A name and one mode of ``lock_modes``."""


class Record(msgspec.Struct, array_like=True):
    """The value of a claim: the locks that one statement has taken, or the one for which it waits."""

    locker: int
    """Tells the lanes of one server apart."""
    session: int
    locks: list[Lock]
    is_waiting: bool = False
    passes_queue: bool = False


encode: Final = msgspec.msgpack.Encoder().encode
decode: Final = msgspec.msgpack.Decoder(Record).decode


def lease_of(key: str) -> str:
    return PREFIX + key.removeprefix(PREFIX).partition("/")[0]
