"""Turn the pieces of JSON texts (``engines.column_cache.json_splitting``) into vectors."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec
import numpy as np

from kvql.errors import Error
from kvql.values import INTEGER_MAX, Json
from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.column_cache.json_splitting import ARRAY, MISSING, NULL, NUMBER, TEXT, Lines, numbers_in
from kvql_server.sql.expressions.fields import kvql
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.dictionary import Dictionary
from kvql_server.sql.vectors.kinds import RARE, Coded, Plain, numbers, vector_of, with_odd

PRESENT, ABSENT, NESTED, UNREADABLE = range(4)
"""The states of a field. A vector has NULL for all but the first. NESTED is an object or array, or a long text."""
LENGTH_MAX: Final = 2048
"""The length from which a text is not kept in a column."""
_plain_lines: Final = msgspec.json.Decoder(str | bool | None).decode_lines
_UNUSUAL: Final = re.compile(r"\\|[0-9][eE]|-0|\.0{6}")


def field_of(piece: Any) -> Any:
    """Return the value of a field as the code for single rows does."""
    whole = Json(bytes(piece).decode())
    # a part of a stored text has the stored form, too, but escapes and unusual numbers may be written differently
    return whole if whole.text[0] in "[{" and not _UNUSUAL.search(whole.text) else kvql(json_python(whole))


def _with_large(lines: Lines, digits: Array, marks: Array, is_read: Array) -> Array:
    """Return ``digits`` with the integers that are too large for the machine, such as ids. Add them to the others."""
    lengths, letters = lines.ends - lines.starts, lines.letters
    is_large = (lines.classes == NUMBER) & ~is_read & (lengths > 18) & (lengths < 40)
    is_large &= ~lines.having((letters == ord(".")) | (letters | 32 == ord("e")))
    if not is_large.any():
        return digits
    large = np.array(list(map(int, lines.only(is_large).split())), object)
    digits = digits.astype(object)
    digits[is_large], marks[is_large] = large, (large > INTEGER_MAX) | (large < -1 - INTEGER_MAX)
    is_read |= is_large
    return digits


def parsed(
    pieces: Sequence[Any] | Lines, dictionary: Dictionary, value_of: Callable[[Any], Any]
) -> tuple[Plain, Array]:
    """Return the values of pieces, and their states. ``value_of`` reads those that numpy and msgspec cannot."""
    lines = Lines.of(pieces)
    text, classes, is_nested = lines.text, lines.classes.copy(), lines.nested(LENGTH_MAX)
    states = (classes == MISSING).view(np.uint8)
    if is_nested.any():
        states[is_nested], classes[is_nested] = NESTED, NULL
    counts = np.bincount(classes, minlength=ARRAY + 1).tolist()
    if counts[NULL] + counts[MISSING] == len(pieces):
        return Constant(None, len(pieces)), states

    def read(rows: Array) -> list[Any]:
        out: dict[bytes, Any] = {}
        texts = [bytes(pieces[row]) for row in rows.tolist()]
        for one in dict.fromkeys(texts):
            try:
                out[one] = value_of(one)
            except Error:
                out[one] = None
                states[rows[[other == one for other in texts]]] = UNREADABLE
        return list(map(out.__getitem__, texts))

    is_valued = (classes != NULL) & (classes != MISSING)
    if counts[NUMBER] > counts[TEXT] + counts[ARRAY]:
        digits, marks, is_read = numbers_in(lines, classes == NUMBER)
        rest = np.flatnonzero(is_valued & ~is_read)
        if len(rest) * RARE > len(classes):
            digits, rest = _with_large(lines, digits, marks, is_read), np.flatnonzero(is_valued & ~is_read)
        if len(rest) * 8 > len(pieces):
            values = [None] * len(pieces)
            for row, value in zip((rows := np.flatnonzero(is_valued)).tolist(), read(rows), strict=True):
                values[row] = value
            return vector_of(values, dictionary), states
        vector = numbers(digits, marks, None if is_read.all() else ~is_read)
        return (with_odd(vector, rest, read(rest)) if len(rest) else vector), states
    if counts[TEXT] + counts[NULL] == len(pieces) and not states.any():
        return Coded(dictionary.encode(_plain_lines(text), are_plain=True), dictionary), states
    codes, is_text = np.ones(len(pieces), np.int32), classes == TEXT
    codes[is_text] = dictionary.encode(_plain_lines(lines.only(is_text)), are_plain=True)
    rest = np.flatnonzero(is_valued & ~is_text)
    codes[rest] = dictionary.encode(read(rest))
    return Coded(codes, dictionary), states
