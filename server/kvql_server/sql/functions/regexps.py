"""Define the functions that find and replace the matches of regular expressions, such as ``regexp_replace``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Json, Type
from kvql.values.sql_types import SQL_TYPES
from kvql.values.texts import shorten
from kvql_server.model.validation import check_pattern
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library.arrays import array_of_values
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.lengths import check_length
from kvql_server.sql.expressions.library.match import compiled_regex
from kvql_server.sql.expressions.library.operand_types import OperandType, Origin
from kvql_server.sql.expressions.library.pattern_rules import POSTGRES, with_flags
from kvql_server.sql.expressions.library.signatures import INTEGER, JSON, PATTERN, TEXT, Signature
from kvql_server.sql.expressions.postgres import conversions
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import computed

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_help: Final = partial(Help, "regular expressions")
TEXTS_RESULT: Final = OperandType(frozenset({Type.JSON}), Origin.SQL_ARRAY, SQL_TYPES["_text"])
_REFERENCE: Final = re.compile(rb"\\([1-9&\\])")


def matches(text: bytes, pattern: str, flags: str, start: int = 0) -> Iterator[Any]:
    """Yield the matches in a text in UTF-8, from the byte ``start`` on. Raise error 22023 for an unknown flag."""
    return with_flags(pattern, flags).matches(text, start)


def _positive(name: str, number: int, least: int = 1) -> int:
    if number < least:
        raise errors.error(errors.INVALID, f'invalid value for parameter "{name}": {number}')
    return number


def _offset(text: str, start: int) -> int:
    """Return the byte at which the character with the number ``start`` begins."""
    return len(text[: _positive("start", start) - 1].encode()) + (start > len(text) + 1)


def _group(match: Any, number: int) -> str | None:
    found = match.group(number) if number <= match.re.groups else None
    return None if found is None else found.decode(errors="replace")


def groups(match: Any) -> Json:
    """Return the texts of the groups in parentheses, or of the whole match if there are no groups."""
    return array_of_values(_group(match, number) for number in range(1, match.re.groups + 1) or [0])


def like(text: str, pattern: str, flags: str = "") -> bool:
    return next(matches(text.encode(), pattern, flags), None) is not None


define(
    "regexp_like",
    [Signature([TEXT, PATTERN, TEXT], Type.BOOLEAN, like, optional=1)],
    _help(
        "regexp_like(text, pattern [, flags])",
        "Returns true if some part of the string matches.",
        ["regexp_like('Ulm', '^u', 'i')"],
    ),
)


def count(text: str, pattern: str, start: int = 1, flags: str = "") -> int:
    return sum(1 for _ in matches(text.encode(), pattern, flags, _offset(text, start)))


define(
    "regexp_count",
    [Signature([TEXT, PATTERN, INTEGER, TEXT], Type.INTEGER, count, optional=2)],
    _help(
        "regexp_count(text, pattern [, start [, flags]])",
        "Returns the number of matches.",
        ["regexp_count('a1b22', '[0-9]+')"],
    ),
)


def first_match(text: str, pattern: str, flags: str = "") -> Json | None:
    return next(map(groups, matches(text.encode(), pattern, flags)), None)


define(
    "regexp_match",
    [Signature([TEXT, PATTERN, TEXT], TEXTS_RESULT, first_match, optional=1)],
    _help(
        "regexp_match(text, pattern [, flags])",
        "Returns the groups of the first match as an array, or NULL if nothing matches. If the pattern has no "
        "groups, the array contains the whole match.",
        ["regexp_match('user:7', '(.+):(.+)')"],
    ),
)


def substr(text: str, pattern: str, start: int = 1, number: int = 1, flags: str = "", group: int = 0) -> str | None:
    found = matches(text.encode(), pattern, flags, _offset(text, start))
    match = next(islice(found, _positive("n", number) - 1, None), None)
    _positive("subexpr", group, 0)
    return None if match is None else _group(match, 0 if group == 1 and not match.re.groups else group)


define(
    "regexp_substr",
    [Signature([TEXT, PATTERN, INTEGER, INTEGER, TEXT, INTEGER], Type.TEXT, substr, optional=4)],
    _help(
        "regexp_substr(text, pattern [, start [, n [, flags [, group]]]])",
        "Returns the first match or the n-th match, or NULL if there is no such match.",
        ["regexp_substr('a1b22', '[0-9]+', 1, 2)"],
    ),
)


def _duckdb_matches(text: str, pattern: str, flags: str) -> Iterator[Any]:
    """Return the matches by DuckDB's rules: RE2 syntax on every port, and ``.`` stops at a line break."""
    if unknown := set(flags) - set("cilmnps"):
        message = f"invalid regular expression option: {shorten(min(unknown))}"
        raise errors.error(errors.INVALID, message, hint="the flags are c, i, l, m, n, p and s")
    pattern = pattern.removeprefix(POSTGRES)
    if "l" in flags:
        pattern = re.escape(pattern)
    if flags.rfind("s") <= max(map(flags.rfind, "mnp")):
        pattern = f"(?-s){pattern}"
    regex = compiled_regex(pattern, flags.rfind("i") > flags.rfind("c"), captures=True)
    return regex.matches(text.encode(), 0)


