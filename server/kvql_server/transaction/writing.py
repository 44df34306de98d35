"""Take the writes of a transaction, and keep track of the ones whose constraints are still to be checked."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Generator, Iterator, Mapping, MutableMapping, Sequence
from contextlib import contextmanager
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvql import errors
from kvql.changes import Changes
from kvql.values import Json, encoded_size
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Entry, Put
from kvql_server.model.key_ranges import denied
from kvql_server.transaction.interfaces import Work
from kvql_server.transaction.moving import Parent
from kvql_server.transaction.reading import Reading
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED, StatementWrites
from kvql_server.transaction.write_set import Mark, PutNew, finished, has_none

if TYPE_CHECKING:
    from kvql_server.transaction.checks import Checks

V = TypeVar("V")

READS_MAX = 200_000
"""If a transaction whose writes have spilled has read more single keys, it guards their ranges instead."""
SCRATCH_KEYS = 8192
"""The number of items from which ``lightened`` moves them to the file."""
_FEW_READS: Final = 1000
"""The keys of a namespace with so few reads keep their own guards."""


class Writing(Reading):
    """The part of a transaction that fills its write set."""

    __slots__ = ("_checks", "read_only", "reads_committed", "statement_writes")

    _checks: Checks | None
    read_only: bool
    reads_committed: bool
    statement_writes: StatementWrites | None

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def put(
        self,
        namespace: str,
        key: str,
        value: Any,
        expires_at: int | None,
        is_checked: bool = False,
        effect: int | None = UPDATED,
    ) -> None:
        """Write a pair. ``is_checked`` says that it satisfies the constraints and unique indexes. ``effect`` says how
        the write counts in ``statement_writes``; None leaves it out."""
        self._check_writable(namespace, key)
        if self.writes.must_spill:
            self._spill()
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add(namespace, key, effect)
        namespace = self._storages.get(namespace, namespace)
        own = self.writes.of(namespace).get(key)
        is_new = own is not None and (isinstance(own, PutNew) or not self._lives(own))
        put = (PutNew if is_new else Put)(namespace, key, value, expires_at)
        self.writes.add(put, encoded_size(value))
        if is_checked:
            return
        if self._checks is not None and namespace in self._checks.tables:
            self._checks.touched.setdefault(namespace, {}).setdefault(key, own)
        elif self.is_block and self._engine.indexes.enforced:
            self.uses.unchecked.setdefault(namespace, {})[key] = None

    def lacks(self, namespace: str, keys: Sequence[str]) -> bool:
        """Return True if it is quickly seen that none of these keys exists, as ``get_many`` would find."""
        storage = self.storage(namespace)
        if not keys or storage in self._reaches or not has_none(self.writes.of(storage), keys):
            return False
        if storage in self.writes.cleared:
            return True
        if not self._snapshot.lacks(storage, keys, remembers=not self.writes.is_spilled):
            return False
        if self._tracked:
            self._reads.update(dict.fromkeys(zip(repeat(storage), keys), 0))
        return True

    def put_new(self, namespace: str, keys: Sequence[str], values: Sequence[Any], expires_at: int | None) -> bool:
        """Write many new pairs at once. Return False, and write none, unless this is clearly allowed."""
        if self.read_only or len(set(keys)) < len(keys) or not self.lacks(namespace, keys):
            return False
        self.put_many(namespace, keys, values, [expires_at] * len(keys), effect=INSERTED)
        return True

    def put_many(
        self,
        namespace: str,
        keys: Sequence[str],
        values: Sequence[Any],
        ends: Sequence[int | None],
        is_checked: bool = False,
        effect: int = UPDATED,
    ) -> None:
        """Do the same as ``put`` for a page of different keys, but faster. ``ends`` are the times of expiry."""
        storage = self.storage(namespace)
        if not self._takes_page(storage, keys):
            for key, value, end in zip(keys, values, ends, strict=True):
                self.put(namespace, key, value, end, is_checked, effect)
            return
        texts = [value.text for value in values] if set(map(type, values)) == {Json} else None
        size = sum(map(len, map(str.encode, texts)) if texts else map(encoded_size, values))
        before = self.writes.bytes
        self.writes.add_new(list(map(Put, repeat(storage), keys, values, ends)), keys, size)
        if effect == INSERTED and self.is_block and self.writes.held is None:
            # a program commits new pairs faster to the log, so they count a quarter
            self.writes.weigh((before - self.writes.bytes) * 3 // 4)
        self._note_page(namespace, keys, is_checked, effect)

    def delete_many(self, namespace: str, keys: Sequence[str], is_checked: bool = False) -> None:
        """Do the same as ``delete`` for a page of different keys, but faster."""
        storage = self.storage(namespace)
        if not self._takes_page(storage, keys):
            for key in keys:
                self.delete(namespace, key)
            return
        self.writes.add_new(list(map(Delete, repeat(storage), keys)), keys, 0)
        self._note_page(namespace, keys, is_checked, DELETED)

    def _takes_page(self, storage: str, keys: Sequence[str]) -> bool:
        """Return whether these are the first writes to several keys, and the user may make them all."""
        may_write = not self.read_only and storage not in self._reaches
        return may_write and len(keys) > 1 and has_none(self.writes.of(storage), keys)

    def _note_page(self, namespace: str, keys: Sequence[str], is_checked: bool, effect: int) -> None:
        storage = self.storage(namespace)
        if self.statement_writes is not None:
            self.statement_writes.add_new(namespace, keys, effect)
        if not is_checked and self.is_constrained(storage):
            self.checks.touched.setdefault(storage, {}).update(dict.fromkeys(keys))
        elif not is_checked and self.is_block:
            self.add_unchecked(namespace, keys)
        if self.writes.must_spill:
            self._spill()

    def delete(self, namespace: str, key: str, effect: int | None = DELETED) -> None:
        self._check_writable(namespace, key)
        if self.writes.must_spill:
            self._spill()
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add(namespace, key, effect)
        storage = self.storage(namespace)
        if self._checks is not None and storage in self._checks.tables:
            self._checks.touched.setdefault(storage, {}).setdefault(key, self.writes.write(storage, key))
        self.writes.add(Delete(storage, key), 0)

    def move_from(self, namespace: str, key: str) -> int:
        """Delete a row that gets another key. Pass the result to ``move_to``, so that it counts as one change."""
        self.delete(namespace, key, effect=None)
        return UPDATED if self.statement_writes is None else self.statement_writes.move_from(namespace, key)

    def move_to(self, namespace: str, key: str, value: Any, expires_at: int | None, effect: int) -> None:
        self.put(namespace, key, value, expires_at, effect=None)
        if self.statement_writes is not None:
            self.statement_writes.move_to(namespace, key, effect)

    def count_unlisted(self, changes: Changes) -> None:
        """Count changes for which the write set has no keys, such as those of ``clear``."""
        if self.statement_writes is not None:
            self.statement_writes.add_unlisted(changes)

    def clear(self, namespace: str) -> None:
        """Delete all pairs of the namespace, including those that this transaction has written."""
        self._check_writable(namespace)
        self.writes.clear(storage := self.storage(namespace))
        if self.is_constrained(storage):
            self.checks.cleared.add(storage)

    def _check_writable(self, namespace: str, key: str | None = None) -> None:
        """Raise an error if the transaction is read-only, or if the user may not write the key. Without ``key``, the
        user must have the right to write all keys."""
        if self.read_only:
            raise errors.error(errors.READ_ONLY, "cannot write in a read-only transaction")
        if self._reaches and (reach := self.reach(namespace)) is not None and not reach.may_write(key):
            raise denied(namespace, key)

    async def changes(
        self, namespace: str, mark: Mark, turn: Callable[[], Awaitable[None]]
    ) -> list[tuple[str, Entry | None, Entry | None]]:
        """Return the keys that were written after the moment ``mark``, in no particular order. Each comes with its old
        and its new value and metadata. Calls ``turn`` often, to let other requests run."""
        namespace = self.storage(namespace)
        now, cleared = self.writes.of(namespace), namespace in self.writes.cleared
        before = await self.writes.before(namespace, mark, turn)
        keys: Collection[str] = before.replaced
        if before.own is not now:
            keys = before.replaced.keys() | before.own.keys() | now.keys()
        if cleared and not before.cleared:
            keys = set(keys)
            async for page in self._snapshot.scan(namespace):
                keys.update(page.keys)
                await turn()
        out: list[tuple[str, Entry | None, Entry | None]] = []
        for key in keys:
            await turn()
            if self._hides(namespace, key):  # a cascade can reach such a row
                continue
            earlier = before.write(key)
            over = isinstance(earlier, Put) and not self._lives(earlier)
            old = None if over else await self._entry(namespace, key, earlier, before.cleared)
            current = await self._entry(namespace, key, now.get(key), cleared)
            if old is not None or current is not None:
                out.append((key, old, current))
        return out

    async def _entry(self, namespace: str, key: str, write: Put | Delete | None, cleared: bool) -> Entry | None:
        """Return the value and metadata that a key has now. ``write`` is this transaction's last write to the key, or
        None if it has not written the key."""
        if write is None:
            return None if cleared else await self._snapshot.get(namespace, key)
        return await self._pending(write, cleared) if isinstance(write, Put) else None

    # ── tables with constraints ───────────────────────────────────────────────────────────────────────────────

    @property
    def checks(self) -> Checks:
        if self._checks is None:
            from kvql_server.transaction.checks import Checks

            self._checks = Checks()
        return self._checks

    @property
    def has_checks(self) -> bool:
        return self._checks is not None

    def constrain(self, namespace: str) -> None:
        """Record the writes to an opened table from now on, for the check at the end of each statement."""
        storage = self.storage(namespace)
        self.checks.tables[storage], self.checks.reaches[storage] = namespace, self.reach(namespace)

    def is_constrained(self, storage: str) -> bool:
        return self._checks is not None and storage in self._checks.tables

    @contextmanager
    def unrestricted(self) -> Iterator[None]:
        """Ignore the user's rights on keys inside a ``with`` block."""
        before, self._reaches, self.opened = (self._reaches, self.opened), {}, {}
        try:
            yield
        finally:
            self._reaches, self.opened = before

    async def _committed(self, storage: str, keys: Sequence[str]) -> dict[str, Any]:
        """Return and guard the values that those keys have in the snapshot that exist there."""
        keys = [key for key in keys if self._reads.get((storage, key)) != 0]
        if not keys or storage in self.writes.cleared:
            return {}
        pairs = list(zip(keys, await self._stored(storage, keys), strict=True))
        if self._tracked:
            self._reads.update([((storage, key), 0 if entry is None else entry.revision) for key, entry in pairs])
        return {key: entry.value for key, entry in pairs if entry is not None}

    async def earlier_values(
        self, storage: str, keys: Sequence[str], writes: Mapping[str, Put | Delete | None]
    ) -> list[Any]:
        """Return the values that the keys had when ``writes`` were those of the transaction; None for missing ones."""
        found = await self._committed(storage, [key for key in keys if writes[key] is None])
        found |= {key: write.value for key in keys if (write := writes[key]) is not None and self._lives(write)}
        return list(map(found.get, keys))

    async def exist(self, storage: str, keys: Sequence[str]) -> list[bool]:
        """Return whether each parent exists, whatever rights the user has. Only this answer is guarded."""
        own = self.writes.of(storage)
        stored = [] if storage in self.writes.cleared else [key for key in keys if key not in own]
        found = {key for key, entry in zip(stored, await self._stored(storage, stored), strict=True) if entry}
        for key in stored:
            if key in found:
                self.need_parent(Parent(storage, key))
            elif self._tracked and not self.reads_committed:  # there, COMMIT looks for a deferred parent again
                self._reads[storage, key] = 0
        return [self._lives(own[key]) if key in own else key in found for key in keys]

    # ── large transactions ────────────────────────────────────────────────────────────────────────────────────

    def lightened(self, items: MutableMapping[str, V], least: int = 0) -> MutableMapping[str, V]:
        """Return a dict to use in place of ``items``. If the writes have spilled and it has many items in memory, or at
        ``least`` so many, it is a ``SpilledDict``. Call this after each page for a dict that grows with the rows."""
        return finished(self._lightening(items, least))

    async def lighten(self, items: MutableMapping[str, V], turn: base.Pause) -> MutableMapping[str, V]:
        """Do the same as ``lightened``, in turns."""
        steps = self._lightening(items)
        while True:
            try:
                next(steps)
            except StopIteration as stop:
                return cast("MutableMapping[str, V]", stop.value)
            await turn()

    def _lightening(
        self, items: MutableMapping[str, V], least: int = 0
    ) -> Generator[None, None, MutableMapping[str, V]]:
        file = self.writes.file
        if file is None or not self.writes.is_spilled or len(getattr(items, "recent", items)) < (least or SCRATCH_KEYS):
            return items
        from kvql_server.transaction.spilled import spilling

        return (yield from spilling(items, file))

    async def spill_ahead(self, count: int, work: Work) -> None:
        """Call this before a page of ``count`` writes. If they would spill, a server does this now, in turns."""
        if work.yields and self.writes.would_spill(count):
            for _ in self._spilling():
                await work.turn()

    def _spill(self) -> None:
        finished(self._spilling())

    def _spilling(self) -> Generator[None, None, None]:
        yield from self.writes.spilling()
        if not self.writes.is_spilled:
            return
        if self.statement_writes is not None:
            yield from self.statement_writes.lighten(self._lightening)
        for storage, earlier in () if self._checks is None else self._checks.touched.items():
            has_values = any(getattr(earlier, "recent", earlier).values())
            self.checks.touched[storage] = yield from self._lightening(earlier, 1 if has_values else 0)
        for storage, keys in () if self._uses is None else self._uses.unchecked.items():
            self.uses.unchecked[storage] = yield from self._lightening(keys)
        self.widen_guards()

    def widen_guards(self) -> None:
        """Replace very many guards by a few for their ranges, if the writes have spilled."""
        if not self.writes.is_spilled:
            return
        if len(self._reads) > READS_MAX:
            read: dict[str, list[str]] = {}
            for storage, key in self._reads:
                read.setdefault(storage, []).append(key)
            kept: dict[tuple[str, str], int] = {}
            for storage, keys in read.items():
                if storage == base.SYSTEM_NAMESPACE or len(keys) <= min(_FEW_READS, READS_MAX):
                    kept |= {(storage, key): self._reads[storage, key] for key in keys}
                else:
                    self._ranges.add((storage, min(keys), max(keys) + "\0"))
            self._reads.clear()
            self._reads.update(kept)
        if self._uses is not None and len(guards := self._uses.guards) > READS_MAX:
            for guard in [guard for guard in guards if type(guard) is base.IndexUnchanged]:
                self._ranges.add((guard.namespace, "", None))
                del guards[guard]
