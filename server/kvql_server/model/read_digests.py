"""Define the format of a *read digest*, which records what one transaction has read in one namespace
(``docs/internals/format/log.md``).

A digest has no keys and no values. It consists of *parts*, separated by tabs. Each part lists the fields that were
read, and then a *token* for each place where they were read::

    <v.price 8c736521 1c291ca3      the price under two keys, each given by its hash
    <v 5:9ae0daaf                   the values under all keys that begin with five given characters
    <v.stock *                      the stock in the whole table

A hash can be guessed, so it needs the same protection as its key. A digest is therefore kept with the history of the
namespace that was *read*: it is the facts of a put to ``base.reads_storage``, which only the history keeps.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final
from zlib import crc32

KEY: Final = "\x01digest"
"""The start of the key that these puts write. No user's key contains its first character."""
WHOLE_TABLE: Final = "*"
FIELD: Final = "<"
"""The first character of a word that names a field, as in ``sql.history.recorded_reads``."""
PREFIX_MAX: Final = 48
"""A longer prefix is cut, so that each key has only a few tokens that match it."""
_PART: Final = "\t"
_ERASED_PART: Final = f"{FIELD} {WHOLE_TABLE}"
"""Replaces a part that PURGE has reached. The fields go too, because those of a Redis hash are often personal data."""


def key_token(key: str) -> str:
    return f"{crc32(key.encode('utf-8', 'surrogatepass')):x}"


def prefix_token(prefix: str) -> str:
    """Return the token for all keys that begin with a prefix."""
    prefix = prefix[:PREFIX_MAX]
    return f"{len(prefix)}:{key_token(prefix)}" if prefix else WHOLE_TABLE


def prefix_length(token: str) -> int | None:
    """Return the length of a token's prefix, which is 0 for the whole table. Return None for the token of a key."""
    length, colon, _ = token.partition(":")
    if colon:
        return int(length)
    return 0 if token == WHOLE_TABLE else None


def tokens_of(key: str) -> list[str]:
    """Return all tokens that reveal something about a key."""
    lengths = range(1, min(len(key), PREFIX_MAX) + 1)
    return [key_token(key), *[prefix_token(key[:length]) for length in lengths]]


def joined(parts: Iterable[str]) -> str:
    return _PART.join(parts)


def parts_of(digest: str) -> list[str]:
    return digest.split(_PART)


def tokens_in(part: str) -> list[str]:
    return [word for word in part.split() if not word.startswith(FIELD)]


def erased(digest: str, tokens: Collection[str]) -> str:
    """Replace each part that has one of the tokens by a read of the whole table. ``WHOLE_TABLE`` selects all parts."""
    parts = []
    for part in parts_of(digest):
        is_reached = WHOLE_TABLE in tokens or any(token in tokens for token in tokens_in(part))
        parts.append(_ERASED_PART if is_reached else part)
    return joined(dict.fromkeys(parts))
