"""Read the options of ``IMPORT … WITH (…)`` and ``EXPORT … WITH (…)``."""

from __future__ import annotations

import codecs
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple, TypeVar

from kvql import ast, errors
from kvql.errors import Error
from kvql.files.option_aliases import HINTS, canonical
from kvql.files.pages import ROW_LENGTH_MAX
from kvql.language.names import exact, listed, nearest
from kvql.values import Json, literal
from kvql.values.date_texts import converter
from kvql.values.sql_types import TYPE_NAMES
from kvql.values.types import Type

_T = TypeVar("_T")

ALL_COLUMNS: Final = "*"
_PER_COLUMN: Final = ("null", "decimal", "date_format")
"""Like ``types``, these options accept an object with a value for each column."""
ALIGNED: Final = "spaces"
"""The delimiter of a file whose columns are aligned by spaces."""
AUTOMATIC: Final = "auto"
"""The value of ``date_format`` that converts the dates and times which are not ambiguous. ``''`` converts none."""
CSV_CELLS: Final = "csv"
TEXT_CELLS: Final = "text"
"""The formats of COPY whose cells follow PostgreSQL's rules."""
LAYOUTS: Final = ("members", "record", "columns", "arrays")
_NOT_OF_FILES: Final = ("idna", "punycode", "unicode-escape", "raw-unicode-escape", "utf-7")
"""Codecs that cannot read a part of a file, or that can give invalid Unicode."""


class Placement(NamedTuple):
    """The columns of a table into which COPY puts the cells of a row, in their order."""

    names: tuple[str, ...]
    is_listed: bool
    """Whether the statement lists them. Otherwise they are all columns, and a header can choose among them."""


@dataclass(frozen=True, slots=True)
class Options:
    """The options of one statement. None means that the file decides."""

    delimiter: str | None = None
    header: int | None = None
    """The number of rows of the header."""
    names: tuple[str, ...] = ()
    """New names for the first columns."""
    skip: int | None = None
    last_line: int | None = None
    encoding: str | None = None
    null: frozenset[str] | None = None
    decimal: str | None = None
    date_format: str | None = None
    types: Mapping[str, Type] = field(default_factory=dict)
    path: tuple[str, ...] | None = None
    sheet: str | int | None = None
    strict: bool = False
    ignore_errors: bool = False
    start_line: int = 0
    start_row: int = 0
    escape_formulas: bool = True
    bare: bool = False
    quote: str | None = None
    escape: str | None = None
    comment: str | None = None
    fill: bool | None = None
    row_names: bool | None = None
    totals: bool | None = None
    merged: bool | None = None
    layout: str | None = None
    generate_keys: bool | None = None
    hive_partitioning: bool | None = None
    filename: bool = False
    typed: bool | None = None
    of_columns: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """For each column that has its own values for the options in ``_PER_COLUMN``: these options."""
    as_strings: frozenset[str] = frozenset()
    """The lower-case names of the columns that a query needs as strings, even if they contain numbers."""
    used_names: frozenset[str] = frozenset()
    """The lower-case names that a query uses for columns."""
    is_for_query: bool = False
    """Whether the request names the columns that are times, so that their cells need not be converted."""
    is_secret: bool = False
    """Whether IMPORT writes to a secret namespace. It is not an option of the language."""
    date_columns: frozenset[str] = frozenset()
    """The lower-case names of the columns whose type is ``date``. They keep the day of a time with an offset."""
    placement: Placement | None = None
    """Set by COPY. It is not an option of the language."""
    cells: str = ""
    """Set by COPY: ``CSV_CELLS`` or ``TEXT_CELLS``. If it is empty, the cells are read as IMPORT reads them."""
    line_end: str = "\r\n"
    """COPY TO writes LF, as PostgreSQL does. That also tells its exact cells from the escaped ones of EXPORT."""
    row_length_max: int = ROW_LENGTH_MAX
    """IMPORT raises it for a namespace with large values. It is not an option of the language."""

    def for_column(self, name: str, names: Collection[str] = ()) -> Options:
        """Return the options that apply to one of the columns ``names``."""
        own = _entry(self.of_columns, name, names)
        if own is None:
            return self
        if "null" in own:  # a column's markers add to those of the file
            own = {**own, "null": own["null"] | (self.null or frozenset())}
        return replace(self, **own)

    def type_of(self, name: str) -> Type | None:
        """Return the type that the option ``types`` gives a column."""
        return _entry(self.types, name, ()) or self.types.get(ALL_COLUMNS)

    @property
    def resumes(self) -> bool:
        return bool(self.start_line or self.start_row)

    @property
    def has_date_format(self) -> bool:
        return bool(self.date_format) or any(own.get("date_format") for own in self.of_columns.values())


