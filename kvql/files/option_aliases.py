"""Translate the file options of DuckDB and of PostgreSQL's COPY to KVQL's own, such as ``delim`` to ``delimiter``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from kvql import ast
from kvql.values import Json

_ALIASES: Final = {
    "column_names": "names",
    "column_types": "types",
    "dateformat": "date_format",
    "decimal_separator": "decimal",
    "delim": "delimiter",
    "dtypes": "types",
    "null_padding": "fill",
    "nullstr": "null",
    "sep": "delimiter",
    "separator": "delimiter",
    "timestamp_format": "date_format",
    "timestampformat": "date_format",
}
_REPLACEMENTS: Final[dict[tuple[str, str], tuple[str, str | bool]]] = {
    ("all_varchar", "true"): ("types", "text"),
    ("escape", '"'): ("escape", ""),  # quotes are doubled, which needs no escape character
    ("ignore_errors", "false"): ("strict", True),
    ("on_error", "ignore"): ("ignore_errors", True),
    ("on_error", "stop"): ("strict", True),
    ("strict", "false"): ("ignore_errors", True),
}
_DEFAULTS: Final = frozenset(
    {("all_varchar", "false"), ("auto_detect", "true"), ("sample_size", "-1"), ("union_by_name", "true")}
)
"""The settings that ask for what KVQL does anyway."""
_SWITCHES: Final = {"1": "true", "on": "true", "0": "false", "off": "false"}
HINTS: Final = {
    "all_varchar": "use all_varchar = true, or omit the option",
    "columns": 'give each column a name and a type, as in columns = {"id": "integer", "city": "text"}',
    "ignore_errors": "ignore_errors only applies when reading a file",
    "sample_size": "omit the option, because types are always detected from the whole file",
    "strict_mode": "to accept rows with missing cells, use fill = true",
    "union_by_name": "omit the option, because the columns of several files are always matched by name",
}
"""Hints for DuckDB's options that ``canonical`` couldn't translate."""


def canonical(options: Sequence[ast.Option]) -> list[ast.Option]:
    """Return the options with KVQL's names in lower case. Their parameters must be bound already."""
    translated = []
    for option in options:
        name = option.name.text.lower()
        name = _ALIASES.get(name, name)
        value = option.value
        word = str(value.parts[0] if isinstance(value, ast.Column) else getattr(value, "value", "")).lower()
        setting = name, _SWITCHES.get(word, word)
        if setting in _DEFAULTS:
            continue
        if setting in _REPLACEMENTS:
            name, replacement = _REPLACEMENTS[setting]
            value = ast.Literal(replacement, span=value.span)
        elif name == "encoding" and (code_page := re.fullmatch("win([0-9]+)", word)):
            value = ast.Literal(f"cp{code_page[1]}", span=value.span)
        elif name == "columns" and (columns := _keys_of(value)):
            names = ast.Literal(Json.dump(columns), span=value.span)
            translated.append(ast.Option(ast.Name("names", span=option.name.span), names, span=option.span))
            name = "types"
        translated.append(ast.Option(ast.Name(name, span=option.name.span), value, span=option.span))
    return translated


def _keys_of(value: ast.Expression) -> list[str]:
    members = value.value.load() if isinstance(value, ast.Literal) and isinstance(value.value, Json) else None
    return list(members) if isinstance(members, dict) else []
