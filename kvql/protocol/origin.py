"""Hold the texts that a client gives for the history of its commits. Nobody checks them."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import errors

if TYPE_CHECKING:
    from kvql.v1 import kvql_pb2 as pb

APPLICATION_MAX: Final = 63
"""The number of characters after which the name of an application is cut."""
COMMENT_BYTES_MAX: Final = 1024
"""The longest comment of a commit. That of a statement is refused if it is longer, and that of a session is cut."""


class Claims(NamedTuple):
    """The name of an application, and the comment of those commits whose statements have none."""

    application: str = ""
    comment: str = ""

    def cut(self) -> Claims:
        """Return the texts as a commit keeps them. Characters that a client could not receive are replaced."""
        application = _encoded(self.application[:APPLICATION_MAX]).decode()
        comment = _encoded(self.comment[:COMMENT_BYTES_MAX])[:COMMENT_BYTES_MAX].decode(errors="ignore")
        return Claims(application, comment)

    def changed(self, application: str | None, comment: str | None) -> Claims:
        """Return the claims with the texts that a program has passed. None changes nothing."""
        for name, text in (("application_name", application), ("comment", comment)):
            if not isinstance(text, str | None):
                raise errors.InterfaceError(f"{name} must be str, not {type(text).__name__}", sqlstate=errors.INVALID)
        return Claims(
            self.application if application is None else application, self.comment if comment is None else comment
        ).cut()

    def put_into(self, request: pb.Request) -> None:
        if self.application:
            request.application = self.application
        if self.comment:
            request.session_comment = self.comment


NO_CLAIMS: Final = Claims()


def first_claims(application: str | None, comment: str | None, default: str = "") -> Claims:
    """Return the claims of a new connection. Without a name, the environment or else ``default`` gives it."""
    return Claims(os.environ.get("KVQL_APPLICATION_NAME") or default).changed(application, comment)


def new_call_id() -> int:
    """Return a value for ``Request.call_id``, which links the commits of one bulk call. It is never 0."""
    return int.from_bytes(os.urandom(8)) or 1


def _encoded(text: str) -> bytes:
    return text.replace("\0", "?").encode(errors="replace")