def _entry(by_name: Mapping[str, _T], name: str, names: Collection[str]) -> _T | None:
    """Look up a column. A key may differ in case, unless it is exactly the name of another column."""
    if name in by_name:
        return by_name[name]
    return next((value for key, value in by_name.items() if key.lower() == name.lower() and key not in names), None)


class _Wrong(Exception):
    """The value of an option is invalid."""


def _need(condition: object) -> None:
    if not condition:
        raise _Wrong


def _switch(value: Any) -> bool:
    words = {"true": True, "on": True, "1": True, "false": False, "off": False, "0": False}
    _need(str(value).lower() in words)
    return words[str(value).lower()]


def _delimiter(value: Any) -> str:
    names = {"\\t": "\t", "tab": "\t", "comma": ",", "semicolon": ";", "pipe": "|", "space": " "}
    _need(type(value) is str)
    mark: str = names.get(value.lower(), value)
    _need(mark == ALIGNED or (len(mark) == 1 and mark not in '"\r\n\0'))
    return mark


def _header(value: Any) -> int:
    return value if type(value) is int and 1 < value < 100 else _switch(value)


def _one_of(*allowed: str) -> Callable[[Any], str]:
    def reader(value: Any) -> str:
        _need(type(value) is str and value.lower() in allowed)
        return str(value.lower())

    return reader


def _comment(value: Any) -> str:
    _need(type(value) is str and len(value) < 20 and value.isprintable())
    return str(value)


def _skip(value: Any) -> int:
    _need(type(value) is int and value >= 0)
    return int(value)


def _encoding(value: Any) -> str:
    _need(type(value) is str)
    try:
        "a".encode(value)  # codecs such as zlib and rot13 are refused here
        codecs.getincrementaldecoder(value)
        _need(codecs.lookup(value).name not in _NOT_OF_FILES)
    except (LookupError, ValueError):
        raise _Wrong from None
    return str(value)


def _null(value: Any) -> frozenset[str]:
    texts = value.load() if type(value) is Json else [str(value) if type(value) is int else value]
    _need(type(texts) is list and all(type(text) is str for text in texts))
    return frozenset(texts)


def _names(value: Any) -> tuple[str, ...]:
    names = value.load() if type(value) is Json else None
    _need(type(names) is list and all(type(name) is str and name for name in names) and len(set(names)) == len(names))
    return tuple(names or ())


def _decimal(value: Any) -> str:
    marks = {",": ",", ".": ".", "comma": ",", "point": ".", "dot": "."}
    _need(type(value) is str and value.lower() in marks)
    return marks[value.lower()]


def _date_format(value: Any) -> str:
    _need(type(value) is str and (value in ("", AUTOMATIC) or converter(value) is not None))
    return str(value)


def _type_names(value: Any) -> dict[str, str]:
    if type(value) is str and value.lstrip()[:1] == "{":
        value = Json.parse(value)
    named = value.load() if type(value) is Json else None
    if type(value) is str:
        parts = [part.replace(":", " ").replace("=", " ").strip().rpartition(" ") for part in value.split(",")]
        named = {exact(name.strip()) or ALL_COLUMNS: kind for name, _, kind in parts}
    _need(type(named) is dict and all(type(kind) is str for kind in named.values()))
    assert named is not None
    return {name: kind.lower() for name, kind in named.items()}


def _date_columns(value: Any) -> frozenset[str]:
    return frozenset(name.lower() for name, kind in _type_names(value).items() if kind == "date")


def _types(value: Any) -> dict[str, Type]:
    types = {name: TYPE_NAMES.get(kind, Type.INTERVAL) for name, kind in _type_names(value).items()}
    _need(Type.INTERVAL not in types.values())
    return types


def _path(value: Any) -> tuple[str, ...]:
    if type(value) is str:
        text = value.removeprefix("$").removeprefix(".").removesuffix("[*]").removesuffix("[]")
        return tuple(text.split(".")) if text else ()
    names = value.load() if type(value) is Json else None
    _need(type(names) is list and all(type(name) is str for name in names))
    return tuple(names or ())


def _sheet(value: Any) -> Any:
    _need(type(value) is str or (type(value) is int and value > 0))
    return value


