"""Find and convert the dates and times in the members of JSON rows. Members inside these are not looked at."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Any, Final

import msgspec

from kvql.files.column_notices import ColumnNotice
from kvql.files.hints import add_option
from kvql.files.options import Options
from kvql.files.pages import ABSENT, Findings
from kvql.files.readers.blocks import Block, Row
from kvql.files.types.date_doubts import unclear_spelling
from kvql.files.types.times import Times, TimeSurvey, note_unused_formats
from kvql.files.undecided import Undecided
from kvql.language.names import KEY, short
from kvql.result import Notice, WarningNotice
from kvql.values import date_texts, quote
from kvql.values.date_texts import Converter

_SAMPLE_ROWS: Final = 100
_decode_text: Final = msgspec.json.Decoder(str).decode
_encode: Final = msgspec.json.Encoder().encode


class MemberTimes:
    """Looks at the rows of a file, and then decides which members are converted."""

    def __init__(self, options: Options, kept: Collection[str], declared: Collection[str]) -> None:
        """The members ``kept`` are never converted. Those that are ``declared`` as dates or timestamps always are."""
        self._declared = set(map(str.lower, declared))
        self._options = options
        self._surveys: dict[str, TimeSurvey] = {}
        self._others = {KEY, *kept}
        self._examples: dict[str, str] = {}
        """For each member that has dates of the given format, one of these."""
        self._misfits: dict[str, str] = {}
        self.converters: dict[str, Converter] = {}

    def _format(self, name: str) -> str | None:
        return self._options.for_column(name).date_format

    def _given(self, name: str) -> Converter | None:
        return date_texts.converter(self._format(name) or "")

    def watched(self) -> list[str]:
        """Return the members whose further values must be looked at."""
        return [name for name, survey in self._surveys.items() if name in self._examples or not survey.is_settled]

    def is_settled(self, name: str) -> bool:
        """Return whether further values of a member can't change the decision."""
        return name in self._others or (name in self._surveys and name not in self.watched())

    def look_at(self, rows: Sequence[dict[str, Any]], names: Collection[str]) -> None:
        """Look at rows, which have the members ``names``."""
        self.look_at_columns(lambda name: [row.get(name, ABSENT) for row in rows], names)

    def look_at_columns(self, members_of: Callable[[str], Sequence[Any]], names: Collection[str]) -> None:
        """Do the same with a function that returns the JSON text of one member in each row."""
        for name in names:
            if name not in self._surveys and name not in self._others and self._format(name) != "":
                self._consider(name, members_of(name))
        for name in self.watched():
            self.look_at_member(name, members_of(name))

    def _consider(self, name: str, members: Sequence[Any]) -> None:
        count = 0
        given = self._given(name)
        for text in filter(None, (_text(member) for member in members if member is not ABSENT)):
            is_time = date_texts.parts_of(text) or date_texts.period_of(text)
            if is_time or unclear_spelling(text) or (given and given(text)):
                self._surveys[name] = TimeSurvey()
                return
            if (count := count + 1) == _SAMPLE_ROWS:
                self._others.add(name)
                return

    def look_at_member(self, name: str, members: Sequence[Any]) -> None:
        """Look at the JSON texts of one member."""
        lines = b"\n".join(members).replace(b"\\/", b"/").replace(b"null", b"").translate(None, b'"' + ABSENT)
        cells = lines.decode(errors="replace").split("\n")
        self._surveys[name].look_at(Block(len(cells), lambda _: cells, lambda at: Row(at, "", ())), 0)
        if given := self._given(name):
            for cell in filter(None, dict.fromkeys(cells)):
                (self._examples if given(cell) else self._misfits).setdefault(name, cell)

    def decide(self, findings: Findings, *, is_for_query: bool) -> None:
        """Add the notices. Without a ``date_format``, undeclared members stay as they are."""
        is_alone = len(self._surveys) == 1 and not self._options.of_columns
        for name, survey in self._surveys.items():
            times = self._as_given(name) if name in self._examples else survey.decide(name, is_alone=is_alone)
            if self._options.is_secret:
                times = _without_values(times, name)
            if times.cause:
                findings.undecided[name] = Undecided(name, times.cause, times.hint, is_spelling=True, may_store=True)
            if name.lower() in self._options.date_columns and times.form is not None:
                times = times._replace(convert=self._given(name) or times.days, notice="")
            elif name.lower() in self._declared and not times.is_doubtful:
                times = times._replace(notice="")
            elif not self._format(name):
                times = times.as_written(name, is_for_query=is_for_query, is_alone=is_alone)
            if times.notice:
                severity = WarningNotice if times.is_doubtful else Notice
                hint = times.hint or "to keep the original values, " + add_option(
                    "date_format", "", None if is_alone else name
                )
                findings.note_columns([ColumnNotice((name,), severity(times.notice, hint))])
            if times.form is not None:
                findings.times[name] = times.form
            if times.convert is not None:
                self.converters[name] = times.convert
        note_unused_formats(self._options, self._examples, findings)

    def _as_given(self, name: str) -> Times:
        if name in self._misfits and not self._options.is_for_query:  # a query that sorts by a misfit is refused
            notice = (
                f"column {short(name)} is read as text: {quote(short(self._misfits[name]))} is not in this date format"
            )
            return Times(notice=notice, hint="correct the value, or specify a different date_format", is_doubtful=True)
        return Times(date_texts.form_of(self._format(name) or "", self._examples[name]), self._given(name))

    def converted(self, name: str, members: Sequence[Any]) -> Sequence[Any]:
        """Return the JSON texts of one member, with its dates converted."""
        if name not in self.converters:
            return members
        texts = list(map(bytes, members))
        known = {text: self._converted(name, text) for text in set(texts)}
        return list(map(known.__getitem__, texts))

    def _converted(self, name: str, member: bytes) -> msgspec.Raw:
        iso = self.converters[name](_text(member))
        return msgspec.Raw(member if iso is None else _encode(iso))

    def convert(self, rows: Sequence[dict[str, Any]]) -> None:
        """Convert the dates of these rows in place."""
        for name in self.converters:
            own = [row for row in rows if name in row]
            for row, member in zip(own, self.converted(name, [row[name] for row in own]), strict=True):
                row[name] = member


def _without_values(times: Times, name: str) -> Times:
    """Return a decision with a notice that doesn't quote any of the dates."""
    if not times.notice:
        return times
    outcome = "are kept as text, and do not sort chronologically" if times.is_doubtful else "are converted to ISO 8601"
    notice = f"the dates or times in column {short(name)} {outcome}"
    return times._replace(notice=notice, cause=times.cause and "its dates are ambiguous")


def _text(member: Any) -> str:
    """Return a member that is a string. NULL gives the empty text, and any other value a text that is not a date."""
    with suppress(msgspec.MsgspecError, UnicodeError):
        return _decode_text(member)
    return "" if bytes(member) == b"null" else "?"
