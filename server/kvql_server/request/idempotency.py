"""Store the results of requests that have an idempotency key. If a client sends such a request twice, the server
carries it out once, and returns the same result again.

The result is stored as a pair of the system namespace, by the same commit as the request's own writes. If the same
request runs twice at the same time, only one can commit. The other is tried again, and then finds the stored result. A
request that failed stores nothing, so the client can send it again.

There are two kinds of keys:

- An idempotency key is chosen by the user. Its result is kept for 24 hours, together with a hash of the request. By
  this hash, the server refuses a different request with the same key.
- A repeat key is chosen by the client library, to repeat requests after a broken connection. Requests with the same
  repeat key are numbered, and only the result of the highest number is kept.

The stored value is an array in MessagePack format: [sequence, hash, next, pairs, statements, reply]. ``next`` is
``WHOLE`` if the request is complete, and ``NEVER`` if it must not be committed any more. If only some statements of the
request are done, ``next`` is the index of the next one. ``pairs`` and ``statements`` count what was done. ``reply`` has
the rest of the result as a ``pb.Response``, if there is any. It has only zero bytes if PURGE FROM has erased it.

A result that exceeds ``outcome_bytes_max`` isn't stored, so a retry fails with 54001. The row from POP or TAKE is
stored whatever its size, unless the disk is full or the user is short of memory. A statement with BATCHES resumes after
its last commit.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing
from hashlib import blake2b
from typing import Any, Final, Protocol

import msgspec

from kvql import errors
from kvql.changes import summed
from kvql.errors import Error
from kvql.protocol.codec import (
    decode_changes,
    decode_error,
    decode_header,
    decode_notices,
    decode_rows,
    encode_changes,
    encode_error,
    encode_header,
    encode_notices,
    encode_rows,
)
from kvql.protocol.commands import takes_item
from kvql.result import Result
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines import admin_interface
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Pause, Put
from kvql_server.engines.peers import PROVISIONAL
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model import validation
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.request.sessions import Sessions
from kvql_server.transaction import Transaction

OUTCOME: Final = "outcome/"
"""The prefix of the keys under which results are stored. After it come the idempotency key, in hexadecimal digits, and
the user name. If an earlier user had the same name, the user's id follows after a space."""
KEPT_US: Final = 24 * 3600 * 1_000_000
WHOLE: Final = -1
NEVER: Final = -2
SMALL_BYTES: Final = 256
"""The maximum size, in bytes, of a small result. If a small result replaces another small one, the memory that is
counted for the user does not change."""
_UNSENT: Final[tuple[Any, ...]] = (
    "id",
    "lane",
    "deadline_ms",
    "has_parameters",
    "has_built_json",
    "idempotency_key",
    "on_error",
    "repeat_key",
    "repeat_sequence",
    "standalone",
    "tell_changed",
    "application",
    "session_comment",
    "call_id",
)
"""The fields of a request that may differ when the client sends it again. They are left out of the hash by which the
server notices that a different request has the same idempotency key."""

_FEW_BYTES: Final = 256
_State = tuple[int, bytes, int, int, int, bytes]


class Overtaken(Exception):
    """Raised if another request with the same idempotency key has already committed this statement."""


