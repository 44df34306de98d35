# Made by tools/make_sync.py from kvql/_async/upserts.py. Never edit: run `make sync`.
"""Store the pairs of ``Store.update`` outside a transaction: many in one commit, and none stopped by another."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Any, Final

from kvql import ast, errors
from kvql._sync.connection import Connection
from kvql.client.result_matching import Tally
from kvql.client.sync import Client
from kvql.compiler.bulk import compiled_pairs
from kvql.errors import Error
from kvql.files.failed_batch_splitting import Parts
from kvql.protocol.origin import new_call_id
from kvql.values import from_python
from kvql.values.json_text import length_of

_PAIRS_MAX: Final = 1000
"""One statement may change so many pairs in every engine."""
_CHARACTERS_MAX: Final = 1 << 18
_OF_PAIRS: Final = ("21", "22", "23", "42", "53", "54")
"""The classes of errors that some of the pairs may not have."""
_FINAL: Final = ("08", "57", errors.OUTCOME_UNKNOWN)
"""After these errors, nothing more is sent: the connection is lost, or the statement was cancelled."""


def upsert_all(connection: Connection, rows: Sequence[tuple[str, Any]], ttl: timedelta | None = None) -> None:
    rows = _converted(rows)
    if not connection.autocommit or connection.transaction_state != "none":
        connection.executemany(*_singly(rows, ttl))
        return
    connection._check_open()
    if rows and connection._absent:
        connection._create_absent()
    with connection._for_script() as own:
        _Upserts(own._client, rows, ttl).write()


def _converted(rows: Sequence[tuple[str, Any]]) -> list[tuple[str, Any]]:
    """Convert all the values first, so that one of an unsupported type is refused before anything is written."""
    converted: list[tuple[str, Any]] = []
    try:
        for key, value in rows:
            converted.append((key, from_python(value)))
    except Error as e:
        e.statement = len(converted)
        raise
    return converted


def _singly(rows: Sequence[tuple[str, Any]], ttl: timedelta | None) -> tuple[str, Sequence[tuple[Any, ...]]]:
    """Return the statement that stores one pair, and its parameters for each of the rows."""
    if ttl is None:
        return "UPSERT ? ?", rows
    return "UPSERT ? ? TTL ?", [(key, value, ttl) for key, value in rows]


class _Upserts:
    def __init__(self, client: Client, rows: Sequence[tuple[str, Any]], ttl: timedelta | None) -> None:
        self._client = client
        self._rows = rows
        self._ttl = ttl
        self._failures = Tally()
        self._call_id = 0

    def write(self) -> None:
        """Store all pairs that can be stored. Then raise the first error; its ``statement`` is the pair's position."""
        for batch in self._batches():
            if len(batch) == 1:
                self._each(batch)
            elif batch and (error := self._together(batch)) is not None:
                self._in_parts(Parts(batch, error))
        self._client.finish_load()
        if self._failures.error is not None:
            raise self._failures.first_error()

    def _batches(self) -> Iterator[range]:
        start = 0
        size = 0
        for at, (key, value) in enumerate(self._rows):
            own = len(key) + length_of(value)
            if size + own > _CHARACTERS_MAX or at - start == _PAIRS_MAX:
                yield range(start, at)
                start = at
                size = 0
            size += own
        yield range(start, len(self._rows))

    def _in_parts(self, parts: Parts) -> None:
        for part in parts:
            if parts.goes_singly(part):
                parts.written += self._each(part)
            else:
                parts.note(part, self._together(part))

    def _call_id_for(self, part: range) -> int:
        """Return the ID that links the commits of this call, or 0 if one commit with ``part`` has all the pairs."""
        if len(part) < len(self._rows):
            self._call_id = self._call_id or new_call_id()
        return self._call_id

    def _together(self, part: range) -> Error | None:
        keys = [key for key, _ in self._rows[part.start : part.stop]]
        values = [value for _, value in self._rows[part.start : part.stop]]
        model = ast.Upsert((), ttl=None if self._ttl is None else ast.Literal(self._ttl))
        try:
            with self._client._in_call(self._call_id_for(part)):
                self._client.run(compiled_pairs(model, keys, values))
        except Error as e:
            if e.sqlstate.startswith(_OF_PAIRS):
                return e
            if e.sqlstate.startswith(_FINAL):
                raise
            self._each(part)  # splitting would wait for the same lock again and again
        return None

    def _each(self, part: range) -> int:
        text, rows = _singly(self._rows[part.start : part.stop], self._ttl)
        statement = self._client.parse_one(text)
        with self._client._in_call(self._call_id_for(part)):
            tally = self._client.run_rows(statement, rows, carry_on=True, timeout=None, source=text)
        if tally.error is not None:
            self._failures.blame(tally.error, part.start + (tally.error.statement or 0))
            self._failures.failed += tally.failed - 1
        return tally.row_count
