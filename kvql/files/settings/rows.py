"""Present a settings file as rows. The whole file is parsed first, so a mistake in it means that nothing is written."""

from __future__ import annotations

import io
import re
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.files import formats
from kvql.files import text as texts
from kvql.files.options import Options
from kvql.files.pages import PIECE_LENGTH, ROWS_MAX, Findings, Page, Part, Reject, Rows, field_value
from kvql.files.readers.json_rows import CheckedPage, JsonRows, MemberPage
from kvql.files.readers.json_times import MemberTimes
from kvql.files.settings import BYTES_MAX, Setting, module_of
from kvql.files.settings.remarks import Remarks
from kvql.files.settings.scalars import in_line
from kvql.files.source import Source
from kvql.language.names import KEY, VALUE, short
from kvql.result import Notice, WarningNotice
from kvql.values import Type, as_json
from kvql.values.limits import check_text

_OVERRIDDEN: Final = WarningNotice("only the last value of each duplicate key is kept", "remove the duplicate lines")
_ODD_SPACE: Final = re.compile(r"""(?m)^[^"'#\n]*?[\xa0\u2007\u202f]""")
"""Matches a line up to a no-break space that is neither in quotes nor in a comment."""
_REPEATED: Final = Notice("these keys are set more than once, to the same value")


def settings_rows(
    source: Source,
    form: str,
    options: Options,
    findings: Findings,
    key_names: Collection[str],
    declared: Mapping[str, Type],
) -> Rows:
    """Return the reader for a settings file. A YAML list has the same rows as a JSON array."""
    module: Any = module_of(form)
    text = _text_of(source, options.encoding, findings)
    try:
        return _parsed(module, text, source, form, options, findings, key_names, declared)
    except Error as e:
        raise _with_odd_space(e, text) if form in (formats.YAML, formats.TOML) else e from None


def _with_odd_space(error: Error, text: str) -> Error:
    """Name a no-break space in a file that can't be parsed. It looks like a space, but is an ordinary character."""
    found = _ODD_SPACE.search(text)
    if found is None or error.sqlstate not in (errors.SYNTAX, errors.INVALID):
        return error
    line = text.count("\n", 0, found.end()) + 1
    error.message += f"; line {line} has a no-break space (U+{ord(found[0][-1]):04X})"
    error.hint = "replace it with an ordinary space"
    return error


def _parsed(
    module: Any,
    text: str,
    source: Source,
    form: str,
    options: Options,
    findings: Findings,
    key_names: Collection[str],
    declared: Mapping[str, Type],
) -> Rows:
    remarks = Remarks(source.check)
    if form == formats.YAML and module.is_list(text, remarks):
        if options.layout not in (None, "arrays"):
            raise errors.error(errors.INVALID, f"the {options.layout} layout does not apply to a YAML list")
        array = module.list_as_json(text, remarks)
        findings.notices += remarks.notices()
        return JsonRows(source, options, findings, key_names, declared, is_named_lines=False, text=array)
    if options.layout not in (None, "members"):
        raise errors.error(errors.INVALID, f"the {form} format only supports layout = 'members'")
    if options.has_date_format or options.header is not None:
        raise errors.error(errors.INVALID, "the options date_format and header only apply to a YAML list")
    return SettingsRows(module.read(text, remarks), remarks, options, findings)


class SettingsRows:
    """The rows of a settings file. A query sees the columns ``key`` and ``value``."""

    def __init__(self, found: Iterator[Setting], remarks: Remarks, options: Options, findings: Findings) -> None:
        self._settings = _distinct(map(_check, found), remarks, is_strict=options.strict)
        findings.has_names = True
        findings.notices += remarks.notices()
        if not self._settings:
            findings.note("the file contains no settings")

    def _batches(self) -> Iterator[list[Setting]]:
        batch: list[Setting] = []
        length = 0
        for setting in self._settings:
            batch.append(setting)
            length += len(setting.json)
            if len(batch) == ROWS_MAX or length > PIECE_LENGTH or setting is self._settings[-1]:
                yield batch
                batch = []
                length = 0

    def __iter__(self) -> Iterator[Page]:
        for batch in self._batches():
            values = [one.json for one in batch]
            yield MemberPage([one.line for one in batch], values, values, [one.key for one in batch])

    def may_reject(self) -> bool:
        return True

    def first_names(self) -> list[str]:
        return [KEY, VALUE]

    def parts(self, reject: Reject) -> tuple[list[str], list[Part]]:
        return [KEY, VALUE], [Part(len(batch), partial(_for_query, batch)) for batch in self._batches()]


def _for_query(batch: list[Setting]) -> CheckedPage:
    lines = "\n".join([f'{{"key": {as_json(one.key)}, "value": {one.json}}}' for one in batch])
    return CheckedPage(lines.encode, len(batch), MemberTimes(Options(date_format=""), [], []))


def _text_of(source: Source, encoding: str | None, findings: Findings) -> str:
    with source.open() as file:
        data = file.read(BYTES_MAX + 1)
    if len(data) > BYTES_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"the settings file is too large (the limit is {BYTES_MAX:,} bytes)")
    findings.options["encoding"] = texts.encoding_of(data, encoding)
    text = "".join(texts.decoded(io.BytesIO(data), encoding, has_options=True))
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if "\0" in text:
        error = errors.error(
            errors.SYNTAX, "the file contains the character U+0000, so it is either corrupted or not a text file"
        )
        raise in_line(text.count("\n", 0, text.index("\0")) + 1, error)
    return text


def _check(setting: Setting) -> Setting:
    try:
        check_text(setting.key)
        field_value(setting.json)
    except Error as e:
        raise in_line(setting.line, e) from None
    return setting


def _distinct(settings: Iterator[Setting], remarks: Remarks, *, is_strict: bool) -> list[Setting]:
    """Keep the last setting of each key, as the programs do that read ``.env`` and ``.properties`` files."""
    found: dict[str, Setting] = {}
    for setting in settings:
        if (earlier := found.get(setting.key)) is not None:
            case = f"{short(setting.key)} (lines {earlier.line} and {setting.line})"
            if is_strict and earlier.json != setting.json:
                raise errors.error(errors.INVALID, f"duplicate key {case}", hint="remove one of the lines")
            remarks.add(_REPEATED if earlier.json == setting.json else _OVERRIDDEN, case)
        found[setting.key] = setting
    return list(found.values())
