"""Carry out the commands for streams. There are no consumer groups."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any, Final

from kvql_server.collections.heads import StreamId
from kvql_server.collections.streams import LAST_ID, Stream
from kvql_server.frontends.redis import unsupported
from kvql_server.frontends.redis.arguments import checked_timeout, wrong_count
from kvql_server.frontends.redis.pairs import Pairs
from kvql_server.frontends.redis.replies import NO_ARRAY, OK, SYNTAX, Blocked, Named, Refusal
from kvql_server.frontends.redis.values import integer_of
from kvql_server.model.commit_statement_format import OWN_KEYS, OWN_MEMBERS

_ZERO: Final[StreamId] = (0, 0)
_PART_MAX: Final = LAST_ID[1]
_ID: Final = re.compile(rb"\s*\+?([0-9]{1,60})(?:-\s*\+?([0-9]{1,60}))?")
_INVALID_ID: Final = "ERR Invalid stream ID specified as stream command argument"
_BLOCK: Final = 100
"""Trimming with ``~`` removes a multiple of so many entries. Redis removes whole nodes, which have at most as many."""


# ── ids ───────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _id_of(data: bytes, missing: int = 0) -> StreamId:
    """Read an id. ``missing`` is its second part if it has only one."""
    found = _ID.fullmatch(data)
    if found is None:
        raise Refusal(_INVALID_ID)
    id = int(found[1]), int(found[2] or missing)
    if max(id) > _PART_MAX:
        raise Refusal(_INVALID_ID)
    return id


def _text(id: StreamId) -> bytes:
    return b"%d-%d" % id


def _moved(id: StreamId, step: int) -> StreamId:
    """Return the next or the previous id. It may lie outside the range of ids."""
    return divmod((id[0] << 64) + id[1] + step, 1 << 64)


def _bound_of(data: bytes, *, is_start: bool) -> StreamId:
    """Return the first or the last id of a range."""
    if data in (b"-", b"+"):
        return _ZERO if data == b"-" else LAST_ID
    id = _id_of(data.removeprefix(b"("), 0 if is_start else _PART_MAX)
    if data.startswith(b"("):
        id = _moved(id, 1 if is_start else -1)
    if not _ZERO <= id <= LAST_ID:
        raise Refusal(f"ERR invalid {'start' if is_start else 'end'} ID for the interval")
    return id


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────────


async def _entries(
    pairs: Pairs,
    stream: Stream,
    count: int,
    first: StreamId = _ZERO,
    last: StreamId = LAST_ID,
    *,
    reverse: bool = False,
) -> list[Any]:
    """Return the replies for ``count`` entries, or for all if it is 0."""
    found: list[Any] = []
    async for page in stream.entries(first, last, reverse=reverse):
        for id, fields in page:
            pairs.count_reply(fields)
            found.append((_text(id), fields))
            if len(found) == count:
                return found
    return found


async def xlen(pairs: Pairs, key: bytes) -> int:
    return (await pairs.open(Stream, key)).size


async def xrange(pairs: Pairs, key: bytes, start: bytes, end: bytes, *options: bytes, reverse: bool = False) -> Any:
    first = _bound_of(end if reverse else start, is_start=True)
    last = _bound_of(start if reverse else end, is_start=False)
    count = 0
    for at in range(0, len(options), 2):
        if options[at].upper() != b"COUNT" or at + 1 == len(options):
            raise Refusal(SYNTAX)
        count = integer_of(options[at + 1])
    stream = await pairs.open(Stream, key)
    if options and count <= 0 and stream.exists:
        return NO_ARRAY
    return await _entries(pairs, stream, count, first, last, reverse=reverse)


class _Read:
    """The arguments of XREAD."""

    def __init__(self, arguments: Sequence[bytes]) -> None:
        self.count = 0
        self.blocks = False
        self.timeout_s: float | None = None
        left = list(arguments)[::-1]
        while len(left) >= 2 and left[-1].upper() != b"STREAMS":
            self._read_option(left.pop().upper(), left.pop())
        if len(left) < 2:
            raise Refusal(SYNTAX)
        rest = left[-2::-1]
        if len(rest) % 2:
            raise Refusal("ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.")
        self.keys = rest[: len(rest) // 2]
        self.ids = rest[len(rest) // 2 :]

    def _read_option(self, option: bytes, value: bytes) -> None:
        if option == b"COUNT":
            self.count = max(0, integer_of(value))
        elif option == b"BLOCK":
            self.blocks = True
            self.timeout_s = checked_timeout(integer_of(value, "ERR timeout is not an integer or out of range") / 1000)
        elif option in (b"GROUP", b"NOACK"):
            name = option.decode()
            raise Refusal(f"ERR The {name} option is only supported by XREADGROUP. You called XREAD instead.")
        else:
            raise Refusal(SYNTAX)


async def xread(pairs: Pairs, *arguments: bytes) -> Any:
    asked = _Read(arguments)
    found = Named()
    positions: list[bytes] = []
    for key, position in zip(asked.keys, asked.ids, strict=True):
        await pairs.call.work.turn()
        stream = await pairs.open_awaited(Stream, key, writes=False)
        if position == b">":
            raise Refusal(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
            )
        newest = _ZERO if stream is None else stream.head.last_id
        after = newest if position == b"$" else _id_of(position)
        positions.append(_text(after))
        if stream is None or after >= newest:
            continue
        if entries := await _entries(pairs, stream, asked.count, _moved(after, 1)):
            found.append([key, entries])
    if found or not asked.blocks:
        return found or NO_ARRAY
    # ``$`` keeps the meaning that it has now
    return Blocked(asked.keys, asked.timeout_s, arguments=(*arguments[: -len(positions)], *positions))


async def _existing(pairs: Pairs, key: bytes, *, writes: bool = False) -> Stream:
    stream = await pairs.open(Stream, key, writes=writes)
    if not stream.exists:
        raise Refusal("ERR no such key")
    return stream


async def xinfo(pairs: Pairs, subcommand: bytes, *arguments: bytes) -> Any:
    match subcommand.upper():
        case b"STREAM" if arguments:
            return await _described(pairs, await _existing(pairs, arguments[0]), arguments[1:])
        case b"GROUPS" if len(arguments) == 1:
            await _existing(pairs, arguments[0])
            return []
    raise unsupported.subcommand(subcommand, "XINFO STREAM and GROUPS")


async def _described(pairs: Pairs, stream: Stream, options: Sequence[bytes]) -> dict[str, Any]:
    first = next(iter(await _entries(pairs, stream, 1)), None)
    figures = {
        "length": stream.size,
        "radix-tree-keys": 0,  # there is no such tree, but some clients find the other fields by their positions
        "radix-tree-nodes": 0,
        "last-generated-id": _text(stream.head.last_id),
        "max-deleted-entry-id": _text(stream.head.deleted_id),
        "entries-added": stream.head.added,
        "recorded-first-entry-id": _text(_ZERO) if first is None else first[0],
    }
    match [option.upper() for option in options]:
        case []:
            last = next(iter(await _entries(pairs, stream, 1, reverse=True)), None)
            return {**figures, "groups": 0, "first-entry": first, "last-entry": last}
        case [b"FULL"] | [b"FULL", b"COUNT", _]:
            count = integer_of(options[2]) if options[1:] else -1
            return {**figures, "entries": await _entries(pairs, stream, 10 if count < 0 else count), "groups": []}
    raise Refusal(SYNTAX)


# ── changing ──────────────────────────────────────────────────────────────────────────────────────────────────────────


class _Trimming:
    """The options MAXLEN, MINID and LIMIT of XADD and XTRIM."""

    def __init__(self) -> None:
        self._kept: int | StreamId | None = None
        """The number of entries that stay, or their lowest id."""
        self._is_rough = False
        self._limit: int | None = None

    @property
    def is_given(self) -> bool:
        return self._kept is not None

    def read_option(self, left: list[bytes]) -> bool:
        """Take an option from the reversed arguments, and return whether there was one."""
        if len(left) < 2 or left[-1].upper() not in (b"MAXLEN", b"MINID", b"LIMIT"):
            return False
        option = left.pop().upper()
        if option == b"LIMIT":
            self._limit = self._size_of(left.pop(), "LIMIT")
            return True
        if self._kept is not None:
            raise Refusal(f"{SYNTAX}, MAXLEN and MINID options at the same time are not compatible")
        if len(left) >= 2 and left[-1] in (b"~", b"="):
            self._is_rough = left.pop() == b"~"
        self._kept = self._size_of(left.pop(), "MAXLEN") if option == b"MAXLEN" else _id_of(left.pop())
        return True

    @staticmethod
    def _size_of(data: bytes, option: str) -> int:
        size = integer_of(data)
        if size < 0:
            raise Refusal(f"ERR The {option} argument must be >= 0.")
        return size

    def check(self, *, is_required: bool) -> None:
        if self._kept is None and self._limit:
            raise Refusal(f"{SYNTAX}, LIMIT cannot be used without specifying a trimming strategy")
        if self._kept is None and is_required:
            raise Refusal(f"{SYNTAX}, XTRIM must be called with a trimming strategy")
        if self._limit is not None and not self._is_rough:
            raise Refusal(f"{SYNTAX}, LIMIT cannot be used without the special ~ option")

    async def apply(self, stream: Stream) -> int:
        """Remove the oldest entries, and return their number."""
        if self._kept is None or self._kept == _ZERO:
            return 0
        if isinstance(self._kept, int):
            count = max(0, stream.size - self._kept)
        else:
            count = sum([len(page) async for page in stream.entries(last=_moved(self._kept, -1))])
        if self._is_rough and self._limit != 0:
            count = min(count, self._limit or 100 * _BLOCK)
        if self._is_rough and count < stream.size:
            count -= count % _BLOCK
        await stream.drop(count)
        return count


async def xadd(pairs: Pairs, key: bytes, *arguments: bytes) -> bytes | None:
    trimming = _Trimming()
    creates = True
    left = list(arguments)[::-1]
    while left:
        if left[-1].upper() == b"NOMKSTREAM":
            creates = False
            left.pop()
        elif not trimming.read_option(left):
            break
    wanted = left.pop() if left else b"*"
    lowest, highest = _allowed_ids(wanted, pairs.now)
    trimming.check(is_required=False)
    if not left or len(left) % 2:
        raise wrong_count("xadd")
    if highest == _ZERO:
        raise Refusal("ERR The ID specified in XADD must be greater than 0-0")
    stream = await pairs.open(Stream, key, writes=True)
    if not (stream.exists or creates):
        return None
    if stream.head.last_id == LAST_ID:
        raise Refusal("ERR The stream has exhausted the last possible ID, unable to add more items")
    id = max(lowest, _moved(stream.head.last_id, 1))
    if id > highest:
        raise Refusal("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    if not creates:
        pairs.note_read(OWN_KEYS)
    if trimming.is_given:
        pairs.note_read(OWN_MEMBERS)
    await stream.add(id, left[::-1])
    await trimming.apply(stream)
    return _text(id)


def _allowed_ids(wanted: bytes, now: int) -> tuple[StreamId, StreamId]:
    """Return the lowest and the highest id that ``*``, ``5-*`` or ``5-1`` allows."""
    if wanted == b"*":
        return (now // 1000, 0), LAST_ID
    if wanted.endswith(b"-*"):
        lowest = _id_of(wanted[:-1] + b"0")
        return lowest, (lowest[0], _PART_MAX)
    return _id_of(wanted), _id_of(wanted)


async def xtrim(pairs: Pairs, key: bytes, *options: bytes) -> int:
    trimming = _Trimming()
    left = list(options)[::-1]
    while left:
        if not trimming.read_option(left):
            raise Refusal(SYNTAX)
    trimming.check(is_required=True)
    return await trimming.apply(await pairs.open(Stream, key, writes=True))


async def xdel(pairs: Pairs, key: bytes, *ids: bytes) -> int:
    stream = await pairs.open(Stream, key, writes=True)
    if not stream.exists:
        return 0
    return sum([await stream.remove(list(map(_id_of, piece))) async for piece in pairs.call.work.pieces(list(ids))])


async def xsetid(pairs: Pairs, key: bytes, last: bytes, *options: bytes) -> Any:
    last_id = _id_of(last)
    added: int | None = None
    deleted_id = _ZERO
    left = list(options)[::-1]
    while left:
        option = left.pop().upper()
        if option == b"ENTRIESADDED" and left:
            added = integer_of(left.pop())
            if added < 0:
                raise Refusal("ERR entries_added must be positive")
        elif option == b"MAXDELETEDID" and left:
            deleted_id = _id_of(left.pop())
            if last_id < deleted_id:
                raise Refusal("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            raise Refusal(SYNTAX)
    stream = await _existing(pairs, key, writes=True)
    if last_id < LAST_ID and await _entries(pairs, stream, 1, _moved(last_id, 1)):
        raise Refusal("ERR The ID specified in XSETID is smaller than the target stream top item")
    if added is not None and added < stream.size:
        raise Refusal("ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.head.last_id = last_id
    if added is not None:
        stream.head.added = added
    if deleted_id != _ZERO:
        stream.head.deleted_id = deleted_id
    await stream.save()
    return OK
