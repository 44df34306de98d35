"""Collect what changes on the way between a settings file and its pairs, with one notice for each kind of change."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from kvql import errors
from kvql.result import Notice

_CASES_NAMED: Final = 20


class Remarks:
    def __init__(self, check: Callable[[], None]) -> None:
        self.check = check
        """Raises 57014 if the statement was cancelled."""
        self._cases: dict[Notice, list[str]] = {}
        self._counts: Counter[Notice] = Counter()

    def add(self, kind: Notice, case: str) -> None:
        """Record a case, which will be listed after the message of ``kind``."""
        if case in self._cases.get(kind, ()):  # one line can have several values
            return
        self._counts[kind] += 1
        if self._counts[kind] <= _CASES_NAMED:
            self._cases.setdefault(kind, []).append(case)

    def notices(self) -> list[Notice]:
        notices = []
        for kind, cases in self._cases.items():
            message = f"{kind.message}: {', '.join(cases)}"
            if more := self._counts[kind] - len(cases):
                message += f" and {more:,} more"
            notices.append(kind._replace(message=message))
        return notices


def doubt(message: str, hint: str | None = None) -> Notice:
    return Notice(message, hint, errors.DOUBT)
