"""Carry out RESTORE, which brings pairs back to an earlier state, in one commit or with BATCHES.

``RESTORE k, … AS OF`` restores the named keys. ``RESTORE FROM ns [WHERE e] AS OF`` restores all pairs for which ``e``
is TRUE now or was TRUE then. Pairs that did not exist then are deleted. Pairs that have not changed since then are
neither written nor counted. If ``e`` uses metadata such as ``key.revision``, a deleted pair is tested with the metadata
of its deletion. So ``WHERE key.revision = 7 AS OF REVISION 6`` undoes commit 7, except for pairs that changed later.

A restored pair gets its former expiry time. If that time has passed, the pair gets its whole time to live again,
starting now.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import closing
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.language.names import counted, sql_table
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import column_history
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import NAMESPACE, Namespace
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Page, members_storage
from kvql_server.engines.row_layouts import UNCOMMITTED, Conversion
from kvql_server.model.sameness import is_same_value
from kvql_server.model.validation import is_head
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.request.key_rule import check_keys, padded
from kvql_server.request.running_request import Work
from kvql_server.sql import expressions
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.access_path import FULL, Path, point
from kvql_server.sql.expressions.batch_function_builder import PageFunction
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.misspelt_names import TRUE, Program
from kvql_server.sql.history import as_of, erased, former_tables, recorded_reads, undo_records
from kvql_server.sql.history.deletions import Deletions, names_deletions
from kvql_server.sql.scans import pairs
from kvql_server.sql.scans.explain import Stage, described, explained, with_totals
from kvql_server.statements import queue_rules
from kvql_server.statements.constraints.bulk_precheck import same_keys
from kvql_server.statements.keys import RESTORE_HINT, many, missing
from kvql_server.statements.write import batches
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.wrong_names import WrongNames
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import INSERTED, UPDATED

_GUARDED: Final = 250
_PIECE: Final = 256


class Difference(NamedTuple):
    """A key whose pair has changed since the earlier state that RESTORE brings back. It has the former pair and the
    current pair. None stands for a missing pair."""

    key: str
    then: Entry | None
    now: Entry | None


class _Compared(NamedTuple):
    """The differences among ``size`` keys, which end with ``last``."""

    found: list[Difference]
    last: str
    size: int

    @classmethod
    def of(cls, differences: Iterable[Difference], keys: Sequence[str]) -> _Compared:
        return cls([one for one in differences if not _is_same(one)], keys[-1] if keys else "", len(keys))


async def restore(transaction: Transaction, call: Call, some: batches.Batches | None = None) -> Result:
    """Carry out ``RESTORE k, … AS OF`` and ``RESTORE FROM ns … AS OF``. The row count of the result is the number of
    pairs that were written or deleted. ``some`` has the progress if the statement has BATCHES."""
    command = call.request.restore
    if command.keys and (command.namespace or command.HasField("where")):
        raise errors.error(errors.INVALID, "RESTORE accepts either a list of keys or a namespace, but not both")
    if command.keys and command.HasField("batch_size"):
        raise errors.error(errors.INVALID, "RESTORE does not support BATCHES with a list of keys")
    batches.check(call, command)
    namespace = call.namespace(command.namespace)
    record = await call.access.existing(transaction, call.principal, namespace, WRITE)
    if command.keys:
        await many(call, len(command.keys), check_keys, transaction, namespace, record, command.keys)
    if some is not None:
        some.noun = record.item_noun
    restoring = _Restoring(transaction, call, namespace, record, some)
    if command.HasField("where"):
        await time_slices.aside(call.work, count_steps(command.where), restoring.compile)
        chosen_by = recorded_reads.of_names(restoring.builder.scope, nodes_with(command.where, (pb.OP_COLUMN,)))
        transaction.writes.record(recorded_reads.line_of(transaction.storage(restoring.namespace), (), chosen_by))
    if record.fields:
        restoring.added = await column_history.computed_columns(transaction, namespace, record)
    known = await column_history.of(transaction, record)
    before = restoring.before = await restoring.earlier(known.conversion() if known.changes else None)
    try:
        if not _has_columns(known, before.revision, UNCOMMITTED if some is None else some.fixed[2]):
            message = f"cannot restore rows of table {namespace} from before its columns were altered"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="copy the rows with INSERT … SELECT … AS OF instead")
        defined = await transaction.get(SYSTEM_NAMESPACE, NAMESPACE + namespace)
        restoring.is_conforming = defined is not None and 0 < defined.revision <= before.revision
        stages = restoring.stages(before) if call.request.mode else []
        if call.request.mode == pb.MODE_EXPLAIN:
            return explained(stages)
        if transaction.has_checks:
            transaction.checks.restored = before.revision
        transaction.writes.record(undo_records.restore_line(transaction.storage(namespace), before.revision))
        started = time.perf_counter()
        await restoring.count_erased(before.revision)
        if command.keys:
            await restoring.named(before, padded(record, command.keys))
        else:
            await restoring.all(before)
        await restoring.count_jobs()
    except Error as e:
        if transaction.writes.is_full and not command.keys:
            batches.suggest(call, command, record, e)
        raise
    finally:
        if some is None:
            before.close()
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(stages, restoring.count, started)
    if some is None:
        notices = restoring.notices(restoring.figures, transaction.revision)
        return Result(row_count=restoring.count, notices=[*expressions.notices(restoring.builder), *notices])
    some.counting += restoring.figures
    result = some.result(restoring.count)
    if some.is_last:
        result.notices = [*result.notices, *restoring.notices(some.counted + some.counting, some.fixed[2])]
    return result


def _has_columns(known: column_history.Layouts, revision: int, begun: int) -> bool:
    """Return whether a table still has the columns and types that it had at a revision. They may have been renamed,
    but not after the revision ``begun``, whose names the earlier rows of all batches get."""
    numbers = {field.number for field in known.fields_at(revision)}
    changes = [one for one in known.since(revision) if one.before and (one.after or one.before.number in numbers)]
    # an earlier release has recorded no time, and not whether it has renamed a column or replaced it
    return all(one.is_rename and (one.time or not one.revision) and one.step.revision <= begun for one in changes)


class _Restoring:
    """Carries out one RESTORE statement: finds the pairs that have changed since the earlier state, and writes them."""

    before: as_of.AsOf

    def __init__(
        self, transaction: Transaction, call: Call, namespace: str, record: Namespace, some: batches.Batches | None
    ) -> None:
        self.batches = some
        self.transaction = transaction
        self.call = call
        self.namespace = namespace
        self.record = record
        self.admission = Admission(transaction, call, namespace, record)
        scope = Scope.of(namespace, record, call.dialect, history=True)
        self.builder = Builder.of(call, scope, transaction.time)
        self.builder.writes = True
        keys = padded(record, call.request.restore.keys)
        self.path: Path = point(*keys) if keys else FULL
        self.condition = ""
        self.matching: PageFunction | None = None
        self.deletions: Deletions | None = None
        self.count = 0
        self._drains: bool | None = None
        self.figures = Counter[str]()
        self._jobs = queue_rules.RevivedJobs(transaction, call, namespace, record)
        self.last_deleted = ""
        self._erased_after: int | None = None
        """The revision of the earlier state, if PURGE may have erased changes after it."""
        self.is_conforming = False
        """Whether the definition is that of the earlier state, whose rows then need no conversion."""
        self.added: dict[str, int] = {}
        """The result of ``column_history.computed_columns``."""

    def compile(self) -> None:
        """Compile the WHERE clause of a RESTORE, and find the range of keys that can satisfy it."""
        self.path, self.condition = expressions.condition_of(self.builder, self.call.request.restore.where, 0)
        if self.condition:
            self.matching = expressions.page_function(self.builder, "k", self.condition)

    async def earlier(self, conversion: Conversion | None) -> as_of.AsOf:
        """Return the reader of the earlier state. The caller must close it, unless the statement has BATCHES."""
        transaction, call, some, command = self.transaction, self.call, self.batches, self.call.request.restore
        if some is not None and some.earlier is not None:
            return some.earlier.reader
        steps, moment = count_steps(command.where), () if some is None else some.fixed[:2]
        try:
            before = await as_of.as_of(
                transaction, call, self.namespace, self.record, command.as_of, steps, moment, conversion
            )
        except Error as e:
            if e.sqlstate == errors.COMPACTED:
                await self._explain_former_table(e, steps)
            raise
        before.condition = command.where
        if some is not None:
            some.earlier = batches.Earlier(call, self.namespace, self.record, before, some.rest(self.path))
            some.fixed = some.fixed or (before.revision, before.time, transaction.revision)
        return before

    async def _explain_former_table(self, error: Error, steps: int) -> None:
        """Correct the error for a time at which another table had the name. Its rows may not fit the present table."""
        name = self.namespace
        clause = self.call.request.restore.as_of
        former = await former_tables.find(self.transaction, self.call, name, self.record, clause, steps)
        if former is not None:
            message = (
                f"cannot restore {self.record.noun} {name} to a time when its name belonged to a different table "
                "or namespace"
            )
            if clause.HasField("revision"):
                hint = f"SELECT * FROM {sql_table(name)} AS OF REVISION {former.revision}"
            else:
                hint = "to read the earlier data, use SELECT with the same AS OF clause"
            raise errors.error(errors.COMPACTED, message, hint=hint) from error

    async def count_jobs(self) -> None:
        if count := await self._jobs.count():
            self.figures["jobs"] += count

    async def count_erased(self, revision: int) -> None:
        transaction = self.transaction
        if await erased.last(transaction) <= revision:
            return
        self._erased_after = revision
        if self.batches is None or not self.batches.counted["is_erased_counted"]:
            storage = transaction.storage(self.namespace)
            self.figures["erased"] = await erased.count(transaction, storage, revision, self.call.work)
            self.figures["is_erased_counted"] = 1

    async def _without_erased(self, found: list[Difference]) -> list[Difference]:
        """Leave out the rows that only seem new, because PURGE has erased their earlier states."""
        if (after := self._erased_after) is None:
            return found
        transaction = self.transaction
        storage = transaction.storage(self.namespace)
        kept = []
        for one in found:
            await self.call.work.turn()
            if one.then or not (
                one.now and await erased.lacks_beginning(transaction, storage, one.key, one.now, after)
            ):
                kept.append(one)
        return kept

    def stages(self, before: as_of.AsOf) -> list[Stage]:
        stages = [Stage("read", described(self.path, self.namespace + as_of.suffix(before) + " and now", "key"))]
        if self.condition:
            stages.append(Stage("filter", sql.text(self.call.request.restore.where) + ", then or now"))
        return [*stages, Stage("restore", "what has changed since" + batches.shown(self.call.request.restore))]

    def notices(self, figures: Counter[str], revision: int) -> list[Notice]:
        """``revision`` is the newest one before the statement."""
        out, deleted, renewed = [], figures["deleted"], figures["renewed"]
        if deleted and not self.call.request.mode:
            keys = f"key {self.last_deleted}" if deleted == 1 and self.last_deleted else counted(deleted, "key")
            if self.record.fields:  # the key of a row is encoded
                keys = counted(deleted, "row")
            keys += f" did not exist at that point and {'was' if deleted == 1 else 'were'} deleted"
            undo = f"run the statement again with AS OF REVISION {revision}"
            out.append(Notice(keys, f"to undo this, {'run ROLLBACK' if self.call.lane.transaction else undo}"))
        if renewed:
            pairs = "1 pair has" if renewed == 1 else f"{renewed:,} pairs have"
            ttls = "its TTL was" if renewed == 1 else "their TTLs were"
            message = f"{pairs} expired since that point, so {ttls} restarted"
            out.append(Notice(message, "to stop a pair from expiring, use PERSIST"))
        if figures["returned"]:
            from kvql_server.collections.restoring import returned_notice

            out.append(returned_notice(self.namespace, figures["returned"]))
        if figures["dropped"]:
            message = f"removed {counted(figures['dropped'], 'member')} that did not exist at that point"
            out.append(Notice(message, "to undo a change but keep the members added since, use RESTORE REVISION"))
        if figures["erased"]:
            out.append(erased.skipped(figures["erased"]))
        if figures["jobs"]:
            out.append(queue_rules.may_run_again(self.namespace, figures["jobs"]))
        return out

    # ── finding the pairs ─────────────────────────────────────────────────────────────────────────────────────

    async def named(self, before: as_of.AsOf, keys: Sequence[str]) -> None:
        """Restore the pairs of the keys that the statement names. Raise 02000 for a key that exists neither now nor in
        the earlier state. A key that is named twice is counted once."""
        positions: dict[str, int] = {}
        for item, key in enumerate(keys, 1):
            positions.setdefault(key, item)
        wanted = list(positions)
        then = await before.get_many(self.namespace, wanted)
        now = await self.transaction.get_many(self.namespace, wanted)
        for difference in await self._without_erased(list(map(Difference, wanted, then, now))):
            await self.call.work.turn()
            if difference.then is None and difference.now is None:
                raise missing(difference.key, positions[difference.key], RESTORE_HINT)
            if not _is_same(difference):
                await self._write(difference, positions[difference.key])

    async def all(self, before: as_of.AsOf) -> None:
        """Restore all pairs of the namespace. If the statement has a WHERE clause, restore only the pairs that satisfy
        it."""
        transaction, some, path = self.transaction, self.batches, self.path
        await before.check_kept(self.namespace, path)  # before any batch commits
        if some is not None and some.earlier is not None:
            path = await some.begin(transaction, self.namespace, path, self.builder, self.call)
            then = some.earlier.pages(some.after)
        else:
            then = pairs.read(before, self.namespace, path)
        if some is not None and path.keys is None:
            now = transaction.look(self.namespace, path.start, path.end)
        else:
            now = pairs.read(transaction, self.namespace, path)
        names = WrongNames(self.transaction, self.call, self.namespace, self.builder)
        where = Program(self.call.request.restore.where, 0, TRUE)
        with closing(as_of.History(self.transaction, self.record.since, self.call.work)) as history:
            if self.matching is not None and names_deletions(where.expression):
                self.deletions = Deletions(history.read(self.namespace, path), self.call.work)
            is_last = await self._write_all(_differences(then, now, self.call.work))
        if some is not None:
            some.is_last = is_last
        if some is None or not some.pairs:  # otherwise an earlier commit has checked the names
            earlier = before.of_storage(transaction.storage(self.namespace))  # erased versions don't matter here
            await names.check([where], self.count, self.path, earlier.scan(self.namespace, order="any"))

    async def _write_all(self, differences: AsyncIterator[_Compared]) -> bool:
        """Restore the pairs that satisfy WHERE, until a batch is full. Return whether all pairs were compared."""
        transaction, some = self.transaction, self.batches
        async for found, last, count in differences:
            await self.call.work.turn()
            await self.count_jobs()
            wanted = await self._matching(found)
            found = found if wanted is None else [one for one in found if one.key in wanted]
            found = await self._without_erased(found)
            if some is None and self.record.fields:
                async for piece in self.call.work.pieces(found, _PIECE if self.call.work.yields else len(found) or 1):
                    await transaction.writing.spill_ahead(len(piece), self.call.work)
                    await self._write_rows(piece)
                continue
            for at, difference in enumerate(found):
                await self.call.work.turn()
                if some is not None and not at % _GUARDED:  # a batch depends only on the pairs that it changes
                    await transaction.get_many(self.namespace, [one.key for one in found[at : at + _GUARDED]])
                await self._write(difference, 0)
                if some is not None and (some.passed(difference.key, 0, transaction) or self.count == some.size):
                    some.passed(difference.key, self.count, transaction)
                    return False
            if some is not None and count and some.passed(last, count, transaction):
                return False
        return True

    async def _matching(self, differences: Sequence[Difference]) -> set[str] | None:
        """Return the keys of the pairs that satisfy WHERE now or in the earlier state. Return None if the statement has
        no WHERE clause."""
        if self.matching is None:
            return None
        out: set[str] = set()
        pages = [
            Page.of((d.key, d.then) for d in differences if d.then is not None),
            Page.of((d.key, d.now) for d in differences if d.now is not None),
        ]
        if self.deletions is not None:
            pages.append(await self.deletions.of([d.key for d in differences if d.now is None]))
        for page in pages:
            async for piece in time_slices.in_turns(time_slices.single(page), self.call.work, self.builder):
                out.update(await time_slices.computed(self.call.work, self.matching, piece))
        return out

    # ── writing them ──────────────────────────────────────────────────────────────────────────────────────────

    async def _write_rows(self, found: list[Any]) -> None:
        """Do the same as ``_write`` for some rows of a table. If they are only replaced, write them together."""
        is_plain = all(then and now and then.expires_at is None for _, then, now in found)
        values = []
        for difference in found:
            await self.call.work.turn()
            if is_plain:
                values.append(self._value(difference.key, difference.then, 0, difference.now))
            else:
                await self._write(difference, 0)
        if is_plain:
            is_checked = same_keys(self.record, [one.now.value for one in found], values)
            keys = [one.key for one in found]
            entries = [one.now for one in found]
            writing = self.transaction.writing
            await writing.replace_many(self.namespace, keys, entries, values, self.call.work, is_checked=is_checked)
            self.count += len(found)

    async def _write(self, difference: Difference, item: int) -> None:
        """Write or delete one pair, so that it is as in the earlier state. ``item`` is the position of its key in the
        statement, counted from 1, or 0 if the statement does not name the key."""
        key, then, _ = difference
        expires_at = None if then is None else self._expires_at(then)
        if then is None or expires_at == 0:
            if difference.now is not None:
                self.transaction.delete(self.namespace, key)
                self.count += 1
                self.figures["deleted"] += 1
                self.last_deleted = key
            return
        if difference.now is None:
            self.admission.key(key)
        effect = INSERTED if difference.now is None else UPDATED
        if is_head(then.value):
            await self._write_collection(key, then.value, expires_at, effect)
            return
        value = self._value(key, then, item, difference.now)
        self.transaction.put(self.namespace, key, value, expires_at, effect=effect)
        self.count += 1

    async def _write_collection(self, key: str, head: Any, expires_at: int | None, effect: int) -> None:
        from kvql_server.collections.restoring import Restoration

        transaction = self.transaction
        earlier = self.before.share()
        try:
            restoration = Restoration(transaction, self.call.work, self.namespace, key, earlier.snapshot)
            is_changed = await restoration.run(head, expires_at)
            if restoration.returned and await self._has_lost_members(earlier.snapshot.revision):
                self.figures["returned"] += restoration.returned
            self.figures["dropped"] += restoration.dropped
        finally:
            earlier.release()
        self.count += is_changed
        if is_changed and transaction.statement_writes is not None:
            transaction.statement_writes.add(self.namespace, key, effect)

    async def _has_lost_members(self, since: int) -> bool:
        """Return whether a commit has taken single members out of the namespace's collections."""
        from kvql_server.sql.history.recorded import statements_of

        if self._drains is None:
            self._drains = False
            snapshot = self.transaction.snapshot
            storage = members_storage(self.transaction.storage(self.namespace))
            async for page in snapshot.commits(storage, since, snapshot.revision):
                await self.call.work.turn()
                texts = {one.meta.statements for one in page if one.deleted}
                self._drains |= any(write.drains for text in texts for write in statements_of(text))
        return self._drains

    def _value(self, key: str, then: Entry, item: int, now: Entry | None) -> Any:
        kept = {field.name for field in self.record.fields if then.revision > self.added.get(field.name, 0)}
        old = None if now is None else now.value
        self._jobs.note(key, old, then.value)
        try:
            time = self.transaction.time
            return self.admission.value(then.value, time, is_built=self.is_conforming, kept=kept, old=old)
        except Error as e:
            e.message = f"key {key}: {e.message}"
            e.about(postgres_message="")
            e.item, e.part = item, pb.PART_KEY if item else pb.PART_UNSPECIFIED
            raise

    def _expires_at(self, then: Entry) -> int | None:
        """Return the new expiry time of a restored pair in microseconds since 1970, or None for never. Return 0 if the
        pair must not be restored, because its time to live was not positive."""
        expires_at, now = then.expires_at, self.call.clock.statement_time()
        if expires_at is None or expires_at > now:
            return expires_at
        lives = expires_at - then.updated_at
        if lives <= 0:
            return 0
        self.figures["renewed"] += 1
        return now + lives


