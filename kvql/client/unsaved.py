"""Warn if the writes of a finished ``transaction()`` block are discarded. This module does no I/O.

A block inside an open transaction is only a savepoint. Without autocommit, even a read opens a transaction, so a
program may believe that its block has committed.
"""

from __future__ import annotations

import warnings
import weakref
from typing import Final, NamedTuple

from kvql import ast
from kvql.errors import TransactionWarning
from kvql.hosts import process
from kvql.support.warning import caller

_NO_WRITES: Final = (
    ast.Query, ast.Describe, ast.ShowCreate, ast.ShowHistory, ast.ShowDiff, ast.ShowUsers, ast.ShowRoles,
    ast.ShowSessions, ast.ShowStatus, ast.Assert, ast.Export, ast.DryRun, ast.CheckAccess, ast.Use, ast.Lock,
    ast.ShowGrants, ast.ShowSettings,
    ast.SetConstraints, ast.Savepoint, ast.Release, ast.Rollback, ast.Commit,
)  # fmt: skip


class _Place(NamedTuple):
    """The line of a program at which a block begins."""

    file: str
    line: int
    module: str
    generation: int


class Unsaved:
    """The outermost blocks of an open transaction that no block has begun."""

    def __init__(self) -> None:
        self._running: tuple[ast.Name, _Place] | None = None
        self._has_written = False
        self._finished: _Place | None = None
        """The first block that has written and ended. A rollback that undoes it also undoes all later ones."""
        self._later_savepoints: set[str] = set()
        self._finalizer: weakref.finalize[..., object] | None = None

    def begin(self, savepoint: ast.Name) -> None:
        if self._running is None and self._finished is None:
            frame = caller()
            place = _Place(
                frame.f_code.co_filename, frame.f_lineno, frame.f_globals.get("__name__", ""), process.current()
            )
            self._running = savepoint, place
            self._has_written = False

    def end(self, savepoint: ast.Name, connection: object, *, is_kept: bool) -> None:
        if self._running is None or self._running[0] != savepoint:
            return
        place = self._running[1]
        self._running = None
        if is_kept and self._has_written:
            self._finished = place
            self._later_savepoints.clear()
            # Python also calls this at its exit
            self._finalizer = weakref.finalize(connection, _warn, place, "the connection was never closed")

    def note(self, statement: ast.Statement, row_count: int) -> None:
        """Take a statement that has succeeded, and left the transaction open."""
        if self._running is not None:
            self._has_written = self._has_written or _has_written(statement, row_count)
        elif isinstance(statement, ast.Savepoint):
            self._later_savepoints.add(statement.name.text.lower())
        elif isinstance(statement, ast.Rollback) and statement.savepoint is not None:
            is_undone = statement.savepoint.text.lower() not in self._later_savepoints
            if is_undone:
                self.forget()

    def forget(self) -> None:
        """Call this if the blocks were committed, or the program has asked to roll them back."""
        self._finished = None
        if self._finalizer is not None:
            self._finalizer.detach()

    def discard(self, reason: str) -> None:
        place = self._finished
        self.forget()
        if place is not None:
            _warn(place, reason)


def _has_written(statement: ast.Statement, row_count: int) -> bool:
    if isinstance(statement, ast.Explain):
        return statement.analyze and _has_written(statement.statement, -1)
    with_: ast.With | None = getattr(statement, "with_", None)
    if with_ is not None and not all(isinstance(query.select, ast.Select) for query in with_.queries):
        return True
    if isinstance(statement, ast.RowWrite | ast.Pop):
        return row_count != 0
    return not isinstance(statement, _NO_WRITES)


def _warn(place: _Place, reason: str) -> None:
    if place.generation != process.current():  # the parent of a forked child may still commit
        return
    message = (
        f"the writes in this transaction() block were rolled back, because {reason}. The block was only a savepoint "
        "in an open transaction; without autocommit, even a read opens one\n"
        "HINT: call commit() after the block, or connect with autocommit=True"
    )
    warnings.warn_explicit(message, TransactionWarning, place.file, place.line, place.module)
