"""Decide what becomes of one pair. This takes back its episodes from the newest one on, and writes nothing."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql_server.engines.base import Entry, WholeEntry
from kvql_server.model.sameness import is_same_value
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.values import cells, counters, merge_verification, removals
from kvql_server.statements.undoing.values.later import Later
from kvql_server.statements.undoing.values.merge_rules import Rules
from kvql_server.statements.undoing.values.trails import EXPIRY, Episode, is_successor
from kvql_server.statements.undoing.values.value_merge import Documents, Outcome

GONE: Final = object()
"""The value of a pair that is deleted."""
_REUSED: Final = findings.KEY_REUSED.reason
_NEW_EXPIRY: Final = findings.EXPIRY_CHANGED.reason
REMOVED: Final = "it was created again and removed later"


class PairMerge:
    """Merges the pairs of one namespace. Methods raise an ``Error`` for a row that does not fit the target."""

    def __init__(self, rules: Rules, time: int) -> None:
        self._rules = rules
        self._trails = rules.trails
        self._time = time

    async def with_late_expiry(
        self, key: str, merges: Sequence[tuple[Episode, Documents]], now: Entry | None
    ) -> Sequence[tuple[Episode, Documents]]:
        """If a pair was written again before a wrong time to live ended it, move the mistake behind these writes.

        ``EXPIRE k 8; INCR k`` has the same effect as ``INCR k; EXPIRE k 8``, and undoing that restores the last value.
        """
        newest, values = merges[-1]
        if newest.after is None or not self.has_passed(wrong := newest.after.expires_at):
            return merges
        causes = [at for at, (one, _) in enumerate(merges) if one.changes_expiry and one.includes(EXPIRY)]
        if not causes or (now is not None and is_successor(newest.after, now)):
            return merges
        before, after, *_ = merges[causes[-1]][0]
        assert before is not None and after is not None
        right = before.expires_at
        if after.expires_at != wrong or any(revision > newest.until for revision in values.alterations):
            return merges
        if (last := await self._last_before_expiry(key, newest.after, newest.until)) is None:
            return merges
        moved = list(merges[: causes[-1]])
        for one, merger in merges[causes[-1] :]:
            moved.append((one._replace(before=_expiring(one.before, right), after=_expiring(one.after, right)), merger))
        late = Episode(_expiring(last, right), last, last.revision, last.revision, last.updated_at)
        return [*moved, (late, values)]

    async def _last_before_expiry(self, key: str, entry: Entry, since: int) -> Entry | None:
        """Return the state in which a pair expired. Return None if nothing has written it after a revision, or if a
        later commit has deleted it or set its expiry."""
        last = None
        for step in await self._trails.of(key):
            await self._rules.turn()
            if step.revision <= since:
                continue
            if step.is_expiry or (step.creates and removals.has_expired(entry, step.time)):
                break
            if step.after is None or step.creates or step.after.expires_at != entry.expires_at:
                return None
            if not (await self._trails.facts_of(key, step)).parts:
                return None  # it has asked for the same expiry again
            last = step.after
        return last

    async def outcome(
        self, key: str, episodes: Sequence[tuple[Episode, Documents]], now: Entry | None, later: Later
    ) -> Outcome | None:
        """Return None if there is nothing to undo. Each episode comes with the merger of its time."""
        state = now
        total: Outcome | None = None
        for episode, values in reversed(episodes):
            await self._rules.turn()
            later.episode = episode
            if (outcome := await self._of_episode(key, episode, values, state, later)) is None:
                continue
            if outcome.stays and now is None and state is not None and is_repaired(episode, state):
                continue  # undoing a newer episode has already brought the deleted row back
            if outcome.conflict and _is_left(outcome, episode, state, values):
                later.kept.append((episode, state is None or is_same_value(outcome.value, state.value)))
            if total is not None:
                is_other = now is not None and state is None and outcome.value is not GONE
                outcome = _joined(total, outcome, replaces=is_other)
            total = outcome
            if len(episodes) > 1:
                state = entry_after(outcome, episode.before, state)
        return total

    async def _of_episode(
        self, key: str, episode: Episode, values: Documents, now: Entry | None, later: Later
    ) -> Outcome | None:
        before, after = episode.before, episode.after
        keeps = self._rules.keeps
        is_same = after is not None and now is not None and await self.is_same_row(key, after, episode.until, now)
        if before is not None and after is not None:
            is_plain = is_same and is_successor(before, after)
            if is_plain or not (before.expires_at != after.expires_at or values.differ(before, after)):
                if now is None or not is_same:
                    return None
                if before.expires_at != after.expires_at == now.expires_at:
                    await merge_verification.check_expiry(later, now)
                return self._with_expiry(await values.merged(before, after, now, later), before, after, now, later)
        clash = await self._later_change(key, episode, values, now, is_same=is_same)
        if clash.conflict and await self._trails.is_transient(key, episode):
            return None
        if self._rules.merges and now is not None and not later.history.is_empty:
            if before is not None and not is_same and (outcome := await self._revived(before, values, now, later)):
                return outcome
            if before is None and after and is_same and (made := await values.as_created_later(after, now, later)):
                value = GONE if made.value is None else made.value
                if now.expires_at is not None:
                    later.findings.add(findings.EXPIRY_KEPT)
                return made._replace(value=value, expires_at=now.expires_at)
        if clash.columns and after is not None and now is not None:
            # the row that the commits have put in the place of another is merged like an updated one
            if before is not None and (keeps or all(name in self._rules.counters for name in clash.columns)):
                merged = await values.merged(before, after, now, later)
                return self._with_expiry(merged, before, after, now, later)._replace(replaces=True, is_earlier=True)
            if before is None and keeps:
                value = await values.without_counted(after, now, later)
                return Outcome(value, now.expires_at, clash.conflict, columns=clash.columns, stays=True)
        if after is None and now is None and self._rules.merges and await later.was_removed(self._time):
            return Outcome(GONE, conflict=REMOVED, stays=True)
        has_expired = episode.changes_expiry and now is None and not clash.conflict
        if has_expired and self._rules.merges and await later.was_removed(self._time, after):
            return Outcome(GONE, conflict=REMOVED, stays=True)
        if before is not None and after is None and now is not None and self.has_passed(before.expires_at):
            if now.created_at < (before.expires_at or 0):
                later.findings.add(findings.KEY_REUSED)
            return None  # the key would be free by now anyway
        if not clash.conflict:
            await merge_verification.check_whole_pair(later)
        if before is None:
            return self._whole(Outcome(GONE, conflict=clash.conflict, columns=clash.columns), now)
        restored = await values.restored(before)
        is_back = now is not None and is_same_value(restored.value, now.value)
        conflict = "it was restored later" if clash.conflict and is_back else clash.conflict or restored.conflict
        columns = clash.columns if clash.conflict else restored.columns
        replaces = now is not None and not is_back
        outcome = Outcome(restored.value, before.expires_at, conflict, replaces, columns, is_earlier=True)
        return self._whole(outcome, now)

    async def _revived(self, before: Entry, values: Documents, now: Entry, later: Later) -> Outcome | None:
        """Merge a pair that the episode has deleted or made expire with the one that later writes have made anew."""
        episode = later.episode
        if episode.after is not None and not (episode.changes_expiry and self.has_passed(episode.after.expires_at)):
            return None
        if self.has_passed(before.expires_at) or (blank := await later.blank()) is None:
            return None
        merged = await values.merged(before, blank, now, later)
        expires_at = now.expires_at or before.expires_at
        if expires_at != now.expires_at:
            await merge_verification.check_expiry(later, now)
        return Outcome(merged.value, expires_at, merged.conflict, columns=merged.columns, is_earlier=True)

    def _whole(self, outcome: Outcome, now: Entry | None) -> Outcome:
        """Return the outcome for a pair that goes back as a whole. KEEP LATER leaves it if it conflicts."""
        if not (outcome.conflict and self._rules.keeps):
            return outcome
        value, expires_at = (GONE, None) if now is None else (now.value, now.expires_at)
        return Outcome(value, expires_at, outcome.conflict, columns=outcome.columns, stays=True)

    def _with_expiry(self, merged: Outcome, before: Entry, after: Entry, now: Entry, later: Later) -> Outcome:
        """The time of expiry is merged like a cell."""
        conflict = merged.conflict
        expires_at = now.expires_at
        if before.expires_at != after.expires_at and later.episode.includes(EXPIRY):
            is_changed_later = now.expires_at != after.expires_at
            conflict = conflict or (_NEW_EXPIRY if is_changed_later else "")
            if is_changed_later and self._rules.keeps:
                later.findings.add(findings.EXPIRY_CHANGED)
            else:
                expires_at = before.expires_at
        return merged._replace(expires_at=expires_at, conflict=conflict)

    async def _later_change(
        self, key: str, episode: Episode, values: Documents, now: Entry | None, *, is_same: bool
    ) -> Outcome:
        """Describe how the whole pair differs from what an episode left. The result has no value."""
        after = episode.after
        if after is None:
            return Outcome(None, conflict="" if now is None else _REUSED)
        if now is None:
            has_expired = await self._has_expired(key, after, episode.until)
            return Outcome(None, conflict="" if has_expired else "it was deleted later")
        if not is_same:
            return Outcome(None, conflict=_REUSED)
        clash = values.later_change(after, now)
        return clash if clash.conflict or after.expires_at == now.expires_at else Outcome(None, conflict=_NEW_EXPIRY)

    async def _has_expired(self, key: str, after: Entry, revision: int) -> bool:
        """Return whether a pair has expired as it was at a revision."""
        if not self.has_passed(after.expires_at):
            return False
        first = next((step for step in await self._trails.of(key) if step.revision > revision), None)
        return first is None or first.is_expiry

    def has_passed(self, expires_at: int | None) -> bool:
        return expires_at is not None and expires_at <= self._time

    async def is_reloaded(self, key: str, then: Entry, now: Entry) -> bool:
        """Return whether the undone commits have replaced a row with a copy of its original state, which still exists.

        The undo has nothing to write in that case, but the copy takes the place of the row.
        """
        for before, after, _, until, *_ in self._trails.episodes_in(key, await self._trails.of(key)):
            if before is None or after is None or before.created_at != then.created_at:
                continue
            if not self._rules.values.differ(before, after) and await self.is_same_row(key, after, until, now):
                return True
        return False

    async def is_same_row(self, key: str, then: Entry, revision: int, now: Entry) -> bool:
        """Return whether a key still belongs to the row that had it at a revision. A deleted row is the same again if
        it came back as it was, or if an undo of its deletion has brought it back."""
        content = self._rules.values.content
        if is_successor(then, now) or content(then, is_stored=True) == content(now, is_stored=False):
            return True
        last, own = then, then
        deleted_in = 0
        endings: list[bool] = []  # for each deletion and insertion, whether this statement undoes it
        for step in await self._trails.of(key):
            await self._rules.turn()
            if step.revision <= revision or 0 < now.revision < step.revision:
                continue
            state = step.after
            if state is None or not is_successor(last, state):
                endings.append(self._trails.is_chosen(step.revision))
            if state is None:
                deleted_in = step.revision if own is last else deleted_in
                continue
            if is_successor(last, state):
                own = state if own is last else own
            else:
                undone = (await self._trails.statements(step.revision)).undone
                is_restored = undone is not None and undone.covers(deleted_in)
                if is_restored or content(own, is_stored=True) == content(state, is_stored=True):
                    own = state
            last = state
        if endings and all(endings) and not now.revision and now.created_at >= self._time:
            return True  # a newer part has brought it back
        return is_successor(own, now) or content(own, is_stored=True) == content(now, is_stored=False)


def _expiring(entry: Entry | None, expires_at: int | None) -> Entry | None:
    if entry is None:
        return None
    return WholeEntry(
        entry.value, entry.revision, entry.version, entry.created_at, entry.updated_at, "", "", expires_at
    )


def is_repaired(episode: Episode, now: Entry | None) -> bool:
    """Return whether somebody has already removed a pair that the episode inserted, or put back one that it deleted."""
    if episode.before is None or now is None:
        return episode.before is now
    return episode.after is None and is_same_value(episode.before.value, now.value)


def _is_left(outcome: Outcome, episode: Episode, state: Entry | None, values: Documents) -> bool:
    """Return whether a conflicting episode is still in effect, rather than repaired by a later write."""
    if is_repaired(episode, state):
        return False
    if outcome.stays or state is None:
        return True
    if not (episode.before and episode.is_update):
        return is_same_value(outcome.value, state.value)
    if not outcome.columns or (episode.changes_expiry and outcome.expires_at != episode.before.expires_at):
        return True
    earlier = values.stored_cells(episode.before)
    current = cells.of_document(state.value) if cells.is_document(state.value) else {cells.VALUE: state.value}
    # a counter can also get back to its old value by chance
    repaired = [name for name, cell in earlier.items() if is_same_value(cell, current.get(name))]
    return any(name not in repaired or counters.number_of(earlier[name]) is not None for name in outcome.columns)


def _joined(newer: Outcome, older: Outcome, *, replaces: bool) -> Outcome:
    """Return the outcome of an older episode, with the conflicts of the newer ones."""
    return older._replace(
        conflict=newer.conflict or older.conflict,
        replaces=replaces or newer.replaces or older.replaces,
        columns=tuple(dict.fromkeys([*newer.columns, *older.columns])),
        stays=newer.stays or older.stays,
    )


def entry_after(outcome: Outcome, earlier: Entry | None, state: Entry | None) -> Entry | None:
    """Return a merged pair, with the revision and age of its ``state``, or of the ``earlier`` row if that is back."""
    if outcome.value is GONE:
        return None
    origin = (earlier or state) if state is None or outcome.is_earlier else state
    assert origin is not None
    return WholeEntry(outcome.value, origin.revision, origin.version, origin.created_at, 0, "", "", outcome.expires_at)