def extract(text: str, pattern: str, group: int = 0, flags: str = "") -> str:
    if not 0 <= group <= 9:
        raise errors.error(errors.INVALID, f"group index must be between 0 and 9, not {group}")
    match = next(_duckdb_matches(text, pattern, flags), None)
    return "" if match is None else _group(match, group) or ""


def extract_named(text: str, pattern: str, names: Json, flags: str = "") -> Json:
    """Return an object with the first groups of a match, under the given names."""
    keys = names.load()
    if type(keys) is not list or set(map(type, keys)) != {str} or len(set(keys)) < len(keys):
        raise errors.error(errors.INVALID, "the group names must be an array of distinct strings")
    fields = dict.fromkeys(keys, "")
    match = next(_duckdb_matches(text, pattern, flags), None)
    if match is None:
        return Json.dump(fields)
    if match.re.groups < len(keys):
        raise errors.error(errors.INVALID, f"the pattern has too few groups for {len(keys)} names")
    length = 0
    for number, key in enumerate(keys, 1):
        fields[key] = _group(match, number) or ""
        length += len(fields[key])
        check_length(length)  # nested groups repeat the same text
    return Json.dump(fields)


define(
    "regexp_extract",
    [
        Signature([TEXT, PATTERN, INTEGER, TEXT], Type.TEXT, extract, optional=2),
        Signature([TEXT, PATTERN, TEXT], Type.TEXT, lambda text, pattern, flags: extract(text, pattern, 0, flags)),
        Signature([TEXT, PATTERN, JSON, TEXT], Type.JSON, extract_named, optional=1),
    ],
    _help(
        "regexp_extract(text, pattern [, group] [, flags])",
        "Returns the first match or one of its groups, or an empty string if nothing matches. If `group` is an array "
        "of names, the result is an object with a field for each group. As in DuckDB, the pattern always uses RE2 "
        "syntax, and `.` only matches a line break with the `s` flag.",
        ["regexp_extract('Lee, Dr. Ann', ', ([A-Za-z]+)', 1)", "regexp_extract('a=1', '(.)=(.)', ARRAY['k', 'v'])"],
    ),
)


def extract_all(text: str, pattern: str, group: int = 0, flags: str = "") -> Json:
    def group_of(match: Any) -> str | None:
        if not 0 <= group <= match.re.groups:
            raise errors.error(errors.INVALID, f"the pattern has no group {group}")
        return _group(match, group)

    return array_of_values(map(group_of, _duckdb_matches(text, pattern, flags)))


define(
    "regexp_extract_all",
    [Signature([TEXT, PATTERN, INTEGER, TEXT], TEXTS_RESULT, extract_all, optional=2)],
    _help(
        "regexp_extract_all(text, pattern [, group [, flags]])",
        "Returns an array of all matches, or of one group from each. The pattern works as in `regexp_extract`.",
        ["regexp_extract_all('3 of 12', '[0-9]+')"],
    ),
)


def substring(text: str, pattern: str) -> str | None:
    """Return the first group of the first match, or the whole match if there are no groups."""
    return substr(text, pattern, group=1)


def replace(text: str, pattern: str, new: str, flags: str = "") -> str:
    return replace_from(text, pattern, new, 1, 0 if "g" in flags else 1, flags)


def replace_from(text: str, pattern: str, new: str, start: int, number: int = 1, flags: str = "") -> str:
    """Replace the match with this number, or all matches if it is 0."""
    encoded = text.encode()
    found = matches(encoded, pattern, flags.replace("g", ""), _offset(text, start))
    parts = _REFERENCE.split(new.encode())
    out, at, steps = bytearray(), 0, 0
    for match in islice(found, number - 1, number) if _positive("n", number, 0) else found:
        begin, end = match.span()
        out += encoded[at:begin] + parts[0]
        for reference, plain in zip(parts[1::2], parts[2::2], strict=True):
            group = int(reference) if reference.isdigit() else 0
            out += (reference if reference == b"\\" else (_group(match, group) or "").encode()) + plain
            check_length(len(out))
        at, steps = end, steps + len(parts) - 1
        check_length(max(len(out), steps))  # references to empty groups take time, too
    check_length(len(out) + len(encoded) - at)
    return (out + encoded[at:]).decode(errors="replace")


