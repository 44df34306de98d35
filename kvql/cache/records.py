"""Record what a name in the keys stands for: the identity of a function, or the shape of a class.

The first meaning of a name has the short keys, as do results from old releases. So its record must outlive its results:
records are in the namespace ``NAME_memoized``, which does not evict. A copy of the cache alone lacks them; if its keys
show that a function has had several meanings, none gets the short keys. The same applies if the user can neither
read nor write the record, for example because they only have a privilege on a prefix of the cache.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from typing import Final

from kvql import errors
from kvql.cache.naming import Capture
from kvql.cache.statements import fetch
from kvql.cache.texts import digest, printable
from kvql.dbapi import Connection
from kvql.language.names import in_quotes
from kvql.mapping.backend import Backend
from kvql.mapping.values import pattern_of

_KNOWN_MAX: Final = 10_000
_SAMPLED_KEYS: Final = 200
_SUFFIX: Final = re.compile(r"~[0-9a-f]{24}(/[0-9a-f]{24})?$")
_CAPTURES_KEPT: Final = 15
"""A program may alternate between a few settings, and then still finds its results."""
_LOST: Final = "lost"
_LAST_KEPT: Final = timedelta(days=90)
"""The records of captured data only serve a warning."""


class Records:
    """The records of one cache. After a failure of the store, a new object must read them again."""

    def __init__(self, backend: Backend, namespace: str) -> None:
        self._backend = backend
        self._cache_name = in_quotes(namespace)
        self.table: Final = in_quotes(f"{namespace}_memoized")
        self.known: Final[dict[str, str]] = {}
        self._is_refused = False
        """Whether the user lacks the rights, so that only this process knows some records."""

    def first(self, name: str, text: str, prefix: str = "") -> str:
        """Return the first meaning of a name. If it has none, it gets the meaning ``text``.

        For a function, ``prefix`` is the start of its keys."""
        found = self._run(partial(self._read, name))
        if found is None:
            if prefix and self._has_key(prefix, is_suffixed=True):
                text = _LOST
            found = self._run(partial(self._add, name, text))
            if found is None and self._is_refused:
                text = _LOST
        if (
            found is not None and self._backend.holds_connection
        ):  # the transaction may have written it, and may roll back
            return found
        if self._backend.holds_connection and not self._is_refused:  # it only reads, so it stores no result
            return _LOST if self._backend.is_remote else text  # a server may be hiding the record from this user
        self._make_room()
        return self.known.setdefault(name, found or text)

    def has_unshared_results(self, name: str, prefix: str) -> bool:
        """Return whether a function has results under the short keys, which this user can't use without the record."""
        return self._is_refused and self.known.get(name) == _LOST and self._has_key(prefix, is_suffixed=False)

    def is_new_capture(self, capture: Capture) -> bool:
        """Record the data that a function has captured. Return whether the same code has only run with other data."""
        if self._backend.holds_connection:  # a warning is not worth a conflict
            return False
        was_refused = self._is_refused
        code, *earlier = (self._run(partial(self._read, capture.record)) or "").split(" ")
        if code != capture.code:
            earlier = []
        is_known = capture.data in earlier
        if not is_known:
            text = " ".join([capture.code, capture.data, *earlier[:_CAPTURES_KEPT]])
            self._run(partial(self._set, capture.record, text))
        self._is_refused = was_refused  # no result depends on this record
        return bool(earlier) and not is_known

    def _has_key(self, prefix: str, *, is_suffixed: bool) -> bool:
        def find(connection: Connection) -> str | None:
            select = f"SELECT key FROM {self._cache_name} WHERE key LIKE ? LIMIT {_SAMPLED_KEYS}"
            rows = fetch(connection, (select, [pattern_of(prefix)]))
            return next((str(key) for (key,) in rows if bool(_SUFFIX.search(key)) == is_suffixed), None)

        try:
            return self._run(find) is not None
        except errors.DatabaseError as e:
            if e.sqlstate != errors.CORRUPTED:  # new results can be stored beside a damaged layer
                raise
            return False

    def _make_room(self) -> None:
        if len(self.known) >= _KNOWN_MAX:
            self.known.clear()

    def _run(self, work: Callable[[Connection], str | None]) -> str | None:
        """Return None if the namespace is absent, or cannot be used."""
        try:
            if not self._backend.holds_connection:
                return self._backend.run_outside(lambda connection, _: work(connection))
            # the savepoint keeps a refusal from aborting the transaction
            return self._backend.transaction().run(work)
        except errors.DatabaseError as e:
            if e.sqlstate in (errors.NO_SUCH_NAMESPACE, errors.UNKNOWN_TABLE, errors.READ_ONLY):
                return None
            if not isinstance(e, errors.ProgrammingError | errors.DataError | errors.NotSupportedError):
                raise
            self._is_refused = True
            return None

    def _read(self, name: str, connection: Connection) -> str | None:
        rows = fetch(connection, (f"SELECT value FROM {self.table} WHERE key = ?", [_key(name)]))
        return str(rows[0][0]) if rows else None

    def _add(self, name: str, text: str, connection: Connection) -> str | None:
        self._create(connection)
        insert = f"INSERT INTO {self.table} (key, value) VALUES (?, ?) ON CONFLICT DO NOTHING"
        fetch(connection, (insert, [_key(name), text]))
        return self._read(name, connection)

    def _set(self, name: str, text: str, connection: Connection) -> None:
        self._create(connection)
        insert = f"INSERT INTO {self.table} (key, value, key.ttl) VALUES (?1, ?2, ?3)"
        update = "ON CONFLICT DO UPDATE SET value = ?2, key.ttl = ?3"
        fetch(connection, (f"{insert} {update}", [_key(name), text, _LAST_KEPT]))

    def _create(self, connection: Connection) -> None:
        options = "keys = 'text', values = 'any', history = '0s'"
        fetch(connection, (f"CREATE TABLE IF NOT EXISTS {self.table} WITH ({options})", ()))


def _key(name: str) -> str:
    return f"{printable(name)[:200]}#{digest(name)[:24]}"
