"""The types of KVQL's values (``docs/reference``).

===========  =====================  ==========================================================
type         in Python              note
===========  =====================  ==========================================================
NULL         ``None``
BOOLEAN      ``bool``
INTEGER      ``int``                64 bits, signed
DECIMAL      ``decimal.Decimal``    exact, finite, at most 1,000 digits
FLOAT        ``float``              IEEE double, NaN and infinities included
TEXT         ``str``                no lone surrogates
BYTES        ``bytes``
TIMESTAMP    ``datetime``           aware, UTC, microseconds; or an infinity (``times``)
JSON         ``Json``               an object or an array, kept as text
INTERVAL     ``timedelta``          in expressions only; see ``intervals``
===========  =====================  ==========================================================

Start with ``types``, which converts values to and from Python objects. ``literals`` converts them to and from text, and
``limits`` checks them. ``times``, ``intervals``, ``texts`` and ``json_text`` each handle one type. ``sql_types`` lists
the types that a statement can name, and ``differences`` compares two values for diffs and previews.
"""

from kvql.values.intervals import interval_of, interval_text, parse_interval, to_interval_micros
from kvql.values.json_text import Json, NotJson
from kvql.values.limits import (
    DECIMAL_DIGITS_MAX,
    EXACT,
    INTEGER_MAX,
    INTEGER_MIN,
    KEY_BYTES_MAX,
    NAMESPACE_LENGTH_MAX,
    NESTING_MAX,
    VALUE_BYTES_MAX,
    check_decimal,
)
from kvql.values.literals import as_json, bare_value, bare_values, display, literal
from kvql.values.texts import quote, sum_in
from kvql.values.times import (
    EPOCH,
    TIMES_AS_WRITTEN,
    from_micros,
    parse_past,
    parse_timestamp,
    timestamp_text,
    to_micros,
    utc,
)
from kvql.values.types import Type, Value, encoded_size, from_python, to_python, type_of

__all__ = [
    "DECIMAL_DIGITS_MAX",
    "EPOCH",
    "EXACT",
    "INTEGER_MAX",
    "INTEGER_MIN",
    "KEY_BYTES_MAX",
    "NAMESPACE_LENGTH_MAX",
    "NESTING_MAX",
    "TIMES_AS_WRITTEN",
    "VALUE_BYTES_MAX",
    "Json",
    "NotJson",
    "Type",
    "Value",
    "as_json",
    "bare_value",
    "bare_values",
    "check_decimal",
    "display",
    "encoded_size",
    "from_micros",
    "from_python",
    "interval_of",
    "interval_text",
    "literal",
    "parse_interval",
    "parse_past",
    "parse_timestamp",
    "quote",
    "sum_in",
    "timestamp_text",
    "to_interval_micros",
    "to_micros",
    "to_python",
    "type_of",
    "utc",
]
