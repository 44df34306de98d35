"""Search texts for regular expressions (``~`` and ``~*``) with the library RE2. The time grows linearly with the length
of the text.

The time also grows with the size of the regular expression. So there is a limit for the length of the text times the
size of the regular expression. As in PostgreSQL, ``.`` matches a line break, and ``^`` and ``$`` match only at the ends
of the text; ``(?-s)`` and ``(?m)`` change that.

The time grows with the number of groups too, and a search can't be interrupted. So if a pattern has many groups and the
text is long, the search first ignores the groups. They are found later, a few at a time, and only if they are needed.
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from typing import Any, Final
from weakref import WeakSet

from kvql import errors
from kvql.errors import Error
from kvql.hosts import process
from kvql.support.patterns import lazy_pattern
from kvql_server.model import validation
from kvql_server.request.running_request import check_deadline

_MEMORY_MAX: Final = 1024 * 1024
"""The maximum memory, in bytes, that the library RE2 may use for one regular expression."""
_STEPS_MAX: Final = 1 << 28
"""The limit for the work of one search: the length of the text in bytes, times the number of instructions in the
compiled regular expression. A search at this limit takes one second at worst, and usually a hundredth of that. It
cannot be interrupted."""
SEARCHES_S: Final = 1.0
"""The limit for the CPU time of all searches in one text, in seconds. Each search can read the whole rest of the text,
as ``a*b|a`` does in ``aaa…``, so a limit for one search is not enough."""
_GROUPS_S: Final = 2 * SEARCHES_S
"""The limit for finding the groups of one match. Finding them in several steps takes longer than in one search."""
_FEW_GROUPS: Final = 9
_GROUPS_AT_ONCE: Final = 32
_GROUP_STEPS_MAX: Final = 100_000_000
"""The steps of a search, times its number of groups, up to which it finds all groups at once. That takes 30 ms."""
_COSTLY: Final = lazy_pattern(r"\\[pP]|\{[0-9,]{3,}")
_COSTLY_MAX: Final = 200
"""The maximum number of Unicode classes and large repetitions in a regular expression. If it had thousands, the library
RE2 would need a second and 500 MB only to refuse it."""
_SHOWN_MAX: Final = 80
_LONG_BYTES: Final = 1000
"""Shorter texts are searched so quickly that the checks of the deadline between rows are enough."""
_NOT_SIMPLE: Final = lazy_pattern(r"[][\\(){}|?]")
_VARIABLE: Final = lazy_pattern(r".[*+]+|[.^$]", re.DOTALL)
"""Finds the parts of a simple regular expression that do not stand for one fixed text, such as ``.*`` or ``a+``."""


class Regex:
    """A compiled regular expression. Call it with a text to find out whether the text contains a match. It raises error
    53400 if the text is too long for this regular expression. ``size`` is the number of instructions into which the
    library RE2 has compiled it."""

    __slots__ = ("__weakref__", "_bare", "_compile", "_compiled", "_fixed", "_length_max", "_quick_length", "size")

    def __init__(self, compile: Callable[..., Any], fixed: bytes = b"") -> None:
        self._compile = compile
        self._compiled = compile()
        self._fixed = fixed
        self.size: int = self._compiled.programsize
        self._length_max = _STEPS_MAX // self.size
        groups = self._compiled.groups
        self._quick_length = _GROUP_STEPS_MAX // (self.size * groups) if groups > _FEW_GROUPS else math.inf
        """The length of a text up to which all groups are found at once."""
        self._bare: Regex | None = None
        """The same expression without groups."""
        _in_use.add(self)

    def renew(self) -> None:
        """Compile the expression again before its next search."""
        _inherited.append(self._compiled)
        self._compiled = None

    def _again(self) -> Any:
        self._compiled = self._compile()
        return self._compiled

    def search(self, text: bytes, at: int) -> Any:
        if len(text) - at <= self._quick_length or not self._can_omit_groups():
            return (self._compiled or self._again()).search(text, at)
        self._bare = self._bare or Regex(partial(self._compile, range(0)))
        found = self._bare.search(text, at)
        return found and self.divided(text, found.start(), found.end(), _GROUPS_S)

    def _can_omit_groups(self) -> bool:
        return not _has_empty_loop((self._compiled or self._again()).pattern)

    def exactly(self, text: bytes, begin: int, end: int) -> Any:
        """Return the match of exactly these bytes, or None. Constraints such as ``$`` see the whole text."""
        return (self._compiled or self._again()).fullmatch(text, begin, end)

    def divided(self, text: bytes, begin: int, end: int, limit_s: float = math.inf) -> Any:
        """Return the match of exactly these bytes, which are known to match. Its groups may be found only on demand."""
        if end - begin <= self._quick_length or not self._can_omit_groups():
            return self.exactly(text, begin, end)
        return _LazyMatch(self._compiled or self._again(), self._compile, text, (begin, end), limit_s)

    def end_of_match(self, text: bytes, begin: int, limit: int) -> int | None:
        found = (self._compiled or self._again()).match(text, begin, limit)
        return None if found is None else int(found.end())

    def __call__(self, text: str) -> bool:
        # search the text as UTF-8 bytes, because RE2 is slower with a str: it converts the position of the match
        encoded = text.encode()
        if len(encoded) > self._length_max:
            raise too_costly(len(encoded))
        if len(encoded) > _LONG_BYTES:
            check_deadline()  # one row can have any number of searches
        # first search for the text that every match must contain, because this is thirty times as fast as RE2
        return self._fixed in encoded and (self._compiled or self._again()).search(encoded) is not None

    def matches(self, text: bytes, at: int) -> Iterator[Any]:
        """Yield the matches in a text in UTF-8, from the byte ``at`` on. Raise error 53400 if they take too long."""
        return self.matches_by(self.search, text, at)

    def matches_by(self, search: Callable[[bytes, int], Any], text: bytes, at: int) -> Iterator[Any]:
        if len(text) > self._length_max:
            raise too_costly(len(text))
        spent = 0.0
        is_long = len(text) > _LONG_BYTES
        while at <= len(text):
            if is_long:
                check_deadline()
            start = time.thread_time()
            match = search(text, at)
            spent += time.thread_time() - start
            if match is None:
                return
            if spent > SEARCHES_S:
                raise too_costly(len(text))
            yield match
            begin, at = match.span()
            if begin == at:
                at += 1
                while at < len(text) and text[at] & 0xC0 == 0x80:  # do not search inside a character
                    at += 1


class _LazyMatch:
    """Has the members of RE2's matches that the functions use, but finds each group only when it is asked for."""

    def __init__(
        self, compiled: Any, compile: Callable[[range], Any], text: bytes, span: tuple[int, int], limit_s: float
    ) -> None:
        self.re = compiled
        self._compile = compile
        self._text = text
        self._spans = {0: span}
        self._left_s = limit_s

    def span(self, number: int = 0) -> tuple[int, int]:
        if number not in self._spans:
            check_deadline()
            if self._left_s < 0:
                raise too_costly(len(self._text))
            # most callers want just one group, and the others want them all, in order
            count = 1 if len(self._spans) == 1 else _GROUPS_AT_ONCE
            numbers = range(number, min(number + count, self.re.groups + 1))
            start = time.thread_time()
            found = self._compile(numbers).fullmatch(self._text, *self._spans[0])
            self._left_s -= time.thread_time() - start
            self._spans.update({one: found.span(at) for at, one in enumerate(numbers, 1)})
        return self._spans[number]

    def group(self, number: int) -> bytes | None:
        begin, end = self.span(number)
        return None if begin < 0 else self._text[begin:end]


