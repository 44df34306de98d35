"""Collect all that a statement erases in one table."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import inf

from kvql_server.engines.erasures import OWN_COMMIT, Erasure
from kvql_server.sql.history.row_facts import Move
from kvql_server.statements.purging import moves
from kvql_server.statements.purging.commit_key_effects import Abilities, abilities_of
from kvql_server.statements.purging.grown_hashes import has_grown
from kvql_server.statements.purging.row_lifetimes import NOW, Cells, Life, Past, State


class Plan:
    """The lives that go, and the states of other rows that must lose a reference to them."""

    def __init__(self, past: Past) -> None:
        self.past = past
        self.lives: dict[Life, None] = {}
        self.rows: list[Life] = []
        """The last life of each erased row."""
        self._arrivals: dict[str, set[int]] = {}
        """For some keys, the revisions at which an erased life has gone on under them."""
        self._blanks: dict[Life, dict[int, set[str]]] = {}
        self._beginnings: dict[Life, State] = {}
        """For some lives that stay, the last state that goes."""
        self._similar: dict[Life, None] = {}
        self.matched_by_order: set[int] = set()
        """The commits that have changed the keys of rows which only their order tells apart."""
        self.unsure: set[int] = set()
        """The commits that may have given an erased row its key, without a sign of the earlier one."""
        self._successors: dict[Life, Life | None] = {}
        """For some lives that have ended, the one to which a recorded change of the key has led."""
        self._abilities: dict[int, Abilities] = {}
        self.grown: list[Life] = []
        """The present hashes that may have grown out of erased documents. Only a condition that matches erases them."""

    @property
    def doubtful(self) -> list[Life]:
        """The lives that stay, although they may belong to erased rows."""
        return [life for life in self._similar if life not in self.lives]

    @property
    def changed_rows(self) -> int:
        """The number of rows that stay, but whose history changes."""
        return len({life.key for life in (*self._blanks, *self._beginnings) if life not in self.lives})

    def __bool__(self) -> bool:
        return bool(self.lives or self._blanks or self._beginnings)

    # ── rows that go ──────────────────────────────────────────────────────────────────────────────────────────

    async def erase(self, lives: Iterable[Life]) -> list[Life]:
        """Erase the rows that end with these lives. Return all lives that were not erased yet."""
        last = [life for life in dict.fromkeys(lives) if life not in self.lives]
        hashes = await self._grown(last)
        last = found = list(dict.fromkeys([*last, *hashes]))
        new: list[Life] = []
        continued: set[Life] = set()
        while found:
            self.lives |= dict.fromkeys(found)
            new += found
            await self._find_successors(found)
            earlier = [*await self._restored(found), *await self._moved(found), *await self._moved_back(found)]
            continued.update(earlier)
            found = [life for life in dict.fromkeys(earlier) if life not in self.lives]
        # an undo can make a document of a hash again
        continued.update([life for life in hashes if self.past.life_with(life.key, life.end) in self.lives])
        last = [life for life in last if life not in continued]
        self.rows += last
        await self._note_arrivals([life for life in last if life.end != NOW])
        return new

    async def _grown(self, lives: list[Life]) -> list[Life]:
        """Return the last lives of the deleted hashes that have grown out of these documents."""
        found = []
        for life in lives if self.past.record.has_collections else ():
            await self.past.work.turn()
            later = self.past.life_with(life.key, life.end)
            if later is None or (is_same := await has_grown(self.past, life, later)) is False:
                continue
            last = await self._last_life(later)
            if last.end == NOW:
                self.grown.append(last)
            elif not is_same:
                self._similar[last] = None
            elif last not in self.lives:
                found.append(last)
        return found

    async def _last_life(self, life: Life) -> Life:
        """Follow a collection through the changes of its key, and through the undos of its deletion."""
        while True:
            await self._find_successors([life])
            # equal summaries alone do not show that two collections are one
            restored = [one for one in self._copies(life) if (await self._abilities_at(one.first)).restore]
            later = self._successors[life] or next(iter(restored), None)
            if later is None:
                return life
            life = later

    async def _abilities_at(self, revision: int) -> Abilities:
        if revision not in self._abilities:
            commit = await self.past.commit(revision)
            self._abilities[revision] = Abilities() if commit is None else abilities_of(self.past, commit)
        return self._abilities[revision]

    async def _restored(self, lives: list[Life]) -> list[Life]:
        """Return the earlier lives of the same keys that have come back as these, as by an undo, or have grown."""
        found = []
        for life in lives:
            await self.past.work.turn()
            earlier = [one for one in self.past.lives(life.key) if one.last.revision < life.first]
            if not earlier:
                continue
            is_grown = await has_grown(self.past, earlier[-1], life)
            if is_grown:
                found.append(earlier[-1])
            elif is_grown is None:
                self._similar[earlier[-1]] = None
            elif (source := await self._source(life, earlier)) is not None:
                found.append(source)
        return found

    async def _source(self, life: Life, earlier: list[Life]) -> Life | None:
        """An insertion can repeat the last state of a row. RESTORE can bring back any state, and convert its cells."""
        past = self.past
        can = await self._abilities_at(life.first)
        first = past.cells(life.states[0].entry)
        best, best_share = earlier[-1], 0.0
        for other in reversed(earlier):
            for state in reversed(other.states) if can.restore else other.states[-1:]:
                await past.work.turn()
                share = self._equal_share(first, past.cells(state.entry))
                if share == 1:
                    return other
                if share > best_share:
                    best, best_share = other, share
        if not can.restore:
            return None
        if can.only_restore and best_share > 0.5:
            return best
        if can.only_restore or best_share > 0.5:
            self._similar[best] = None
        return None

    def _equal_share(self, row: Cells, other: Cells) -> float:
        # the columns of a table may have come and gone
        names = row.keys() & other.keys() if self.past.record.fields else row.keys() | other.keys()
        return sum([row.get(name) == other.get(name) for name in names]) / len(names) if names else 1

    async def _moved(self, lives: list[Life]) -> list[Life]:
        """Return the lives that have ended when these began, and that belong to the same rows."""
        same: moves.Found = []
        similar: moves.Found = []
        past = self.past
        created = {(life.created, life.key) for life in lives if life.created}
        states = [(life.key, state.entry.revision) for life in lives for state in life.states]
        overwritten = [(revision, key) for key, revision in past.overwritten.intersection(states)]
        recorded: list[Move] = []
        for revision, keys in _by_revision([*created, *overwritten]):
            recorded += [move async for move in past.moves(revision) if move.new_key in keys]
        await past.load([move.old_key for move in recorded])
        sources = [life for move in recorded if (life := past.life_until(move.old_key, move.revision))]
        for revision, keys in _by_revision(created - {(move.revision, move.new_key) for move in recorded}):
            found = await moves.partners(past, revision, keys, have_arrived=True)
            if found.is_unsure:
                self.unsure.add(revision)
            same += found.same
            similar += found.similar
            if found.is_by_order:
                self.matched_by_order.add(revision)
        self._similar |= dict.fromkeys(await self._lives_of(similar))
        return sources + await self._lives_of(same)

    async def _moved_back(self, lives: list[Life]) -> list[Life]:
        """Return the lives that these rows had under later keys, until RESTORE brought an erased life back."""
        returns = {revision for revision, can in self._abilities.items() if can.restore}
        later: dict[Life, None] = {}
        while lives and returns:
            await self._find_successors(lives)
            following: list[Life | None] = []
            for life in lives:
                await self.past.work.turn()
                following += [self._successors[life], *self._copies(life)]
            lives = [life for life in following if life is not None and life not in later and life not in self.lives]
            later |= dict.fromkeys(lives)
        return [life for life in later if life.end in returns]

    def _copies(self, life: Life) -> list[Life]:
        """Return the later lives of the same key that begin as this one has ended."""
        past = self.past
        later = [one for one in past.lives(life.key) if one.first >= life.end and one not in self.lives]
        return [one for one in later if self._equal_share(past.cells(one.states[0].entry), past.cells(life.last)) == 1]

    async def _find_successors(self, lives: list[Life]) -> None:
        past = self.past
        asked = {(life.end, life.key): life for life in lives if life not in self._successors}
        self._successors |= dict.fromkeys(asked.values())
        found: list[Move] = []
        for revision, keys in _by_revision(end for end in asked if end[0] != NOW):
            found += [move async for move in past.moves(revision) if move.old_key in keys]
        await past.load([move.new_key for move in found])
        for move in found:
            self._successors[asked[move.revision, move.old_key]] = past.life_with(move.new_key, move.revision)

    async def _lives_of(self, found: moves.Found) -> list[Life]:
        await self.past.load([key for key, _ in found])
        return [life for key, entry in found if (life := self.past.life_with(key, entry.revision))]

    async def _note_arrivals(self, deleted: list[Life]) -> None:
        """Find the rows that have only moved. They stay, so an undo of the move must not take them for insertions."""
        past = self.past
        successors = [(life.end, self._successors[life]) for life in deleted]
        arrivals = [(end, later.key) for end, later in successors if later is not None and later.created == end]
        for revision, keys in _by_revision((life.end, life.key) for life in deleted if not self._successors[life]):
            found = await moves.partners(past, revision, keys, have_arrived=False)
            arrivals += [(revision, key) for key, _ in found.same]
        await past.load([key for _, key in arrivals])
        for revision, key in arrivals:
            if all(life.end != revision or life in self.lives for life in past.lives(key)):
                self._arrivals.setdefault(key, set()).add(revision)

    # ── rows that stay ────────────────────────────────────────────────────────────────────────────────────────

    def blank(self, life: Life, state: State, columns: Iterable[str]) -> None:
        """Set some columns to NULL in an earlier state."""
        mapping = self.past.conversion.mapping(state.entry.revision)
        members = self._blanks.setdefault(life, {}).setdefault(state.entry.revision, set())
        members.update(filter(None, map(mapping.stored_name, columns)))

    def erase_until(self, life: Life, state: State) -> None:
        """Erase an earlier state and those before it. The history cannot have a gap within a life."""
        if life not in self._beginnings or self._beginnings[life].end < state.end:
            self._beginnings[life] = state

    async def keep_present(self, time: int) -> list[Life]:
        """Let the erased rows keep their present states, for PURGE HISTORY. Return the lives of these rows.

        A row that has expired by ``time`` isn't kept, even if the store hasn't removed it yet.
        """
        present = [life for life in self.lives if life.end == NOW and (life.last.expires_at or inf) > time]
        for life in present:
            del self.lives[life]
            if len(life.states) > 1:
                self.erase_until(life, life.states[-2])
        await self._note_arrivals(list(self.lives))
        return present

    # ── the result ────────────────────────────────────────────────────────────────────────────────────────────

    def erasures(self) -> list[Erasure]:
        found: dict[str, Erasure] = {}

        def of(key: str) -> Erasure:
            return found.setdefault(key, Erasure(self.past.storage, key))

        for life in self.lives:
            of(life.key).states.append((life.first, life.last.revision))
            of(life.key).removals.append(OWN_COMMIT if life.end == NOW else life.end)
            if (later := self._successors[life]) is not None and later not in self.lives:
                of(later.key).unlinked.append(life.end)
        for key, revisions in self._arrivals.items():
            of(key).transitions.extend(sorted(revisions))
        for life, state in self._beginnings.items():
            if life not in self.lives:
                of(life.key).states.append((life.first, state.entry.revision))
                is_continued = state.end == NOW or state is not life.states[-1]
                if is_continued:
                    of(life.key).transitions.append(OWN_COMMIT if state.end == NOW else state.end)
        for life, blanks in self._blanks.items():
            if life not in self.lives:
                of(life.key).blanks.update({revision: sorted(members) for revision, members in blanks.items()})
        return list(found.values())

    def states(self) -> Iterator[tuple[str, State]]:
        """Yield the states that go or change, with their keys."""
        for life in self.lives:
            yield from ((life.key, state) for state in life.states)
        for life in (self._blanks.keys() | self._beginnings.keys()) - self.lives.keys():
            until = self._beginnings[life].end if life in self._beginnings else 0
            blanked = self._blanks.get(life, ())
            yield from ((life.key, one) for one in life.states if one.end <= until or one.entry.revision in blanked)


def _by_revision(pairs: Iterable[tuple[int, str]]) -> Iterable[tuple[int, set[str]]]:
    keys: dict[int, set[str]] = {}
    for revision, key in pairs:
        keys.setdefault(revision, set()).add(key)
    return keys.items()
