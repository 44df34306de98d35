"""Give keys to the rows of an INSERT that have none."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, Final

from kvql_server.catalog.records import NAMESPACE, SEQUENCE
from kvql_server.engines.base import SYSTEM_NAMESPACE, Conflict, Unchanged
from kvql_server.model.common_errors import not_together
from kvql_server.model.permitted_key_ranges import denied
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction
from kvql_server.transaction.catalog_updates import change
from kvql_server.transaction.conflicts import conflict_error

GENERATED_DIGITS: Final = 12


async def keys_for(transaction: Transaction, call: Call, namespace: str, keys: list[str | None]) -> list[str]:
    """Return a key for each row of an INSERT. A row without a key gets the next free number of the namespace. Raises
    error 42501 for such a row if the user may write only some keys: the number would reveal how many keys there are."""
    given = [key for key in keys if key is not None]
    if len(given) == len(keys):
        return given
    reach = transaction.reach(namespace)
    if reach is not None and not reach.may_write(None):
        raise denied(namespace)
    if call.request.insert.strictly_separate:
        raise not_together("generated keys")
    place = SEQUENCE + transaction.storage(namespace)
    record = await transaction.get(SYSTEM_NAMESPACE, NAMESPACE + namespace)

    async def take(within: Transaction, count: int) -> int:
        """Take the next ``count`` numbers. Return the one before them."""
        # before it changed the table, the transaction may have taken numbers in commits of their own
        is_stale = within.is_block and within.writes.write(SYSTEM_NAMESPACE, place) is None
        entry = await (within.reading.get_newest if is_stale else within.get)(SYSTEM_NAMESPACE, place)
        last: Any = 0 if entry is None else entry.value
        within.put(SYSTEM_NAMESPACE, place, last + count, None)
        return int(last)

    async def take_apart(within: Transaction, count: int, revision: int) -> int:
        now = await within.get(SYSTEM_NAMESPACE, NAMESPACE + namespace)
        if now is None or now.revision != revision:  # this transaction cannot commit, so fail before it takes a number
            raise conflict_error(Conflict(Unchanged(SYSTEM_NAMESPACE, NAMESPACE + namespace, revision), 0), transaction)
        return await take(within, count)

    async def more(count: int) -> Iterator[int]:
        # Between BEGIN and COMMIT, take the numbers in a commit of their own. Otherwise, if several transactions insert
        # rows at the same time, only the first can commit. This is not possible if the namespace is not committed yet.
        if (
            transaction.is_block
            and not call.keeps_counters_private(transaction)
            and record is not None
            and record.revision
        ):
            revision = record.revision
            last, _ = await change(call.engine, transaction.user, lambda within: take_apart(within, count, revision))
        else:
            last = await take(transaction, count)
        numbers = range(last + 1, last + count + 1)
        await transaction.reading.expect(namespace, (f"{number:0{GENERATED_DIGITS}d}" for number in numbers))
        return iter(numbers)

    numbers = await more(len(keys) - len(given))
    out: list[str] = []
    while not given and len(keys) - len(out) > 1:
        if out:
            await call.work.turn()
        fresh = [str(number).zfill(GENERATED_DIGITS) for number in islice(numbers, 4096)]
        if not transaction.reading.lacks(namespace, fresh) and any(await transaction.get_many(namespace, fresh)):
            numbers = chain(map(int, fresh), numbers)
            break
        out += fresh
    taken = set(given)
    for key in keys[len(out) :]:
        while key is None:
            number = next(numbers, 0)
            if not number:
                numbers = await more(1)
                continue
            candidate = f"{number:0{GENERATED_DIGITS}d}"
            if candidate not in taken and await transaction.get(namespace, candidate) is None:
                key = candidate
        out.append(key)
    return out
