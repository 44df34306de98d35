"""Decode the bytes of data files, scripts and settings, as editors and spreadsheets save them.

A byte order mark decides between UTF-8, UTF-16 and UTF-32. Without one, a text is UTF-8 unless the user names another
encoding: to guess would change characters without a word.
"""

from __future__ import annotations

import codecs
import io
import re
from collections import deque
from collections.abc import Iterator
from typing import BinaryIO, Final

from kvql import errors
from kvql.errors import Error
from kvql.files.hints import add_option
from kvql.support.patterns import lazy_pattern

CHUNK_BYTES: Final = 1 << 18
_LONE_CR: Final = lazy_pattern("\r(?!\n)")
_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "UTF-32-LE"),  # it begins with the mark of UTF-16
    (codecs.BOM_UTF32_BE, "UTF-32-BE"),
    (codecs.BOM_UTF16_LE, "UTF-16-LE"),
    (codecs.BOM_UTF16_BE, "UTF-16-BE"),
    (codecs.BOM_UTF8, "UTF-8"),
)


def encoding_of(head: bytes, named: str | None = None) -> str:
    """Return the encoding of a text that begins with ``head``. A byte order mark wins over the user's word."""
    return next((name for mark, name in _MARKS if head.startswith(mark)), named or "UTF-8")


def decoded(file: BinaryIO, encoding: str | None = None, *, has_options: bool = False) -> Iterator[str]:
    """Yield the text of a file in chunks, without its byte order mark. At an invalid byte, yield the text before it,
    and raise 42601. ``has_options`` says whether the hint may name the option ``encoding``."""
    if not (has_options and file.seekable()):
        yield from _decoded(file, encoding, has_options, counts_lines=True)
        return
    # Counting the lines takes as long as decoding them, so a data file is read again if an error needs their number.
    start = file.tell()
    try:
        yield from _decoded(file, encoding, has_options, counts_lines=False)
    except Error as e:
        if e.sqlstate == errors.SYNTAX:
            file.seek(start)
            deque(_decoded(file, encoding, has_options, counts_lines=True), maxlen=0)
        raise


def _decoded(file: BinaryIO, encoding: str | None, has_options: bool, *, counts_lines: bool) -> Iterator[str]:
    read = getattr(file, "read1", file.read)
    data = read(CHUNK_BYTES)
    while any(mark.startswith(data) for mark, _ in _MARKS) and data and (more := read(CHUNK_BYTES)):
        data += more  # a pipe has given only a part of the mark
    name = encoding_of(data, encoding)
    if encoding is None and name == "UTF-8" and (wide := _wide(data)):
        raise _invalid(f"invalid UTF-8: the file looks like {wide} without a byte order mark", wide, has_options)
    decoder = codecs.getincrementaldecoder(name)()
    done, line, mark, ends_with_cr = 0, 1, "\ufeff", False
    while True:
        pending, failure = len(decoder.getstate()[0]), None
        try:
            text = decoder.decode(data, final=not data)
        except UnicodeDecodeError as e:
            text, failure = bytes(e.object[: e.start]).decode(name, "replace"), e
        except UnicodeError as e:
            raise errors.error(errors.SYNTAX, f"invalid {name}: {e}") from None
        if text:
            line += line_ends(text) - (ends_with_cr and text[0] == "\n") if counts_lines else 0
            text, mark, ends_with_cr = text.removeprefix(mark), "", text[-1] == "\r"
        if text:
            yield text
        if failure is not None:
            place = f"byte 0x{failure.object[failure.start]:02x} on line {line}"
            message = f"invalid {name}: {place}, at offset {done - pending + failure.start}"
            raise _invalid(message, _likely(data) if name == "UTF-8" else "", has_options)
        if not data:
            return
        done += len(data)
        data = read(CHUNK_BYTES)


def line_ends(text: str) -> int:
    """Count the line ends of a text, which are LF, CRLF or CR."""
    if "\r" not in text:
        return text.count("\n")
    return text.count("\n") + len(_LONE_CR.findall(text))


