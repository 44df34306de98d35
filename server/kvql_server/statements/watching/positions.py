"""Encode how far a watch has come as a text, so that a client can keep it and continue the watch later.

Clients must not read this text, because its content can change. It names the store and its timeline, so that revisions
of another store, or from before a restore, are never mistaken for those of this one.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgspec

from kvql import errors
from kvql.protocol.codec import with_checksum
from kvql.v1 import kvql_pb2 as pb

_LENGTH_MAX: Final = 4_096


class View(NamedTuple):
    """The facts that decide the events of a watch, apart from its statement and the commits."""

    prefixes: tuple[str, ...]
    """The keys that the user may read, from ``rights.prefixes_of``."""
    shape: int = 0
    """For a replica: the result of ``replicas.shape_of``."""
    server: str = ""
    """For a replica: the id of the server's process."""


class Start(NamedTuple):
    """The fields that only the first ``Progress`` of a call has."""

    now: int
    newest: int
    pairs: int = 0
    pair_bytes: int = 0
    prefixes: tuple[str, ...] = ()


class Progress(NamedTuple):
    """How far a watch has come. The message ``Progress`` in kvql.proto describes most of the fields."""

    store: str
    since: int
    revision: int
    initial: bool = False
    key: str = ""
    namespace: str = ""
    view: View | None = None
    """None in the positions of releases up to 0.4.0."""
    timeline: tuple[int, ...] = ()
    """``Engine.timeline``. It is empty in the positions of releases up to 0.10.0."""
    time: int = 0
    start: Start | None = None

    @property
    def position(self) -> str:
        return with_checksum(msgspec.msgpack.encode(self[:-2]).hex())


def resume(command: pb.WatchCommand, position: str, namespace: str) -> Progress:
    """Make a WATCH continue at a position that an earlier one has reported, and return the decoded position. Raises
    error 22023 if the position is damaged or belongs to another namespace."""
    text = position.rpartition(".")[0]
    try:
        if len(position) > _LENGTH_MAX or with_checksum(text) != position:
            raise ValueError
        # a client that stops between two events of a message adds the revision and the key of the last one
        revision, key, content = text.split(".")[:3] if "." in text else ("", "", text)
        progress = msgspec.msgpack.decode(bytes.fromhex(content), type=Progress)
        command.store, command.since, command.from_revision, command.initial, command.after_key = progress[:5]
        if revision:
            command.from_revision, command.after_key = int(revision), bytes.fromhex(key).decode()
    except (ValueError, msgspec.MsgspecError):
        raise errors.error(
            errors.INVALID,
            "invalid watch position",
            hint="pass the position exactly as it was returned, or start again with WATCH … WITH INITIAL",
        ) from None
    if progress.namespace not in (namespace, ""):  # the positions that 0.1.0 saved have no namespace
        raise errors.error(
            errors.INVALID, f"the position belongs to a watch on namespace {progress.namespace}, not {namespace}"
        )
    return progress
