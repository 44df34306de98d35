"""Hide the versions that PURGE has erased from readers of a history file, until a save has rewritten the file."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby
from operator import attrgetter

from kvql_server.engines.base import Summary
from kvql_server.engines.entries import Meta
from kvql_server.engines.erasures import Erasures, cleaned
from kvql_server.engines.hashtable.history_archive.volume import Volume, among
from kvql_server.engines.journal_records import NO_STATE, Erased, Step


def has_erased(volume: Volume, erasures: Sequence[Erasures]) -> bool:
    """Return whether a volume has steps that these erasures change. This reads only the blocks of their keys."""
    for one in erasures:
        asked: dict[int, list[str]] = {}
        for key in volume.spanned(sorted(one.by_key)):
            for number in volume.blocks(key, key + "\0"):
                asked.setdefault(number, []).append(key)
        for number, keys in asked.items():
            if any(one.changes(step) for step in volume.steps(number, partial(among, keys), 0, NO_STATE)):
                return True
    return False


def without(volume: Volume, erasures: Sequence[Erasures]) -> Volume:
    return _Hiding(volume, erasures) if has_erased(volume, erasures) else volume


class _Hiding(Volume):
    def __init__(self, volume: Volume, erasures: Sequence[Erasures]) -> None:
        vars(self).update(vars(volume))
        self._whole = volume
        self._erasures = erasures

    def steps(
        self,
        number: int,
        choose: Callable[[list[str]], Iterable[int]],
        after: int,
        until: int,
        metas: Mapping[int, Meta] | None = None,
    ) -> list[Step]:
        steps = self._whole.steps(number, choose, after, until, metas)
        if not any(one.changes(step) for one in self._erasures for step in steps):
            return steps
        # a step that loses its new state becomes a removal, which needs its commit
        metas = {commit.revision: commit.meta for commit in self._whole.commits(after, until)}
        steps = self._whole.steps(number, choose, after, until, metas)
        return [step for step in cleaned(steps, self._erasures) if type(step) is Step]

    def between(self, after: int = 0, until: int = NO_STATE) -> list[Step]:
        return list(cleaned(self._whole.between(after, until), self._erasures))

    def commits(self, after: int, until: int, *, reverse: bool = False) -> Iterator[Summary]:
        found = [_summary(list(steps)) for _, steps in groupby(self.between(after, until), attrgetter("revision"))]
        return reversed(found) if reverse else iter(found)


def _summary(steps: list[Step]) -> Summary:
    commit = Summary(steps[0].revision, steps[0].meta)
    for step in steps:
        if type(step) is Erased:
            commit.erased += 1
            commit.erased_rows += step.rows
        else:
            commit.count(step.previous, step.entry, expired=step.expired)
    return commit
