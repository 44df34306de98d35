"""Collect the conflicts and the difference of an undo, and decide by ON CONFLICT what becomes of each conflict."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final, NamedTuple, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.names import counted, short
from kvql.result import Notice, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.engines.sizes import pair_bytes
from kvql_server.request.context import Call

COLUMNS: Final = (
    ResultColumn("change", Type.TEXT), ResultColumn("key", Type.TEXT), ResultColumn("old_value"),
    ResultColumn("new_value"), ResultColumn("namespace", Type.TEXT), ResultColumn("conflict", Type.TEXT),
)  # fmt: skip
NAMED_MAX: Final = 10
"""The number of conflicts that an error or a notice names."""
_CONFLICT_BYTES: Final = 400
_ON: Final = pb.RestoreRevisionCommand
T = TypeVar("T")


class Conflict(NamedTuple):
    """The reason why a pair or, without ``key``, a definition cannot simply go back."""

    namespace: str
    reason: str
    key: str | None = None
    row: str = ""
    """The row as users know it, such as ``(id)=(7)``."""

    def __str__(self) -> str:
        place = self.namespace if self.key is None else f"{self.namespace} {self.row or f'key {short(self.key)}'}"
        return f"{place}: {self.reason}"


class Again(Exception):
    """Makes the undo begin again, without the parts that were withdrawn."""


class _Tally:
    def __init__(self) -> None:
        self.count = 0
        self.first: list[Conflict] = []

    def add(self, conflict: Conflict) -> None:
        self.count += 1
        if len(self.first) < NAMED_MAX:
            self.first.append(conflict)

    def __str__(self) -> str:
        rest = self.count - len(self.first)
        return "; ".join(map(str, self.first)) + (f"; and {rest:,} more" if rest else "")


class Report:
    """The findings of one attempt. ``withdrawn`` has the parts that earlier attempts could not undo."""

    def __init__(self, call: Call, title: str, withdrawn: dict[Hashable, Conflict]) -> None:
        self._work = call.work
        self._title = title
        self._action = call.request.restore_revision.on_conflict
        self.skips = self._action == _ON.DO_NOTHING
        self.withdrawn = withdrawn
        self._newly_withdrawn: dict[Hashable, Conflict] = {}
        self._skipped = _Tally()
        self._overwritten = _Tally()
        self._can_overwrite = True
        self._is_stuck = False
        self.lists = call.request.mode == pb.MODE_DRY_RUN
        self.rows: list[tuple[Any, ...]] = []
        """The result of DRY RUN."""
        self.notices: list[Notice] = []
        self.pairs = 0
        self.expired = 0
        for conflict in withdrawn.values():
            self.skip(conflict)

    # ── conflicts ─────────────────────────────────────────────────────────────────────────────────────────────

    def overwrites(self, conflict: Conflict, now: Any = None) -> bool:
        """Record a later change of the same value, and return whether to overwrite it."""
        if self._action == _ON.DO_UPDATE:
            self._overwritten.add(conflict)
            return True
        self._add_skipped(conflict, now)
        return False

    def merged(self, before: T, after: T, now: T, namespace: str, what: str) -> T:
        """Return the target for one part of a definition."""
        if before == after:
            return now
        if now == after or self.overwrites(Conflict(namespace, f"{what} was changed later")):
            return before
        return now

    def skip(self, conflict: Conflict, now: Any = None) -> None:
        """Record a conflict that DO UPDATE cannot resolve. The caller must leave the part as it is."""
        self._can_overwrite = False
        self._add_skipped(conflict, now)

    def _add_skipped(self, conflict: Conflict, now: Any) -> None:
        self._skipped.add(conflict)
        self.show("SKIP", conflict.namespace, conflict.key, now, now, conflict.reason)

    def withdraw(self, part: Hashable, conflict: Conflict) -> None:
        """Do the same as ``skip`` for a part that this attempt has merged already."""
        if part in self._newly_withdrawn:
            return
        self.skip(conflict)
        self._is_stuck |= part in self.withdrawn
        if self.skips or len(self._newly_withdrawn) < NAMED_MAX:
            self._work.take(_CONFLICT_BYTES)
            self._newly_withdrawn[part] = conflict

    def overwrite_or_withdraw(self, part: Hashable, conflict: Conflict) -> None:
        if self.skips:
            self.withdraw(part, conflict)
        else:
            self.overwrites(conflict)

    def settle(self) -> None:
        """End a phase. Raise 55000 for conflicts that fail the statement, or ``Again``."""
        if self._is_stuck or (self._skipped.count and not self.skips):
            raise self._error()
        if self._newly_withdrawn:
            self.withdrawn.update(self._newly_withdrawn)
            raise Again

    def _error(self) -> Error:
        message = f"cannot undo {self._title} because of {counted(self._skipped.count, 'conflict')}: {self._skipped}"
        hint = "undo the later commits first"
        if not self._is_stuck:
            hint += ", or add ON CONFLICT DO NOTHING to skip the conflicts"
        if self._can_overwrite:
            hint += ", or ON CONFLICT DO UPDATE to overwrite them"
        return errors.error(errors.NOT_READY, message, hint=hint)

    # ── the result ────────────────────────────────────────────────────────────────────────────────────────────

    def show(self, change: str, namespace: str, key: str | None, old: Any, new: Any, conflict: str = "") -> None:
        if self.lists:
            self._work.take(pair_bytes(key or "", old) + pair_bytes("", new))
            self.rows.append((change, key, old, new, namespace, conflict or None))

    def defined(self, change: str, namespace: str, description: str) -> None:
        """Record that a definition changes. ``change`` is CREATE, ALTER or DROP."""
        self.show(change, namespace, None, None, description)
        if not self.lists:
            self.notices.append(Notice(description))

    def finish(self) -> None:
        """Add the notices about all that was not simply undone."""
        for tally, verb in ((self._skipped, "skipped"), (self._overwritten, "overwritten")):
            if tally.count:
                self.notices.append(Notice(f"{counted(tally.count, 'conflict')} {verb}: {tally}"))
        if self.expired:
            message = f"not restored, because the time to live has passed: {counted(self.expired, 'pair')}"
            self.notices.append(Notice(message, "RESTORE FROM … AS OF starts the time to live again"))