_in_use: Final = WeakSet[Regex]()
_inherited: Final[list[object]] = []
"""The expressions of the parent process. They are never freed, because they may be half changed."""


def _after_fork() -> None:
    """Replace all expressions. RE2 has a lock in each, which another thread of the parent may have held."""
    if regexes := list(_in_use):
        _library().purge()
    for regex in regexes:
        regex.renew()


process.in_child(_after_fork)


def check_compilable(pattern: str) -> None:
    validation.check_pattern(pattern)
    if len(_COSTLY.findall(pattern)) > _COSTLY_MAX:
        raise _too_large()


@lru_cache(maxsize=256)
def compiled_regex(pattern: str, insensitive: bool, *, captures: bool = False, is_longest: bool = False) -> Regex:
    """Compile a regular expression, or take it from a cache. Raise error 2201B if it is invalid and 22023 if it is too
    long."""
    check_compilable(pattern)
    if re.search(r"\\[ymMYZu]", pattern):
        from kvql_server.sql.expressions.library.patterns import for_re2

        pattern = for_re2(pattern)
    re2 = _library()
    compile = partial(_compile, pattern, _options(re2, insensitive, captures, is_longest))
    try:
        return Regex(compile, b"" if insensitive else fixed_text(pattern))
    except re2.error as e:
        raise _invalid(e) from None


