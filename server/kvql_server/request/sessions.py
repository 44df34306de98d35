"""Keep a list of the open sessions of a server, for SHOW SESSIONS and CANCEL."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from kvql.errors import Error
from kvql_server.catalog.auth import Principal, Subject
from kvql_server.request.running_request import Work
from kvql_server.request.search_path import SearchPath, TemporarySchemas
from kvql_server.request.session_state import Lane
from kvql_server.system.figures import Figures
from kvql_server.system.user_limits import Account, Pace, row_limits

if TYPE_CHECKING:
    from kvql_server.request.locks import Locker, LockTable, Wait
    from kvql_server.system.gateway_reports import Gateways
    from kvql_server.system.reloading import Reloader
from kvql.support.records import NamedTuple
from kvql_server.system.cached import cached

STOPPED: Final = "the session was cancelled, and the transaction has been rolled back"
"""The error message for later statements of a transaction that CANCEL has rolled back."""
FORCE_S: Final = 1.0
"""The time, in seconds, after which a cancelled call is ended by force: its client may not read its messages."""


class Activity(NamedTuple):
    """The state of a session in PostgreSQL's words, its running or last statement, and since when."""

    state: str
    statement: str
    since_s: float
    application: str = ""


class OpenSession(ABC):
    """A client that is connected to the server: with a session, or with a single call."""

    number = 0
    """The number by which CANCEL finds the session. It is 0 until SHOW SESSIONS lists the session for the first time,
    so single calls, which are many and short, do not use up numbers."""

    principal: Principal
    """The user with the login to which the session belongs."""
    peer: str
    """The client's address with its port, as the audit log shows it."""

    def __init__(self, account: Account, address: str) -> None:
        self.account = account
        self.user = account.user
        self.address = address
        self.since_s = time.time()
        self.path = SearchPath()

    @property
    @abstractmethod
    def lanes(self) -> Iterable[Lane]:
        """The lanes (sequences of requests that run in order) of this session."""

    @property
    @abstractmethod
    def works(self) -> Iterable[Work]:
        """The requests that wait or run, without those that end within a millisecond."""

    @property
    def memory(self) -> int:
        """The memory that the session's transactions, requests and watches hold, in bytes."""
        open_ones = [lane.transaction.writes.held for lane in self.lanes if lane.transaction is not None]
        locks = sum(lane.locker.bytes for lane in self.lanes if lane.locker is not None)
        counted = [held for held in (*open_ones, *(work.held for work in self.works)) if held is not None]
        return sum(held.bytes for held in counted) + locks

    @property
    def waits(self) -> list[Wait]:
        return [lane.locker.wait for lane in self.lanes if lane.locker is not None and lane.locker.wait is not None]

    @property
    def activity(self) -> Activity:
        for work in self.works:
            if work.request is not None:
                return Activity("active", (work.request.WhichOneof("command") or "").replace("_", " "), work.begun_s)
        for lane in self.lanes:
            if (transaction := lane.transaction) is not None:
                state = "idle in transaction (aborted)" if transaction.failed else "idle in transaction"
                return Activity(state, "", transaction.last_used_s)
        return Activity("idle", "", 0.0)

    def cancel(self) -> None:
        """Cancel the running statements, but leave an idle transaction open."""
        for work in self.works:
            work.cancel()

    @abstractmethod
    def stop(self, asking: Work) -> None:
        """Cancel all requests and watches of this session except ``asking``, and roll back its open transactions. A
        session stays open; a single call ends with error 57014."""

    @abstractmethod
    def end(self, error: Error) -> None:
        """End the session, and send ``error`` to the client."""

    @property
    def busy(self) -> bool:
        """Whether the session has running requests, or responses that were not sent yet."""
        return False

    def tick(self, now_s: float) -> None:
        """Roll back the transactions that were idle for too long. The server calls this once a second."""
        return


class Sessions:
    """The open sessions of a server, and the memory that each user uses. A store without a server has no such
    object."""

    def __init__(self, user_bytes_max: int, lock_idle_s: float = 1.0) -> None:
        self._user_bytes_max = user_bytes_max
        self._accounts: dict[str, Account] = {}
        self._open: set[OpenSession] = set()
        self._last = 0
        self.figures = Figures()
        self.temporary = TemporarySchemas()
        self._lock_idle_s = lock_idle_s
        self.reloader: Reloader | None = None
        """The origin of a server's settings."""

    def limit(self, user_bytes_max: int, lock_idle_s: float) -> None:
        """Change the settings with which this object was made. Any thread may call this."""
        self._user_bytes_max = user_bytes_max
        self.locks.idle_s = lock_idle_s
        for account in list(self._accounts.values()):
            account.bytes_max = account.limits.get("memory", user_bytes_max)

    @cached
    def locks(self) -> LockTable:
        from kvql_server.request.locks import LockTable

        return LockTable(self.figures, self._lock_idle_s, self.number_of)

    @cached
    def gateways(self) -> Gateways:
        from kvql_server.system.gateway_reports import Gateways

        return Gateways()

    def account(self, user: str) -> Account:
        """Return the object that counts and limits the memory of a user. All sessions of the user share it."""
        account = self._accounts.get(user)
        if account is None:
            account = self._accounts[user] = Account(user, self._user_bytes_max)
        return account

    def follow(self, user: str, limits: Mapping[str, int]) -> None:
        """Apply the limits that ``ALTER USER u SET (…)`` has stored to the open sessions of the user."""
        account = self.account(user)
        if limits is not account.limits:
            account.limits = limits
            account.bytes_max = limits.get("memory", self._user_bytes_max)
            account.rows_max = min(row_limits(limits).values(), default=None)
            per_second = limits.get("statements_per_second")
            account.pace = None if per_second is None else Pace(user, per_second)

    def enter(self, session: OpenSession) -> None:
        self._open.add(session)

    def leave(self, session: OpenSession) -> None:
        self._open.discard(session)
        self.temporary.end(session.path)

    def __iter__(self) -> Iterator[OpenSession]:
        return iter(list(self._open))

    def numbered(self) -> list[OpenSession]:
        """Give each session a number, which no later session gets, and return them in the order of their numbers."""
        for session in sorted((one for one in self if not one.number), key=lambda one: one.since_s):
            self.give_number(session)
        return sorted(self, key=lambda one: one.number)

    def give_number(self, session: OpenSession) -> int:
        if not session.number:
            self._last = self._last % (2**31 - 1) + 1  # PostgreSQL's protocol has 32 bits for it
            session.number = self._last
        return session.number

    def number_of(self, locker: Locker) -> int:
        """Return the number of the session with these locks, or 0 if it has just ended."""
        found = (session for session in self if any(lane.locker is locker for lane in session.lanes))
        return next(map(self.give_number, found), 0)

    def blocking(self, session: OpenSession) -> list[int]:
        """Return the numbers of the sessions for which one waits: first the holders, then those ahead in the queue."""
        lockers = [locker for wait in session.waits for locker in self.locks.blockers(wait)]
        numbers = {lane.locker: one.number for one in self.numbered() for lane in one.lanes} if lockers else {}
        return list(dict.fromkeys([numbers[locker] for locker in lockers if locker in numbers]))

    def seen_by(self, subject: Subject) -> list[OpenSession]:
        return [session for session in self.numbered() if subject.is_admin or session.user == subject.name]
