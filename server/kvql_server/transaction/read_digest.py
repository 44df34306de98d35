"""Collect what a transaction returns to its client, so that an undo can find the commits that used a wrong value.

The guards can't serve this purpose: they also cover reads that the client never sees, they don't know the fields, and
READ COMMITTED drops them. So each statement that returns rows reports its reads here. ROLLBACK TO doesn't remove them,
because the client has already seen the rows. ``sql.history.read_digest_recording`` adds the result to the commit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from os.path import commonprefix
from typing import TYPE_CHECKING, Any, Final

from kvql.support.records import NamedTuple
from kvql_server.engines.base import Put
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.model.validation import is_head

if TYPE_CHECKING:
    from kvql_server.transaction.write_set import WriteSet

PLACES_MAX: Final = 200
"""If a transaction reads the same fields under more keys and ranges, the whole table counts as read."""
GROUPS_MAX: Final = 8
"""The number of different sets of fields that are kept apart for one table. Further reads count as whole pairs."""
# Fields are given as the words of ``sql.history.recorded_reads``, with spaces between.
EXISTENCE: Final = ""
"""Every read depends on whether its pair exists."""
VALUE: Final = "<m <v"
"""The whole value, or the members of a collection."""
VALUE_AND_EXPIRY: Final = "<e <m <v"
POPPED: Final = "<p"
"""The items that the transaction has taken from a list."""
_OMITTED: Final = "<o"
PAIR: Final = "<"


class Returned(NamedTuple):
    """The fields of one table on which the result of a query depends."""

    storage: str
    fields: str
    indexed: str = EXISTENCE
    """Those of the fields by which an index may have chosen the rows."""
    is_filtered: bool = False
    """Whether a scan drops some of the rows that it reads. Their keys then don't say which rows the client got."""


class Places:
    """The keys, and the prefixes of the key ranges, under which some fields were read."""

    __slots__ = ("is_whole", "keys", "prefixes")

    def __init__(self) -> None:
        self.keys: set[str] = set()
        self.prefixes: set[str] = set()
        self.is_whole = False
        """Whether the whole table counts as read. The keys that were recorded before remain certain."""


class ReadDigest:
    """The reads of one transaction. All methods take storages."""

    __slots__ = ("_writes", "has_personal_fields", "tables")

    def __init__(self, writes: WriteSet) -> None:
        self._writes = writes
        self.tables: dict[str, dict[str, Places]] = {}
        """For each storage and set of fields, the places where they were read."""
        self.has_personal_fields = False
        """Whether the names of some fields came from the client's data, as those of a Redis hash do."""

    def _places(self, storage: str, fields: str) -> Places:
        groups = self.tables.get(storage)
        if groups is None:
            groups = self.tables[storage] = {}
        if fields not in groups and len(groups) >= GROUPS_MAX:
            fields = PAIR
        places = groups.get(fields)
        if places is None:
            places = groups[fields] = Places()
        return places

    def add_key(self, storage: str, fields: str, key: str, *, is_written: bool = False) -> None:
        """Record a lookup, whether or not the key exists. RETURNING passes ``is_written``, because it comes after the
        statement's write, but can show the earlier row."""
        own = self._writes.writes.get(storage)
        write = None if own is None or is_written else own.get(key)
        if write is not None and not (isinstance(write, Put) and (write.facts or is_head(write.value))):
            return  # the transaction has replaced the whole pair, so it reads only its own value
        places = self._places(storage, fields)
        if len(places.keys) + len(places.prefixes) < PLACES_MAX:
            places.keys.add(key)
        elif key not in places.keys:
            places.is_whole = True

    def add_keys(self, storage: str, fields: str, keys: Iterable[str], *, is_written: bool = False) -> None:
        places = self._places(storage, fields)
        for key in keys:
            if places.is_whole and len(places.keys) + len(places.prefixes) >= PLACES_MAX:
                break
            self.add_key(storage, fields, key, is_written=is_written)

    def add_range(self, storage: str, fields: str, start: str = "", end: str | None = None) -> None:
        """Record a range of keys. Its ends are data, so only their common prefix is kept, which can be hashed."""
        prefix = start
        if end != prefix_end(start):
            prefix = commonprefix([start, end or ""])  # noqa: RUF071 - keys must be compared by character, not as paths
        places = self._places(storage, fields)
        if prefix and len(places.keys) + len(places.prefixes) < PLACES_MAX:
            places.prefixes.add(prefix)
        elif prefix not in places.prefixes:
            places.is_whole = True

    def add_scan(self, returned: Returned, start: str, end: str | None, *, is_indexed: bool) -> bool:
        """Record that a query reads a range of keys, or searches an index. Return whether the caller must also add the
        keys that it finds; the range then only stands for the rows that it has missed."""
        if returned.is_filtered and not is_indexed:
            self.add_range(returned.storage, returned.fields, start, end)
            return False
        fields = f"{_OMITTED} {returned.indexed}" if is_indexed and returned.indexed else _OMITTED
        self.add_range(returned.storage, fields, start, end)
        return True

    def scanned(
        self, returned: Returned, path: Any, is_indexed: bool, rows_max: int | None, pairs: Iterable[tuple[str, Any]]
    ) -> Iterable[tuple[str, Any]]:
        """Record a scan of a prepared function, and return its pairs. ``path`` is an ``access_path.Path``. A
        search of a unique index that finds ``rows_max`` rows can't have missed any."""
        if rows_max is not None and len(pairs := list(pairs)) >= rows_max:
            return self._with_keys_added(returned, pairs)
        if path.keys is not None:
            self.add_keys(returned.storage, returned.fields, path.keys)
        elif self.add_scan(returned, path.start, path.end, is_indexed=is_indexed):
            return self._with_keys_added(returned, pairs)
        return pairs

    def _with_keys_added(self, returned: Returned, pairs: Iterable[tuple[str, Any]]) -> Iterator[tuple[str, Any]]:
        for pair in pairs:
            self.add_key(returned.storage, returned.fields, pair[0])
            yield pair