def _compile(pattern: str, options: Any, groups: range | None = None) -> Any:
    """Compile a pattern with RE2. If the numbers of some ``groups`` are given, the others don't capture."""
    if groups is not None:
        from kvql_server.sql.expressions.library.patterns import with_groups

        pattern = with_groups(pattern, groups)
    return _library().compile(pattern, options=options)


@lru_cache(maxsize=256)
def _has_empty_loop(pattern: str) -> bool:
    """Return whether a repeated group can match nothing, as in ``(a*|b)*``. Which match RE2 prefers then depends on
    which groups capture."""
    from kvql_server.sql.expressions.library.patterns import looped_groups

    options = _options(_library(), insensitive=False, captures=False, is_longest=False)
    return any(_compile(group, options).fullmatch(b"") for group in looped_groups(pattern))


def fixed_text(pattern: str) -> bytes:
    """Return the longest text that every match of a regular expression must contain. It is empty unless the expression
    has only plain characters, dots, ``^``, ``$``, ``*`` and ``+``."""
    if _NOT_SIMPLE.search(pattern) is not None:
        return b""
    return max(_VARIABLE.split(pattern), key=len).encode()


def _library() -> Any:
    """Import the library RE2, which searches for regular expressions. Raise error 0A000 if it is not installed: some
    platforms have no package of it."""
    try:
        import re2
    except ImportError:
        from kvql.support.packages import install_hint

        raise errors.error(
            errors.NOT_SUPPORTED,
            "regular expressions require the google-re2 package, which is not installed",
            hint=f"use LIKE, or {install_hint('google-re2')}",
        ) from None
    return re2


def _options(re2: Any, insensitive: bool, captures: bool, is_longest: bool) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.max_mem = _MEMORY_MAX
    options.never_capture = not captures
    options.longest_match = is_longest
    options.dot_nl = True
    options.case_sensitive = not insensitive
    return options


def _invalid(error: Exception) -> Error:
    """Return the error for an invalid regular expression. It contains the message of the library RE2, which quotes the
    invalid part."""
    [why] = error.args
    text = why.decode(errors="replace") if isinstance(why, bytes) else str(why)
    shown = text if len(text) <= _SHOWN_MAX else text[: _SHOWN_MAX - 3] + "..."
    if text.startswith("pattern too large"):
        return _too_large()
    return errors.error(
        errors.INVALID_REGEX,
        f"invalid regular expression: {shown}",
        hint="KVQL uses RE2 syntax, which does not support backreferences",
    )


def _too_large() -> Error:
    return errors.error(
        errors.INVALID_REGEX,
        "invalid regular expression: the pattern is too large",
        hint="use smaller repetition counts in {n,m}",
    )


def too_costly(length: int) -> Error:
    return errors.error(
        errors.LIMIT,
        f"the regular expression is too large for a string of {length:,} bytes",
        hint="use smaller repetition counts and character classes, or use LIKE instead",
    )
