"""Decode the JSON exports of Consul and etcd, which wrap each pair in a record and encode it as base64.

``consul kv export`` writes ``[{"key": "db/port", "flags": 0, "value": "NTQzMg=="}]``, which stands for the pair
``db/port '5432'``. ``etcdctl get -w json`` encodes the keys as well, and has its records in the member ``kvs``.
"""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.files.pages import Page
from kvql.language.names import KEY, VALUE
from kvql.values import Json

CONSUL: Final = "Consul"
ETCD: Final = "etcd"
ETCD_START: Final = re.compile(r'\s*\{\s*"header"\s*:\s*\{\s*"cluster_id"')
_FIELDS: Final = {
    CONSUL: ({KEY, "flags", VALUE}, {"namespace", "partition"}),
    ETCD: ({KEY, "create_revision", "mod_revision", "version"}, {VALUE, "lease"}),
}
"""The required and the optional fields of each tool's records."""
_WORD: Final = re.compile(r"[^=]{1,16}")


def exporter_of(page: Page) -> str | None:
    """Return the tool that wrote a JSON file, judging by its first page, or None if it is any other file."""
    names = set(page.names())
    for tool, (required, optional) in _FIELDS.items():
        if required <= names <= required | optional:
            has_numbers = all(type(cell) is int for name in required - {KEY, VALUE} for cell in page.cells(name))
            keys = page.cells(KEY)
            encoded = _encoded_values(page) + (keys if tool == ETCD else [])
            if has_numbers and all(type(key) is str for key in keys) and _is_base64(encoded):
                return tool
    return None


def _is_base64(cells: list[Any]) -> bool:
    """Return whether all cells are valid base64, and not just short words that happen to be, such as "true"."""
    decoded = list(map(_decoded, cells))
    if any(isinstance(one, Error) for one in decoded):
        return False
    are_words = [type(one) is bytes and _WORD.fullmatch(cell) for cell, one in zip(cells, decoded, strict=True) if cell]
    return not are_words or not all(are_words)


def pairs_of(page: Page, tool: str) -> tuple[list[Any], list[Any]]:
    """Return the decoded keys and values of a page. An ``Error`` stands for one that can't be decoded."""
    keys = page.cells(KEY)
    if tool == ETCD:
        keys = list(map(_decoded, keys))
    invalid = errors.error(errors.INVALID, "the key is not a valid UTF-8 string")
    keys = [key if isinstance(key, str | Error) else invalid for key in keys]
    return keys, [one if isinstance(one, Error) else _decoded(one) for one in _encoded_values(page)]


def _encoded_values(page: Page) -> list[Any]:
    # etcd omits an empty value
    return [one.load().get(VALUE, "") if type(one) is Json else one for one in page.values(None)]


def _decoded(cell: Any) -> str | bytes | Error:
    try:
        data = base64.b64decode(cell, validate=True)
    except (TypeError, ValueError):
        return errors.error(errors.INVALID, "the record is not valid base64")
    with suppress(UnicodeDecodeError):
        return data.decode()
    return data