define(
    "regexp_replace",
    [
        Signature([TEXT, PATTERN, TEXT, TEXT], Type.TEXT, replace, optional=1),
        Signature([TEXT, PATTERN, TEXT, INTEGER, INTEGER, TEXT], Type.TEXT, replace_from, optional=2),
    ],
    _help(
        "regexp_replace(text, pattern, new [, start [, n [, flags]]])",
        "Replaces the first match, or the n-th match. To replace all matches, set n to 0, or pass the flag `'g'` "
        "in place of `start`. In `new`, `\\1` to `\\9` refer to the groups, and `\\&` refers to the whole match.",
        ["regexp_replace('a1b22', '[0-9]+', '#', 'g')", "regexp_replace('Ann Lee', '(.+) (.+)', '\\2, \\1')"],
    ),
)


def split(text: str, pattern: str, flags: str = "") -> Iterator[str]:
    """Yield the parts between the matches. An empty match does not count at an end of the text or after a match."""
    encoded, at = text.encode(), 0
    for match in matches(encoded, pattern, flags):
        begin, end = match.span()
        if begin < len(encoded) and end > at:
            yield encoded[at:begin].decode(errors="replace")
            at = end
    yield encoded[at:].decode(errors="replace")


def split_to_array(text: str, pattern: str, flags: str = "") -> Json:
    return array_of_values(split(text, pattern, flags))


define(
    "regexp_split_to_array",
    [Signature([TEXT, PATTERN, TEXT], TEXTS_RESULT, split_to_array, optional=1)],
    _help(
        "regexp_split_to_array(text, pattern [, flags])",
        "Splits the string at each match, and returns the parts as an array.",
        ["regexp_split_to_array('a, b;c', '[,;] *')"],
    ),
)


def position(
    text: str, pattern: str, start: int = 1, number: int = 1, at_end: int = 0, flags: str = "", group: int = 0
) -> int:
    found = matches(text.encode(), pattern, flags, _offset(text, start))
    if at_end not in (0, 1):
        raise errors.error(errors.INVALID, f'invalid value for parameter "endoption": {at_end}')
    _positive("subexpr", group, 0)
    match = next(islice(found, _positive("n", number) - 1, None), None)
    if match is None or group > max(match.re.groups, 1):
        return 0
    at = match.span(group if match.re.groups else 0)[at_end]
    return 0 if at < 0 else len(text.encode()[:at].decode(errors="replace")) + 1


define(
    "regexp_instr",
    [Signature([TEXT, PATTERN, INTEGER, INTEGER, INTEGER, TEXT, INTEGER], Type.INTEGER, position, optional=5)],
    _help(
        "regexp_instr(text, pattern [, start, n, at_end, flags, group])",
        "Returns the position of the n-th match, or 0 if there is none. If `at_end` is 1, the result is the "
        "position after the match.",
        ["regexp_instr('a1', '[0-9]')"],
    ),
)


def of_similar(pattern: str, escape: str = "\\", *, has_part: bool = False) -> str:
    from kvql_server.sql.expressions.library import patterns

    check_pattern(pattern)
    return patterns.of_similar(pattern, escape, has_part)


def similar_substring(text: str, pattern: str, escape: str) -> str | None:
    """Compute ``substring(text FROM pattern FOR escape)``."""
    return substring(text, POSTGRES + of_similar(pattern.removeprefix(POSTGRES), escape, has_part=True))


def _similar_with_part(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    checked = plain(operands)  # it is NULL or fails if an argument is not a text

    def compute(_: str, *texts: str) -> str:
        return of_similar(*texts, has_part=True)

    return computed(builder, compute, conversions.TEXT, checked, *operands)


define(
    "similar_to_escape",
    [Signature([TEXT, TEXT], Type.TEXT, of_similar, optional=1)],
    _help(
        "similar_to_escape(pattern [, escape])",
        "Converts a SIMILAR TO pattern to a regular expression.",
        ["similar_to_escape('a%')"],
    ),
    is_slow=True,
    postgres=_similar_with_part,
)
