"""Enforce ``ALTER USER u SET (max_changed_rows = n)``, the most rows that one commit of a *limited user* may change.

``Pipeline.commit`` reaches ``check`` for every commit of such a user. The fast paths don't commit for limited users, so
nothing gets past it. The same call asks ``reversibility`` whether an administrator could undo the commit.
``review_budget`` uses the same count for ``max_unreviewed_rows``.

Each row, pair or member of a collection counts once, however often the transaction has written it:

    UPDATE t SET n = 0 WHERE id <= 3         3, plus the rows that cascades change
    TRUNCATE t, DROP TABLE t                 every row of t
    ALTER TABLE t DROP COLUMN c              every row of t, even if the engine rewrites them later
    RPUSH jobs a b                           2
    DEL jobs, EXPIRE jobs 1                  every item of jobs
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from typing import Final

from kvql.errors import Reason
from kvql.language.names import counted
from kvql.protocol import phrases
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.collections import layout
from kvql_server.collections.heads import Head
from kvql_server.engines.base import Delete, Entry, Put, Write, members_storage
from kvql_server.executor.limits import reversibility
from kvql_server.executor.limits.commit_effects import CommitEffects, Effect, expires_sooner
from kvql_server.executor.limits.review_budget import Charge, OverLimit, RowCount
from kvql_server.executor.limits.space import Space
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.statements.write import batches
from kvql_server.system.user_limits import MAX_CHANGED_ROWS, MAX_UNREVIEWED_ROWS, limit_text, row_limits
from kvql_server.transaction import Transaction

_WRITES_PER_ROW: Final = 8
"""A change of one member also writes its head, its score and the schedule of its expiry, but never more than this."""
_SPARE_WRITES: Final = 100_000
"""A commit with this many further writes is rejected without an exact count, so that the check needs little memory."""


async def check(call: Call, pages: Iterable[Sequence[Write]], limits: Mapping[str, int], space: Space) -> Charge | None:
    """Raise 42501 if a commit couldn't be undone, and 53400 if it changes too many rows.

    If the user has a budget, return the charge that must become part of the commit.
    """
    try:
        return await _check(call, pages, limits, space)
    except OverLimit as e:
        raise e.as_error() from None


async def preview(
    call: Call, pages: Iterable[Sequence[Write]], limits: Mapping[str, int], space: Space
) -> list[Notice]:
    """Do the same as ``check`` for a DRY RUN, but return a notice if there are too many rows."""
    try:
        await _check(call, pages, limits, space)
    except OverLimit as e:
        return [Notice(f"{phrases.WOULD_EXCEED}it changes {e.problem}").about(reason=e.reason)]
    return []


def without_batches(call: Call, command: str) -> pb.Request:
    """Return a copy of a statement with BATCHES that runs as one commit, so that the limit applies to all of it."""
    batches.check(call, getattr(call.request, command))
    whole = pb.Request()
    whole.CopyFrom(call.request)
    getattr(whole, command).ClearField("batch_size")
    return whole


async def _check(
    call: Call, pages: Iterable[Sequence[Write]], limits: Mapping[str, int], space: Space
) -> Charge | None:
    rows_max = min(row_limits(limits).values())
    with closing(Transaction(call.engine, call.principal.name, tracked=False, read_only=True)) as newest:
        effects = CommitEffects(call, newest)
        await effects.read(pages, _WRITES_PER_ROW * rows_max + _SPARE_WRITES)
        await reversibility.check_commit(effects)
        count = await _total(effects, rows_max)
        if MAX_CHANGED_ROWS in limits and count.rows > limits[MAX_CHANGED_ROWS]:
            limit = limit_text(call.principal.name, {MAX_CHANGED_ROWS: limits[MAX_CHANGED_ROWS]})
            advice = "change fewer rows, or ask an administrator to raise the limit"
            raise OverLimit(f"{count.phrase}, but {limit}", advice, Reason.ROW_LIMIT)
        if MAX_UNREVIEWED_ROWS not in limits:
            await reversibility.check_history_room(effects)
            return None
        charge = await Charge.of(effects, space, count)
        await charge.check(newest)
        return charge if charge.needs_review else None


async def _total(effects: CommitEffects, rows_max: int) -> RowCount:
    """Count the rows of a commit. If there are far more than ``rows_max``, the result is only a lower bound."""
    vague = f"more than {counted(rows_max, 'row')}"
    if not effects.is_complete:
        return RowCount(rows_max + 1, vague)
    counts = [(effect, await _count(effects, effect)) for effect in effects.namespaces.values()]
    total = sum([count for _, count in counts])
    if all([await effects.may_read(effect) for effect, count in counts if count]):
        return RowCount(total, counted(total, "row"))
    return RowCount(total, vague if total > rows_max else "more rows")


async def _count(effects: CommitEffects, effect: Effect) -> int:
    has_collections = any(record.has_collections for record in effect.records)
    is_whole = _changes_every_row(effect)
    count = await _size(effects, effect.storage, has_collections=has_collections) if is_whole else 0
    if not (is_whole or has_collections):
        # the usual case needs no read for a pair that is written
        deleted = [key for key, write in effect.pairs.items() if isinstance(write, Delete)]
        existing = [key async for key, old in effects.old_entries(effect.storage, deleted) if old is not None]
        return len(effect.pairs) - len(deleted) + len(existing)

    written, removed = await _changed_members(effects, effect)
    async for key, old in effects.old_entries(effect.storage, effect.pairs.keys() | written.keys()):
        write = effect.pairs.get(key)
        if old is None:  # any members that it removes belong to a collection that has expired
            count += max(written[key], isinstance(write, Put))
        elif is_whole:  # the old rows are counted already
            count += max(0, written[key] - _size_of(old))
        elif expires_sooner(old, write):
            count += max(_size_of(old), written[key] + removed[key])
        else:
            count += max(1, written[key] + removed[key])
    return count


def _changes_every_row(effect: Effect) -> bool:
    """Return whether a commit changes all rows of a namespace without writing them one by one."""
    if effect.is_cleared or effect.before is None or effect.after is None:
        return True
    # a change of a column has no revision until it is committed
    return any(change.keeps_rows and not change.revision for change in effect.after.changes)


def _size_of(entry: Entry) -> int:
    return max(1, Head.of(entry.value).size) if is_head(entry.value) else 1


async def _size(effects: CommitEffects, storage: str, *, has_collections: bool) -> int:
    """Return the number of rows, pairs and members in a namespace."""
    snapshot = effects.newest.snapshot
    work = effects.call.work
    if not has_collections:
        return await snapshot.count(storage, work.turn)
    size = 0
    async for page in snapshot.scan(storage, order="entries"):
        await work.turn()
        size += sum(map(_size_of, page.entries))
    return size


async def _changed_members(effects: CommitEffects, effect: Effect) -> tuple[Counter[str], Counter[str]]:
    """Return how many members of each collection a commit writes, and how many it removes."""
    written = Counter[str]()
    removed = Counter[str]()
    deleted = []
    for pair_key, write in effect.members.items():
        key, _, place = pair_key.partition(layout.SEPARATOR)
        # Schedules of expiry have no key. A member of a sorted set has two pairs, and keeps only its SCORE pair when
        # its score changes, so that is the one to count.
        if not key or place.startswith(layout.RANKED):
            continue
        if isinstance(write, Put):
            written[key] += 1
        else:
            deleted.append(pair_key)
    async for pair_key, old in effects.old_entries(members_storage(effect.storage), deleted):
        removed[layout.collection_of(pair_key)] += old is not None
    return written, removed
