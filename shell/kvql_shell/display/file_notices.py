"""Decide when the shell prints the notices about a file, so that they don't bury the ones that matter."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING

from kvql import ast
from kvql.errors import Reason
from kvql.result import Notice

if TYPE_CHECKING:
    from kvql.files.host import TargetFile


class FileNotices:
    """Remembers which notices a session has shown."""

    def __init__(self) -> None:
        self._shown: set[Hashable] = set()
        self.of_target: Callable[[ast.Statement], list[Notice]] | None = None
        """If the shell's target is a file: returns the new notices about the columns that a statement uses."""
        self.prepare: Callable[[ast.Statement], ast.Statement] | None = None
        """If the shell's target is a file: returns the statement to run, or raises an error if a column is unclear."""
        self.target: TargetFile | None = None
        """The shell's target, if it is a file."""

    def is_due(self, key: Hashable, notice: Notice) -> bool:
        """Return whether to print a notice at the prompt. Only missing rows and untyped tables are reported again."""
        is_new = key not in self._shown
        self._shown.add(key)
        return is_new or notice.reason in (Reason.ROWS_REJECTED, Reason.UNTYPED_COLUMNS)
