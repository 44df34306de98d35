"""Read and write TOML.

``tomllib`` reports neither lines nor the spelling of integers. For the messages, both are searched in the text.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from datetime import date, time
from decimal import Decimal, InvalidOperation
from typing import Any, Final

from kvql import errors
from kvql.files.settings import Setting, needs_extra
from kvql.files.settings.remarks import Remarks, doubt
from kvql.files.settings.scalars import cannot_hold, in_line, number_text, read_number
from kvql.language.names import short
from kvql.values import as_json
from kvql.values.json_text import too_deep
from kvql.values.limits import NESTING_MAX, too_many_digits

_TIMES: Final = doubt("dates and times are read as strings", "EXPORT will write them in quotes")
_TEXT_OR_COMMENT: Final = re.compile(
    r"""(?xs) "{3} (?:\\.|[^"\\]|"(?!"")|(?!))*+ "{0,5} | '{3} (?:[^']|'(?!'')|(?!))*+ '{0,5}
    | " (?:\\.|[^"\\\n]|(?!))*+ "? | '[^'\n]*+'? | \#[^\n]*+"""
)
_DOTTED_KEY: Final = re.compile(r"[\w. \t-]+")
_NUMBER: Final = re.compile(
    r"""(?x) (?<![\w.:+-])
    (?: [+-]?(?:inf|nan) | 0x[0-9a-fA-F_]++ | 0o[0-7_]++ | 0b[01_]++
      | [+-]?[0-9][0-9_]*+ (?:\.[0-9_]++)? (?:[eE][+-]?[0-9_]++)? )
    (?= [ \t]*+ (?:[,\]}]|$) )"""
)
_FIRST_NAME: Final = re.compile(r"""[\s\[]*+(?:"([^"]*)"|'([^']*)'|([\w-]*))""")


def read(text: str, remarks: Remarks) -> Iterator[Setting]:
    bare_lines = _TEXT_OR_COMMENT.sub(_blank, text).split("\n")
    lines = text.split("\n")
    _check_keys(bare_lines)
    try:
        members = tomllib.loads(text, parse_float=Decimal)
    except tomllib.TOMLDecodeError as e:
        raise _invalid(str(e), lines) from None
    except RecursionError:
        raise too_deep() from None
    except (ValueError, InvalidOperation):
        raise too_many_digits() from None
    starts = _survey(lines, bare_lines, remarks)
    for key, value in members.items():
        yield Setting(starts.get(key, 1), key, _json(value, key, 0, remarks))


def _blank(found: re.Match[str]) -> str:
    return "" if found[0].startswith("#") else "text" + "\n" * found[0].count("\n")


def _check_keys(bare_lines: list[str]) -> None:
    """Refuse a deep key before ``tomllib`` sees it, whose memory grows with the square of the depth."""
    for number, line in enumerate(bare_lines, 1):
        if any(key.count(".") > NESTING_MAX for key in _DOTTED_KEY.findall(line)):
            raise in_line(number, too_deep())


def _invalid(reason: str, lines: list[str]) -> errors.Error:
    reason, _, place = reason.rpartition(" (at ")
    line = int(found[1]) if (found := re.match(r"line (\d+)", place)) else len(lines)
    # the line isn't quoted, because any part of it may be a secret
    return errors.error(errors.SYNTAX, f"line {line}: invalid TOML: {reason[:1].lower()}{reason[1:]}")


def _survey(lines: list[str], bare_lines: list[str], remarks: Remarks) -> dict[str, int]:
    """Check the numbers of a valid file. Return the first line of each top-level name."""
    starts: dict[str, int] = {}
    open_brackets = 0
    is_in_table = False
    for number, (line, bare) in enumerate(zip(lines, bare_lines, strict=True), 1):
        remarks.check()
        is_header = not open_brackets and bare.lstrip().startswith("[")
        is_in_table |= is_header
        if (is_header or (not is_in_table and "=" in bare)) and (name := _FIRST_NAME.match(line)):
            starts.setdefault("".join(name.groups("")), number)
        if not is_header:
            open_brackets += bare.count("[") - bare.count("]")
            for written in _NUMBER.findall(bare):
                read_number(written, number, remarks)
    return starts


def _json(value: Any, path: str, depth: int, remarks: Remarks) -> str:
    if depth > NESTING_MAX:
        raise too_deep()
    if isinstance(value, dict):
        members = [f"{as_json(key)}: {_json(one, f'{path}.{key}', depth + 1, remarks)}" for key, one in value.items()]
        return "{" + ", ".join(members) + "}"
    if isinstance(value, list):
        return "[" + ", ".join([_json(one, f"{path}[{at}]", depth + 1, remarks) for at, one in enumerate(value)]) + "]"
    if isinstance(value, date | time):
        remarks.add(_TIMES, short(path))
        return as_json(value.isoformat().replace("+00:00", "Z"))
    return number_text(value) if isinstance(value, Decimal) else as_json(value)


def write(members: dict[str, Any], _remarks: Remarks) -> str:
    try:
        import tomli_w  # reading works without it
    except ModuleNotFoundError:
        raise needs_extra("exporting to TOML") from None
    for key, value in members.items():
        _refuse_null(value, key)
    return tomli_w.dumps(members)


def _refuse_null(value: Any, path: str) -> None:
    if value is None:
        raise cannot_hold("toml", "the null", path, "remove it, or export to YAML")
    if isinstance(value, dict):
        for key, member in value.items():
            _refuse_null(member, f"{path}.{key}")
    elif isinstance(value, list):
        for at, item in enumerate(value):
            _refuse_null(item, f"{path}[{at}]")
