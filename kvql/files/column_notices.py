"""Keep the notices about a file's columns apart, so that a query can report only the columns that it uses."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

from kvql.language.names import counted
from kvql.result import Notice

_PER_TOPIC_MAX: Final = 10


class ColumnNotice(NamedTuple):
    """A notice about some columns. Many notices with the same ``topic`` end with "{topic} in 5 more columns"."""

    columns: tuple[str, ...]
    notice: Notice
    topic: str = ""

    def concerns(self, used: Container[str]) -> bool:
        return any(column in used for column in self.columns)


def summarised(notices: Iterable[ColumnNotice]) -> list[Notice]:
    """Return the notices grouped by topic, with a limited number for each."""
    groups: dict[tuple[str, type[Notice]], list[Notice]] = {}
    for _, notice, topic in notices:
        groups.setdefault((topic, type(notice)), []).append(notice)
    result: list[Notice] = []
    for (topic, severity), group in groups.items():
        if topic and len(group) > _PER_TOPIC_MAX:
            more = counted(len(group) - _PER_TOPIC_MAX, "more column")
            group[_PER_TOPIC_MAX:] = [severity(f"{topic} in {more}")]
        result += group
    return result