def last_line_end(text: str, end: int | None = None) -> int:
    """Return the place after the last line end. A CR at the very end may be the first half of one."""
    end = len(text) if end is None else end
    last = text.rfind("\n", 0, end)
    return max(last, text.rfind("\r", last + 1, max(0, end - 1))) + 1


def script(file: BinaryIO, encoding: str | None = None) -> Iterator[str]:
    """Yield the text of a script in chunks. If its first line ends with CR alone, all lines get LF instead. In other
    scripts, a CR stays, because it may be a part of a text in quotes."""
    has_cr_ends: bool | None = None
    start, held = "", ""
    for chunk in decoded(file, encoding):
        text, held = held + chunk, ""
        if has_cr_ends is not False and text[-1] == "\r":  # an LF may follow in the next chunk
            text, held = text[:-1], "\r"
        if has_cr_ends is None:
            start += text
            found = re.match(_FIRST_LINE, start) if "\r" in text or "\n" in text else None
            has_cr_ends = found[1] == "\r" if found else False if len(start) > 4 * CHUNK_BYTES else None
        if text:
            yield text.replace("\r\n", "\n").replace("\r", "\n") if has_cr_ends else text
    if held:
        yield "\n"


_FIRST_LINE: Final = r"""(?xs)
    (?: (?<!\w)[eE]'(?:[^'\\]++|\\.|(?!))*+'? | '[^']*+'? | "(?:[^"\\]++|\\.|(?!))*+"? | --[^\r\n]*+ | /\*.*?(?:\*/|\Z)
      | \w++ | [^\r\n] |(?!))*+
    (\r\n?|\n)"""
"""Matches a script up to its first line end outside of quotes and comments."""


def first_line(file: BinaryIO) -> str:
    """Return the first line of a file with a password. Raise ``ValueError`` for an invalid byte, without naming it."""
    line = ""
    try:
        for text in decoded(file):
            first, *rest = re.split("[\r\n]", text, maxsplit=1)
            line += first
            if rest:
                break
    except Error:
        raise ValueError("not UTF-8") from None
    return line


def settings(data: bytes) -> str:
    """Return the text of a file with settings, with LF at the ends of its lines. Raise ``ValueError`` for an invalid
    byte."""
    try:
        return io.StringIO("".join(decoded(io.BytesIO(data))), newline=None).read()
    except Error as e:
        raise ValueError(f"{e.message}; {e.hint}") from None


def _invalid(message: str, likely: str, has_options: bool) -> Error:
    hint = "save the file as UTF-8"
    if has_options and likely:
        hint = f"if the file is {likely}, " + add_option("encoding", likely) + f"; or {hint}"
    return errors.error(errors.SYNTAX, message, hint=hint)


def _wide(head: bytes) -> str:
    """Return the name of UTF-16 if every second byte is zero."""
    even, odd = head[:64:2], head[1:64:2]
    if len(odd) >= 4 and not any(odd) and all(even):
        return "utf-16-le"
    return "utf-16-be" if len(odd) >= 4 and not any(even) and all(odd) else ""


_SCRIPTS: Final = (("shift_jis", "[ぁ-ヶ]", 0.2), ("euc-kr", "[가-힣]", 0.95), ("gb18030", "[一-鿿]", 0.9))
"""Encodings with two bytes for a character, each with the share that certain characters have in its texts."""


def _likely(data: bytes) -> str:
    """Guess the encoding of bytes that are not UTF-8, for a hint."""
    runs = re.findall(rb"[\x80-\xff]+", data)
    # in languages with Latin letters, other bytes than ASCII stand alone
    if sum(map(len, runs)) < 1.5 * len(runs):
        return "windows-1252"
    for name, typical, share in _SCRIPTS:
        try:
            others = re.sub("[\0-\x7f]", "", codecs.getincrementaldecoder(name)().decode(data))
        except UnicodeDecodeError:
            continue
        if others and len(re.findall(typical, others)) >= share * len(others):
            return name
    return "windows-1251"
