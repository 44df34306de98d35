"""Record what one statement does to each pair that it writes, and count these changes by table."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, MutableMapping
from itertools import islice
from typing import Any, Final

from kvql.changes import Changes, of_table, summed
from kvql.result import Notice
from kvql_server.engines.base import SYSTEM_NAMESPACE, Pause
from kvql_server.model.key_ranges import Reach

INSERTED, UPDATED, DELETED, UPSERTED, _UNDONE, _MOVED = range(6)
_AFTER_PUT: Final = {DELETED: UPDATED, _UNDONE: INSERTED}
_PAGE: Final = 2048
OBSTACLES_MAX = 50_000
"""The number of keys above which a statement records only that a table had rows in its way."""


class StatementWrites:
    """The net effect of one statement on each key, by the name of the table."""

    __slots__ = ("_effects", "_unlisted", "altered", "has_cascades", "notices", "obstacles")

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Forget the writes of an attempt that was undone."""
        self._effects: dict[str, MutableMapping[str, int]] = {}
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
        return [key for key, own in self._effects.get(table, {}).items() if effect in (None, own)]

    def add(self, table: str, key: str, effect: int) -> None:
        """Record a write. ``effect`` is what it does if it is the first one to this key."""
        if table == SYSTEM_NAMESPACE:
            return
        effects = self._effects.setdefault(table, {})
        earlier = effects.get(key)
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

    def lighten(self, lightening: Callable[[Any], Generator[None, None, Any]]) -> Iterator[None]:
        for table, effects in self._effects.items():
            self._effects[table] = yield from lightening(effects)

    def add_unlisted(self, changes: Changes) -> None:
        """Record changes without their keys, as for TRUNCATE. The user must have the right to read these pairs."""
        self._unlisted = summed(self._unlisted, changes)

    def move_from(self, table: str, key: str) -> int:
        """Take out a row whose primary key changes, and return its effect for ``move_to``. It stays one row."""
        effects = self._effects.setdefault(table, {})
        effect = effects.get(key, _MOVED)
        effects[key] = _MOVED
        return UPDATED if effect == _MOVED else effect

    def move_to(self, table: str, key: str, effect: int) -> None:
        effects = self._effects[table]
        if effects.get(key) == DELETED:  # that row still counts, with the same rights; no real key contains a NUL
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
                shown = (_UNDONE if reach.hides(key) else effect for key, effect in effects.items())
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
