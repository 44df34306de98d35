"""Erase the stored results of requests that may contain erased rows, as that of ``INSERT … RETURNING`` does."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from kvql.values import Json
from kvql_server.engines.admin_interface import Erasing
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.erasures import Erasure
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request import idempotency
from kvql_server.request.context import Call
from kvql_server.statements.purging.plan import Plan
from kvql_server.transaction import Transaction

_TEXT: Final = re.compile(r'"((?:[^"\\]|\\.)*)"(:?)')
_LENGTH_MIN: Final = 3
"""A shorter text would be found in most results."""
_TEXTS_MAX: Final = 1_000


class _Traces:
    """The signs by which a result may contain erased rows."""

    def __init__(self) -> None:
        self.revisions: set[int] = set()
        """The commits that have written or removed erased states."""
        self.oldest: dict[str, int] = {}
        """For each table, the revision up to which such commits are not known."""
        self.texts: set[bytes] = set()

    def add_texts(self, texts: Iterable[str | bytes]) -> None:
        for text in texts:
            if len(text) >= _LENGTH_MIN and len(self.texts) <= _TEXTS_MAX:
                self.texts.add(text.encode() if isinstance(text, str) else text)

    def fit(self, revision: int, reply: bytes, tables: Iterable[str]) -> bool:
        if revision in self.revisions or any(revision <= self.oldest.get(name, 0) for name in tables):
            return True
        return len(self.texts) > _TEXTS_MAX or any(text in reply for text in self.texts)


async def erase(transaction: Transaction, call: Call, engine: Erasing, plans: Iterable[Plan]) -> None:
    traces = _Traces()
    for plan in plans:
        traces.oldest[plan.past.name], _ = await call.engine.find_oldest(plan.past.storage)
        for key, state in plan.states():
            await call.work.turn()
            traces.revisions |= {state.entry.revision, state.end}
            traces.add_texts([key, *_texts_in(state.entry.value)])
    outcomes = transaction.look(SYSTEM_NAMESPACE, idempotency.OUTCOME, prefix_end(idempotency.OUTCOME))
    found = []
    async for page in outcomes:
        for name, entry in page:
            await call.work.turn()
            shown = idempotency.shown_data(entry)
            if shown is not None and traces.fit(entry.revision, *shown):
                found.append((name, entry.revision))
    for name, _ in found:
        await call.work.turn()
        await idempotency.erase(transaction, name)
    if not transaction.abilities.is_only_server:
        await _erase_copies(transaction, call, engine, traces, found)


async def _erase_copies(
    transaction: Transaction, call: Call, engine: Erasing, traces: _Traces, present: list[tuple[str, int]]
) -> None:
    """Mark the present results, and the matching ones that were replaced or have expired. MongoDB keeps the earlier
    states of every system key, whereas the other engines drop them with their log."""
    found = list(present)
    start = idempotency.OUTCOME
    async for page in engine.former(SYSTEM_NAMESPACE, transaction.revision, start, prefix_end(start)):
        for name, step in page:
            await call.work.turn()
            shown = idempotency.shown_data(step.previous)
            if shown is not None and traces.fit(step.previous.revision, *shown):
                found.append((name, step.previous.revision))
    erasures: dict[str, Erasure] = {}
    for name, revision in found:
        erasures.setdefault(name, Erasure(SYSTEM_NAMESPACE, name)).states.append((revision, revision))
    for erasure in erasures.values():
        transaction.delete(SYSTEM_NAMESPACE, erasure.mark)


def _texts_in(value: object) -> list[str | bytes]:
    if type(value) is not Json:
        return [value] if isinstance(value, str | bytes) else []
    texts = [text for text, colon in _TEXT.findall(value.text) if not colon]  # the names of members are no data
    return [*texts, *[Json(f'"{text}"').load() for text in texts if "\\" in text]]
