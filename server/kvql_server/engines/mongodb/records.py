"""The format of a store in MongoDB: records of the log, and the states of pairs.

A *place* is the name of a storage, ``\\0`` and a key. A *group* is a list of commits that enter the log together. Its
body has no revisions and no time, because only its position in the log decides them.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable
from decimal import Decimal
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from kvql.values import Json
from kvql_server.engines.base import READS, Removed, WholeEntry
from kvql_server.engines.entries import Meta

NEVER: Final = 2**63 - 1
RECORD_BYTES: Final = 15_000_000
"""The maximum size of a record. MongoDB allows a document 16 MiB."""
HIDDEN: Final = "\2"
"""The character between the storage of a namespace and the hash of the name of an index."""
_JSON, _DECIMAL = 1, 2

State: TypeAlias = WholeEntry | Removed
Span: TypeAlias = tuple[str, str]
"""The places from the first text up to, but not including, the second."""
Size: TypeAlias = tuple[int, int, int]
"""The number of pairs, their bytes, and the number of those that expire."""
EMPTY: Final[Size] = (0, 0, 0)
EVERYWHERE: Final[Span] = ("", "\U0010ffff")


def span_of(storage: str, start: str = "", end: str | None = None) -> Span:
    return f"{storage}\0{start}", f"{storage}\1" if end is None else f"{storage}\0{end}"


def storage_of(place: str) -> str:
    return place[: place.index("\0")]


def marker_of(storage: str) -> str:
    """Return the name that all writers of a storage read, and that a commit writes if it changes the whole storage."""
    return f"\0{storage}\0"


def plus(size: Size, more: Size, sign: int = 1) -> Size:
    return size[0] + sign * more[0], size[1] + sign * more[1], size[2] + sign * more[2]


class Group(msgspec.Struct, array_like=True, gc=False):
    """A group, with all that a server needs to follow the log without decoding ``body``."""

    id: str
    """The id of the server that made the group, a dot, and a number."""
    commits: int
    written: list[str]
    """Sorted: the places that it changes, markers, and ``\\0`` with the id. So a group conflicts with its own copy."""
    body: bytes = b""
    """Empty if the group was refused. Then it is in the log only to keep a late copy of it out."""
    sizes: dict[str, Size] = {}
    """The growth of each storage that it changes."""
    clears: list[tuple[str, int, str, str]] = []
    """The storages that it empties, each with the number, user and comment of the commit."""
    first_expiry: int = NEVER
    purge: tuple[int, list[str]] | None = None
    """The number and the marks of a commit by PURGE, until the marked states have left the database."""
    erased: list[tuple[int, str, int, int]] = []
    """What remains of erased changes: the number of a commit, a storage, the number of changes, and how many more of
    them had created a pair than had removed one."""

    def within(self, span: Span) -> list[str]:
        return self.written[bisect_left(self.written, span[0]) : bisect_left(self.written, span[1])]


class Record(msgspec.Struct, array_like=True, gc=False):
    slot: int
    last: int
    """The revision of its last commit."""
    time: int
    by: str
    """The sequencer: its id, a space, and its URL."""
    horizon: int
    """States that were replaced up to this revision may be deleted."""
    swept: int
    """Up to this revision, they are deleted."""
    groups: list[Group]
    erased: int = 0
    """The states that any PURGE up to this revision has marked are gone from the database."""
    rewritten: int = 0
    """If PURGE has rewritten this record: the ``last`` revision of the record of the latest such PURGE."""
    edits: int = 0
    """How many times this record has been rewritten, by PURGE or to erase dropped columns."""


class Checkpoint(msgspec.Struct, array_like=True):
    """The figures of all storages at an applied slot. A server starts with them, and reads the log from there."""

    sizes: dict[str, Size] = {}
    clears: dict[str, list[Removed]] = {}


class Changed(NamedTuple):
    """A change of one place. ``was_there`` says whether ``previous`` was a pair, and not removed in any way."""

    place: str
    state: State
    previous: State | None
    was_there: bool
    facts: str = ""


class Decoded(NamedTuple):
    """The commits of a group, and for each place its state before the group followed by its new states."""

    commits: list[tuple[int, Meta, list[Changed]]]
    """The revision, the description and the changes of each."""
    chains: dict[str, list[State | None]]


encode: Final = msgspec.msgpack.Encoder().encode
as_record: Final = msgspec.msgpack.Decoder(Record).decode
as_checkpoint: Final = msgspec.msgpack.Decoder(Checkpoint).decode


def _extension(code: int, data: memoryview) -> Any:
    text = str(data, "utf-8")
    return Json(text) if code == _JSON else Decimal(text)


_decode: Final = msgspec.msgpack.Decoder(ext_hook=_extension).decode


def packed_value(value: Any) -> Any:
    if type(value) is Json:
        return msgspec.msgpack.Ext(_JSON, value.text.encode())
    return msgspec.msgpack.Ext(_DECIMAL, str(value).encode()) if type(value) is Decimal else value


def packed(state: State) -> tuple[Any, ...]:
    fields = msgspec.structs.astuple(state)
    return fields if type(state) is Removed else (packed_value(fields[0]), *fields[1:])


def _unpacked(fields: list[Any]) -> State:
    return Removed(*fields) if len(fields) == len(Removed.__struct_fields__) else WholeEntry(*fields)


def state_of(data: bytes) -> State:
    return _unpacked(_decode(data))


def decoded(group: Group, revision: int, now: int) -> Decoded:
    """Decode a group whose first commit follows ``revision``, and whose record has the time ``now``."""
    out = Decoded([], {})
    for user, comment, expired, changes, *described in _decode(group.body) if group.body else ():
        revision += 1
        own: list[Changed] = []
        for place, value, version, created_at, expires_at, before, was_there, *facts in changes:
            chain = out.chains.get(place) or out.chains.setdefault(place, [before and _unpacked(before)])
            state: State
            if version and storage_of(place).endswith(READS):
                state = WholeEntry(value, revision, version, created_at or now, now, "", "", expires_at)
            elif version:
                state = WholeEntry(value, revision, version, created_at or now, now, user, comment, expires_at)
            else:
                state = Removed(revision, now, user, comment, expired)
            # a later change has its own previous state if PURGE has erased the change that wrote this state
            previous = _unpacked(before) if before and len(chain) > 1 else chain[-1]
            own.append(Changed(place, state, previous, was_there, *facts))
            chain.append(state)
        out.commits.append((revision, Meta(now, user, comment, *described), own))
    return out


def body_of(commits: Iterable[tuple[int, Meta, list[Changed]]]) -> bytes:
    """Encode commits as the body of a group. This is the inverse of ``decoded``."""
    newest: dict[str, State] = {}
    body = []
    for _, meta, changed in commits:
        changes = []
        for place, state, previous, was_there, facts in changed:
            before = None if previous is None or previous == newest.get(place) else packed(previous)
            newest[place] = state
            fields = packed_value(state.value), state.version, state.created_at, state.expires_at
            change = place, *fields, before, was_there
            changes.append((*change, facts) if facts else change)
        expired = any(type(one.state) is Removed and one.state.expired for one in changed)
        body.append((meta.user, meta.comment, expired, changes, meta.statements, meta.origin))
    return encode(body)


def edited(group: Group, revision: int, storage: str, edit: Callable[[Any, int], Any]) -> Group:
    """Return a group in which ``edit`` has changed the new and the replaced values of a storage. It gets each value
    with the revision that wrote it. The first commit of the group follows ``revision``."""
    if storage not in group.sizes:
        return group
    commits = _decode(group.body)
    for written, (_, _, _, changes, *_) in enumerate(commits, revision + 1):
        for at, (place, value, version, created_at, expires_at, before, *rest) in enumerate(changes):
            old = before and _unpacked(before)
            new = value
            if storage_of(place) == storage:
                new = edit(value, written)
                if type(old) is WholeEntry:
                    old = msgspec.structs.replace(old, value=edit(old.value, old.revision))
            changes[at] = (place, packed_value(new), version, created_at, expires_at, old and packed(old), *rest)
    return msgspec.structs.replace(group, body=encode(commits))
