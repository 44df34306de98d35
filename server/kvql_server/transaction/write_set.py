"""Collect the writes of a transaction, and undo them back to a savepoint.

A savepoint is a mark (a position in the sequence of writes) with a name. DRY RUN uses a mark too, to undo its
statement. While there are marks, a log in memory keeps what each write has replaced. So setting a mark costs nothing,
and going back undoes only the later writes. The log cannot grow without limit, because the transaction's limits also
count replaced writes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql_server.engines import garbage
from kvql_server.engines.base import SYSTEM_NAMESPACE, Clear, Delete, Put, Write
from kvql_server.system.accounts import Held

PAGE_WRITES: Final = 256
"""The maximum number of writes that a commit handles without a pause. Between such pages of a larger commit, other
requests can run."""
_BLOCK_BYTES: Final = 65_536
"""The memory of the writes is counted for their user in steps of this many bytes. So most writes need no new count."""
_ENTRY_BYTES: Final = 100
"""The estimated memory, in bytes, that a write takes in addition to its key and value."""


class PutNew(Put, frozen=True, gc=False, array_like=True):
    """A write to a key whose pair this transaction has deleted before, or written with a time to live that has passed.
    The pair counts as new, with version 1."""


def _plain(writes: Iterable[Put | Delete]) -> list[Write]:
    out: list[Write] = []
    for write in writes:
        if isinstance(write, PutNew):
            # delete the old pair first, so that the engine gives the new one version 1 and a new time of creation
            out += (Delete(write.namespace, write.key), Put(write.namespace, write.key, write.value, write.expires_at))
        else:
            out.append(write)
    return out


class Mark(NamedTuple):
    """A moment in a transaction, to which later writes can be undone. It consists of a position in the log of replaced
    writes, and of the counts and the comment at that moment."""

    position: int
    write_count: int
    write_bytes: int
    comment: str
    modes: dict[str, bool]


class _Replaced(NamedTuple):
    """Remembers the transaction's earlier write to a key, which a later write has replaced. With it, the later write
    can be undone. ``write`` is None if there was no earlier write."""

    namespace: str
    key: str
    write: Put | Delete | None


class _Added(NamedTuple):
    """Remembers keys that the transaction had not written before."""

    namespace: str
    keys: Sequence[str]


class _Swept(NamedTuple):
    """Remembers what the transaction had written to a namespace before it deleted all pairs there, so that this can be
    undone. Also says whether it had deleted all pairs before."""

    namespace: str
    own: dict[str, Put | Delete]
    cleared: bool


class Before(NamedTuple):
    """The writes that a transaction had made to a namespace at an earlier moment, such as a savepoint. To find the
    write to a key, look in ``replaced`` first, and then in ``own``."""

    own: dict[str, Put | Delete]
    replaced: dict[str, Put | Delete | None]
    cleared: bool

    def write(self, key: str) -> Put | Delete | None:
        return self.replaced[key] if key in self.replaced else self.own.get(key)


class WriteSet:
    """The writes of a transaction that is not committed yet: the last write to each key, for each namespace.

    In the namespaces ``cleared``, the commit first deletes all old pairs. ``comment`` is the user's comment, which is
    kept in the history.
    """

    __slots__ = (
        "_count", "_followed", "_log", "_marks", "_savepoints", "_taken", "bytes", "bytes_max", "cleared", "comment",
        "held", "is_full", "modes", "savepoints_max", "seen", "writes", "writes_max",
    )  # fmt: skip

    def __init__(self) -> None:
        self.writes: dict[str, dict[str, Put | Delete]] = {}
        self.cleared: set[str] = set()
        self.comment = ""
        self.modes: dict[str, bool] = {}
        """Whether SET CONSTRAINTS has deferred a constraint; the empty name stands for all. Marks share the dict."""
        self._count = 0
        self.bytes = 0
        """The estimated memory of the writes, in bytes."""
        self.is_full = False
        """Whether a write was refused because the transaction would be too large."""
        self._taken = 0
        self.held: Held | None = None
        """Counts the memory of the writes for their user. It is None if this memory has no limit."""
        self._log: list[_Replaced | _Added | _Swept] = []
        self.seen: dict[Any, Any] = {}
        """The types of documents that ``describing.seen`` has found for this transaction."""
        self._followed: dict[str, list[str]] = {}
        self._marks = 0
        self._savepoints: list[tuple[str, Mark]] = []
        self.writes_max = 2**62
        self.bytes_max = 2**62
        self.savepoints_max = 2**62

    def __bool__(self) -> bool:
        return bool(self.writes or self.cleared)

    def of(self, namespace: str) -> dict[str, Put | Delete]:
        return self.writes.get(namespace, {})

    def write(self, namespace: str, key: str) -> Put | Delete | None:
        """Return the last write to a key, or None."""
        return self.writes.get(namespace, {}).get(key)

    def follow(self, namespace: str) -> list[str]:
        """Return a list of the written keys, to which a key is appended whenever its write is replaced or undone."""
        if namespace not in self._followed:
            self._followed[namespace] = list(self.of(namespace))
        return self._followed[namespace]

    def _changed(self, namespace: str, keys: Iterable[str]) -> None:
        if namespace in self._followed:
            self._followed[namespace] += keys

    def add(self, write: Put | Delete, value_bytes: int) -> None:
        self._take(value_bytes + _ENTRY_BYTES + len(write.key))
        own = self.writes.setdefault(write.namespace, {})
        if self._marks:
            self._log.append(_Replaced(write.namespace, write.key, own.get(write.key)))
        if self._followed:
            self._changed(write.namespace, (write.key,))
        own[write.key] = write

    def add_new(self, writes: Sequence[Put], keys: Sequence[str], value_bytes: int) -> None:
        """Add writes to different keys of one namespace that have none yet."""
        self._take(value_bytes + _ENTRY_BYTES * len(keys) + sum(map(len, keys)), len(keys))
        namespace = writes[0].namespace
        self._changed(namespace, keys)
        if self._marks:
            self._log += [_Added(namespace, keys[at : at + 16]) for at in range(0, len(keys), 16)]
        self.writes.setdefault(namespace, {}).update(zip(keys, writes, strict=True))

    def clear(self, namespace: str) -> None:
        """Delete all pairs of the namespace, including those that this transaction has written so far."""
        self._take(_ENTRY_BYTES)
        own = self.writes.pop(namespace, {})
        self._changed(namespace, own)
        if self._marks:
            self._log.append(_Swept(namespace, own, namespace in self.cleared))
        self.cleared.add(namespace)

    def _take(self, size: int, count: int = 1) -> None:
        self._count += count
        self.bytes += size
        self.is_full = True
        if self._count > self.writes_max:
            message = f"a transaction has at most {self.writes_max:,} writes"
            raise errors.error(errors.LIMIT, message, hint="commit more often").limited_by("transaction_writes_max")
        if self.bytes > self.bytes_max:
            setting = "statement_bytes_max" if self.writes_max == 2**62 else "transaction_bytes_max"
            message = f"the writes of a transaction have at most {self.bytes_max:,} bytes"
            raise errors.error(errors.LIMIT, message, hint="write less at a time").limited_by(setting)
        if self.held is not None and self.bytes > self._taken:
            more = max(_BLOCK_BYTES, self.bytes - self._taken)
            self.held.take(more)
            self._taken += more
        self.is_full = False
        if self._count - count < garbage.LARGE <= self._count and self.held is not None:
            garbage.settle()

    @property
    def is_large(self) -> bool:
        """Whether a commit of these writes may take so long that other requests should run in between. This is always
        so if a whole namespace is deleted, because the commit may have to wait for another large one."""
        return bool(self.cleared) or (self._count > PAGE_WRITES and sum(map(len, self.writes.values())) > PAGE_WRITES)

    def pages(self) -> Iterator[list[Write]]:
        """Yield all writes in the order in which the engine must carry them out. They are split into lists of limited
        length."""
        if self.cleared:
            yield [Clear(namespace) for namespace in self.cleared]
        for own in self.writes.values():
            writes = iter(own.values())
            while page := list(islice(writes, PAGE_WRITES)):
                yield _plain(page) if PutNew in set(map(type, page)) else page  # type: ignore[misc]  # list is invariant

    async def drop_all(self, pause: Callable[[], Awaitable[None]]) -> None:
        """Free the memory of the writes in steps, because one large step would block other requests."""
        while self._drop_page():
            await pause()

    def _drop_page(self) -> bool:
        """Free the memory of some writes after the end of the transaction. Returns False if none were left. Writes to
        the system namespace are kept, because the server reads them after a commit."""
        if self._log:
            del self._log[-PAGE_WRITES:]
            return True
        for namespace, own in self.writes.items():
            if namespace != SYSTEM_NAMESPACE and own:
                for _ in range(min(PAGE_WRITES, len(own))):
                    own.popitem()
                return True
        return False

    def free(self) -> None:
        """Stop counting the memory of the writes, because the transaction has ended."""
        if self.held is not None:
            self.held.free()

    def forget_all(self) -> None:
        """Forget all writes and savepoints of the transaction, because it was rolled back."""
        self.free()
        self.writes.clear()
        self.cleared.clear()
        self._savepoints.clear()
        self._log.clear()
        self._marks = 0

    # ── going back ────────────────────────────────────────────────────────────────────────────────────────────

    def mark(self) -> Mark:
        """Return a mark of this moment in the transaction. Later writes can be undone back to it. Call ``forget`` when
        the mark is no longer needed."""
        self._marks += 1
        return Mark(len(self._log), self._count, self.bytes, self.comment, self.modes)

    def back_to(self, mark: Mark) -> Iterator[None]:
        """Undo all writes that the transaction has made after ``mark``. The mark can be used again. Other requests can
        run at each ``yield``."""
        while len(self._log) > mark.position:
            for _ in range(min(PAGE_WRITES, len(self._log) - mark.position)):
                self._undo(self._log.pop())
            yield
        _, self._count, self.bytes, self.comment, self.modes = mark

    def _undo(self, last: _Replaced | _Added | _Swept) -> None:
        if isinstance(last, _Added):
            for key in last.keys:
                self._undo(_Replaced(last.namespace, key, None))
            return
        self._changed(last.namespace, last.own if isinstance(last, _Swept) else (last.key,))
        if isinstance(last, _Swept):
            own = self.writes[last.namespace] = last.own
            if not last.cleared:
                self.cleared.discard(last.namespace)
        else:
            own = self.writes[last.namespace]
            if last.write is None:
                del own[last.key]
            else:
                own[last.key] = last.write
        if not own:
            del self.writes[last.namespace]

    def forget(self) -> None:
        """Forget the newest mark (a moment to which writes can be undone). Without marks, the log of replaced writes is
        freed."""
        self._marks -= 1
        if not self._marks:
            self._log.clear()

    async def before(self, namespace: str, mark: Mark, turn: Callable[[], Awaitable[None]]) -> Before:
        """Return the writes that the transaction had made to a namespace before ``mark``. Calls ``turn`` often, to let
        other requests run."""
        own, cleared = self.of(namespace), namespace in self.cleared
        replaced: dict[str, Put | Delete | None] = {}
        for index in range(len(self._log) - 1, mark.position - 1, -1):
            if not index % PAGE_WRITES:
                await turn()
            last = self._log[index]
            if last.namespace != namespace:
                continue
            if isinstance(last, _Replaced):
                replaced[last.key] = last.write
            elif isinstance(last, _Added):
                replaced |= dict.fromkeys(last.keys)
            else:  # here the transaction has deleted all pairs of the namespace, so go on with its writes before that
                own, replaced, cleared = last.own, {}, last.cleared
        return Before(own, replaced, cleared)

    # ── savepoints ────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def has_savepoints(self) -> bool:
        return bool(self._savepoints)

    def savepoint(self, name: str) -> None:
        """Set a savepoint. Its name is not case-sensitive. It hides an earlier savepoint of the same name."""
        if len(self._savepoints) >= self.savepoints_max:
            raise errors.error(
                errors.LIMIT,
                f"a transaction has at most {self.savepoints_max:,} savepoints",
                hint="RELEASE those that are not needed any more",
            )
        self._savepoints.append((name.lower(), self.mark()))

    def back_to_savepoint(self, name: str) -> Iterator[None]:
        """Forget later savepoints, and return an iterator that undoes all writes since this one, as :meth:`back_to`
        does."""
        index = self._index_of(name)
        self._forget_savepoints(index + 1)
        return self.back_to(self._savepoints[index][1])

    def release(self, name: str) -> None:
        """Forget the savepoint and all later ones, but keep the writes."""
        self._forget_savepoints(self._index_of(name))

    def _index_of(self, name: str) -> int:
        """Return the position of the newest savepoint with this name in the list. Raises error 3B001 if there is
        none."""
        wanted = name.lower()
        for index in range(len(self._savepoints) - 1, -1, -1):
            if self._savepoints[index][0] == wanted:
                return index
        raise errors.error(errors.NO_SUCH_SAVEPOINT, f'savepoint "{name}" does not exist')

    def _forget_savepoints(self, first: int) -> None:
        while len(self._savepoints) > first:
            self._savepoints.pop()
            self.forget()