_READERS: Final[dict[str, tuple[Callable[[Any], Any], str]]] = {
    "delimiter": (_delimiter, "one character, such as ';' or '\\t', or 'spaces'"),
    "header": (_header, "true, false, or the number of header rows"),
    "skip": (_skip, "the number of lines above the header"),
    "last_line": (_skip, "the number of the table's last line"),
    "encoding": (_encoding, "the name of an encoding, such as 'windows-1252'"),
    "null": (_null, """a string such as 'NA', a list such as ["NA", "-"], or for one column, {"price": "NA"}"""),
    "decimal": (_decimal, "',' or '.'"),
    "date_format": (_date_format, "a pattern such as 'DD/MM/YYYY', 'MM/DD/YYYY' or '%d %b %Y'; 'auto'; or ''"),
    "types": (_types, """column types such as {"zip": "text"}, or 'text' for all columns"""),
    "path": (_path, "the member that contains the rows, such as 'data' or 'result.items'"),
    "sheet": (_sheet, "a sheet name, or a sheet number starting at 1"),
    "strict": (_switch, "true or false"),
    "ignore_errors": (_switch, "true or false"),
    "start_line": (_skip, "the number of the first line to import"),
    "start_row": (_skip, "the number of the first row to import"),
    "escape_formulas": (_switch, "true or false"),
    "quote": (_one_of('"', "'", ""), "'\"', '''' for a single quote, or '' for none"),
    "escape": (_one_of("\\", ""), "'\\', or '' for none"),
    "comment": (_comment, "a comment prefix such as '#', or '' for none"),
    "names": (_names, 'a list of unique names, such as ["id", "city"]'),
    "layout": (_one_of(*LAYOUTS), "'members', 'record', 'columns' or 'arrays'"),
    **dict.fromkeys(("fill", "row_names", "totals", "merged", "generate_keys"), (_switch, "true or false")),
    **dict.fromkeys(("hive_partitioning", "filename", "typed", "bare"), (_switch, "true or false")),
}
"""For each option, the function that reads its value, and what the value must be."""
OF_QUERIES: Final = tuple([name for name in _READERS if name not in ("bare", "start_line", "start_row")])
OF_IMPORT: Final = tuple([name for name in _READERS if name not in ("bare", "hive_partitioning", "filename", "typed")])


def read(nodes: Sequence[ast.Option], allowed: Collection[str] = OF_IMPORT) -> Options:
    """Return the options of a statement whose parameters are bound. Raise 22023 for a wrong name or value."""
    values: dict[str, Any] = {}
    for node in canonical(nodes):
        name = node.name.text
        if name not in allowed:
            near = nearest(name, list(allowed))
            hint = f"did you mean {near}?" if near else f"the valid options are {listed(list(allowed))}"
            raise errors.error(
                errors.INVALID, f"unknown option {name}", hint=HINTS.get(name, hint), span=node.name.span
            )
        if name in values:
            raise errors.error(errors.INVALID, f"option {name} specified more than once", span=node.span)
        reader, wanted = _READERS[name]
        value = node.value.value if isinstance(node.value, ast.Literal) else None
        if isinstance(node.value, ast.Column):  # a word without quotes
            value = ".".join(map(exact, node.value.parts))
        try:
            if name in _PER_COLUMN and type(value) is Json and type(members := value.load()) is dict:
                each = {column: reader(Json.dump(own) if type(own) is list else own) for column, own in members.items()}
                values[name] = each.pop(ALL_COLUMNS, None)
                for column, own in each.items():
                    values.setdefault("of_columns", {}).setdefault(column, {})[name] = own
            else:
                values[name] = reader(value)
            if name == "types":
                values["date_columns"] = _date_columns(value)
        except (_Wrong, Error):
            shown = "" if value is None else f": {literal(value)[:60]}"
            message = f"invalid value for option {name}{shown}"
            raise errors.error(errors.INVALID, message, hint=f"use {wanted}", span=node.value.span) from None
    if values.get("delimiter", ",") in (values.get("quote"), values.get("escape")):
        raise errors.error(errors.INVALID, "the delimiter must be different from the quote and escape characters")
    if values.get("strict") and values.get("ignore_errors"):
        raise errors.error(errors.INVALID, "the options strict and ignore_errors cannot be used together")
    return Options(**values)


def name_of(node: ast.Option) -> str:
    return node.name.text.lower()


def by_column(node: ast.Option) -> dict[str, Any]:
    """Return the value of ``types`` or another option for columns in its general form, an object."""
    name = name_of(node)
    chosen = read([node], OF_QUERIES)
    if name == "types":
        dates = chosen.date_columns
        return {
            column: "date" if column.lower() in dates else kind.name.lower() for column, kind in chosen.types.items()
        }
    each = {ALL_COLUMNS: getattr(chosen, name)} | {column: own[name] for column, own in chosen.of_columns.items()}
    return {column: sorted(own) if name == "null" else own for column, own in each.items() if own is not None}


def check_used(nodes: Sequence[ast.Option], used: Collection[str], form: str) -> None:
    """Raise 22023 for an option that has no effect on a file of this format."""
    for node in canonical(nodes):
        if node.name.text not in used:
            message = f"option {node.name.text} does not apply to the {form} format"
            raise errors.error(errors.INVALID, message, span=node.span)
