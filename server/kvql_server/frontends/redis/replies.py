"""Encode replies in the Redis protocol. Commands return Python values; the protocol's version decides how they look."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import chain
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]+")
_CODES: Final = {errors.PERMISSION_DENIED: "NOPERM", errors.TOKEN_INVALID: "NOAUTH"}
"""The first word of an error, by its SQLSTATE. Redis clients choose the class of their exception by it."""
_ITEMS: Final = 1_000
"""The number of items of a list that are encoded at a time."""


class Encoded(bytes):
    """A reply that is encoded already."""


class Status(bytes):
    """A short reply such as ``OK``, which clients do not return as data."""


class NoArray:
    """A missing list, such as the reply of EXEC if a watched key has changed."""


class Push(tuple[Any, ...]):
    """A message that the client has not asked for: a notification of a channel."""


class Several(list[Any]):
    """Several replies to one request."""


class Unordered(list[bytes]):
    """The members of a set."""


class Couples(list[Any]):
    """Members with their scores or values. Version 2 of the protocol puts them into one flat list."""


class Named(list[Any]):
    """Names with their values. Version 3 of the protocol makes a map of them."""


class Score(float):
    """The score of a member of a sorted set."""


OK: Final = Status(b"OK")
NO_ARRAY: Final = NoArray()
SYNTAX: Final = "ERR syntax error"
NESTED: Final = frozenset({list, dict, Several, Unordered, Couples, Named})
"""The types of replies that can have many items."""
_MARKS: Final[dict[type, bytes]] = {Push: b">", Unordered: b"~"}


class Blocked(NamedTuple):
    """The reply of a blocking command that has found nothing. The session waits for the keys, and repeats it."""

    keys: Sequence[bytes]
    timeout_s: float | None
    otherwise: NoArray | None = NO_ARRAY
    """The reply in a transaction or script, where no command waits."""
    arguments: Sequence[bytes] = ()
    """The arguments with which to repeat the command, if they differ."""


class Refusal(Exception):
    """An error that Redis defines. Its text begins with a word by which clients recognise it, such as ``WRONGTYPE``."""


def error_text(error: Error | Refusal) -> str:
    """Return the text of an error on one line: for a KVQL error its message, its hint and its SQLSTATE."""
    if isinstance(error, Refusal):
        text = str(error)
    elif error.sqlstate == errors.LOGIN_FAILED:
        text = "WRONGPASS invalid username-password pair or user is disabled."
    else:
        hint = f"; {error.hint}" if error.hint else ""
        text = f"{_CODES.get(error.sqlstate, 'ERR')} {error.message}{hint} ({error.sqlstate})"
    return _CONTROL.sub(" ", text)  # the text can quote a key, which must not end the line


def is_shutdown(reply: Any) -> bool:
    return isinstance(reply, Error) and reply.sqlstate == errors.SHUTTING_DOWN


def score_text(score: float) -> bytes:
    return b"%.17g" % score  # as in Redis 7.0


def encode(value: Any, out: list[bytes], resp3: bool) -> None:
    """Append the encoded reply to ``out``."""
    kind = type(value)
    if kind is bytes:
        out.append(b"$%d\r\n%b\r\n" % (len(value), value))
    elif kind is Status:
        out.append(b"+%b\r\n" % value)
    elif kind is int:
        out.append(b":%d\r\n" % value)
    elif value is None:
        out.append(b"_\r\n" if resp3 else b"$-1\r\n")
    elif kind is str:
        encode(value.encode(), out, resp3)
    elif isinstance(value, Error | Refusal):
        out.append(b"-%b\r\n" % error_text(value).encode())
    elif kind is bool:
        out.append((b"#t\r\n" if value else b"#f\r\n") if resp3 else b":%d\r\n" % value)
    elif kind is float or kind is Score:
        text = score_text(value) if kind is Score else repr(value).encode()
        out.append(b",%b\r\n" % text if resp3 else b"$%d\r\n%b\r\n" % (len(text), text))
    elif kind is Encoded:
        out.append(value)
    elif kind is Blocked:
        encode(value.otherwise, out, resp3)
    elif kind is NoArray:
        out.append(b"_\r\n" if resp3 else b"*-1\r\n")
    else:
        for item in _begin_items(value, out, resp3):
            encode(item, out, resp3)


def _begin_items(value: Any, out: list[bytes], resp3: bool) -> Iterable[Any]:
    """Append the first line of a reply with several items, and return the items that must follow it."""
    kind = type(value)
    items: Iterable[Any] = value.items() if kind is dict else value
    if kind is dict or kind is (Named if resp3 else Couples):
        out.append(b"%%%d\r\n" % len(value) if resp3 else b"*%d\r\n" % (2 * len(value)))
        return chain.from_iterable(items)
    if kind is not Several:
        out.append(b"%b%d\r\n" % (_MARKS.get(kind, b"*") if resp3 else b"*", len(value)))
    return items


async def encode_in_pieces(value: Any, out: list[bytes], resp3: bool, pause: Callable[[], Awaitable[None]]) -> None:
    """Append the encoded reply to ``out``. Calls ``pause`` while a long list or dict is encoded."""
    if type(value) not in NESTED:
        encode(value, out, resp3)
        return
    for at, item in enumerate(_begin_items(value, out, resp3), 1):
        if type(item) in NESTED:
            await encode_in_pieces(item, out, resp3, pause)
        else:
            encode(item, out, resp3)
        if not at % _ITEMS:
            await pause()
