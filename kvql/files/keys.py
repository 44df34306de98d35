"""Give each row of a file its key: from a column, a nested field, an expression or a counter."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from kvql import ast, errors
from kvql.errors import Error
from kvql.files import encoded_exports
from kvql.files.column_notices import ColumnNotice
from kvql.files.hints import add_key, add_option
from kvql.files.options import Options
from kvql.files.pages import NAME, Findings, Origin, Page
from kvql.language.names import KEY, RESERVED, VALUE, exact, listed, nearest, quoted, short, sql_name
from kvql.node import found, replaced
from kvql.protocol.object_columns import ObjectColumns
from kvql.result import Notice
from kvql.values import Json, display

_LOOKED_AT: Final = 20_000
"""The number of rows in which a unique column is searched. The memory for more would grow with the file."""
_CANDIDATES_MAX: Final = 8
_JUDGED_BY: Final = 1000


class Pairs(NamedTuple):
    """The pairs of some rows of a page. A key is a text or an expression. ``keys`` is None if they are generated."""

    keys: list[Any] | None
    values: Sequence[Any]
    page: Page
    rows: Sequence[int]
    """The indexes that the rows have in the page."""
    before: int = 0
    """The number of rows in earlier pages."""

    def part(self, start: int, end: int) -> Pairs:
        values = self.values.part(start, end) if type(self.values) is ObjectColumns else self.values[start:end]
        return Pairs(self.keys and self.keys[start:end], values, self.page, self.rows[start:end], self.before)

    def origin(self, at: int) -> Origin:
        return self.page.origin(self.rows[at])


def names_in(key: ast.Expression | None) -> set[str]:
    """Return the names of the columns that the clause KEY may mean."""
    parts = [[exact(part) for part in column.parts] for column in found(key, ast.Column)]
    return {name for one in parts for name in (one[0], ".".join(one))}


class _Place(NamedTuple):
    """A column of the file, and the path to a field inside it."""

    name: str
    inside: tuple[str, ...] = ()

    def read(self, page: Page) -> list[Any]:
        cells = page.cells(self.name)
        return [_field(cell, self) for cell in cells] if self.inside else cells


def _field(cell: Any, place: _Place) -> Any:
    if isinstance(cell, Error):
        return cell
    value = cell.load() if type(cell) is Json else None
    for name in place.inside:
        if type(value) is not dict or name not in value:
            return errors.error(errors.INVALID, f"the row has no field {short('.'.join((place.name, *place.inside)))}")
        value = value[name]
    return Json.dump(value) if isinstance(value, dict | list) else value


def _place(column: ast.Column, names: list[str]) -> _Place:
    """Return the column that a name in KEY means. Raise 42703 if the file has no such column."""
    parts = [exact(part) for part in column.parts]
    for fold in (str, str.lower):
        for place in (_Place(".".join(parts)), _Place(parts[0], tuple(parts[1:]))):
            found = [name for name in names if fold(name) == fold(place.name)]
            if len(found) == 1:
                return place._replace(name=found[0])
    near = nearest(parts[0], names)
    hint = f"did you mean {quoted(near)}?" if near else f"the columns are {listed([short(name) for name in names])}"
    message = f"the file has no column {short('.'.join(parts))}"
    raise errors.error(errors.UNKNOWN_COLUMN, message, hint=hint, span=column.span)


class Keys:
    """Turns pages into pairs. The first rows decide where the keys come from."""

    def __init__(
        self,
        key: ast.Expression | None,
        findings: Findings,
        declared: Sequence[str],
        options: Options,
        *,
        decodes: bool = False,
    ) -> None:
        """With ``decodes``, an export of Consul or etcd gives the pairs that it encodes, instead of its records."""
        self._decodes = decodes and key is None and not declared and not options.generate_keys
        self._exporter: str | None = None
        self._generates = options.generate_keys
        self._key, self._findings, self._declared = key, findings, declared
        self._places: dict[tuple[str, ...], _Place] | None = None
        self._column: _Place | None = None
        """The column or field that is the key, if no expression computes it."""
        self._unique: dict[str, set[Any]] = {}
        self._looked_at = self._count = 0
        self._is_pair = False
        """Whether the file has no other columns than ``key`` and ``value``."""

    @property
    def are_generated(self) -> bool:
        return self._places is not None and self._key is None and self._column is None

    @property
    def shown(self) -> str:
        """Where the keys come from, for DRY RUN."""
        if self._column is None:
            return "generated" if self._key is None else "computed"
        if self._column.name == NAME:
            return "the names of the members"
        return ".".join(map(quoted, (self._column.name, *self._column.inside)))

    @property
    def hint(self) -> str | None:
        """The hint for a row whose key exists."""
        is_chosen = self._key is not None or self._column != _Place(KEY) or self._is_pair
        return (
            None if is_chosen else "to import the key column as an ordinary field, " + add_option("generate_keys", True)
        )

    def begin(self, page: Page, names: list[str]) -> None:
        """Decide by the first page where the keys come from."""
        self._is_pair = {*names} <= RESERVED
        self._places = {column.parts: _place(column, names) for column in found(self._key, ast.Column)}
        self._exporter = encoded_exports.exporter_of(page) if self._decodes else None
        if self._exporter is not None:
            self._is_pair = True
            self._column = _Place(KEY)
            message = f"the file was exported by {self._exporter}, so its pairs were decoded from base64"
            self._findings.note(f"{message}, and their metadata was skipped", "to keep the records, " + add_key(KEY))
            return
        if isinstance(self._key, ast.Column):
            self._column = self._places[self._key.parts]
        elif self._key is None and self._findings.has_names and not self._generates:
            self._column = _Place(NAME)
        elif self._key is None and KEY in names and self._has_keys(page, names):
            self._column = _Place(KEY)
        elif self._key is None:
            self._unique = {name: set() for name in names[:_CANDIDATES_MAX] if name}
        if self._key is not None and self._findings.has_names:
            self._findings.note("the JSON object's member names were not imported", "to use them as the keys, omit KEY")
        column = self._column
        fields = [name for name in names if column is None or column.inside or name != column.name]
        if not self._findings.has_names:
            _note_hidden([] if RESERVED & {*self._declared} else fields, self._findings)
            note_dotted(fields, self._findings)

    def _has_keys(self, page: Page, names: list[str]) -> bool:
        """Return whether the column ``key`` has the keys. EXPORT writes it first; elsewhere it may be a field like any
        other, such as the key of a song."""
        keys = page.keys(KEY)[:_JUDGED_BY]
        if self._generates or all(isinstance(key, Error) for key in keys[:2]):
            return False
        keys = [key for key in map(_as_key, keys) if type(key) is str]
        count = len(set(keys))
        repeats = 2 * count < len(keys) or (count < len(keys) and names[0] != KEY and VALUE not in names)
        if self._generates is None and repeats and not self._is_pair:
            message = 'column "key" contains duplicates, so it is treated as an ordinary field and keys are generated'
            self._findings.note(message, "to use it as the key and reject duplicates, " + add_key(KEY))
            return False
        return True

    def pairs(self, page: Page) -> tuple[Pairs, Iterator[tuple[Origin, Error]]]:
        """Return the pairs of a page that is not empty, and its rows that give none."""
        if self._places is None:
            self.begin(page, page.names())
        if self._exporter is not None:
            return _without_errors(Pairs(*encoded_exports.pairs_of(page, self._exporter), page, range(len(page))))
        column, keys = self._column, None
        if column is not None:
            keys = column.read(page) if column.inside else page.keys(column.name)
            keys = keys if set(map(type, keys)) == {str} else list(map(_as_key, keys))
        elif self._key is not None:
            keys = self._computed(page, self._key)
        else:
            self._look_for_unique(page)
        # the key is no part of the value, unless the namespace declares its column
        stays = column is None or bool(column.inside) or column.name in self._declared
        pairs = Pairs(keys, page.values(None if column is None or stays else column.name), page, range(len(page)))
        if VALUE in self._declared and page.names() == [VALUE]:
            pairs = pairs._replace(values=list(map(_as_row, pairs.values)))
        kinds = {*map(type, () if type(pairs.values) is ObjectColumns else pairs.values), *map(type, keys or ())}
        return _without_errors(pairs) if any(issubclass(kind, Error) for kind in kinds) else (pairs, iter(()))

    def _computed(self, page: Page, key: ast.Expression) -> list[Any]:
        assert self._places is not None
        columns = {parts: place.read(page) for parts, place in self._places.items()}
        out: list[Any] = []
        for row in range(len(page)):
            cells = {parts: column[row] for parts, column in columns.items()}
            wrong = next((cell for cell in cells.values() if isinstance(cell, Error)), None)
            out.append(wrong or _joined(_filled(key, cells)))
        return out

    def _look_for_unique(self, page: Page) -> None:
        self._count += len(page)
        if self._looked_at >= _LOOKED_AT:
            return
        self._looked_at += len(page)
        for name, seen in list(self._unique.items()):
            keys = list(map(_as_key, page.keys(name)))
            seen.update(map(hash, keys))
            if len(seen) < self._looked_at or set(map(type, keys)) != {str} or not all(keys):
                del self._unique[name]

    def advice(self) -> tuple[str, str]:
        """Return what the notice about generated keys says of the columns, and its hint."""
        named = [name for name in self._unique if name.lower().strip("_").endswith(("id", "key", "no", "code"))]
        name = next(iter(named or self._unique), None)
        if name is None:
            return "", "to build keys from the data, add KEY followed by an expression such as (city || ':' || name)"
        where = f" in the first {self._looked_at:,} rows" if self._looked_at < self._count else ""
        return (f"; column {short(quoted(name))} is unique{where}", "to use it as the key, " + add_key(sql_name(name)))


def _note_hidden(fields: Sequence[str], findings: Findings) -> None:
    for name in fields if list(fields) != [VALUE] else ():
        if name.lower() in RESERVED:
            message = f"in a query, {name} refers to the pair's {name.lower()}, not to the imported column {name}"
            findings.note(
                message, f"to refer to the column, use value.{name}" + f' or "{name}"' * (name not in RESERVED)
            )


def note_dotted(names: Sequence[str], findings: Findings) -> None:
    """Add a notice if the name of a column looks like the path to a nested field."""
    dotted = [name for name in names if "." in name and all(map(str.isidentifier, name.split(".")))]
    if dotted:
        message = f"the name of column {short(dotted[0])} contains a dot"
        message += f", as do {len(dotted) - 1:,} other column names" if len(dotted) > 2 else ""
        notice = Notice(message, f"in a query, put the name in double quotes: {short(quoted(dotted[0]))}")
        findings.note_columns([ColumnNotice(tuple(dotted), notice)])


def _filled(key: ast.Expression, cells: dict[tuple[str, ...], Any]) -> Any:
    return replaced(key, ast.Column, lambda column: ast.Literal(cells[column.parts], span=column.span))


def _as_row(cell: Any) -> Any:
    """Return the row for a file whose only column is the column ``value`` of a table."""
    if isinstance(cell, Error):
        return cell
    return Json.dump({VALUE: cell if cell is None or type(cell) in (bool, int) else display(cell)})


def _as_key(value: Any) -> Any:
    if type(value) is str or isinstance(value, Error):
        return value
    if value is None:
        return errors.error(errors.INVALID, "the key is empty")
    if type(value) is Json:
        return errors.error(
            errors.INVALID,
            "the key must be a string or a number",
            hint="to use a nested field, specify its path, as in KEY user.id",
        )
    return display(value)


def _joined(key: ast.Expression) -> Any:
    """Return ``'user:' || 7`` as one text. The server would need three times as long to compute it for each row."""
    if type(key) is not ast.Chain:
        return key
    parts = [key.first, *[operand for _, operand in key.rest]]
    texts = [part.value for part in parts if type(part) is ast.Literal and type(part.value) in (str, int)]
    # 1 || 2 is an error, so one of the first two must be a text
    if len(texts) < len(parts) or str not in map(type, texts[:2]) or any(op != "||" for op, _ in key.rest):
        return key
    return "".join(map(str, texts))


def _without_errors(pairs: Pairs) -> tuple[Pairs, Iterator[tuple[Origin, Error]]]:
    keys = pairs.keys or [None] * len(pairs.values)
    found = [key if isinstance(key, Error) else value for key, value in zip(keys, pairs.values, strict=True)]
    good = [at for at, one in enumerate(found) if not isinstance(one, Error)]
    rest = Pairs(pairs.keys and [keys[at] for at in good], [pairs.values[at] for at in good], pairs.page, good)
    return rest, ((pairs.origin(at), one) for at, one in enumerate(found) if isinstance(one, Error))
