"""Find out what an exported file loses: read it as IMPORT does, and compare the result with the pairs."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from itertools import chain, islice
from typing import Any, Final

import msgspec

from kvql import ast, errors
from kvql.errors import Error
from kvql.files.host import Host
from kvql.files.keys import Keys
from kvql.files.options import Options
from kvql.files.pages import Findings, Page
from kvql.files.reading import rows_of
from kvql.files.source import Source
from kvql.files.spool import Batch, text_of
from kvql.files.types.columns import TablePage
from kvql.files.types.tables import TableRows
from kvql.files.writers.fields import TableWriter, column_of
from kvql.language.names import VALUE, listed, short
from kvql.values import Type, display, type_of
from kvql.values.json_text import is_object
from kvql.values.texts import shorten

_CHANGED_OBJECTS_MAX: Final = 10_000
"""The comparison ends after so many objects that differ. Each takes ten times as long as one that does not."""
_decode_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def changes(
    host: Host, path: str, form: str, options: Options, pairs: Iterable[Batch], table: TableWriter | None
) -> list[str]:
    """Say in a few phrases how the pairs that IMPORT makes of a file differ from ``pairs``.

    ``table`` has written the file, if it is CSV or TSV. If IMPORT finds the types of its columns in the whole file, and
    the first rows are equal, the others need no comparison.
    """
    types = None if table is None else table.types
    found = _Changes()
    with Source(Host(host.session, check=host.check), ast.Literal(path)) as source:
        try:
            if table is not None and _start_proves_no_loss(source, form, options, pairs, table):
                return []
            findings = Findings()
            pages = iter(rows_of(source, form, options, findings, None, {}))
            first = list(islice(pages, 1))
            if types is not None and first and isinstance(page := first[0], TablePage) and page.keeps(types):
                found.compare(_first(pairs, len(page)), _imported(first, findings))
            else:
                found.compare(pairs, _imported(chain(first, pages), findings))
        except Error as e:
            if e.sqlstate == errors.CANCELLED:
                raise
            found.rows = f"the import would fail ({e.message.replace(path, 'the file')})"
    return found.phrases()


def _start_proves_no_loss(
    source: Source, form: str, options: Options, pairs: Iterable[Batch], table: TableWriter
) -> bool:
    """Return true if the first rows come back unchanged, and the rest of the file can't change how they are read.

    Then reading the whole file would find no difference either. If in doubt, return false.
    """
    types, plain = table.types, table.plain
    if types is None or not plain.are_all:
        return False
    findings, found = Findings(), _Changes()
    try:
        page, evidence = TableRows(source, form, options, findings, None, {}, as_pairs=True).start()
        if page is None or len(page) < 2 or not page.keeps(types):
            return False
        found.compare(_first(pairs, len(page)), _imported([page], findings))
    except Error as e:
        if e.sqlstate == errors.CANCELLED:
            raise
        return False
    is_same_dialect = findings.options["delimiter"] == plain.delimiter and "quote" not in findings.options
    # Booleans, JSON and whole numbers keep their type whatever else the file contains. The others need evidence.
    stay_text = evidence.texts >= {name for name, own in types.items() if Type.TEXT in own}
    stay_numbers = evidence.points >= plain.with_fractions
    return is_same_dialect and stay_text and stay_numbers and not found.phrases()


def _first(pairs: Iterable[Batch], count: int) -> Iterator[Batch]:
    for batch in pairs:
        if count <= 0:
            return
        yield batch._replace(keys=batch.keys[:count], cells=batch.cells[:count])
        count -= len(batch.keys)


def _imported(pages: Iterable[Page], findings: Findings) -> Iterator[tuple[list[Any], Sequence[Any]]]:
    """Yield the keys and the values of the rows that IMPORT accepts."""
    keys = Keys(None, findings, (), Options())
    for page in pages:
        if len(page):
            pairs, _ = keys.pairs(page)
            yield pairs.keys or [None] * len(pairs.values), pairs.values


class _Changes:
    """The differences between pairs and their copies. Each dictionary is a set with an order."""

    def __init__(self) -> None:
        self.rows = ""
        """The reason why the comparison has ended early."""
        self._general: dict[str, None] = {}
        self._types: dict[str, None] = {}
        self._contents: dict[str, None] = {}
        self._names: dict[str, None] = {}
        self._plain: dict[str, None] = {}
        self._changed_objects = 0

    def phrases(self) -> list[str]:
        lists = {
            "types would change in": self._types,
            "values would change in": self._contents,
            "field names would change:": self._names,
        }
        out = [*self._general, *[f"{words} {listed([*map(short, names)])}" for words, names in lists.items() if names]]
        if self._plain:
            out.append(f"value types would change: {', '.join(self._plain)}")
        return [*out, self.rows] if self.rows else out

    def compare(self, pairs: Iterable[Batch], copies: Iterator[tuple[list[Any], Sequence[Any]]]) -> None:
        keys: list[Any] = []
        values: list[Any] = []
        done = 0
        for batch in pairs:
            if self._changed_objects > _CHANGED_OBJECTS_MAX:
                self.rows = f"only the first {done:,} pairs were compared"
                return
            count = len(batch.keys)
            while len(keys) < count and (more := next(copies, None)) is not None:
                keys += more[0]
                values += more[1]
            same = count
            if keys[:count] != list(batch.keys):
                same = next((at for at, key in enumerate(keys[:count]) if key != batch.keys[at]), len(keys))
            self._compare_values(batch, values[:same])
            if same < count:
                self.rows = f"the key {shorten(batch.keys[same])} would be changed or lost"
                return
            del keys[:count], values[:count]
            done += count
        if keys or any(more for more, _ in copies):
            self.rows = "extra pairs would be created"

    def _compare_values(self, batch: Batch, copies: Sequence[Any]) -> None:
        with suppress(AttributeError):  # a copy is not JSON
            if batch.is_json and list(map(text_of, copies)) == batch.cells:
                return
        for value, copy in zip(batch.values, copies, strict=False):
            if type(value) is not type(copy):
                if is_object(copy) and VALUE in _decode_members(copy.text):
                    self._general["all values would become objects"] = None
                else:
                    self._plain[f"{type_of(value).name} becomes {type_of(copy).name}"] = None
            elif display(value) == display(copy):
                continue
            elif is_object(value) and is_object(copy):
                self._compare_objects(_decode_members(value.text), _decode_members(copy.text))
            elif is_object(copy):
                self._general["all values would become objects"] = None
            else:
                self._contents[VALUE] = None

    def _compare_objects(self, members: dict[str, Any], copy: dict[str, Any]) -> None:
        if members == copy:  # only the order differs
            return
        is_changed = False
        for name, member in members.items():
            column = column_of(name) if column_of(name) in copy and column_of(name) not in members else name
            own = copy.pop(column, None)
            if own is None or column != name:
                self._names[column], is_changed = None, True
            if own is not None and own != member:
                before, after = (
                    json.loads(bytes(raw), parse_float=Decimal, parse_int=Decimal) for raw in (member, own)
                )
                if type(before) is not type(after) or before != after:
                    (self._contents if type(before) is type(after) else self._types)[name], is_changed = None, True
        # the column ``value`` has the values that are not objects, which are reported themselves
        if any(name != VALUE and bytes(member) == b"null" for name, member in copy.items()):
            self._general["missing fields would become null"] = None
        self._changed_objects += is_changed or bool(copy.keys() - {VALUE})
