"""Write values as JSON without their keys, and without an object around each."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from kvql import errors
from kvql.errors import Error
from kvql.files.writers import Write
from kvql.language.names import KEY, VALUE
from kvql.values import as_json
from kvql.values.json_text import is_object
from kvql.values.texts import shorten


def refusal(columns: Sequence[str], subject: str) -> Error | None:
    """Return an error unless the last column can stand for a row: it is the only one, or the value of a pair."""
    if len(columns) == 1 or list(columns) == [KEY, VALUE]:
        return None
    message = f"{subject} requires one column, or key and value, but the result has {len(columns):,} columns"
    return errors.error(errors.INVALID, message, hint="select one column, or write whole rows in the jsonl format")


def write_lines(values: Iterable[Any], out: Write) -> None:
    for value in values:
        out(as_json(value) + "\n")


def write_array(values: Iterable[Any], out: Write, end: str = "\n") -> None:
    begun = False
    for value in values:
        out((",\n  " if begun else "[\n  ") + as_json(value))
        begun = True
    out(("\n]" if begun else "[]") + end)


def write_features(values: Iterable[Any], out: Write) -> None:
    """Write a FeatureCollection of GeoJSON (RFC 7946, section 3.3). Raise 22023 for a value that is not a Feature."""
    out('{"type": "FeatureCollection", "features": ')
    write_array(map(_check_feature, values), out, "}\n")


def _check_feature(value: Any) -> Any:
    if is_object(value) and value.load().get("type") == "Feature":
        return value
    message = f"{shorten(as_json(value))} is not a GeoJSON Feature"
    raise errors.error(errors.INVALID, message, hint="add WHERE type = 'Feature', or export to a .json file")
