"""Bring a collection back to an earlier state, for ``RESTORE … AS OF``."""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.language.names import counted, sql_table
from kvql.result import Notice
from kvql.values import Json, quote
from kvql_server.collections import layout
from kvql_server.collections.heads import Head
from kvql_server.collections.member_pairs import MemberPairs
from kvql_server.engines.base import Compacted, Snapshot
from kvql_server.model.sameness import is_same_value
from kvql_server.model.validation import is_head
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction

_JOBS: Final = (layout.ITEM, layout.ELEMENT, layout.SCORE)
"""The members that workers take from their collections."""


def returned_notice(namespace: str, count: int) -> Notice:
    message = "the undo restores popped or removed members, so any jobs among them may run again"
    hint = f"to see them, run: SELECT * FROM MEMBERS OF {sql_table(namespace)}"
    return Notice(f"{message} ({counted(count, 'member')} restored in total)", hint, errors.DOUBT)


class Restoration:
    """Restores one key from the snapshot ``earlier``. Only the members that differ are written."""

    def __init__(self, transaction: Transaction, work: Work, namespace: str, key: str, earlier: Snapshot) -> None:
        self._transaction = transaction
        self._work = work
        self._namespace = namespace
        self._key = key
        self._earlier = earlier
        self._members = MemberPairs(transaction, work, transaction.storage(namespace), key)
        self._is_changed = False
        self.returned = 0
        """The number of possible jobs that are back."""
        self.dropped = 0
        """The number of later ones that are removed."""

    async def run(self, head: Json, expires_at: int | None) -> bool:
        """``head`` is the earlier one. Return False if the collection is the same now."""
        now = await self._transaction.get(self._namespace, self._key)
        exists = now is not None and is_head(now.value)
        try:
            # ``expiring`` may be removing the members of a missing head, and spares only those that are written again
            await (self._delete_newer() if exists else self._members.delete_all())
            is_whole = await self._put_older() == Head.of(head).pair_count
        except Compacted:
            is_whole = False
        if not is_whole:
            message = f"cannot restore key {quote(self._key)}: the history of its members does not go back that far"
            raise errors.error(errors.COMPACTED, message, hint="choose a later revision or time, or exclude this key")
        if now is not None and exists and not self._is_changed:
            has_same_ids = Head.of(now.value).last_id == Head.of(head).last_id
            if has_same_ids and now.expires_at == expires_at:
                return False
        self._transaction.writing.put_head(self._namespace, self._key, head, expires_at)
        await self._members.set_expiry(expires_at)
        return True

    async def _delete_newer(self) -> None:
        members = self._members
        prefix, _ = layout.key_range(self._key)
        async for page in members.pages():
            async for places in self._work.pieces([place for place, _ in page]):
                await members.make_room()
                olds = await self._earlier.get_many(members.storage, [prefix + place for place in places])
                for place, old in zip(places, olds, strict=True):
                    if old is None:
                        members.delete(place)
                        self.dropped += place[0] in _JOBS
                        self._is_changed = True

    async def _put_older(self) -> int:
        """Return the number of the earlier pairs."""
        members = self._members
        prefix, end = layout.key_range(self._key)
        count = 0
        async for page in self._earlier.scan(members.storage, prefix, end):
            await self._work.turn()
            count += len(page)
            async for piece in self._work.pieces([(key.removeprefix(prefix), entry.value) for key, entry in page]):
                await members.make_room()
                present = await members.entries([place for place, _ in piece])
                for (place, value), now in zip(piece, present, strict=True):
                    if now is None or not is_same_value(now.value, value):
                        members.put(place, value)
                        self.returned += now is None and place[0] in _JOBS
                        self._is_changed = True
        return count
