"""Compare the history that a store reports with the model of the workload.

The store has three ways to read history, and recovery rebuilds all of them: earlier states (AS OF), the states of each
key (HISTORY OF), and the changes since a revision (WATCH).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Any

from kvql_server.engines import base
from kvql_server.engines.hashtable import HashTableEngine

from tests.hash_tables import step
from tests.server.engines.workload import Pair, State, States, pair_of

KeyHistory = dict[str, list[tuple[int, Pair | None]]]
"""For each key, the revisions that changed it with its state then. None means that it was deleted or expired."""
Difference = dict[str, tuple[Pair | None, Pair | None]]
"""For each changed key, its pair before and after."""


def differences(states: States, namespace: str, after: int, until: int) -> Iterator[tuple[int, Difference]]:
    """Yield the model's revisions after ``after`` and up to ``until`` that changed the namespace, with the changes."""
    revisions = sorted(r for r in states if r <= until)
    for old, new in pairwise(revisions):
        changed = difference(states[old], states[new], namespace) if new > after else {}
        if changed:
            yield new, changed


def difference(old: State, new: State, namespace: str) -> Difference:
    names = sorted(name for name in old.keys() | new.keys() if name[0] == namespace)
    return {key: (old.get((n, key)), new.get((n, key))) for n, key in names if old.get((n, key)) != new.get((n, key))}


def expected(states: States, namespace: str, until: int) -> KeyHistory:
    """Return the model's history of a namespace up to a revision."""
    out: KeyHistory = {}
    for revision, changed in differences(states, namespace, 0, until):
        for key, (_, pair) in changed.items():
            out.setdefault(key, []).append((revision, pair))
    return out


async def reported(engine: HashTableEngine, namespace: str) -> KeyHistory:
    """Return the store's history of a namespace, and check that it marks expired pairs."""
    out: KeyHistory = {}
    snapshot = engine.snapshot(time=-(2**63))
    async for page in snapshot.history(namespace):
        for key, state in page:
            states = out.setdefault(key, [])
            if isinstance(state, base.Removed):
                before = states[-1][1]
                assert before is not None, f"{key} has two deletions in a row"
                expired = before.expires_at is not None and before.expires_at <= state.time
                assert state.expired == expired, f"{key} marked as expired: {state.expired}; should be: {expired}"
            states.append((state.revision, _pair(state)))
    snapshot.close()
    return out


def _pair(state: Any) -> Pair | None:
    return None if state is None or isinstance(state, base.Removed) else pair_of(state)


def wrong_watch(engine: HashTableEngine, states: States, namespace: str, after: int, until: int) -> str | None:
    """Compare the changes that a watch delivers with the model. Return a description of the first error, or None.

    All changes up to ``until`` must be available without waiting.
    """
    watching = engine.watch(namespace, after)
    for revision, changed in differences(states, namespace, after, until):
        try:
            commit = step(anext(watching))
        except RuntimeError:  # the watch would wait, and there is no event loop
            return f"revision {revision} is missing"
        found = {each.key: (_pair(each.previous), _pair(each.entry)) for each in commit.changes}
        if (commit.revision, found) != (revision, changed):
            return f"{commit.revision}: {found} instead of {revision}: {changed}"
    return None