class Key:
    """The idempotency key or repeat key of a request. Reads and writes the result that is stored under this key."""

    __slots__ = (
        "_account",
        "_before",
        "_bytes_max",
        "_engine",
        "_hash",
        "_put",
        "_request",
        "_sequence",
        "_stored_at",
        "name",
        "own",
    )

    def __init__(self, call: Call, name: str, own: bytes, sequence: int, hash_: bytes) -> None:
        self.name = name
        self.own = own
        """The idempotency key that the user chose, which is also written to the store's log. Empty if the client
        library chose the key."""
        self._sequence = sequence
        self._hash = hash_
        self._bytes_max = call.settings.outcome_bytes_max
        self._request = call.request
        self._engine = call.engine
        self._account = call.lane.account
        self._before: Entry | None = None
        """The result that was stored under this idempotency key before, or None."""
        self._put: Put | None = None
        """The new result to store under this idempotency key. It is None if its size need not be counted for the
        user."""
        self._stored_at = 0

    @classmethod
    def of(cls, call: Call) -> Key | None:
        """Return the idempotency key or repeat key of the request, or None if it has none. Raises error 22023 if the
        key is invalid."""
        request = call.request
        key, user = request.idempotency_key, call.principal.name
        if call.principal.id:
            user += f" {call.principal.id}"
        if key:
            validation.check_idempotency_key(key)
            if request.repeat_key:
                raise errors.error(errors.INVALID, "a request cannot have both idempotency_key and repeat_key")
            return cls(call, f"{OUTCOME}{key.hex()}/{user}", key, 0, _hash(call))
        key = request.repeat_key
        if not key:
            return None
        validation.check_idempotency_key(key)
        if not request.repeat_sequence:
            raise errors.error(errors.INVALID, "repeat_key requires repeat_sequence")
        return cls(call, f"{OUTCOME}{key.hex()}+/{user}", b"", request.repeat_sequence, _hash(call) or b"COMMIT")

    # ── reading outcomes ──────────────────────────────────────────────────────────────────────────────────────────

    async def outcome(self, transaction: Transaction) -> Result | None:
        """Return the stored result if the request was carried out before, or None. Raises error 22023 if the key was
        used for a different request."""
        entry = await self.read(transaction)
        return None if entry is None else self.known(entry)

    async def read(self, transaction: Transaction) -> Entry | None:
        """Return the pair with the result that is stored under this idempotency key, or None."""
        self._before = await transaction.get(SYSTEM_NAMESPACE, self.name)
        return self._before

    async def outcome_by_now(self, transaction: Transaction) -> Result | None:
        """Return the stored result if the request was carried out before, or None. This also finds a result that was
        stored after the transaction began."""
        entry = self._before = await transaction.reading.get_newest(SYSTEM_NAMESPACE, self.name)
        return None if entry is None else self.known(entry)

    def is_new(self, entry: Entry | None) -> bool:
        """Return whether the request comes for the first time. The caller has read ``entry`` under ``name``."""
        self._before = entry
        return entry is None or self._state(entry) is None

    def known(self, entry: Entry) -> Result | None:
        """Return the result that is stored in the pair ``entry``. Returns None if it is the result of an earlier
        request, or if the request is not finished."""
        state = self._state(entry)
        if state is None or state[2] >= 0:
            return None
        if state[2] == NEVER:
            raise errors.error(
                errors.NO_TRANSACTION,
                "this key was already used for a COMMIT when no transaction was in progress",
                hint="nothing was committed; run the transaction again with a new key",
            )
        return _result(state, entry.revision)

    def _state(self, entry: Entry) -> _State | None:
        assert isinstance(entry.value, bytes)
        state: _State = msgspec.msgpack.decode(entry.value, type=_State)
        if state[0] < self._sequence:
            return None
        if state[0] > self._sequence:
            raise errors.error(errors.INVALID, "this repeat_key was already used with a higher repeat_sequence")
        if state[1] != self._hash and (self.own or state[1]):  # the outcome of a COMMIT is stored without a hash
            raise errors.error(
                errors.INVALID,
                "this key was already used for another request",
                hint="use a new idempotency key, or a higher repeat_sequence, for each request",
            )
        return state

    # ── writing outcomes ──────────────────────────────────────────────────────────────────────────────────────────

    def remember(
        self, transaction: Transaction, result: Result, next_statement: int = WHOLE, position: str = ""
    ) -> None:
        """Store the result of the request under its key, in the same transaction as the request's own writes. If the
        request is not finished, ``position`` is the last key that it has read."""
        put = self.put(result, transaction.time, next_statement, position)
        transaction.idempotency_key = self.own
        transaction.put(put.namespace, put.key, put.value, put.expires_at)

    def put(self, result: Result, now: int, next_statement: int = WHOLE, position: str = "") -> Put:
        reply = _position(position) if position else self._reply(result)
        reply += encode_changes(result.changes)  # protobuf merges concatenated messages
        state = (self._sequence, self._hash, next_statement, result.row_count, result.completed, reply)
        put = Put(SYSTEM_NAMESPACE, self.name, msgspec.msgpack.encode(state), now + KEPT_US)
        if self._account is not None:
            before = self._before
            # if a small result replaces another small one, do not count its memory again; this is the most common case
            if before is None or max(len(put.value), len(before.value)) > SMALL_BYTES:  # type: ignore[arg-type]  # both are bytes
                self._account.check_outcome(self._size(put) - self._size(before))
                self._put, self._stored_at = put, now
        return put

    def _size(self, pair: Put | Entry | None) -> int:
        return 0 if pair is None else pair_bytes(self.name, pair.value)

    def committed(self) -> None:
        """Count the memory of the stored result for the user. Call this after the commit."""
        if self._put is None or self._account is None:
            return
        if self._before is not None:
            age_s = (self._stored_at + KEPT_US - (self._before.expires_at or 0)) / 1_000_000
            self._account.drop_outcome(self._size(self._before), age_s)
        self._account.keep_outcome(self._size(self._put))
        self._put = None

    def _has_room(self, size: int) -> bool:
        """Return whether rows of this size are stored. On a full disk, those of DELETE would use up the spare space."""
        if size > self._bytes_max and not self._keeps_item(size):
            return False
        return (
            size <= _FEW_BYTES or (files := admin_interface.archiving(self._engine)) is None or not files.is_disk_full()
        )

    def _keeps_item(self, size: int) -> bool:
        """Return whether a large row is stored because POP or TAKE has taken it, so it cannot be read again."""
        if not takes_item(self._request):
            return False
        return self._account is None or self._account.has_room_for_item(size - self._size(self._before))

    def _reply(self, result: Result) -> bytes:
        """Encode the rows, notices and errors of a result. If the rows are too large, only the names of their columns
        are kept."""
        if result.columns is None and not (result.notices or result.failed or result.revisions or result.committed):
            return b""
        reply = pb.Response()
        if result.columns is not None:
            reply.rows_header.CopyFrom(encode_header(result.columns))
        if result.columns is not None and isinstance(result.rows, list):  # only large rows come in pages
            encode_rows(result.rows, len(result.columns), reply.rows)
            if not self._has_room(reply.rows.ByteSize()):
                reply.ClearField("rows")
        encode_notices(result.notices, reply.done.notices)
        reply.done.committed = result.committed
        reply.done.failed = result.failed
        reply.done.revisions.extend(result.revisions)
        for error in result.errors:
            encode_error(error, reply.done.errors.add())
        return reply.SerializeToString()