def _is_same(difference: Difference) -> bool:
    """Return whether a pair has the same value and expiry time now as in the earlier state."""
    then, now = difference.then, difference.now
    if then is None or now is None or then.revision == now.revision:
        return then is now or (then is not None and now is not None)
    # equal heads can have different members
    return then.expires_at == now.expires_at and is_same_value(then.value, now.value) and not is_head(then.value)


async def _differences(then: AsyncIterator[Page], now: AsyncIterator[Page], work: Work) -> AsyncIterator[_Compared]:
    """Compare the former pairs of a namespace with the current ones, and yield those that differ. Both are read in the
    order of their keys. Each yielded list may be empty: it covers only a few pairs, so that the caller can let other
    requests run in between."""
    before, after = _Side(then, work), _Side(now, work)
    while True:
        await before.fill()
        await after.fill()
        if before.page is not None and after.page is not None and before.page.keys == after.page.keys:
            # If both pages have the same keys, compare their pairs one by one. This is faster than matching the keys,
            # and common if few pairs have changed.
            pairs = zip(before.page.keys, before.page.entries, after.page.entries, strict=True)
            compared = _Compared.of([Difference(key, a, b) for key, a, b in pairs if a is not b], before.page.keys)
            before.page = after.page = None
            yield compared
            continue
        before.unfold()
        after.unfold()
        if not before.waiting and not after.waiting:
            return
        merged = list(_merged(before, after))
        yield _Compared.of(merged, [one.key for one in merged])


