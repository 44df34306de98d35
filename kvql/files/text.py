"""Decode the bytes of data files, scripts and settings, as editors and spreadsheets save them.

A byte order mark selects UTF-8 or UTF-16. Without one, a file is UTF-8 unless the user names another encoding. KVQL
never guesses, because a wrong guess would silently change characters.
"""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain
from typing import Any, BinaryIO, Final

from kvql import errors
from kvql.errors import Error
from kvql.files.hints import add_option
from kvql.support.patterns import lazy_pattern

CHUNK_BYTES: Final = 1 << 18
_LONE_CR: Final = lazy_pattern("\r(?!\n)")
_NUL_IN_FIRST_LINE: Final = lazy_pattern("[^\r\n\0]*[\r\n]?\0")
"""Matches UTF-16 or UTF-32 that was decoded in narrower units. Later lines may contain NUL, as exports do."""
_INVALID: Final = "\udfff"
"""Marks an invalid byte in decoded text, and is followed by its hexadecimal digits. No valid text has a surrogate."""


def _mark_invalid(error: Any) -> tuple[str, int]:
    """Keep the text before an invalid byte, so that a script stops exactly there, whatever the size of its chunks."""
    return f"{_INVALID}{error.object[error.start]:02x}", error.end


codecs.register_error("kvql.mark", _mark_invalid)


def _decode(chunks: Iterable[bytes], encoding: str | None, on_error: str) -> tuple[Iterator[str], str]:
    """Return the text in chunks, and the name of the encoding that is used. ``encoding`` names a Python codec."""
    # The shell imports this module at each start, but most commands read no file.
    from kvql.support.packages import needed_for

    with needed_for("reading a text file"):
        import webencodings

    name = encoding or "UTF-8"
    codec = codecs.lookup(name)
    if codec.name.startswith("utf-32"):  # webencodings would take its byte order mark for that of UTF-16
        text = codecs.iterdecode(chunks, name, on_error)
        return chain([next(text, "").removeprefix("\ufeff")], text), name
    # Pass the codec itself, because the web's labels have other meanings: latin1 is windows-1252 there.
    default = webencodings.Encoding(name, codec)
    text, used = webencodings.iter_decode(chunks, default, on_error)
    return text, name if used is default else used.name.upper()


def encoding_of(head: bytes, named: str | None = None) -> str:
    """Return the name of the encoding in which a file that begins with ``head`` is read."""
    return _decode([head], named, "replace")[1]


def preview(head: bytes, encoding: str | None = None) -> str:
    """Decode the start of a file to recognize its format. Invalid bytes are replaced, so never use it for data."""
    try:
        return "".join(_decode([head], encoding, "replace")[0])
    except UnicodeError as e:  # the encoding requires a byte order mark
        raise _wrong_encoding(f"invalid {encoding}: {e}", has_options=True) from None


def decoded(file: BinaryIO, encoding: str | None = None, *, has_options: bool = False) -> Iterator[str]:
    """Yield the text of a file in chunks, without its byte order mark. If it has another encoding, yield the text
    before the first invalid byte, and raise 42601.

    ``has_options`` says whether the user can set the ``encoding`` option, so that the hint should name it.
    """
    chunks = iter(partial(getattr(file, "read1", file.read), CHUNK_BYTES), b"")
    line = 1
    try:
        texts, name = _decode(chunks, encoding, "kvql.mark")
        for chunk in texts:
            if line == 1 and "\0" in chunk and _NUL_IN_FIRST_LINE.match(chunk):
                message = "the first line contains a NUL character, as in UTF-32, or UTF-16 without a byte order mark"
                raise _wrong_encoding(message, has_options)
            text, invalid, rest = chunk.partition(_INVALID)
            line += text.count("\n") or text.count("\r")
            if text:
                yield text
            if invalid:
                raise _wrong_encoding(f"invalid {name}: byte 0x{rest[:2]} on line {line}", has_options, is_byte=True)
    except UnicodeError as e:
        raise _wrong_encoding(f"invalid {encoding}: {e}", has_options) from None


def _wrong_encoding(message: str, has_options: bool, *, is_byte: bool = False) -> Error:
    hint = "save the file as UTF-8"
    if has_options:
        hint += ", or " + add_option("encoding", None) + " with the encoding that it was saved in"
        hint += ", such as 'windows-1252', 'shift_jis', 'utf-16-le' or 'utf-32'"
    if has_options and is_byte:
        hint += "; if you don't know it, or the file mixes several, " + add_option("encoding", "latin-1")
        hint += ", which accepts every byte, but may garble the characters outside ASCII"
    return errors.error(errors.SYNTAX, message, hint=hint)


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


def script(file: BinaryIO, encoding: str | None = None, *, has_options: bool = False) -> Iterator[str]:
    """Yield the text of a script in chunks. If its first line ends with CR alone, all lines get LF instead. In other
    scripts, a CR stays, because it may be a part of a text in quotes."""
    has_cr_ends: bool | None = None
    start, held = "", ""
    for chunk in decoded(file, encoding, has_options=has_options):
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
