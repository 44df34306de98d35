r"""Parse a series of ``PUT k v;`` or ``UPSERT k v;`` statements in bulk, into a list of keys and a list of values.

A script that a program wrote often has many thousands of these statements. This module splits the text with one regular
expression, which is much faster than the normal parser (``lalr_parser``). If the text has no quotes, comments and
brackets, ``str.split`` is used instead, which is twice as fast again.

The regular expression accepts a statement only if the normal parser would read the same key and the same value from it.
Keys and values are words without quotes, or texts in quotes. The first statement of any other form ends the series, and
the normal parser reads it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, Final

from kvql.ast import Put, Upsert
from kvql.parser.checks import comment_after
from kvql.parser.matching import known, total
from kvql.parser.tables import BETWEEN
from kvql.span import Span
from kvql.support.records import NamedTuple
from kvql.values import bare_values
from kvql.values.texts import is_calculation, is_file_reference

WINDOW_MAX: Final = 1 << 16
"""The maximum number of characters that are split into PUT or UPSERT statements in one step."""
WINDOW_MIN: Final = 1 << 9
"""The number of characters that are split in one step if PUT statements and other kinds of statements alternate. After
the first statement of another kind, the rest of the piece must be split again, so it must be short."""

Kind = type[Put] | type[Upsert]

_BREAKS: Final = r"\s;,'\"()\[\]{}"
_NO_WORDS: Final = (*",'\"()[]{}", "--", "/*")
"""The signs that ``str.split`` cannot handle. An ASCII text without them has only unquoted words, ``;`` and spaces."""
_WORDS: Final = 4
"""The number of words in a statement such as ``PUT k v ;``: the keyword, the key, the value and the semicolon."""
_BARE: Final = (
    # a word must not contain -- or /*, which begin a comment
    rf"(?![?:])(?=[^{_BREAKS}])[^{_BREAKS}\-/]*+(?:(?:-(?!-)|/(?!\*))[^{_BREAKS}\-/]*+|(?!))*+"
)
_QUOTED: Final = r"[^']*+(?:''[^']*+|(?!))*+"
_blank: Final = total(BETWEEN)
_PARAMETER: Final = re.compile(r"[\s;][?:]").search
_OPTION_AFTER: Final = re.compile(r";[ \t]*--[a-zA-Z]").search
_SUSPECT_STARTS: Final = frozenset("@+-*/%vV")

_BARE_KEY, _QUOTED_KEY, _BARE_VALUE, _QUOTED_VALUE, _REST = range(1, 6)
_GROUPS: Final = 6
"""The number of items that ``re.split`` returns for each statement: the empty text before it, and five groups."""


class _Form(NamedTuple):
    kind: Kind
    match: Callable[..., re.Match[str] | None]
    """Matches one PUT or UPSERT statement, with the white space and comments before it."""
    split: Callable[[str], list[Any]]
    """Splits a text into the keys and values of its PUT or UPSERT statements, and the rest that has another form."""


@cache
def _form(keyword: str) -> _Form:
    # re.IGNORECASE is not used, because it would also accept ſ (an old form of s) for S
    letters = "".join(f"[{c}{c.lower()}]" for c in keyword)
    pair = rf"(?:({_BARE})\s|'({_QUOTED})')\s*+(?:({_BARE})|'({_QUOTED})')"
    one = rf"{BETWEEN}{letters}(?!\w)\s*+{pair}\s*+;"
    return _Form(_KINDS[keyword], re.compile(one).match, re.compile(rf"{one}|([\s\S]+)").split)


_KINDS: Final[dict[str, Kind]] = {"PUT": Put, "UPSERT": Upsert}
FIRST: Final = {"P": "PUT", "p": "PUT", "U": "UPSERT", "u": "UPSERT"}
"""The keyword PUT or UPSERT, by the first letter of a statement. ``Columns`` reads long series of these statements."""


class Columns:
    """A series of PUT or of UPSERT statements in a script, as one list of keys and one list of values.

    Each statement writes one pair, without a time to live and without a comment. The text of a single statement is
    searched only if a caller asks for it, for example to report an error.
    """

    __slots__ = ("_at", "_offset", "_text", "end", "keys", "kind", "values")

    def __init__(
        self, kind: Kind, keys: list[str], values: list[Any], text: str, at: int, end: int, offset: int
    ) -> None:
        self.kind = kind
        self.keys = keys
        self.values = values
        self.end = end
        """The position after the last ``;`` of the series, in the piece of the script that was searched."""
        self._text = text
        self._at = at
        self._offset = offset

    def __len__(self) -> int:
        return len(self.keys)

    @property
    def start(self) -> int:
        """The position of the first statement of the series in the whole script."""
        return self._offset + self._at

    @property
    def span(self) -> Span:
        """The range of the whole series in the script, from its first statement to its last."""
        last = len(self._text[self._at : self.end - 1].rstrip())
        return Span(self._offset + self._at, self._offset + self._at + last)

    @property
    def text(self) -> str:
        return self._text[self._at : self.end]

    def statement(self, place: int) -> tuple[Span, str]:
        """Return the position and the text of one statement of the series. ``place`` is its index in the series."""
        return next(self.statements(place))

    def statements(self, first: int = 0) -> Iterator[tuple[Span, str]]:
        """Yield the position and the text of each statement from the index ``first`` on."""
        text, at = self._text, self._at
        match = _form(FIRST[text[at]]).match
        for place in range(len(self)):
            end = known(match(text, at)).end()
            if place >= first:
                start = _blank(text, at).end()
                own = text[start : end - 1].rstrip()
                yield Span(self._offset + start, self._offset + start + len(own)), own
            at = end

    def without_last(self) -> Columns:
        """Return the series without its last statement. The result may be empty."""
        last, _ = self.statement(len(self) - 1)
        end = last.start - self._offset
        return Columns(self.kind, self.keys[:-1], self.values[:-1], self._text, self._at, end, self._offset)


def take(text: str, at: int, offset: int, window: int) -> Columns | None:
    """Read the series of PUT or UPSERT statements that begins at ``text[at]``. Read at most ``window`` characters.

    Return None if the first statement has another form than ``PUT k v;``. Its first letter must be one of ``FIRST``.
    ``offset`` is the number of characters in the script before ``text``.
    """
    form = _form(FIRST[text[at]])
    first = form.match(text, at)
    if first is None:
        return None
    if _first_suspect([first[_BARE_VALUE]], form.kind) == 0:
        return None
    piece = text[at : at + window]
    if "--" in piece and (option := _OPTION_AFTER(piece)):
        piece = piece[: option.start()]  # the normal parser reads the statement before this comment
    found = _words(piece) or _splits(piece, form)
    if found is None:
        return None
    keys, values, length = found
    place = _first_suspect(values, form.kind) if form.kind is Upsert or "@" in piece else None
    if place == 0:
        return None
    if place is not None:
        end = at
        for _ in range(place):
            end = known(form.match(text, end)).end()
        keys, values, length = keys[:place], values[:place], end - at
    if comment_after(text, at + length):  # the window has ended just before a comment
        return None
    if not piece.isascii() and not _is_unicode(piece[:length]):
        return None
    return Columns(form.kind, keys, values, text, at, at + length, offset)


def _first_suspect(values: list[Any], kind: Kind) -> int | None:
    """Return the index of the first value that the normal parser refuses unless it is quoted, or None."""
    for place, value in enumerate(values):
        if type(value) is not str or value[:1] not in _SUSPECT_STARTS:
            continue
        if is_file_reference(value) or (kind is Upsert and is_calculation(value)):
            return place
    return None


_Found = tuple[list[str], list[Any], int]
"""The keys and the values of a series of PUT or UPSERT statements, and the position after the last statement."""


def _words(piece: str) -> _Found | None:
    """Split PUT or UPSERT statements without quotes into keys and values. Return None if the text has another form.

    The caller knows that the first statement is valid. The others must have the same keyword and the same number of
    words.
    """
    if not piece.isascii() or any(mark in piece for mark in _NO_WORDS):
        return None
    length = piece.rfind(";") + 1
    words = piece[:length].replace(";", " ; ").split()
    count = piece.count(";")
    if not count or len(words) != _WORDS * count or words[3::_WORDS].count(";") != count:
        return None
    if words[::_WORDS].count(words[0]) != count:
        return None
    keys, values = words[1::_WORDS], words[2::_WORDS]
    if (":" in piece or "?" in piece) and _PARAMETER(piece):
        return None
    return keys, bare_values(values), length


def _splits(piece: str, form: _Form) -> _Found | None:
    """Split PUT or UPSERT statements, which may have quotes and comments, into a list of keys and a list of values."""
    parts = form.split(piece)
    left = parts[-2]
    if left is not None:
        if len(parts) <= _GROUPS + 1:
            return None
        del parts[-_GROUPS - 1 : -1]
    keys = _column(parts[_BARE_KEY::_GROUPS], parts[_QUOTED_KEY::_GROUPS], list)
    values = _column(parts[_BARE_VALUE::_GROUPS], parts[_QUOTED_VALUE::_GROUPS], bare_values)
    return keys, values, len(piece) - len(left or "")


def _column(bare: list[str | None], quoted: list[str | None], read: Callable[[Any], list[Any]]) -> list[Any]:
    """Merge the unquoted and the quoted keys (or values) of a series of statements into one list.

    Both lists have one item for each statement; it is None in one of them. ``read`` converts the unquoted words.
    """
    if None not in bare:
        return read(bare)
    texts = [t.replace("''", "'") if t is not None and "'" in t else t for t in quoted]
    if None not in texts:
        return texts
    words = iter(read([word for word in bare if word is not None]))
    return [next(words) if text is None else text for text in texts]


def _is_unicode(text: str) -> bool:
    """Return whether ``text`` is valid Unicode. If not, the normal parser reads it and reports the wrong statement."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True
