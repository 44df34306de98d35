"""Take the writes of a transaction, and keep track of the ones whose constraints are still to be checked."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, MutableMapping, Sequence
from functools import partial
from itertools import repeat
from typing import TYPE_CHECKING, Any, cast

from kvql import errors
from kvql.changes import Changes
from kvql.language.full_names import is_temporary
from kvql.values import Json, encoded_size
from kvql_server.engines.base import NEW_KEY, SYSTEM_NAMESPACE, Delete, Origin, Put, PutNew, members_storage
from kvql_server.model.permitted_key_ranges import denied
from kvql_server.transaction.interfaces import Work
from kvql_server.transaction.reading import Reading
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED, StatementWrites
from kvql_server.transaction.write_set import PAGE_WRITES, NewBatch, has_none

if TYPE_CHECKING:
    from kvql_server.engines.bulk import BulkEngine
    from kvql_server.engines.pair_columns import PairColumns
    from kvql_server.engines.write_blocks import Blocks
    from kvql_server.engines.write_columns import WriteColumns
    from kvql_server.transaction.batch_writes import KnownWrites
    from kvql_server.transaction.collection_write_tracking import HeadWatch
    from kvql_server.transaction.pending_constraint_checks import Checks
    from kvql_server.transaction.spilled import SpilledDict
    from kvql_server.transaction.spilled_batches import Batch


class Writing:
    """Fills the write set of one transaction."""

    __slots__ = (
        "_checks",
        "_guards",
        "_is_block",
        "_names",
        "_reading",
        "_snapshots",
        "_writes",
        "head_watches",
        "read_only",
        "statement_writes",
        "unchecked",
    )  # fmt: skip

    def __init__(self, reading: Reading, read_only: bool, is_block: bool) -> None:
        self._reading = reading
        self._names = reading.names
        self._snapshots = reading.snapshots
        self._writes = reading.writes
        self._guards = reading.guards
        self._is_block = is_block
        self._checks: Checks | None = None
        self.head_watches: dict[str, HeadWatch] = {}
        """One for each storage with collections that the transaction may write."""
        self.read_only = read_only
        self.statement_writes: StatementWrites | None = None
        """The writes of the running statement, if its result counts them."""
        self.unchecked: dict[str, MutableMapping[str, None]] = {}
        """For each storage, the keys of writes that a unique index may forbid. ``check_unique`` checks them."""

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def put(
        self,
        namespace: str,
        key: str,
        value: Any,
        expires_at: int | None,
        is_checked: bool = False,
        effect: int | None = UPDATED,
        facts: str = "",
    ) -> None:
        """Write a pair. ``is_checked`` says that it satisfies the constraints and unique indexes. ``effect`` says how
        the write counts in ``statement_writes``; None leaves it out. ``model.write_metadata`` describes ``facts``."""
        self._check_writable(namespace, key)
        if self._writes.must_spill:
            self._spill()
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add(namespace, key, effect)
        namespace = self._names.storages.get(namespace, namespace)
        own = self._writes.of(namespace).get(key)
        is_new = own is not None and (isinstance(own, PutNew) or not self._reading.lives(own))
        if own is not None or namespace in self._writes.cleared:
            earlier = own.facts if isinstance(own, Put) and self._reading.lives(own) else ""
            if earlier != facts:
                from kvql_server.model.write_metadata import combined

                facts = combined(earlier, facts)
        put = (PutNew if is_new else Put)(namespace, key, value, expires_at, facts)
        self._writes.add(put, encoded_size(value))
        if namespace in self.head_watches:
            self.head_watches[namespace].note((key,))
        if is_new and type(own) is Delete and self._checks is not None:
            self._checks.note_rewrite(namespace, key)
        if is_checked:
            return
        if self._checks is not None and namespace in self._checks.tables:
            self._checks.touched.setdefault(namespace, {}).setdefault(key, own)
        elif self._is_block and self._snapshots.engine.indexes.enforced:
            self.unchecked.setdefault(namespace, {})[key] = None

    def put_new(self, namespace: str, keys: Sequence[str], values: Sequence[Any], expires_at: int | None) -> bool:
        """Write many new pairs at once. Return False, and write none, unless this is clearly allowed."""
        if self.read_only or len(set(keys)) < len(keys) or not self._reading.lacks(namespace, keys):
            return False
        self.put_many(namespace, keys, values, [expires_at] * len(keys), effect=INSERTED, origin=NEW_KEY)
        return True

    def put_many(
        self,
        namespace: str,
        keys: Sequence[str],
        values: Sequence[Any],
        ends: Sequence[int | None],
        is_checked: bool = False,
        effect: int = UPDATED,
        facts: Sequence[str] = (),
        origin: Origin = None,
    ) -> None:
        """Do the same as ``put`` for a page of different keys, but faster. ``ends`` are the times of expiry. Pass an
        ``origin`` only if it is certain for all keys that the transaction hasn't written yet."""
        storage = self._names.storage(namespace)
        if not self._takes_page(storage, keys):
            for key, value, end, text in zip(keys, values, ends, facts or [""] * len(keys), strict=True):
                self.put(namespace, key, value, end, is_checked, effect, text)
            return
        texts = [value.text for value in values] if set(map(type, values)) == {Json} else None
        size = len("".join(texts).encode()) if texts else sum(map(encoded_size, values))
        facts = () if storage in self._writes.cleared else facts
        if self._takes_batch(storage, keys):
            from kvql_server.engines.write_columns import WriteColumns, stored_form

            writes = WriteColumns.putting(keys, stored_form(values), ends, facts, were_absent=origin == NEW_KEY)
            if self._add_batch(namespace, is_checked, effect, writes.in_order(), size=size):
                return
        before = self._writes.bytes
        self._writes.add_new(list(map(Put, repeat(storage), keys, values, ends, facts or repeat(""))), keys, size)
        if effect == INSERTED and self._discounts_inserts:
            self._writes.discount(self._writes.bytes - before, delays_spill=self._prefers_log(len(keys)))
        self._note_page(namespace, keys, is_checked, effect)

    @property
    def _discounts_inserts(self) -> bool:
        """Whether new pairs weigh only a quarter. A program's bulk commit can make the other transactions on the store
        fail, so it should be rare between BEGIN and COMMIT."""
        return self._is_block and self._writes.held is None and self._writes.new_file is not None

    def _prefers_log(self, count: int) -> bool:
        """Return whether the discount for new pairs delays the spill. It doesn't if nobody else uses the store."""
        if not self._discounts_inserts:
            return False
        is_small = count <= PAGE_WRITES and not self._writes.is_large  # so a short transaction asks nobody
        return is_small or not cast("BulkEngine", self._snapshots.engine).is_used_alone(1)

    async def put_rows(
        self,
        namespace: str,
        keys: Sequence[str],
        texts: Sequence[str],
        work: Work,
        *,
        members: Mapping[str, bytes] | None = None,
        ends: Sequence[int | None] = (),
        is_checked: bool = False,
        effect: int = INSERTED,
        facts: Sequence[str] = (),
        origin: Origin = None,
        olds: PairColumns | None = None,
    ) -> None:
        """Do the same as ``put_many`` for any number of JSON values, given as their texts. Other requests can run
        meanwhile.

        If all values are objects, pass their ``members`` so that nothing has to parse the texts again. For each name
        that occurs at the top level, give the member's exact text in every row, followed by a newline. ``~`` stands for
        a missing member. If the ``origin`` has names, give only these members.

        ``olds`` are the pairs that these keys have in the snapshot. A large batch is sealed at once if they are known,
        or if the keys are new.
        """
        storage = self._names.storage(namespace)
        may_spill = len(keys) > PAGE_WRITES and not self._writes.is_spilled
        if may_spill and not (effect == INSERTED and self._prefers_log(len(keys))):
            self._writes.foresee(len(keys), sum(map(len, texts)))
        if self._takes_sealed(storage, keys):
            from kvql_server.engines.write_columns import WriteColumns, json_form
            from kvql_server.transaction.batch_writes import KnownWrites

            own_facts = () if storage in self._writes.cleared else facts
            writes = WriteColumns.putting(keys, json_form(texts), ends, own_facts, were_absent=origin == NEW_KEY)
            known = KnownWrites(writes, olds, origin or (), members)
            if await self._add_batches(namespace, known, is_checked, effect, work):
                return
        size = PAGE_WRITES if work.yields else max(1, len(keys))
        for at in range(0, len(keys), size):
            page = slice(at, at + size)
            values = list(map(Json, texts[page]))
            await work.turn()
            await self.spill_ahead(len(values), work)
            times = ends[page] or [None] * len(values)
            self.put_many(namespace, keys[page], values, times, is_checked, effect, facts[page], origin)

    async def delete_rows(self, namespace: str, olds: PairColumns, work: Work, *, is_checked: bool) -> None:
        """Do the same as ``delete_many`` for any number of pairs that were read. A large batch is sealed at once."""
        storage = self._names.storage(namespace)
        if self._takes_sealed(storage, olds.keys):
            from kvql_server.engines.write_columns import WriteColumns
            from kvql_server.transaction.batch_writes import KnownWrites

            known = KnownWrites(WriteColumns.deleting(olds.keys), olds)
            if await self._add_batches(namespace, known, is_checked, DELETED, work):
                return
        for at in range(0, len(olds), PAGE_WRITES):
            await work.turn()
            self.delete_many(namespace, olds.keys[at : at + PAGE_WRITES], is_checked)

    def pairs_to_seal(self, namespace: str, keys: Sequence[str], entries: Sequence[Any]) -> PairColumns | None:
        """Return pairs that were read as ``olds`` for ``put_rows`` or ``delete_rows``, if this is worthwhile."""
        if not self._writes.takes_sealed(self._names.storage(namespace), keys):
            return None
        from kvql_server.engines.pair_columns import PairColumns

        return PairColumns.of_committed(keys, entries)

    async def replace_many(
        self,
        namespace: str,
        keys: Sequence[str],
        entries: Sequence[Any],
        values: Sequence[Any],
        work: Work,
        *,
        is_checked: bool,
    ) -> None:
        """Give pairs that were read new values, which don't expire. A large batch is sealed at once."""
        olds = self.pairs_to_seal(namespace, keys, entries)
        if olds is not None and set(map(type, values)) == {Json}:
            texts = [value.text for value in values]
            await self.put_rows(namespace, keys, texts, work, is_checked=is_checked, effect=UPDATED, olds=olds)
        else:
            self.put_many(namespace, keys, values, [None] * len(keys), is_checked)

    def delete_many(
        self, namespace: str, keys: Sequence[str], is_checked: bool = False, effect: int | None = DELETED
    ) -> None:
        """Do the same as ``delete`` for a page of different keys, but faster."""
        storage = self._names.storage(namespace)
        if not self._takes_page(storage, keys):
            for key in keys:
                self.delete(namespace, key, effect)
            return
        if self._takes_batch(storage, keys):
            from kvql_server.engines.write_columns import WriteColumns

            if self._add_batch(namespace, is_checked, effect, WriteColumns.deleting(sorted(keys))):
                return
        self._writes.add_new(list(map(Delete, repeat(storage), keys)), keys, 0)
        self._note_page(namespace, keys, is_checked, effect)

    def _takes_batch(self, storage: str, keys: Sequence[str]) -> bool:
        return storage != SYSTEM_NAMESPACE and self._writes.takes_batch(storage, len(keys))

    def _takes_sealed(self, storage: str, keys: Sequence[str]) -> bool:
        is_large = storage != SYSTEM_NAMESPACE and self._writes.takes_sealed(storage, keys)
        return is_large and self._are_first_writes(storage, keys)

    def _takes_page(self, storage: str, keys: Sequence[str]) -> bool:
        return len(keys) > 1 and self._are_first_writes(storage, keys)

    def _are_first_writes(self, storage: str, keys: Sequence[str]) -> bool:
        """Return whether these are the first writes to some keys, and the user may make them all."""
        may_write = not self.read_only and storage not in self._names.reaches
        return may_write and has_none(self._writes.of(storage), keys)

    def _note_page(self, namespace: str, keys: Sequence[str], is_checked: bool, effect: int | None) -> None:
        storage = self._names.storage(namespace)
        if storage in self.head_watches:
            self.head_watches[storage].note(keys)
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add_new(namespace, keys, effect)
        if not is_checked and self.is_constrained(storage):
            self.checks.touched.setdefault(storage, {}).update(dict.fromkeys(keys))
        elif not is_checked and self._is_block:
            self.add_unchecked(namespace, keys)
        if self._writes.must_spill:
            self._spill()

    def delete(self, namespace: str, key: str, effect: int | None = DELETED) -> None:
        self._check_writable(namespace, key)
        if self._writes.must_spill:
            self._spill()
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add(namespace, key, effect)
        storage = self._names.storage(namespace)
        if self._checks is not None and storage in self._checks.tables:
            self._checks.touched.setdefault(storage, {}).setdefault(key, self._writes.write(storage, key))
        if storage in self.head_watches:
            self.head_watches[storage].note((key,))
        self._writes.add(Delete(storage, key), 0)

    async def facts_of_move(self, namespace: str, key: str, *, is_stored: bool = False) -> str:
        """Return the facts that a row gets under another key. Call this before it is deleted. Pass ``is_stored`` if
        it is known that the key existed before the transaction."""
        from kvql_server.model import write_metadata

        storage = self._names.storage(namespace)
        own = self._writes.write(storage, key)
        if not isinstance(own, Put):
            return write_metadata.with_earlier_key(write_metadata.KEPT, key)
        if write_metadata.earlier_key(own.facts):
            return own.facts
        if isinstance(own, PutNew) or storage in self._writes.cleared:
            return ""
        # if this transaction has inserted the row, the history must not get its first key
        has_existed = is_stored or await self._snapshots.current.get(storage, key) is not None
        return write_metadata.with_earlier_key(own.facts, key) if has_existed else ""

    def move_from(self, namespace: str, key: str) -> int:
        """Delete a row that gets another key. Pass the result to ``move_to``, so that it counts as one change."""
        self.delete(namespace, key, effect=None)
        return UPDATED if self.statement_writes is None else self.statement_writes.move_from(namespace, key)

    def move_to(
        self, namespace: str, key: str, value: Any, expires_at: int | None, effect: int, facts: str = ""
    ) -> None:
        self.put(namespace, key, value, expires_at, effect=None, facts=facts)
        if self.statement_writes is not None:
            self.statement_writes.move_to(namespace, key, effect)

    def count_unlisted(self, changes: Changes) -> None:
        """Count changes for which the write set has no keys, such as those of ``clear``."""
        if self.statement_writes is not None:
            self.statement_writes.add_unlisted(changes)

    def clear(self, namespace: str) -> None:
        """Delete all pairs of the namespace, including those that this transaction has written."""
        self._check_writable(namespace)
        self._writes.clear(storage := self._names.storage(namespace))
        if self.is_constrained(storage):
            self.checks.cleared.add(storage)
        if storage in self.head_watches:
            self._writes.clear(members_storage(storage))

    def _check_writable(self, namespace: str, key: str | None = None) -> None:
        """Raise an error if the transaction is read-only, or if the user may not write the key. Without ``key``, the
        user must have the right to write all keys."""
        if self.read_only and not is_temporary(namespace):
            raise errors.error(errors.READ_ONLY, "cannot write in a read-only transaction")
        if self._names.reaches and (reach := self._names.reach(namespace)) is not None and not reach.may_write(key):
            raise denied(namespace, key)

    # ── namespaces with collections ───────────────────────────────────────────────────────────────────────────

    def watch_heads(self, storage: str) -> HeadWatch:
        """Record the writes to a storage from now on, for ``collections.orphaned_member_cleanup``."""
        if storage not in self.head_watches:
            from kvql_server.transaction.collection_write_tracking import HeadWatch

            self.head_watches[storage] = HeadWatch()
        return self.head_watches[storage]

    def put_head(self, namespace: str, key: str, value: Json | None, expires_at: int | None, facts: str = "") -> None:
        """Write a head that agrees with its members, or delete it. The write does not count as a change."""
        watch = self.watch_heads(self._names.storage(namespace))
        was_touched = watch.has(key)
        if value is None:
            self.delete(namespace, key, effect=None)
        else:
            self.put(namespace, key, value, expires_at, effect=None, facts=facts)
        watch.changed.add(key)
        if not was_touched:  # otherwise it stays, because this write may be taken back alone
            watch.discard(key)

    # ── tables with constraints ───────────────────────────────────────────────────────────────────────────────

    @property
    def checks(self) -> Checks:
        if self._checks is None:
            from kvql_server.transaction.pending_constraint_checks import Checks

            self._checks = Checks()
        return self._checks

    @property
    def has_checks(self) -> bool:
        return self._checks is not None

    def constrain(self, namespace: str) -> None:
        """Record the writes to an opened table from now on, for the check at the end of each statement."""
        storage = self._names.storage(namespace)
        self.checks.tables[storage] = namespace
        self.checks.reaches[storage] = self._names.reach(namespace)

    def is_constrained(self, storage: str) -> bool:
        return self._checks is not None and storage in self._checks.tables

    def add_unchecked(self, namespace: str, keys: Iterable[str]) -> None:
        """Let ``check_unique`` check the writes to these keys, also outside BEGIN … COMMIT."""
        if self._snapshots.engine.indexes.enforced:
            self.unchecked.setdefault(self._names.storage(namespace), {}).update(dict.fromkeys(keys))

    # ── large transactions ────────────────────────────────────────────────────────────────────────────────────

    async def _add_batches(self, namespace: str, known: KnownWrites, is_checked: bool, effect: int, work: Work) -> bool:
        """Write first writes to the file, and seal them if possible. Return False, and write none, if the transaction
        turns out to have no file."""
        from kvql_server.transaction import batch_writes

        storage = self._names.storage(namespace)
        await self.spill_ahead(len(known.writes), work)
        if self._writes.new_file is None:
            return False
        # stored rows may have an earlier layout than those that were read
        has_olds = known.olds is not None and self._snapshots.conversion(storage) is None
        sealing = None
        if has_olds or known.writes.were_absent[0]:
            sealing = batch_writes.sealing_for(self._writes, self._snapshots.engine, storage)
        return await batch_writes.write(known, sealing, partial(self._add_batch, namespace, is_checked, effect), work)

    def _add_batch(
        self,
        namespace: str,
        is_checked: bool,
        effect: int | None,
        writes: WriteColumns,
        blocks: Blocks | None = None,
        size: int | None = None,
    ) -> Batch | None:
        """Write sorted first writes to the file. Return None if the transaction turns out to have no file. Pass the
        ``size`` of the values unless they are JSON."""
        from kvql_server.engines import write_blocks

        storage = self._names.storage(namespace)
        if size is None:
            texts = writes.values if writes.are_json else []
            # counting characters is faster, and close enough unless a limit depends on it
            size = len("".join(texts).encode()) if self._writes.limits_spilled else sum(map(len, texts))
        before = self._writes.bytes
        self._spill(NewBatch(storage, writes.keys, blocks or write_blocks.encode(writes), size))
        if self._writes.new_file is None:
            return None
        if effect == INSERTED and self._discounts_inserts:
            self._writes.discount(self._writes.bytes - before, delays_spill=False)
        own = cast("SpilledDict[Any]", self._writes.of(storage))
        batch = own.newest_batch
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add_batch(namespace, writes.keys, effect, own.stored, batch)
        self._note_page(namespace, writes.keys, is_checked, None)
        return batch

    async def spill_ahead(self, count: int, work: Work) -> None:
        """Call this before a page of ``count`` writes. If they would spill, a server does this now, in turns."""
        if work.yields and (self._writes.must_spill or self._writes.would_spill(count)):
            for _ in self._spilling():
                await work.turn()

    def _spill(self, batch: NewBatch | None = None) -> None:
        for _ in self._spilling(batch):
            pass

    def _spilling(self, batch: NewBatch | None = None) -> Generator[None, None, None]:
        from kvql_server.transaction.scratch import lightening

        yield from self._writes.spilling(batch)
        if not self._writes.is_spilled or self._writes.is_load:  # a load is small enough to keep the rest in memory
            return
        if self.statement_writes is not None:
            yield from self.statement_writes.lighten(partial(lightening, self._writes))
        for storage, earlier in () if self._checks is None else self._checks.touched.items():
            has_values = any(getattr(earlier, "recent", earlier).values())
            self.checks.touched[storage] = yield from lightening(self._writes, earlier, 1 if has_values else 0)
        for storage, keys in self.unchecked.items():
            self.unchecked[storage] = yield from lightening(self._writes, keys)
        self.widen_guards()

    def widen_guards(self) -> None:
        """Replace very many guards by a few for their ranges, if the writes have spilled."""
        if self._writes.is_spilled and not self._writes.has_spilled_early:
            self._guards.widen()
