"""Limit what each user may use: memory, statements a second, and the time of a statement or an idle transaction.

One memory limit covers everything that a user's requests hold: open transactions, running statements, watches, results
that wait for their client, and the stored results of requests with idempotency keys. The parts of the server that know
these sizes count them here. All sizes are estimates.
"""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.names import counted, sql_name

if TYPE_CHECKING:
    from kvql_server.system.settings import Settings
    from kvql_server.system.temporary import Quota

STATEMENT_TIMEOUT: Final = "statement_timeout"
IDLE_TIMEOUT: Final = "idle_in_transaction_session_timeout"
"""The names of a user's time limits, as in PostgreSQL. They are stored in milliseconds; 0 means no limit."""
MAX_CHANGED_ROWS: Final = "max_changed_rows"
"""The name of the limit that ``executor.limits.changed_rows`` enforces."""
MAX_UNREVIEWED_ROWS: Final = "max_unreviewed_rows"
"""The name of the limit that ``executor.limits.review_budget`` enforces."""
_HOUR_S: Final = 3600.0
_OUTCOME_HOURS: Final = 24
_SLACK: Final = 16
"""Stored results may exceed the user's memory limit a little: by the limit divided by this number. So small writes do
not fail while a large query runs."""


class Pace:
    """Limits how many statements a user may run in a second. Further statements are delayed. After a pause of a second,
    the statements for one second may run without delay."""

    __slots__ = ("_free_s", "_user", "per_second")

    def __init__(self, user: str, per_second: int) -> None:
        self.per_second = per_second
        self._user = user
        self._free_s = 0.0
        """The time, in seconds, at which the next statement may run."""

    def delay(self, count: int, wait_max_s: float) -> float:
        """Count statements that will run together, and return how many seconds they must wait. Raises error 53400, and
        counts nothing, if that is more than ``wait_max_s``."""
        now_s = time.monotonic()
        begin_s = max(self._free_s, now_s - 1)
        if begin_s - now_s > wait_max_s:
            raise errors.busy(
                f"user {self._user} has exceeded the rate limit of {counted(self.per_second, 'statement')} per second",
                wait_s=int(begin_s - now_s - wait_max_s) + 1,
            )
        self._free_s = begin_s + count / self.per_second
        return max(0.0, begin_s - now_s)


