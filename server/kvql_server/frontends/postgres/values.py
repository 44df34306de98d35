"""Convert single values from and to PostgreSQL's text and binary forms, with the records of their types."""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from kvql import errors
from kvql.values.sql_types import SqlType
from kvql_server.frontends.postgres.wire import changed_type
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types.base import MismatchError

Decoder = Callable[[bytes], Any]
Encoder = Callable[[Any], bytes]


@lru_cache(maxsize=512)
def decoder(sql: SqlType, is_binary: int, rules: Rules) -> Decoder:
    """Return the function that reads a parameter, or a cell of COPY."""
    record = types.of(sql, rules)
    if not is_binary:
        return record.parse_parameter

    def decode(data: bytes) -> Any:
        try:
            return record.as_parameter(record.unpack(data))
        except OverflowError:
            raise errors.error("22008", f"{record.sql.title} out of range") from None
        except (struct.error, ValueError):
            raise errors.error("22P03", f"incorrect binary data format for type {record.sql.title}") from None

    return decode


def parse_column(sql: SqlType, rules: Rules, cells: list[Any]) -> list[Any]:
    """Read the text forms of many values, of which some may be None."""
    record = types.of(sql, rules)
    if None not in cells:
        return record.parse_parameters(cells)
    parsed = iter(record.parse_parameters([cell for cell in cells if cell is not None]))
    return [None if cell is None else next(parsed) for cell in cells]


@lru_cache(maxsize=512)
def encoder(sql: SqlType, is_binary: int, rules: Rules) -> Encoder:
    """Return the function that writes a value that is not NULL."""
    record = types.of(sql, rules)

    def encode(value: Any) -> bytes:
        try:
            return record.pack(record.exact(value)) if is_binary else record.send_text(value)
        except MismatchError as e:
            raise changed_type(str(e)) from None
        except OverflowError:
            raise errors.error(errors.OVERFLOW, f"{sql.title} out of range") from None
        except (struct.error, ValueError):
            raise changed_type(f"a value cannot be sent in binary format as type {sql.title}") from None

    return encode
