"""Split the bytes of a client into messages, and build the server's messages. Nothing here does I/O."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import own_name, schema_of
from kvql.result import Notice
from kvql.values.texts import decode_utf8
from kvql_server.model import common_errors
from kvql_server.sql.type_inference import Column

VIOLATION: Final = "08P01"
TOO_LARGE: Final = "54000"
TLS_REQUEST, GSS_REQUEST = struct.pack("!ii", 8, 80877103), struct.pack("!ii", 8, 80877104)
CANCEL_REQUEST: Final = struct.pack("!ii", 16, 80877102)
STARTUP: Final = ""
"""The kind of the first message, which has no letter."""
STRANGER_BYTES: Final = 10_000
"""The maximum size of a message before the login."""
COPY_BYTES: Final = 16_384
ROOM_BYTES: Final = 64 * 1024
"""The size of answers above which they are sent unasked. Smaller buffers are not counted for the user."""
INT16, UINT16, INT32 = struct.Struct("!h"), struct.Struct("!H"), struct.Struct("!i")
_HEAD: Final = struct.Struct("!Bi")
_KINDS: Final = frozenset("BCDEFHPQSXcdfp")
_CODES: Final = {errors.NO_SUCH_NAMESPACE: errors.UNKNOWN_TABLE, errors.DUPLICATE_NAMESPACE: errors.DUPLICATE_INDEX}


def violation(message: str) -> Error:
    return errors.error(VIOLATION, message)


def changed_type(why: str) -> Error:
    """Return the error after which drivers prepare a statement again."""
    hint = f"{why}; prepare the statement again, or add a cast"
    error = errors.error(errors.NOT_SUPPORTED, "cached plan must not change result type", hint=hint)
    return error.about(routine="RevalidateCachedQuery")


class Messages:
    """The bytes that a client has sent. The data of COPY has no limit, and comes in pieces."""

    def __init__(self) -> None:
        self.bytes_max = STRANGER_BYTES
        self.data = bytearray()
        self._has_begun = False
        self._copy_left = 0

    def take(self) -> tuple[str, bytes] | None:
        """Remove the next message and return its kind and body, or None if it is not whole yet. After an error, no
        further message can be read."""
        data = self.data
        if self._copy_left:
            body = bytes(data[: min(self._copy_left, COPY_BYTES)])
            self._copy_left -= len(body)
            del data[: len(body)]
            return ("d", body) if body else None
        if len(data) < 5:
            return None
        if self._has_begun:
            code, size = _HEAD.unpack_from(data)
            kind, start = chr(code), 1
            if kind not in _KINDS:
                raise violation(f"invalid frontend message type {code}")
        else:
            kind, start, size = STARTUP, 0, INT32.unpack_from(data)[0]
        if size < 4:
            raise violation(f"invalid message length {size}")
        if kind == "d" and size > COPY_BYTES:
            self._copy_left = size - 4
            del data[:5]
            return kind, b""
        if size > self.bytes_max:
            hint = "send less data at a time, use COPY, or increase the message_bytes_max setting" if start else None
            raise errors.error(
                TOO_LARGE, f"message is too large ({size:,} bytes; the limit is {self.bytes_max:,})", hint=hint
            )
        if len(data) < start + size:
            return None
        body, self._has_begun = bytes(data[start + 4 : start + size]), True
        del data[: start + size]
        return kind, body

    @property
    def is_partial(self) -> bool:
        return bool(self.data or self._copy_left)

    def ahead(self) -> Iterator[str]:
        """Yield the kinds of the next few messages, as far as they have begun to arrive."""
        data, at = self.data, 0
        while at < min(len(data), 256):
            yield chr(data[at])
            at += 1 + max(4, int.from_bytes(data[at + 1 : at + 5]))


class Body:
    """Reads the parts of a message in order. Raises error 08P01 if one is missing."""

    __slots__ = ("at", "data")

    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def text(self) -> str:
        start, end = self.at, self.data.find(0, self.at)
        if end < 0:
            raise violation("invalid string in message")
        self.at = end + 1
        return decode_utf8(self.data[start:end]) if end > start else ""

    def part(self, size: int) -> bytes:
        found = self.data[self.at : self.at + size]
        if len(found) != size:
            raise violation("insufficient data left in message")
        self.at += size
        return found

    def number(self, form: struct.Struct = INT32) -> int:
        try:
            found: int = form.unpack_from(self.data, self.at)[0]
        except struct.error:
            raise violation("insufficient data left in message") from None
        self.at += form.size
        return found

    def numbers(self, code: str, size: int) -> tuple[int, ...]:
        count = self.number(UINT16)
        return struct.unpack(f"!{count}{code}", self.part(count * size)) if count else ()

    def value(self) -> bytes | None:
        size = self.number()
        return None if size == -1 else self.part(size)

    def end(self) -> None:
        if self.at != len(self.data):
            raise violation("invalid message format")


class Bind(NamedTuple):
    portal: str
    statement: str
    formats: tuple[int, ...]
    values: list[bytes | None]
    result_formats: tuple[int, ...]


def read_startup(data: bytes) -> tuple[int, dict[str, str]]:
    """Return the minor version of the protocol, and the parameters."""
    body, found = Body(data), {}
    major, minor = body.number(UINT16), body.number(UINT16)
    if major != 3:
        raise errors.error(errors.NOT_SUPPORTED, f"unsupported frontend protocol {major}.{minor}: server supports 3.0")
    while name := body.text():
        found[name] = body.text()
    body.end()
    return minor, found


def read_text(data: bytes) -> str:
    text = (body := Body(data)).text()
    body.end()
    return text


def read_parse(data: bytes) -> tuple[str, str, tuple[int, ...]]:
    body = Body(data)
    found = body.text(), body.text(), body.numbers("I", 4)
    body.end()
    return found


def read_bind(data: bytes) -> Bind:
    body = Body(data)
    portal, statement, formats = body.text(), body.text(), body.numbers("h", 2)
    found = Bind(portal, statement, formats, [body.value() for _ in range(body.number(UINT16))], body.numbers("h", 2))
    body.end()
    return found


def read_target(data: bytes) -> tuple[bool, str]:
    """Return whether Describe or Close is about a portal, and the name."""
    if data[:1] not in (b"S", b"P"):
        raise violation("invalid DESCRIBE or CLOSE message subtype")
    return data[:1] == b"P", read_text(data[1:])


def read_execute(data: bytes) -> tuple[str, int]:
    body = Body(data)
    found = body.text(), max(0, body.number())
    body.end()
    return found


def each_format(formats: tuple[int, ...], count: int) -> tuple[int, ...]:
    """Return a format for each value: 0 for text, 1 for binary. A client may send none, or one for all."""
    if not set(formats) <= {0, 1}:
        raise errors.error(errors.INVALID, "unsupported format code")
    if len(formats) not in (0, 1, count):
        raise violation(f"bind message has {len(formats)} formats for {count} values")
    return formats if len(formats) > 1 else (formats or (0,)) * count


# ── messages of the server ────────────────────────────────────────────────────────────────────────────────────────


def message(kind: bytes, body: bytes = b"") -> bytes:
    return kind + INT32.pack(len(body) + 4) + body


def texts(*parts: str) -> bytes:
    return b"".join([part.replace("\0", "\\0").encode(errors="replace") + b"\0" for part in parts])


PARSED, BOUND, CLOSED, NO_DATA, SUSPENDED, EMPTY, COPY_DONE = [message(bytes([kind])) for kind in b"123nsIc"]
ASK_PASSWORD, LOGGED_IN = message(b"R", INT32.pack(3)), message(b"R", INT32.pack(0))
IDLE, IN_TRANSACTION, FAILED = [message(b"Z", bytes([state])) for state in b"ITE"]


def complete(tag: str) -> bytes:
    return message(b"C", tag.encode() + b"\0")


def parameter_types(oids: Sequence[int]) -> bytes:
    return message(b"t", struct.pack(f"!H{len(oids)}I", len(oids), *oids))


def row_description(columns: Sequence[Column], formats: Sequence[int]) -> bytes:
    fields = [
        texts(name) + struct.pack("!IhIhih", table, number, sql.oid, sql.size, sql.modifier, form)
        for (name, sql, _, table, number), form in zip(columns, formats, strict=True)
    ]
    return message(b"T", UINT16.pack(len(fields)) + b"".join(fields)) if fields else NO_DATA


def copy_begins(kind: bytes, width: int, is_binary: bool) -> bytes:
    return message(kind, struct.pack(f"!bH{width}h", is_binary, width, *[is_binary] * width))


def failure(error: Error, severity: str = "ERROR") -> bytes:
    facts = error.facts
    detail = facts.get("detail")
    table = facts.get("table")
    fields = {
        "C": facts.get("specific_sqlstate") or _CODES.get(error.sqlstate, error.sqlstate),
        "M": common_errors.postgres_message(error),
        "D": detail and f"{detail[0].upper()}{detail[1:]}.",
        "H": None if error.hint == detail else error.hint,
        "W": "\n".join(getattr(error, "__notes__", ())),
        "s": table and schema_of(table),
        "t": table and own_name(table),
        "c": facts.get("column"),
        "n": facts.get("constraint"),
        "R": facts.get("routine"),
    }
    if error.span is not None and not (error.sqlstate.startswith("23") or "routine" in facts):
        fields["P"] = str(error.span.start + 1)
    return _report(b"E", severity, fields)


def notice(one: Notice, severity: str) -> bytes:
    return _report(b"N", severity, {"C": one.sqlstate, "M": one.message, "H": one.hint})


def _report(kind: bytes, severity: str, fields: dict[str, str | None]) -> bytes:
    parts = [letter + text for letter, text in fields.items() if text]
    return message(kind, texts("S" + severity, "V" + severity, *parts, ""))