class Step:
    """One of several statements in a request that has an idempotency key. Its commit also records how many statements
    of the request are done."""

    def __init__(self, key: Key, index: int, total: Result) -> None:
        """Create the object for the statement with the position ``index``. ``total`` is the result of all statements
        before it."""
        self._key = key
        self._index = index
        self._total = total

    async def outcome(self, transaction: Transaction) -> Result | None:
        """Raise ``Overtaken`` if another request with the same key has already committed this statement. Otherwise
        return None."""
        entry = await self._key.read(transaction)
        state = None if entry is None else self._key._state(entry)
        if state is not None and (state[2] == WHOLE or state[2] > self._index):
            raise Overtaken
        return None

    def committed(self) -> None:
        self._key.committed()

    def remember(self, transaction: Transaction, result: Result) -> None:
        total = self._total
        progress = Result(
            row_count=total.row_count + result.row_count,
            completed=total.completed + 1,
            failed=total.failed,
            errors=total.errors,
            changes=summed(total.changes, result.changes),
        )
        self._key.remember(transaction, progress, self._index + 1)


class BatchPosition(Protocol):
    """How far a statement with BATCHES has read. ``statements.write.batches.Batches`` implements it."""

    is_last: bool

    @property
    def position(self) -> str: ...


class BatchStep(Step):
    """One commit of a statement with BATCHES, if its request has an idempotency key. The commit also records the last
    key that the statement has read."""

    def __init__(self, key: Key, index: int, batch: BatchPosition) -> None:
        super().__init__(key, index, Result())
        self._batch = batch

    def remember(self, transaction: Transaction, result: Result) -> None:
        if self._batch.is_last:
            self._key.remember(transaction, result)
        else:
            self._key.remember(transaction, result, self._index + 1, self._batch.position)


