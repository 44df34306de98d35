"""Validate and commit part of a batch (a *run*) of PUT, UPDATE or UPSERT statements, each as a separate commit.

All statements are checked against the same snapshot, and then the engine gets all commits in one call.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Sequence
from contextlib import closing

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.language.namespace_options import SECRET
from kvql.result import Notice, Result
from kvql_server.catalog.records import NAMESPACE, Namespace, encode
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, Absent, Conflict, Duplicate, Put, Unchanged
from kvql_server.model.permitted_key_ranges import Reach
from kvql_server.request.context import Call
from kvql_server.request.errors import engine_error
from kvql_server.request.idempotency import Key
from kvql_server.sql.history import retention, statement_text
from kvql_server.statements.keys import ERRORS_MAX, UPDATE_HINT, exists, missing
from kvql_server.statements.write import put_transactions
from kvql_server.statements.write.put_decoding import (
    PUT,
    UPDATE,
    Run,
    check,
    granted,
    invalid_everywhere,
    type_change_error,
)
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import duplicate_error
from kvql_server.transaction.statement_writes import StatementWrites


class Constrained(Exception):
    """The statements need transactions, because their namespace has constraints or is secret."""


def outdated() -> Error:
    return errors.error(
        errors.CONFLICT, "could not serialize access: the namespace or the user's privileges have changed"
    )


async def checked(call: Call, run: Run) -> Batch:
    """Check several PUT, UPDATE or UPSERT statements, whose values must be computed already. Other requests can run
    meanwhile only if the user may write none of them."""
    namespace = call.namespace()
    batch = Batch(call, run, namespace)
    with closing(Transaction(call.engine, call.principal.name, tracked=False)) as snapshot:
        call.work.saw(snapshot.revision)
        batch.checked_at = snapshot.revision
        try:
            record, new = await granted(snapshot, call, run, namespace)
        except Error as e:
            batch.refuse(e)
            return batch
        if record.constrained or SECRET in record.options:
            raise Constrained
        batch.storage, batch.reach = snapshot.storage(namespace), snapshot.reach(namespace)
        batch.creates = record if new else None
        snapshot.statement_writes = writes = StatementWrites()
        batch.failures = check(snapshot, call, run, namespace, record)
        batch.notices = writes.notices
        if record.has_collections and run.mode != PUT:
            guards = await put_transactions.without_heads(snapshot, batch.storage, run.keys)
            batch.meets_head = guards is None
            batch.head_guards = guards or []
    return batch


async def write_together(batch: Batch) -> None:
    """Commit the statements that :func:`checked` has found to be valid. Raises ``Outdated``, and commits none, if they
    must be checked again."""
    await (_update(batch) if batch.run.mode == UPDATE else _put(batch))


class Batch:
    """The statements of one message while they are being committed, and the results so far."""

    def __init__(self, call: Call, run: Run, namespace: str) -> None:
        self.call = call
        self.run = run
        self.namespace = namespace
        self.storage = namespace
        """The internal name under which the engine stores the pairs of the namespace."""
        self.reach: Reach | None = None
        """The keys that the user may read and write; None means all keys."""
        self.checked_at = 0
        """The revision up to which the check of the statements is known to hold."""
        self.key: Key | None = None
        """The repeat key whose stored result must be unchanged at the first commit."""
        self.creates: Namespace | None = None
        self.meets_head = False
        """Whether a statement replaces a collection, and so needs a transaction."""
        self.head_guards: list[base.Guard] = []
        self.failures: dict[int, Error] = {}
        self.notices: list[Notice] = []
        self.completed = 0
        self.pairs = 0
        self.line = statement_text.recorded(call) + call.call_line
        self.origin = call.lane.origin.text
        self.committed = 0
        self.revisions: dict[int, int] | None = {} if call.request.write.tell_revisions else None
        """The revision of each committed statement, by the index of the statement. It is None if the client does not
        ask for revisions."""

    @property
    def relied(self) -> list[base.Guard]:
        return (
            put_transactions.relied(self.call, self.checked_at, None if self.completed else self.key) + self.head_guards
        )

    @property
    def puts(self) -> base.PutRun | None:
        """The pairs that the valid statements would write, or None if there are no such statements."""
        run = self.run
        if len(self.failures) >= run.count:
            return None
        if not self.failures:
            return base.PutRun(self.storage, run.keys, run.values)
        valid = [bounds for index, bounds in enumerate(run.bounds()) if index not in self.failures]
        positions = [at for first, last in valid for at in range(first, last)]
        return base.PutRun(self.storage, [run.keys[at] for at in positions], [run.values[at] for at in positions])

    def refuse(self, error: Error) -> None:
        """Handle the error that the user may not write to the namespace. An invalid statement gets the error for its
        own mistake instead, as if it had been sent alone."""
        wrong = invalid_everywhere(self.run)
        if self.run.stop or self.run.count == 1 or not wrong:
            raise wrong.get(0, error) from None
        self.failures = {index: wrong.get(index) or copy.copy(error) for index in range(self.run.count)}

    def forget_after(self, index: int) -> None:
        """Forget the errors of the statements after the one at which the run stops."""
        for later in [other for other in self.failures if other > index]:
            del self.failures[later]

    def give_up(self, indexes: Iterable[int], why: Error | base.EngineError) -> None:
        """Stop because of an error. If no statement is committed yet, raise it. Otherwise only the statements with
        these indexes get the error."""
        if not self.completed:
            raise why
        error = why if isinstance(why, Error) else engine_error(why)
        for index in indexes:
            self.failures.setdefault(index, copy.copy(error))

    async def commit(self, indexes: Sequence[int], transactions: list[base.Transaction]) -> list[int]:
        """Commit the statements with these indexes, each with its own transaction. A statement fails if another commit
        has changed its pairs. Return the failed statements, as positions in ``indexes``.

        A statement also fails if a unique index forbids it. It is not returned, because it would fail again.
        """
        if not transactions:
            return []
        engine = self.call.engine
        if len(transactions) > 1 and (
            not engine.abilities.commits_many or (self.run.stop and engine.indexes.has_unique(self.storage))
        ):
            # one by one: a foreign store can refuse some, and none may follow the first that an index forbids
            return await self._commit_each(indexes, transactions)
        creates, sent = self.creates, transactions
        if creates is not None:
            sent = [_creating(transactions[0], self.namespace, creates), *transactions[1:]]
        self.call.work.check()
        try:
            outcomes = await engine.commit_many(sent, self.relied)
        except base.Outdated:
            if not self.completed:
                raise
            raise outdated() from None
        self.creates = None
        if creates is not None and type(outcomes[0]) is int:
            retention.follow(self.call, sent[0].writes)
        last = next((outcome for outcome in reversed(outcomes) if type(outcome) is int), None)
        if last is not None:
            self.checked_at = self.committed = last
            self.call.work.saw(last)
        done = {index: outcome for index, outcome in zip(indexes, outcomes, strict=True) if type(outcome) is int}
        self.completed += len(done)
        self.pairs += len(done) if self.run.sizes is None else sum(map(self.run.size, done))
        if self.revisions is not None:
            self.revisions |= done
        if len(done) == len(outcomes):
            return []
        failed: list[int] = []
        for at, outcome in enumerate(outcomes):
            if isinstance(outcome, Conflict):
                failed.append(at)
                guard = outcome.guard
                if isinstance(guard, Absent):
                    self.failures[indexes[at]] = exists(guard.key, outcome.index + 1)
            elif isinstance(outcome, Duplicate):
                self.failures[indexes[at]] = duplicate_error(outcome, self.reach)
        # an error such as "key exists" tells the client what others have committed, so those commits must be on the
        # disk before the answer is sent
        with closing(self.call.engine.snapshot()) as current:
            self.call.work.saw(current.revision)
        return failed

    async def _commit_each(self, indexes: Sequence[int], transactions: list[base.Transaction]) -> list[int]:
        """Commit the statements one after the other, each in its own call of the engine."""
        failed = []
        for at, index in enumerate(indexes):
            try:
                if await self.commit((index,), [transactions[at]]):
                    failed.append(at)
            except Error as e:
                self.failures[index] = e
            if self.run.stop and index in self.failures:
                break
        return failed

    def result(self) -> Result:
        for index, error in self.failures.items():
            error.statement = index
        shown = [self.failures[index] for index in sorted(self.failures)[:ERRORS_MAX]]
        return Result(
            notices=list(self.notices),
            row_count=self.pairs,
            completed=self.completed,
            failed=len(self.failures),
            errors=shown,
            denied=sum([error.sqlstate == errors.PERMISSION_DENIED for error in self.failures.values()]),
            revision=self.call.work.revision,
            committed=self.committed,
            revisions=[revision for _, revision in sorted((self.revisions or {}).items())],
        )


def _creating(transaction: base.Transaction, namespace: str, record: Namespace) -> base.Transaction:
    """Return a copy of a transaction that creates the namespace before it writes."""
    key = NAMESPACE + namespace
    guards, write = (*transaction.guards, Absent(SYSTEM_NAMESPACE, key)), Put(SYSTEM_NAMESPACE, key, encode(record))
    return replace(transaction, guards=guards, writes=(*transaction.writes, write))


async def _put(batch: Batch) -> None:
    """Commit the PUT or UPSERT statements of one message."""
    run, failures = batch.run, batch.failures
    if await _plain_puts(batch):
        return
    end = run.count
    if run.stop and run.count > 1:
        end = min(failures, default=end)
        if run.mode == PUT:
            end = await _first_existing(batch, end)
        batch.forget_after(end)
    indexes = [index for index in range(end) if index not in failures] if failures else range(end)
    await batch.commit(indexes, put_transactions.built(batch.call, run, batch.storage, indexes))


async def _plain_puts(batch: Batch) -> bool:
    """Commit many PUT statements in a single call of the engine, which is faster. This is possible only if each one
    writes one new pair. Return False if it is not possible."""
    run, end = batch.run, batch.run.count
    if run.sizes is not None or end < 2 or run.ttl_ms or batch.creates is not None or batch.failures:
        return False
    call = batch.call
    call.work.check()
    puts = base.PutRun(batch.storage, run.keys, run.values, call.principal.name, call.comment, batch.line, batch.origin)
    first = await call.engine.commit_puts(puts, batch.relied)
    if first is None:
        return False
    batch.committed = first + end - 1
    call.work.saw(batch.committed)
    batch.completed += end
    batch.pairs += end
    if batch.revisions is not None:
        batch.revisions = dict(enumerate(range(first, first + end)))
    return True


async def _first_existing(batch: Batch, end: int) -> int:
    """Find the first PUT statement whose key exists already, and record its error. Return its index, or ``end`` if no
    statement before ``end`` has such a key."""
    run = batch.run
    with closing(batch.call.engine.snapshot()) as snapshot:
        entries = await snapshot.get_many(batch.storage, run.keys)
    if not any(entries) and len(set(run.keys)) == len(run.keys):
        return end
    seen: set[str] = set()
    for index, (first, last) in enumerate(run.bounds()):
        if index == end:
            break
        for item, at in enumerate(range(first, last), 1):
            if entries[at] is not None or run.keys[at] in seen:
                batch.failures[index] = exists(run.keys[at], item)
                return index
        seen.update(run.keys[first:last])
    return end


async def _update(batch: Batch) -> None:
    """Commit the UPDATE statements of one message in several groups. If two statements update the same key, the second
    one must see the result of the first, so it belongs to a later group."""
    waiting = list(enumerate(batch.run.bounds()))
    waiting.reverse()
    if batch.call.engine.abilities.prefers_batches:  # fetch all pairs in one call, not one for each statement
        await batch.call.engine.snapshot().get_many(batch.storage, batch.run.keys)
    tries = batch.call.settings.conflict_retries_max
    while waiting:
        wave = await _next_wave(batch, waiting)
        try:
            failed = await batch.commit([index for index, _ in wave], [transaction for _, transaction in wave])
        except (Error, base.StoreFull, base.Unreachable) as e:
            batch.give_up([index for index, _ in (*wave, *waiting)], e)
            return
        if failed:
            # These UPDATE statements have failed because a pair expired after they were checked. Check them again.
            bounds = list(batch.run.bounds())
            waiting += [(wave[at][0], bounds[wave[at][0]]) for at in reversed(failed)]
            tries -= 1
            if tries < 0:
                why = errors.error(errors.CONFLICT, "could not serialize access due to repeated concurrent updates")
                batch.give_up([index for index, _ in waiting], why)
                return
        elif batch.run.stop and waiting and min(batch.failures, default=batch.run.count) < waiting[-1][0]:
            return


async def _next_wave(batch: Batch, waiting: list[tuple[int, tuple[int, int]]]) -> list[tuple[int, base.Transaction]]:
    """Take the next UPDATE statements that can be committed together from the list ``waiting``."""
    run, storage = batch.run, batch.storage
    user = batch.call.principal.name
    comment = batch.call.comment
    wave: list[tuple[int, base.Transaction]] = []
    taken: set[str] = set()
    with closing(batch.call.engine.snapshot()) as snapshot:
        while waiting:
            index, (first, last) = waiting[-1]
            keys = run.keys[first:last]
            if not taken.isdisjoint(keys):
                break
            entries = [] if index in batch.failures else await snapshot.get_many(storage, keys)
            if None in entries:
                at = entries.index(None)
                batch.failures[index] = missing(keys[at], at + 1, UPDATE_HINT)
            elif entries and entries[0] and (error := type_change_error(batch.call, run, first, entries[0].value)):
                batch.failures[index] = error
            if index in batch.failures:
                waiting.pop()
                if run.stop:
                    waiting.clear()
                    batch.forget_after(index)
                continue
            expires = any(entry is not None and entry.expires_at is not None for entry in entries)
            if expires and wave:
                break
            waiting.pop()
            taken.update(keys)
            pairs = list(zip(keys, run.values[first:last], entries, strict=True))
            guards = tuple([Unchanged(storage, key, entry.revision) for key, _, entry in pairs if entry is not None])
            writes = tuple([Put(storage, k, value, entry.expires_at) for k, value, entry in pairs if entry is not None])
            commit = base.Transaction(guards, writes, user, comment, statements=batch.line, origin=batch.origin)
            wave.append((index, commit))
            if expires:
                break
    return wave
