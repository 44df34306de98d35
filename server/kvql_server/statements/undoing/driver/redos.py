"""Find the selected redos whose changes another undo has already reverted.

A *redo* is an undo of an undo. It applies the original commits again, so there are two ways to take it back::

    7   UPDATE t SET n = n + 100
    8   RESTORE REVISION 7
    9   RESTORE REVISION 8      the redo, which adds 100 again
    10  RESTORE REVISION 7      has the same effect as RESTORE REVISION 9

No record says that 9 is undone, but reverting it now would subtract 100 a second time. To notice this, we express each
undo in terms of the original commits. The *net effect* of 8 and 10 is ``{7: -1}``, and that of 9 is ``{7: +1}``. After
the statement, each original commit must be applied either once or not at all.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from kvql.errors import Reason
from kvql.language.names import listed
from kvql.result import Notice
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.undone import Replay, Reverted
from kvql_server.transaction.write_set import WriteSet

_REVISION_BYTES: Final = 80


class Repetition(NamedTuple):
    """The chosen ``commits`` whose changes are already reverted, at least in part."""

    commits: set[int]
    instead: set[int]
    """The commits that a condition can safely select for the same purpose. There may be none."""


class RedoCheck:
    """Checks whether reverting the ``chosen`` commits would repeat the work of another undo."""

    def __init__(self, sight: Sight, chosen: Collection[int], writes: WriteSet) -> None:
        self._sight = sight
        self._work = sight.call.work
        self._chosen = set(chosen)
        self._writes = writes
        self._effects: dict[int, Counter[int]] = {}
        """The net effect of each undo."""
        self.left_out: set[int] = set()
        """The redos of which nothing is left to revert."""
        self.doubtful: set[int] = set()
        """The redos that remain chosen, although some or all of their changes are already reverted."""

    async def run(self, replay: Replay, *, may_leave_out: bool) -> None:
        """Fill in ``left_out`` and ``doubtful``. The ``replay`` must include the chosen commits."""
        undos = sorted(self._chosen & replay.undos.keys())
        if not undos or not any(one > undos[0] and one not in self._chosen for one in replay.undos):
            return
        replay = await self._read_back_to_originals(replay, undos)
        redos = [one for one in undos if not replay.undos.keys().isdisjoint(replay.undos[one].commits)]
        if not redos:
            return
        await self._compute_effects(replay)
        reverted = await replay.run()
        # an undo counts again if the statement reverts the commit that cancelled it
        reinstated = set[int]().union(*[replay.undos[one].commits for one in undos])
        cancelled = reverted.commits - reinstated
        others = replay.undos.keys() - self._chosen - cancelled
        applied = await self._sum_effects(replay.undos)
        removed = await self._sum_effects(self._chosen)
        for redo in redos:
            if redo in cancelled:
                continue  # the user has asked to revert this revision a second time
            effect = self._effects[redo]
            counteracting = await self._find_counteracting(replay, redo, others)
            if not counteracting:
                continue
            repeated = []
            async for piece in self._work.pieces(list(effect)):
                repeated += [one for one in piece if _is_repeated(one, effect[one], applied, removed, reverted)]
            if not repeated:
                continue
            is_complete = len(repeated) == len(effect) and reverted.partly.isdisjoint(repeated)
            if may_leave_out and is_complete and not await self._may_include_repair(replay, redo, counteracting):
                self.left_out.add(redo)
                removed.subtract(effect)
            else:
                self.doubtful.add(redo)

    async def _read_back_to_originals(self, replay: Replay, undos: list[int]) -> Replay:
        """Return a new replay that includes all the commits which these undos have reverted, even indirectly."""
        after = min(min(self._chosen), await self._oldest_reached(replay, undos)) - 1
        while True:
            replay = await Replay.read(self._sight, after, self._writes)
            oldest = await self._oldest_reached(replay, undos)
            if oldest > after:
                return replay
            # at least double the range, so that a long chain of undos needs only a few passes
            doubled = 2 * after - self._sight.snapshot.revision
            after = max(0, min(oldest - 1, doubled))

    async def _oldest_reached(self, replay: Replay, undos: list[int]) -> int:
        """Follow the records from these undos as far as the replay has them, and return the oldest revision."""
        reached = set(undos)
        for undo in sorted(replay.undos, reverse=True):
            await self._work.turn()
            if undo in reached:
                reached.update(replay.undos[undo].commits)
        return min(reached)

    async def _compute_effects(self, replay: Replay) -> None:
        for undo, record in sorted(replay.undos.items()):
            reverted = await self._sum_effects(record.commits)
            effect = Counter({revision: -times for revision, times in reverted.items() if times})
            if undo in replay.with_own_changes:
                effect[undo] = 1  # in this respect, it is an original commit too
            self._work.take(_REVISION_BYTES * len(effect))
            self._effects[undo] = effect

    async def _sum_effects(self, revisions: Collection[int]) -> Counter[int]:
        total = Counter[int]()
        async for piece in self._work.pieces(list(revisions)):
            for revision in piece:
                if revision in self._effects:
                    await self._work.turn()
                    total.update(self._effects[revision])
                else:
                    total[revision] += 1
        return total

    async def _find_counteracting(self, replay: Replay, redo: int, others: Collection[int]) -> list[int]:
        """Return the later undos that have counteracted a redo without selecting it."""
        effect = self._effects[redo]
        found = []
        for other in others:
            if other < redo or redo in replay.undos[other].commits:
                continue
            await self._work.turn()
            if any(times * effect[revision] < 0 for revision, times in self._effects[other].items()):
                found.append(other)
        return found

    async def _may_include_repair(self, replay: Replay, redo: int, counteracting: list[int]) -> bool:
        """Return whether a chosen commit may have repaired a row of the redo by hand.

        An undo records a change as undone even if it finds the row already repaired. If the statement reverts that
        repair, it must revert the redo as well.
        """
        last = max(counteracting)
        if not any(redo < one < last and one not in replay.undos for one in self._chosen):
            return False
        rows = await replay.changed_rows(redo)
        for undo in counteracting:
            rows -= await replay.changed_rows(undo)
        return bool(rows)

    def notices(self) -> list[Notice]:
        if not self.left_out:
            return []
        message = f"left out {revision_names(self.left_out)}, whose changes another undo has already reverted"
        return [Notice(message).about(reason=Reason.ALREADY_UNDONE)]

    def repetition(self) -> Repetition | None:
        if not self.doubtful:
            return None
        effects = {revision: times for redo in self.doubtful for revision, times in self._effects[redo].items()}
        # a redo with writes of its own, or one that has also reverted a commit, is more than its original commits
        if min(effects.values()) < 0 or not self.doubtful.isdisjoint(effects):
            return Repetition(self.doubtful, set())
        return Repetition(self.doubtful, (self._chosen - self.doubtful - self.left_out) | effects.keys())


async def repetition_of(sight: Sight, revision: int, writes: WriteSet) -> Repetition | None:
    """Check a revision that is named on its own, and that is therefore never left out."""
    replay = await Replay.read(sight, revision - 1, writes)
    check = RedoCheck(sight, [revision], writes)
    await check.run(replay, may_leave_out=False)
    if check.doubtful:
        return check.repetition()
    reverted = await replay.run()
    # after undos by older releases, a commit that is recorded as undone may be in effect again
    is_undone = revision in reverted.commits and not reverted.notices
    return Repetition({revision}, {revision}) if is_undone else None


def _is_repeated(
    original: int, times: int, applied: Mapping[int, int], removed: Mapping[int, int], reverted: Reverted
) -> bool:
    """Return whether reverting a redo would take back an original commit twice, or apply it twice.

    ``times`` is the redo's net effect on that commit. ``applied`` is the sum for all undos, and ``removed`` the sum for
    the chosen commits. These sums ignore skipped rows and ``RESTORE … AS OF``, so the replay must confirm them.
    """
    remaining = 1 + applied[original] - removed[original]
    is_undone = original in reverted.commits
    if times > 0:
        available = 0 if is_undone or original in reverted.partly else 1
        return remaining < 0 and removed[original] > available
    missing = 1 if is_undone else 0
    return remaining > 1 and -removed[original] > missing


def revision_names(revisions: Collection[int]) -> str:
    noun = "revision" if len(revisions) == 1 else "revisions"
    return f"{noun} {listed([str(one) for one in sorted(revisions)])}"