class Progress(NamedTuple):
    """How far a request had come when it was interrupted."""

    result: Result
    """The result of the statements that are done."""
    next: int
    """The index of the next statement, or ``WHOLE`` after the last one."""
    position: str = ""
    """For a statement with BATCHES: the last key that it has read."""


async def progress(call: Call, key: Key) -> Progress:
    """Return how far a repeated request had come when it was interrupted."""
    with closing(Transaction(call.engine, call.principal.name, tracked=False)) as transaction:
        call.work.saw(transaction.revision)
        entry = await key.read(transaction)
    state = None if entry is None else key._state(entry)
    if entry is None or state is None:
        return Progress(Result(row_count=0), 0)
    result = _result(state, entry.revision)
    position = pb.Response.FromString(state[5]).progress.key if state[5] else ""
    return Progress(result, state[2], position)


def shown_data(entry: Entry) -> tuple[bytes, list[str]] | None:
    """Return a stored reply and the tables that its request has changed, if the reply can contain keys or values."""
    assert isinstance(entry.value, bytes)
    reply = msgspec.msgpack.decode(entry.value, type=_State)[5]
    if not reply or _is_erased(reply):
        return None
    response = pb.Response.FromString(reply)
    if not (response.rows.ByteSize() or response.progress.key or response.done.notices or response.done.errors):
        return None
    return reply, [one.table for one in decode_changes(response.done)]


async def erase(transaction: Transaction, name: str) -> None:
    """Erase the reply of a stored result. The request still counts as done, and its size stays the same."""
    entry = await transaction.get(SYSTEM_NAMESPACE, name)
    if entry is not None:
        assert isinstance(entry.value, bytes)
        *counts, reply = msgspec.msgpack.decode(entry.value, type=_State)
        transaction.put(SYSTEM_NAMESPACE, name, msgspec.msgpack.encode((*counts, bytes(len(reply)))), entry.expires_at)


async def erase_of_tables(transaction: Transaction, is_gone: Callable[[str, Entry], bool], pause: Pause) -> None:
    """Erase the replies of the requests that have changed a table, if ``is_gone`` holds for its name and the result."""
    found = []
    async for page in transaction.look(SYSTEM_NAMESPACE, OUTCOME, prefix_end(OUTCOME)):
        for name, entry in page:
            await pause()
            shown = shown_data(entry)
            if shown is not None and any(is_gone(table, entry) for table in shown[1]):
                found.append(name)
    for name in found:
        await pause()
        await erase(transaction, name)


def _is_erased(reply: bytes) -> bool:
    return reply.startswith(b"\0")  # no message begins so


async def count_stored(engine: ManagedEngine, sessions: Sessions) -> None:
    """Count the memory of all stored results for their users. Call this once when the server starts. If
    several servers share the store, each counts only the results that it stores."""
    if not engine.abilities.is_only_server:
        return
    with closing(Transaction(engine, "", tracked=False, read_only=True)) as transaction:
        async for page in transaction.scan(SYSTEM_NAMESPACE, OUTCOME, prefix_end(OUTCOME)):
            for name, entry in page:
                user = name.split("/", 2)[2].partition(" ")[0]
                age_s = (transaction.time + KEPT_US - (entry.expires_at or 0)) / 1_000_000
                sessions.account(user).keep_outcome(pair_bytes(name, entry.value), age_s)


