"""Find the rows of a table by the values of indexed columns, as a transaction sees them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, MutableMapping, Sequence
from functools import lru_cache
from typing import Any, TypeAlias

import msgspec

from kvql.values import Json, Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import NAMESPACE, Constraint, Index, Namespace, decode
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.index_entries import is_null
from kvql_server.sql.expressions.index_terms import definition
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.ordering import json_python, narrow_decoder
from kvql_server.sql.scans.row_keys import keys_of
from kvql_server.transaction import Transaction, scratch
from kvql_server.transaction.read_set import Parent

Turn: TypeAlias = Callable[[], Awaitable[None]]
Row: TypeAlias = dict[str, Any]
"""The indexed columns of a row, as decoded JSON."""
Values: TypeAlias = tuple[Any, ...]


class Table:
    """The record of a table, prepared for checks. All transactions that see this record share it."""

    def __init__(self, name: str, record: Namespace) -> None:
        self.name, self.record, self.storage = name, record, record.storage_of(name)
        self.foreign_keys = record.foreign_keys
        self.constraints = {one.name: one for one in record.constraints}
        self.key = record.primary_key if record.keyed else None
        """The primary key, if the keys of the pairs are computed from it."""
        self.definitions = {index.name: definition(index, record.fields, record.conversion) for index in record.indexes}
        self._exact_key = exact = record.enforced_by_keys
        self.uniques = [one for one in record.indexes if one.unique and not (exact and exact.name == one.name)]
        """The unique indexes that the keys of the pairs do not enforce."""
        self._normal = {one.name for one in record.fields if types.of(named(one.type)).normal}
        """The columns whose indexes take several texts for one value."""
        indexed = {path[0] for index in record.indexes for path in index.paths if path}
        self._decode = narrow_decoder(indexed)
        decimals = {one.name for one in record.fields if named(one.type).stored is Type.DECIMAL and not one.arguments}
        self.passes_on_scales = bool(record.children and decimals & indexed)
        """Whether a cascade can be due although the values stay equal, as from 1.0 to 1.00."""

    def rows(self, values: Sequence[Any]) -> list[Any]:
        """Decode the indexed columns of some values. A None stays as it is."""
        decode = self._decode
        try:
            return [None if value is None else decode(value.text) for value in values]
        except (msgspec.ValidationError, RecursionError):  # integers with thousands of digits
            return [None if value is None else json_python(value) for value in values]

    def keys(self, rows: Sequence[Row]) -> list[str]:
        assert self.key is not None
        return keys_of([[row.get(column) for row in rows] for column in self.key.columns])

    async def holders(self, transaction: Transaction, index: Index, key: str, value: Any, turn: Turn) -> list[str]:
        """Return the keys of the pairs that are equal to this one in the columns of an index. NULL equals nothing."""
        known = self.definitions[index.name]
        term = known.term(key, value)
        return (
            [] if term is None or is_null(term) else await transaction.indexes.holders(self.storage, known, term, turn)
        )

    async def referring(self, transaction: Transaction, key: Constraint, values: Values, turn: Turn) -> list[str]:
        """Return the keys of the rows that have these values in a foreign key of this table."""
        known = self.definitions[self.record.index_of(key).name]
        term = known.term("", row_of(key.columns, values)) or ""
        keys = await transaction.indexes.holders(self.storage, known, term, turn)
        if (
            not keys
            or self._normal.isdisjoint(key.columns)
            or (parent := await table_of(transaction, key.parent)) is None
        ):
            return keys
        exact = self._exact(key.columns, parent, key.parent_columns)
        return await self._spelt_as(transaction, keys, row_of(key.columns, values), exact)

    def _exact(self, columns: Sequence[str], other: Table, others: Sequence[str]) -> list[str]:
        """Return the columns of a foreign key whose texts must be compared, because only this side ignores spellings.
        Otherwise a child could find a parent that does not find it."""
        pairs = zip(columns, others, strict=True)
        return [own for own, partner in pairs if own in self._normal and partner not in other._normal]

    def is_respelt(self, child: Table, key: Constraint, before: Values, after: Values) -> bool:
        """Return whether two states of a row in this table are the same parent for a foreign key, in other texts."""
        if self._normal.isdisjoint(key.parent_columns) or self._exact(key.parent_columns, child, key.columns):
            return False
        term_of = child.definitions[child.record.index_of(key).name].term
        return term_of("", row_of(key.columns, before)) == term_of("", row_of(key.columns, after))

    async def _spelt_as(self, transaction: Transaction, keys: list[str], row: Json, exact: Sequence[str]) -> list[str]:
        """Return those keys whose rows have the same texts as ``row`` in the columns ``exact``."""
        if not exact:
            return keys
        with transaction.names.unrestricted():
            entries = await transaction.get_many(self.name, keys)
        rows = self.rows([row, *[entry and entry.value for entry in entries]])
        wanted, *found = values_of([one or {} for one in rows], exact)
        return [key for key, values in zip(keys, found, strict=True) if values == wanted]

    async def not_spelt_as(
        self, transaction: Transaction, keys: list[str], columns: Sequence[str], values: Values
    ) -> list[str]:
        same = set(await self._spelt_as(transaction, keys, row_of(columns, values), columns))
        return [key for key in keys if key not in same]

    async def former_spellings(
        self,
        transaction: Transaction,
        columns: Sequence[str],
        changes: Mapping[str, tuple[Row | None, Any]],
        turn: Turn,
    ) -> Mapping[str, list[Values]]:
        """Return the values that changed rows had in some unique columns, by their terms. ``twins`` needs them."""
        if len(changes) < 2 or self._normal.isdisjoint(columns) or (index := self.record.unique_index(columns)) is None:
            return {}
        found: MutableMapping[str, list[Values]] = {}
        for old, _ in changes.values():
            await turn()
            [values] = values_of([old or {}], columns)
            if None not in values:
                term = self._term(index, columns, values)
                found[term] = [*found.get(term, ()), values]
                found = scratch.lightened(transaction.writes, found)
        return found

    def _term(self, index: Index, columns: Sequence[str], values: Values) -> str:
        return self.definitions[index.name].term("", row_of(columns, values)) or ""

    async def twins(
        self,
        transaction: Transaction,
        columns: Sequence[str],
        values: Values,
        changed: Container[str],
        former: Mapping[str, list[Values]],
        turn: Turn,
    ) -> list[Values]:
        """Return the other spellings of these unique values before a change. An earlier release took such rows for
        different parents, so each keeps its own children."""
        if self._normal.isdisjoint(columns) or (index := self.record.unique_index(columns)) is None:
            return []
        keys = await self.holders(transaction, index, "", row_of(columns, values), turn)
        with transaction.names.unrestricted():
            entries = await transaction.get_many(self.name, [key for key in keys if key not in changed])
        rows = self.rows([entry and entry.value for entry in entries])
        unchanged = values_of([row for row in rows if row], columns)
        return [one for one in (*unchanged, *former.get(self._term(index, columns, values), ())) if one != values]

    async def lacking_for(
        self, transaction: Transaction, child: Table, key: Constraint, wanted: Sequence[Values], turn: Turn
    ) -> list[Values]:
        """Return those values of a child's foreign key that have no parent in this table."""
        exact = self._exact(key.parent_columns, child, key.columns)
        return await self.lacking(transaction, key.parent_columns, wanted, turn, exact)

    async def lacking(
        self,
        transaction: Transaction,
        columns: Sequence[str],
        wanted: Sequence[Values],
        turn: Turn,
        exact: Sequence[str] = (),
    ) -> list[Values]:
        """Return those of some values that no row has in these unique columns."""
        if wanted and self.key is not None and set(columns) == set(self.key.columns):
            places = map(columns.index, self.key.columns)
            keys = keys_of([_decoded([one[at] for one in wanted]) for at in places])
            exist = await transaction.reading.exist(self.storage, keys)
            wanted = [values for values, exists in zip(wanted, exist, strict=True) if not exists]
            if self._exact_key is not None:  # otherwise the index may find them in another spelling
                return wanted
        if (index := self.record.unique_index(columns)) is None:
            return list(wanted)
        return [one for one in wanted if not await self._has(transaction, index, row_of(columns, one), turn, exact)]

    async def _has(
        self, transaction: Transaction, index: Index, values: Json, turn: Turn, exact: Sequence[str]
    ) -> bool:
        """Return whether a row has these unique values. Its other columns may change before the commit."""
        with transaction.looking():
            keys = await self.holders(transaction, index, "", values, turn)
        keys = await self._spelt_as(transaction, keys, values, exact)
        if not keys and not transaction.reads_committed:
            await self.holders(transaction, index, "", values, turn)  # this guards the absence
        elif keys and transaction.writes.write(self.storage, keys[0]) is None:
            term_of = self.definitions[index.name].term
            entry: Any = await transaction.snapshot.get(self.storage, keys[0])
            transaction.guards.need_parent(
                Parent(self.storage, keys[0], term_of("", values) or "", term_of), entry.revision
            )
        return bool(keys)


def row_of(columns: Sequence[str], values: Values) -> Json:
    return Json.dump(dict(zip(columns, _decoded(values), strict=True)))


def _decoded(values: Sequence[Any]) -> Sequence[Any]:
    """Return the results of ``values_of`` as a row has them."""
    if Json not in map(type, values):
        return values
    return [json_python(one) if type(one) is Json else one for one in values]


def values_of(rows: Sequence[Row], columns: Iterable[str]) -> list[Values]:
    """Return some columns of each row, in a form that can be hashed."""
    found = [[row.get(column) for row in rows] for column in columns]
    for column in found:
        if not {dict, list}.isdisjoint(map(type, column)):
            column[:] = [Json.dump(one) if type(one) in (dict, list) else one for one in column]
    return list(zip(*found, strict=True))


@lru_cache(maxsize=1024)
def _table(name: str, record: str, revision: int) -> Table:
    return Table(name, decode(Json(record), Namespace, revision))


async def table_of(transaction: Transaction, name: str) -> Table | None:
    """Return a table, whatever rights the user has."""
    entry: Any = await transaction.get(SYSTEM_NAMESPACE, NAMESPACE + name)
    return None if entry is None else _table(name, entry.value.text, entry.revision)
