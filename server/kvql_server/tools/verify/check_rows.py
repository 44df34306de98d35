"""Find the stored rows that violate a constraint or a unique index.

A store can contain such rows if a release corrected the meaning of an expression after they were written. They don't
count as damage.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from kvql.language.dialects import dialect_of
from kvql.language.names import short
from kvql_server.catalog.records import CHECK, NAMESPACE, Constraint, Index, Namespace, decode_entry, formula_in
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry
from kvql_server.engines.index_entries import is_null
from kvql_server.sql.expressions.index_terms import definition
from kvql_server.sql.expressions.partial_indexes import compile_error
from kvql_server.statements.constraints.row_lookup import Table, row_of, values_of
from kvql_server.statements.constraints.single_row_checks import is_broken

TERMS_MAX = 1_000_000
"""The number of terms in memory. A larger table is read several times, each time for a share of its terms."""
_UTC: Final = ""

Pairs = Callable[[str], Iterable[tuple[str, Entry]]]
"""Returns all pairs of a storage."""


class BrokenRow(NamedTuple):
    table: str
    key: str
    """It is empty if the reason holds for all rows."""
    reason: str

    def __str__(self) -> str:
        if not self.key:
            return f"{self.table}: {self.reason}"
        return f"{self.table}, key {short(self.key)}: {self.reason}"


class RowsCheck:
    """Checks the pairs that have not expired at the time ``now``. ``sizes`` has the number of pairs of each storage."""

    def __init__(self, pairs: Pairs, sizes: Mapping[str, int], now: int) -> None:
        self._pairs = pairs
        self._sizes = sizes
        self._now = now
        self._records = {
            key.removeprefix(NAMESPACE): decode_entry(entry, Namespace)
            for key, entry in pairs(SYSTEM_NAMESPACE)
            if key.startswith(NAMESPACE)
        }

    def broken(self, *, only_expressions: bool, all_foreign_keys: bool = False) -> Iterator[BrokenRow]:
        """Yield the rows. With ``only_expressions``, leave out the keys that only compare columns. With
        ``all_foreign_keys``, also check the foreign keys that are marked NOT VALID."""
        for name, record in self._records.items():
            for constraint in record.constraints:
                if constraint.not_valid and not (all_foreign_keys and constraint.parent):
                    continue
                if constraint.kind == CHECK:
                    yield from self._failing(name, constraint)
                elif constraint.parent and not only_expressions:
                    yield from self._orphans(name, constraint)
            for index in record.indexes:
                has_expression = index.condition or any(map(formula_in, index.paths))
                is_key = record.enforced_by_keys is not None and record.enforced_by_keys.name == index.name
                if index.unique and not is_key and (has_expression or not only_expressions):
                    yield from self._duplicates(name, index)

    def _rows(self, name: str) -> Iterator[tuple[str, Any]]:
        record = self._records[name]
        conversion = record.conversion
        for key, entry in self._pairs(record.storage_of(name)):
            if entry.expires_at is None or entry.expires_at > self._now:
                yield key, entry.value if conversion is None else conversion.value(entry.value, entry.revision)

    def _shares(self, name: str) -> range:
        return range(1 + self._sizes.get(self._records[name].storage_of(name), 0) // TERMS_MAX)

    def _terms(self, name: str, index: Index, share: int) -> Iterator[tuple[str, str]]:
        """Yield the keys and terms of one share of a table."""
        record = self._records[name]
        term_of = definition(index, record.fields, record.conversion).term
        count = len(self._shares(name))
        for key, value in self._rows(name):
            term = term_of(key, value)
            if term is not None and not is_null(term) and hash(term) % count == share:
                yield key, term

    def _failing(self, name: str, check: Constraint) -> Iterator[BrokenRow]:
        fields = self._records[name].fields
        for key, value in self._rows(name):
            if is_broken(name, fields, check, value, _UTC):
                yield BrokenRow(name, key, f'row violates check constraint "{check.name}"')

    def _duplicates(self, name: str, index: Index) -> Iterator[BrokenRow]:
        formulas = [formula for formula in map(formula_in, index.paths) if formula]
        error = compile_error(index.condition, formulas, self._records[name].fields, dialect_of(index))
        if error is not None:
            reason = f'unique index "{index.name}" is not being enforced ({error.message}); drop and recreate it'
            yield BrokenRow(name, "", reason)
            return
        for share in self._shares(name):
            firsts: dict[str, str] = {}
            for key, term in self._terms(name, index, share):
                if (first := firsts.setdefault(term, key)) != key:
                    yield BrokenRow(name, key, f'row duplicates key {short(first)} in unique index "{index.name}"')

    def _orphans(self, name: str, key: Constraint) -> Iterator[BrokenRow]:
        parent = self._records.get(key.parent)
        index = None if parent is None else parent.unique_index(key.parent_columns)
        if parent is None or index is None:
            return
        child = Table(name, self._records[name])
        term_of = definition(index, parent.fields, parent.conversion).term
        shares = self._shares(key.parent)
        for share in shares:
            present = {term for _, term in self._terms(key.parent, index, share)}
            for row, value in self._rows(name):
                [values] = values_of(child.rows([value]), key.columns)
                term = None if None in values else term_of("", row_of(key.parent_columns, values))
                if term is not None and hash(term) % len(shares) == share and term not in present:
                    yield BrokenRow(name, row, f'row violates foreign key constraint "{key.name}"')
