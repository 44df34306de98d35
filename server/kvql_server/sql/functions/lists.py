"""Define the most common of DuckDB's list functions. Its lists are KVQL's arrays."""

from __future__ import annotations

from kvql.values import Json, Type
from kvql_server.sql.expressions.library.arrays import array_of_values, item_pieces
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import ARRAY, TEXT, Signature
from kvql_server.sql.functions.arrays import string_to_array
from kvql_server.sql.functions.regexps import TEXTS_RESULT


def string_split(text: str, separator: str) -> Json:
    return string_to_array(text, separator or None) if text else array_of_values([""])


define(
    "string_split",
    [Signature([TEXT, TEXT], TEXTS_RESULT, string_split)],
    Help(
        "arrays",
        "string_split(text, separator)",
        "Works like `string_to_array`, except that an empty string has one part, and an empty separator splits the "
        "string into characters.",
        ["string_split('a,b', ',')"],
    ),
    aliases=["str_split"],
    growth=4,
)
define(
    "len",
    [Signature([TEXT], Type.INTEGER, len), Signature([ARRAY], Type.INTEGER, lambda array: len(item_pieces(array)))],
    Help(
        "arrays", "len(x)", "Returns the number of items in an array, or of characters in a string.", ["len([5, 6, 7])"]
    ),
)
