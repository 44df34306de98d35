"""Split JSON objects into columns if they all have the same members in the same order, as most files' rows do."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import lru_cache
from typing import Annotated, Any, Final

import msgspec

from kvql.language.names import KEY, VALUE

_ROWS_MIN: Final = 16
_MEMBERS_MAX: Final = 200
_decode_row: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_encoder: Final = msgspec.json.Encoder()
_Key = str | Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)]


def columns_of(rows: Sequence[str]) -> dict[str, bytes] | None:
    """Return the JSON texts of each member, with a line for each row, or None if the rows differ or are invalid."""
    if len(rows) < _ROWS_MIN:
        return None
    try:
        names = tuple(_decode_row(rows[0]))
        if not 0 < len(names) <= _MEMBERS_MAX or names != tuple(_decode_row(rows[-1])):
            return None
        decoded = list(map(_decoder(names), rows))
        # The decoder also accepts another order, and a name that is repeated. Encoding the rows again reveals both.
        again, written = _encoder.encode(decoded), f"[{','.join(rows)}]".encode()
        if again != written:
            compact = _compact(written)
            if again != compact and _compact(again) != compact:  # nested values keep their spaces
                return None
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None
    columns = list(map(_encoder.encode_lines, zip(*map(msgspec.structs.astuple, decoded), strict=True)))
    has_line_breaks = b"\n" in again or b"\r" in again
    return None if has_line_breaks else dict(zip(names, columns, strict=True))


def are_objects_with_keys(rows: Iterator[str], key_names: Collection[str]) -> bool:
    """Return true if every row is certain to produce a pair. ``key_names`` are the members that KEY uses.

    False only means that the rows need a closer look.
    """
    try:
        first = next(rows, "")
        # An object that only has "value" is unwrapped, which can fail. Requiring a second member rules that out.
        other = next((name for name in _decode_row(first) if name not in (KEY, VALUE, *key_names)), None)
        if other is None:
            return False
        members: list[tuple[str, Any, Any]] = [(name, _Key, msgspec.NODEFAULT) for name in key_names]
        members.append((other, msgspec.Raw, msgspec.NODEFAULT))
        if not key_names:  # without KEY, a member called "key" may become the key
            members.append((KEY, None, None))
        fields = [
            (f"f{at}", kind, msgspec.field(default=default, name=name))
            for at, (name, kind, default) in enumerate(members)
        ]
        decode = msgspec.json.Decoder(msgspec.defstruct("Row", fields, gc=False)).decode
        decode(first)
        deque(map(decode, rows), maxlen=0)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return False
    return True


def _compact(text: bytes) -> bytes:
    return msgspec.json.format(text, indent=-1)


@lru_cache(maxsize=16)
def _decoder(names: tuple[str, ...]) -> Callable[[str], Any]:
    """Return a decoder for objects with exactly these members. Raise ``ValueError`` if msgspec refuses a name."""
    fields = {f"f{at}": name for at, name in enumerate(names)}
    kind = msgspec.defstruct(
        "Row", [(field, msgspec.Raw) for field in fields], rename=fields, forbid_unknown_fields=True, gc=False
    )
    return msgspec.json.Decoder(kind).decode
