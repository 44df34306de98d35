"""Describe the session that makes a commit: its id, its application, and in process the user of the system.

A commit keeps these as one text (``docs/internals/format/log.md``). The server chooses the id; the client claims the
application.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import cache
from operator import attrgetter
from typing import TYPE_CHECKING, Final, TypeAlias

from kvql.protocol.origin import NO_CLAIMS, Claims
from kvql.support.records import NamedTuple

try:
    import pwd  # not inside its function, because the first commit can come while Python exits
except ImportError:  # Windows
    _HAS_USERS = False
else:
    _HAS_USERS = True

if TYPE_CHECKING:
    from kvql.v1 import kvql_pb2 as pb

Source: TypeAlias = Callable[["pb.Request"], tuple[str, str]]
"""Returns the application and the comment that hold for a request."""
POSTGRES_SESSION: Final = "pg"
"""The prefix of the session IDs on the PostgreSQL port. Other IDs are hexadecimal, so they never start with it."""
_OF_REQUEST: Final[Source] = attrgetter("application", "session_comment")


class Parts(NamedTuple):
    """The origin of a commit. All parts are None for commits of the store itself, and of releases before 0.5.0."""

    application: str | None
    session: str | None
    system_user: str | None


def parts_of(text: str) -> Parts:
    session, _, rest = text.partition("\t")
    user, _, application = rest.partition("\t")
    return Parts(application or None, session or None, user or None)


def new_session() -> str:
    """Return an id for a session. It is random, because servers and programs share a history that outlives them."""
    return os.urandom(6).hex()


@cache
def _name_of(user: int) -> str:
    try:
        return " ".join(pwd.getpwuid(user).pw_name.encode(errors="replace").decode().split())
    except KeyError:  # usual in containers
        return str(user)


class Origin:
    """The origin of the commits of one lane. A port whose sessions have settings passes them as ``source``."""

    __slots__ = (
        "_application",
        "_given",
        "_is_local",
        "_session",
        "_source",
        "_text",
        "call_id",
        "call_line",
        "comment",
    )

    def __init__(self, source: Source = _OF_REQUEST, *, session: str = "", is_local: bool = False) -> None:
        self._source = source
        self._session = session
        self._is_local = is_local
        self._given: tuple[str, str] = NO_CLAIMS
        self._application = ""
        self._text = ""
        self.call_id = 0
        self.call_line = ""
        """The line that marks the commits of the lane's latest bulk call, whose ID is ``call_id``."""
        self.comment = ""
        """The comment of those commits whose statements have none."""

    def follow(self, request: pb.Request) -> None:
        """Take the claims that hold for a request. Call this before it runs."""
        self.claim(self._source(request))

    def claim(self, given: tuple[str, str]) -> None:
        if given != self._given:
            self._given = given
            self._application, self.comment = Claims(*given).cut()
            self._text = ""

    @property
    def text(self) -> str:
        """The origin as a commit keeps it. Sessions that only read never compute it."""
        if not self._text:
            self._session = self._session or new_session()
            user = _name_of(os.geteuid()) if self._is_local and _HAS_USERS else ""
            self._text = f"{self._session}\t{user}\t{self._application}"
        return self._text
