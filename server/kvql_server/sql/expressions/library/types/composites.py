"""Give arrays and rows the order that they have in PostgreSQL: part by part, each by its type, and NULL last."""

from __future__ import annotations

import math
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any

from kvql.values import EPOCH, Json, to_interval_micros
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.library.types.base import DataType

_LEAST, _FINITE, _GREATEST, _NAN, _NULL = range(5)


def sort_key(record: DataType, value: Any) -> list[Any]:
    """Return decoded JSON with the order of a part. JSON's own spellings of times and infinities have another."""
    if value is None:
        return [_NULL]
    if record.sortable is not None:
        # a sortable form ends with the value, whose spelling must not decide before the next part does
        value = record.sortable(value if record.equal_item is None else record.equal_item(value))
    if type(value) is float and math.isnan(value):
        return [_NAN]
    if type(value) is float and math.isinf(value):
        return [_LEAST if value < 0 else _GREATEST]
    if type(value) is float:
        value = Decimal(repr(value))
    elif isinstance(value, datetime | timedelta):
        value = to_interval_micros(value - EPOCH if isinstance(value, datetime) else value)
    elif type(value) is bytes:
        value = value.hex()
    elif type(value) is Json:
        value = json_python(value)
    return [_FINITE, value]


def sortable(keys: list[Any], value: Json) -> Json:
    """Return the sortable form of a value. Objects are sorted by their members, in the order of the names."""
    return arrays.object_of({"keys": Json.dump(keys).text, "value": value.text})


def restored(form: Json) -> Json:
    return Json(arrays.member_pieces(form)["value"])
