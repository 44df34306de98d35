"""Define what the routes need of a store: logins, and a way to carry out the statements of one request."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple

from kvql.errors import Error
from kvql.result import Notice, Result
from kvql_server.executor import Work
from kvql_server.frontends.http.listener import Connection
from kvql_server.frontends.http.metrics import Metrics
from kvql_server.frontends.shared.text_cache import TextCache
from kvql_server.frontends.shared.text_statements import TextStatement
from kvql_server.system.settings import Settings

Row = tuple[Any, ...]


class Credentials(NamedTuple):
    """The content of the header ``Authorization``. With ``Basic``, the secret is a password; otherwise it is a token,
    and ``user`` is None."""

    user: str | None
    secret: str


class Events(NamedTuple):
    """Some events of a watch, each with the position after it. ``position`` is that after all of them."""

    events: Sequence[tuple[Row, str]]
    position: str


class Caller(ABC):
    """One request of a user who has logged in. At its end, an open transaction is rolled back."""

    user: str
    work: Work
    """The deadline of the statements that run now."""
    text_cache: TextCache | None = None

    async def confirm_login(self) -> None:
        """Check the credentials against the newest state of a store that several servers share.

        ``run`` does this itself, unless its statement is a read that may lag.
        """
        return

    @abstractmethod
    def hold(self, size: int) -> None:
        """Count ``size`` bytes as memory of the user until the request ends. Raises error 53400."""

    @abstractmethod
    async def begin(self, size: int = 0, timeout_ms: int = 0) -> Work:
        """Start a new deadline. Wait until the user's other requests leave room to parse ``size`` bytes."""

    @abstractmethod
    async def run(self, one: TextStatement) -> Result:
        """Carry out a statement. Its rows are a list, or ``Pages``, which the caller must close."""

    @abstractmethod
    def watch(self, one: TextStatement) -> AsyncGenerator[Events, None]:
        """Carry out a WATCH. The first item has no events, and from time to time others have none."""

    @property
    @abstractmethod
    def in_transaction(self) -> bool: ...

    @abstractmethod
    async def durable(self) -> None:
        """Wait until all commits that the results show are on the disk. Call this before anything is sent."""

    @abstractmethod
    def end(self, error: Error) -> None:
        """End the request with this error."""


class StoreAccess(ABC):
    """A store, as the routes use it. The methods raise error 28000 or 28P01 for wrong credentials."""

    settings: Settings
    name: str
    """The name of the store, which the console shows."""
    namespace = ""
    """The namespace with which the console begins."""
    notices: Sequence[Notice] = ()
    """What the console says when it starts, such as the notices about the data file that is its store."""
    has_passwords = True
    role = "leader"

    def metrics(self) -> Metrics:
        return Metrics(())

    @abstractmethod
    def call(self, credentials: Credentials, connection: Connection) -> AbstractAsyncContextManager[Caller]:
        """Check the credentials, and begin a request."""

    @abstractmethod
    async def log_in(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        """Return the tokens of a new login."""

    @abstractmethod
    async def refresh(self, credentials: Credentials, peer: str) -> dict[str, Any]:
        """Return new tokens for a refresh token."""

    @abstractmethod
    async def log_out(self, credentials: Credentials, peer: str) -> None: ...
