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


def exporter_of(page: Page) -> str | None:
    """Return the tool that wrote a JSON file, judging by its first page, or None if it is any other file."""
    names = set(page.names())
    for tool, (required, optional) in _FIELDS.items():
        if required <= names <= required | optional:
            keys, values = pairs_of(page, tool)
            has_numbers = all(type(cell) is int for name in required - {KEY, VALUE} for cell in page.cells(name))
            if has_numbers and not any(isinstance(cell, Error) for cell in (*keys, *values)):
                return tool
    return None


def pairs_of(page: Page, tool: str) -> tuple[list[Any], list[Any]]:
    """Return the decoded keys and values of a page. An ``Error`` stands for one that can't be decoded."""
    keys = page.cells(KEY)
    if tool == ETCD:
        keys = list(map(_decoded, keys))
    # etcd omits an empty value
    values = [_decoded(one.load().get(VALUE)) if type(one) is Json else one for one in page.values(None)]
    return keys, values


def _decoded(cell: Any) -> str | bytes | Error:
    try:
        data = base64.b64decode("" if cell is None else cell, validate=True)
    except (TypeError, ValueError):
        return errors.error(errors.INVALID, "the record is not valid base64")
    with suppress(UnicodeDecodeError):
        return data.decode()
    return data
