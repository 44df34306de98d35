"""Record what one statement does to each pair that it writes, and count these changes by table."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, MutableMapping, Sequence
from itertools import chain, islice, repeat
from typing import TYPE_CHECKING, Any, Final

from kvql.changes import Changes, of_table, summed
from kvql.result import Notice
from kvql_server.engines.base import SYSTEM_NAMESPACE, Pause
from kvql_server.model.permitted_key_ranges import Reach

if TYPE_CHECKING:
    from kvql_server.transaction.spilled_batches import Batch, Batches

INSERTED, UPDATED, DELETED, UPSERTED, _UNDONE, _MOVED = range(6)
_AFTER_PUT: Final = {DELETED: UPDATED, _UNDONE: INSERTED}
_PAGE: Final = 2048
OBSTACLES_MAX = 50_000
"""The number of keys above which a statement records only that a table had rows in its way."""


class _BatchEffects:
    """The effects of the batches that have gone straight to the temporary file. Their keys are only there."""

    def __init__(self, stored: Batches) -> None:
        self.stored = stored
        self.batches: dict[int, tuple[Batch, int]] = {}
        """Each batch with its effect, by its number."""
        self.counts = [0] * _UNDONE
        """For each effect, the number of keys that weren't written again."""

    def take(self, key: str) -> int | None:
        """Stop counting a key that is written again, and return its effect. Return None if no batch has it."""
        for number in self.stored.holding(key) if key <= self.stored.highest else ():
            if number in self.batches:
                batch, effect = self.batches[number]
                if key in self.stored.block_for(batch, key):
                    self.counts[effect] -= 1
                    return effect
        return None

    def items(self) -> Iterator[tuple[str, int]]:
        for batch, effect in self.batches.values():
            for keys, _ in self.stored.pages([batch]):
                yield from zip(keys, repeat(effect))


class StatementWrites:
    """The net effect of one statement on each key, by the name of the table."""

    __slots__ = ("_batches", "_effects", "_unlisted", "altered", "has_cascades", "notices", "obstacles")

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Forget the writes of an attempt that was undone."""
        self._effects: dict[str, MutableMapping[str, int]] = {}
        self._batches: dict[str, _BatchEffects] = {}
        self._unlisted: Changes = ()
        self.altered: dict[str, int] = {}
        """The number of rows in each table whose columns were changed without writing them. They count as updated."""
        self.has_cascades = False
        """Whether a foreign key has changed rows. The user may have no right to read them."""
        self.notices: list[Notice] = []
        """The notices about the written values."""
        self.obstacles: dict[tuple[str, int], dict[str, None] | None] = {}
        """The keys of the rows that were in the way of a new row, by storage and mode of their lock. None stands for
        too many to list."""

    def __bool__(self) -> bool:
        return bool(self._effects or self._unlisted or self.altered)

    @property
    def tables(self) -> list[str]:
        return list(self._effects)

    def keys(self, table: str, effect: int | None = None) -> list[str]:
        """Return the keys that the statement has written in a table, or only those with one effect."""
        return [key for key, own in self._items(table) if effect in (None, own)]

    def _items(self, table: str) -> Iterator[tuple[str, int]]:
        effects = self._effects.get(table, {})
        batched = self._batches[table].items() if table in self._batches else ()
        return chain((item for item in batched if item[0] not in effects), effects.items())

    def _take(self, table: str, key: str) -> int | None:
        """Return the effect on a key so far. The caller must then assign one in ``_effects``."""
        effect = self._effects.setdefault(table, {}).get(key)
        return self._batches[table].take(key) if effect is None and table in self._batches else effect

    def add(self, table: str, key: str, effect: int) -> None:
        """Record a write. ``effect`` is what it does if it is the first one to this key."""
        if table == SYSTEM_NAMESPACE:
            return
        effects = self._effects.setdefault(table, {})
        earlier = self._take(table, key) if self._batches else effects.get(key)
        if earlier is None or earlier == _MOVED:
            effects[key] = effect
        elif effect == DELETED:
            effects[key] = _UNDONE if earlier in (INSERTED, _UNDONE) else DELETED
        else:
            effects[key] = _AFTER_PUT.get(earlier, earlier)

    def add_obstacle(self, storage: str, key: str, mode: int) -> None:
        keys = self.obstacles.setdefault((storage, mode), {})
        if keys is not None:
            keys[key] = None
            if len(keys) > OBSTACLES_MAX:
                self.obstacles[storage, mode] = None

    def add_new(self, table: str, keys: Iterable[str], effect: int = INSERTED) -> None:
        """Record writes to keys that the statement has not written before."""
        self._effects.setdefault(table, {}).update(dict.fromkeys(keys, effect))

    def add_batch(self, table: str, keys: Sequence[str], effect: int, stored: Batches, batch: Batch) -> None:
        """Do the same as ``add_new`` for the keys of a batch in the file, without keeping them."""
        own = self._batches.setdefault(table, _BatchEffects(stored))
        if own.stored is not stored:  # the statement has cleared the table in between
            self.add_new(table, keys, effect)
            return
        self._effects.setdefault(table, {})
        own.batches[batch.number] = batch, effect
        own.counts[effect] += len(keys)

    def lighten(self, lightening: Callable[[Any], Generator[None, None, Any]]) -> Iterator[None]:
        for table, effects in self._effects.items():
            self._effects[table] = yield from lightening(effects)

    def add_unlisted(self, changes: Changes) -> None:
        """Record changes without their keys, as for TRUNCATE. The user must have the right to read these pairs."""
        self._unlisted = summed(self._unlisted, changes)

    def move_from(self, table: str, key: str) -> int:
        """Take out a row whose primary key changes, and return its effect for ``move_to``. It stays one row."""
        effect = self._take(table, key)
        self._effects[table][key] = _MOVED
        return UPDATED if effect is None or effect == _MOVED else effect

    def move_to(self, table: str, key: str, effect: int) -> None:
        effects = self._effects[table]
        if self._take(table, key) == DELETED:  # that row still counts, with the same rights; no real key contains a NUL
            effects[key + "\0"] = DELETED
        effects[key] = effect

    async def count(self, reaches: Mapping[str, Reach | None], turn: Pause) -> Changes:
        """Count the changes, except those of the keys that ``reaches`` hides."""
        changes: Changes = ()
        for table, effects in self._effects.items():
            reach = reaches.get(table)
            counts = [0] * _UNDONE
            shown = iter(effects.values())
            if reach is not None:
                shown = (_UNDONE if reach.hides(key) else effect for key, effect in self._items(table))
            elif table in self._batches:
                counts = self._batches[table].counts
            while page := list(islice(shown, _PAGE)):
                counts = [count + page.count(effect) for effect, count in enumerate(counts)]
                if len(page) == _PAGE:
                    await turn()
            changes += of_table(table, *counts)
        changes = summed(changes, self._unlisted)
        for table, rows in self.altered.items():
            written = sum([one.updated + one.deleted for one in changes if one.table == table])
            changes = summed(changes, of_table(table, updated=max(0, rows - written)))
        return changes
