"""Write pairs as the members of a settings file or of one JSON object, and read the file back."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable
from decimal import Decimal
from typing import Any, Final

import msgspec

from kvql import ast, errors
from kvql.files import formats
from kvql.files.host import Host
from kvql.files.options import Options
from kvql.files.pages import NAME, Findings
from kvql.files.reading import rows_of
from kvql.files.results import text_file
from kvql.files.settings import BYTES_MAX, module_of
from kvql.files.settings.remarks import Remarks
from kvql.files.source import Source
from kvql.language.names import short
from kvql.result import Notice, WarningNotice
from kvql.values import as_json, type_of

_JSON_BYTES_MAX: Final = 256 << 20
_EXACT: Final = "for an exact copy, export to a .kvql file"
_RETYPED: Final = Notice("importing this file would change the types of these values", _EXACT)
_CHANGED: Final = WarningNotice("importing this file would change these values", _EXACT)


def collect(rows: Iterable[tuple[Any, ...]], form: str) -> dict[str, Any]:
    """Return the rows as pairs. Raise 22023 if a key is not a text, or repeats."""
    pairs: dict[str, Any] = {}
    size = 0
    for key, value in rows:
        if type(key) is not str or not key:
            message = f"key must be a non-empty string, not {short(as_json(key))}"
            raise errors.error(errors.INVALID, message, hint="the first column is the key; cast a number with ::text")
        if key in pairs:
            raise errors.error(errors.INVALID, f"duplicate key {short(key)}", hint="the first column must be unique")
        size += len(key) + len(as_json(value))
        _check_size(size, form)
        pairs[key] = value
    return pairs


def _check_size(size: int, form: str) -> None:
    most = _JSON_BYTES_MAX if form == formats.JSON else BYTES_MAX
    if size > most:
        message = f"the data is too large to export as a single {form} document (the limit is {most:,} bytes)"
        raise errors.error(errors.TOO_COMPLEX, message, hint="export to a .jsonl or .kvql file instead")


def write(host: Host, path: str, form: str, pairs: dict[str, Any]) -> list[Notice]:
    """Write the file, and return notices that name the pairs which IMPORT would not make again."""
    remarks = Remarks(host.check)
    if form == formats.JSON:
        members = ",".join([f"{as_json(key)}:{as_json(value)}" for key, value in pairs.items()])
        text = msgspec.json.format("{" + members + "}", indent=2) + "\n"
    else:
        text = module_of(form).write({key: _decoded(value) for key, value in pairs.items()}, remarks)
    with text_file(path) as file:
        file.write(text)
    _check_size(os.path.getsize(path), form)
    copies = _read_back(host, path, form)
    for key, value in pairs.items():
        copy = copies.get(key)
        if key not in copies or (type(copy) is type(value) and copy != value):
            remarks.add(_CHANGED, short(key))
        elif type(copy) is not type(value):
            remarks.add(_RETYPED, f"{short(key)} ({type_of(value).name} becomes {type_of(copy).name})")
    return remarks.notices()


def _decoded(value: Any) -> Any:
    return json.loads(as_json(value), parse_float=Decimal)


def _read_back(host: Host, path: str, form: str) -> dict[str, Any]:
    copies: dict[str, Any] = {}
    with Source(Host(host.session, check=host.check), ast.Literal(path)) as source:
        options = Options(layout="members", row_length_max=_JSON_BYTES_MAX)
        for page in rows_of(source, form, options, Findings(), None, {}):
            copies.update(zip(page.keys(NAME), page.values(NAME), strict=True))
    return {key: value for key, value in copies.items() if not isinstance(value, errors.Error)}