class _Side:
    """Reads pairs of a namespace for RESTORE, page by page. One object reads the current pairs, and another one those
    of the earlier state, so that they can be compared."""

    def __init__(self, pages: AsyncIterator[Page], work: Work) -> None:
        self._pages = pages
        self._work = work
        self.page: Page | None = None
        self.waiting: list[tuple[str, Any]] = []
        self.ended = False

    async def fill(self) -> None:
        """Read the next page if all pairs of the last one were compared. Set ``ended`` if there are no more pages."""
        while not self.waiting and not self.ended and (self.page is None or not len(self.page)):
            await self._work.turn()
            self.page = await anext(self._pages, None)
            self.ended = self.page is None

    def unfold(self) -> None:
        if self.page is not None:
            self.waiting, self.page = [*self.page][::-1], None


def _merged(before: _Side, after: _Side) -> Iterator[Difference]:
    """Match the former pairs with the current pairs by their keys, until the next page of one side must be read."""
    then, now = before.waiting, after.waiting
    while (then or before.ended) and (now or after.ended) and (then or now):
        a = then[-1][0] if then else None
        b = now[-1][0] if now else None
        if b is None or (a is not None and a < b):
            key, entry = then.pop()
            yield Difference(key, entry, None)
        elif a is None or b < a:
            key, entry = now.pop()
            yield Difference(key, None, entry)
        else:
            yield Difference(a, then.pop()[1], now.pop()[1])