def _position(key: str) -> bytes:
    return pb.Response(progress=pb.Progress(key=key)).SerializeToString()


def fence(key: Key, transaction: Transaction) -> None:
    """Record that no transaction may be committed with this idempotency key from now on."""
    key.remember(transaction, Result(), NEVER)


def _result(state: _State, revision: int) -> Result:
    _, _, _, row_count, completed, reply = state
    result = Result(row_count=row_count, completed=completed, revision=revision)
    if row_count:
        result.committed = revision
    if not reply:
        return result
    if _is_erased(reply):
        message = "the request has already been executed, but PURGE has erased its stored result"
        raise errors.error(errors.COMPACTED, message, hint="run a query to see the current data")
    response = pb.Response.FromString(reply)
    if response.HasField("rows_header"):
        if not response.HasField("rows"):
            raise errors.error(
                errors.TOO_COMPLEX,
                f"the statement was committed at revision {revision}, but its {row_count:,} rows were too "
                "large to be saved for a retry",
                hint="run a query to see the current data",
            )
        result.columns = decode_header(response.rows_header)
        result.rows = decode_rows(response.rows)
    result.notices = decode_notices(response.done.notices)
    result.failed = response.done.failed
    result.changes = decode_changes(response.done)
    result.revisions = final(response.done.revisions, revision - 1 - max(response.done.revisions, default=0))
    if earlier := response.done.committed:  # a run stores its result in a commit of its own
        result.committed = min(earlier, revision - 1)
    result.errors = [decode_error(e) for e in response.done.errors]
    return result


def final(revisions: Iterable[int], shift: int) -> tuple[int, ...]:
    """Add ``shift`` to those revisions that are provisional. A result that was stored in the group of its commits has
    such revisions, and the last one is that before its own."""
    return tuple([revision + shift if revision > PROVISIONAL else revision for revision in revisions])


def _hash(call: Call) -> bytes:
    """Return a hash of the request and its namespace, to recognize a different request with the same idempotency key.
    The hash does not include the password of CREATE USER and ALTER USER, because attackers could use the hash to guess
    the password."""
    kind = call.request.WhichOneof("command")
    if kind == "transaction":
        return b""
    # a computed key such as ('log:' || now()) differs in a retry, so hash its expression instead
    sent = call.work.request
    request = sent if sent is not None and sent.key_expressions else call.request
    keys = request.write.keys
    if request.repeat_key and len(keys) > 1:
        # the client library numbers its requests, so a look at the keys is enough; a whole run would take milliseconds
        return blake2b(f"{len(keys)} {keys[0]} {keys[-1]}".encode(), digest_size=16).digest()
    asked = request
    is_copy = kind != "write" or len(keys) == 1
    if is_copy:
        asked = pb.Request()
        asked.CopyFrom(request)
    if kind in ("create_user", "alter_user"):
        getattr(asked, kind).ClearField("password")
    # a write of many pairs is not copied, because that takes milliseconds
    before = {} if is_copy else {field: getattr(asked, field) for field in ("namespace", *_UNSENT)}
    for field in _UNSENT:
        asked.ClearField(field)
    asked.namespace = request.namespace or call.lane.namespace
    try:
        return blake2b(asked.SerializeToString(deterministic=True), digest_size=16).digest()
    finally:
        for field, value in before.items():
            setattr(asked, field, value)


def of_text(key: bytes, number: int, count: int) -> bytes:
    """Return the idempotency key for one statement of a text, made from the key of the whole text. ``count`` is the
    number of statements."""
    if count == 1:
        return key
    return blake2b(key, digest_size=32, salt=number.to_bytes(8, "big")).digest()


def refused_inside() -> Error:
    return errors.error(
        errors.NOT_SUPPORTED,
        "an idempotency key cannot be used for a statement inside a transaction",
        hint="send the key with COMMIT",
    )


Remembered = Key | Step