class Account:
    """The limits of one user, and what the user's requests use of them."""

    __slots__ = (
        "_outcomes",
        "bytes_max",
        "is_admin",
        "large_commits",
        "limits",
        "pace",
        "rows_max",
        "temporary",
        "used",
        "user",
    )

    def __init__(self, user: str, bytes_max: int) -> None:
        self.limits: Mapping[str, int] = {}
        """The limits that ``ALTER USER u SET (…)`` has set."""
        self.pace: Pace | None = None
        """Delays the user's statements, or None if the user may run as many as the server can."""
        self.rows_max: int | None = None
        """The lowest of the user's ``row_limits``, which no commit may exceed, or None if the user isn't limited."""
        self.large_commits: set[int] = set()
        """The places of the user's large commits that are under way (``executor.limits.budget_queue``)."""
        self.user = user
        self.is_admin = False
        """Whether the user was an administrator a second ago. It decides only on limits, never on rights."""
        self.bytes_max = bytes_max
        self.used = 0
        self.temporary: Quota | None = None
        """Counts the user's temporary files, as soon as there is one."""
        self._outcomes: dict[float, int] = {}
        """The bytes of the results that were stored for idempotency keys, by the hour in which they were stored."""

    def time_limit_s(self, name: str, settings: Settings) -> float:
        """Return the user's ``STATEMENT_TIMEOUT`` or ``IDLE_TIMEOUT``, or else that of the server."""
        own_ms = self.limits.get(name)
        if own_ms is None:
            return settings.statement_timeout_s if name == STATEMENT_TIMEOUT else settings.transaction_idle_s
        return own_ms / 1000 or math.inf

    def take(self, size: int) -> None:
        """Count ``size`` more bytes. If this exceeds the limit, raise error 53400 and count nothing."""
        if self.used + size > self.bytes_max:
            self._forget_outcomes()
            if self.used + size > self.bytes_max:
                raise self._used_up()
        self.used += size

    def give_back(self, size: int) -> None:
        self.used -= size

    def check(self) -> None:
        """Raise error 53400 if the user is so far above the memory limit that no new call may begin. This happens only
        if clients do not read the answers to their writes, because these answers are counted without a check."""
        if self.used > self.bytes_max + 2 * self.bytes_max // _SLACK:
            raise self._used_up()

    def check_outcome(self, size: int) -> None:
        """Raise error 53400 if the result of a request, which has ``size`` bytes, cannot be stored."""
        most = self.bytes_max + self.bytes_max // _SLACK
        if self.used + size > most:
            self._forget_outcomes()
            if self.used + size > most:
                raise self._used_up()

    def has_room_for_item(self, size: int) -> bool:
        """Return whether stored results may grow by a large item of a POP. They leave half the memory to requests."""
        self._forget_outcomes()
        return self.used + size <= self.bytes_max and sum(self._outcomes.values()) + size <= self.bytes_max // 2

    def keep_outcome(self, size: int, age_s: float = 0.0) -> None:
        """Count the result of a request that was stored ``age_s`` seconds ago, until it expires a day after that."""
        hour = (time.monotonic() - age_s) // _HOUR_S
        self._outcomes[hour] = self._outcomes.get(hour, 0) + size
        self.used += size

    def drop_outcome(self, size: int, age_s: float) -> None:
        """Stop counting a stored result, because another one has replaced it."""
        hour = (time.monotonic() - age_s) // _HOUR_S
        counted = min(size, self._outcomes.get(hour, 0))
        if counted:
            self._outcomes[hour] -= counted
            self.used -= counted

    def _forget_outcomes(self) -> None:
        """Stop counting the results that have expired."""
        oldest = time.monotonic() // _HOUR_S - _OUTCOME_HOURS
        for hour in [hour for hour in self._outcomes if hour < oldest]:
            self.used -= self._outcomes.pop(hour)

    def _used_up(self) -> Error:
        return errors.error(
            errors.LIMIT,
            f"this request would exceed the memory limit for user {self.user} ({self.used:,} of {self.bytes_max:,} "
            "bytes in use)",
            hint="run SHOW SESSIONS to see what is using the memory, or ask an administrator to raise the limit: "
            f"ALTER USER {sql_name(self.user)} SET (memory = '…')",
        )


class Held:
    """Counts the memory that one transaction or statement holds. It is part of the memory of its user."""

    __slots__ = ("_account", "bytes")

    def __init__(self, account: Account) -> None:
        self._account = account
        self.bytes = 0

    def take(self, size: int) -> None:
        """Count ``size`` more bytes. Raises error 53400 if this exceeds the user's limit."""
        self._account.take(size)
        self.bytes += size

    @property
    def left(self) -> int:
        """The bytes that the user may still take."""
        return self._account.bytes_max - self._account.used

    def give_back(self, size: int) -> None:
        self._account.give_back(size)
        self.bytes -= size

    def free(self) -> None:
        """Stop counting all memory of this transaction or statement."""
        self._account.give_back(self.bytes)
        self.bytes = 0


def row_limits(limits: Mapping[str, int]) -> dict[str, int]:
    """Return the limits on changed rows. Each of them makes a user a *limited user*."""
    return {name: limits[name] for name in (MAX_CHANGED_ROWS, MAX_UNREVIEWED_ROWS) if name in limits}


def limit_text(user: str, limits: Mapping[str, int]) -> str:
    """Describe a user's ``row_limits``, or return an empty string if there are none."""
    settings = " and ".join(f"{name} = {value}" for name, value in row_limits(limits).items())
    return f"user {user} has {settings}" if settings else ""


def irreversible(account: Account, action: str) -> Error:
    """Return the error 42501 for a limited user who tries something that can't be undone, such as ``use PURGE``."""
    limits = " and ".join(row_limits(account.limits))
    return errors.error(
        errors.PERMISSION_DENIED,
        f"permission denied to {action}",
        hint=f"user {account.user} is limited by {limits}, and can only make changes that an administrator can undo",
    )
