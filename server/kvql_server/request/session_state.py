"""Hold the state that lasts from one request of a client to the next.

A lane is a sequence of requests that run in order and share a current namespace and a transaction. A gRPC session can
have many lanes, which run concurrently. On the other ports, a connection is one lane.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.origin import Origin
from kvql_server.request.running_request import Work
from kvql_server.request.search_path import NO_SESSION, SearchPath
from kvql_server.system.user_limits import Account
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.request.locks import AskedRows, Locker
    from kvql_server.request.protocols import ExplicitTransaction, SequenceNumbers
    from kvql_server.system.temporary import Quota


class Lane:
    """The state of a lane (a sequence of requests that run in order): its current namespace, and its open transaction
    or None."""

    __slots__ = (
        "account",
        "asked_rows",
        "audited",
        "await_wanted",
        "block",
        "group",
        "has_waited",
        "keys_off",
        "locker",
        "mark_effects",
        "namespace",
        "numbers",
        "origin",
        "path",
        "peer",
        "taken",
        "temporary",
        "transaction",
    )

    def __init__(
        self,
        namespace: str = "",
        group: object = None,
        account: Account | None = None,
        origin: Origin | None = None,
        peer: str | None = None,
    ) -> None:
        self.namespace = namespace
        self.origin = origin or Origin()
        self.peer = peer
        """The client's address for the audit log, or None if the lane isn't audited, as in embedded mode."""
        self.account = account
        """Counts the memory of the user's transactions. None in a store without a server."""
        self.group = self if group is None else group
        """An object that is the same for all lanes (sequences of requests that run in order) of a session. It is used
        to limit the number of watches in a session."""
        self.path: SearchPath = getattr(group, "path", NO_SESSION)
        self.transaction: Transaction | None = None
        self.block: ExplicitTransaction | None = None
        """The locks and the isolation of the open transaction."""
        self.locker: Locker | None = None
        self.asked_rows: AskedRows | None = None
        self.has_waited = False
        """In process: whether the running statement has got the write turn from another thread or program."""
        self.mark_effects: Callable[[], Callable[[], None]] | None = None
        """Returns a function that undoes what a statement does to its session from now on, such as NOTIFY."""
        self.await_wanted: Callable[[Work], Awaitable[bool]] | None = None
        """Waits for the advisory locks that the running statement wants, and returns whether there were any."""
        self.temporary: Quota | None = None
        """Counts the temporary files in a store without a server."""
        self.keys_off = False
        """Whether ``PRAGMA foreign_keys = OFF`` is in force."""
        self.taken: dict[str, Any] = {}
        """The last number from each sequence; under the empty name, the name of the sequence that gave the last."""
        self.numbers: SequenceNumbers | None = None
        """The sequences from which the running statement takes numbers."""
        self.audited = ""
        """The id of the transaction in the audit log, if it has entries there."""

    @property
    def open_block(self) -> ExplicitTransaction:
        """The block of a lane that has an open transaction."""
        assert self.block is not None
        return self.block

    @property
    def transaction_state(self) -> int:
        if self.transaction is None:
            return pb.TRANSACTION_STATE_NONE
        return pb.TRANSACTION_STATE_FAILED if self.transaction.failed else pb.TRANSACTION_STATE_OPEN

    def rollback(self) -> None:
        """Roll back the open transaction. Does nothing if there is none."""
        if self.transaction is not None:
            self.transaction.close()
            self.transaction.writes.free()
            self.transaction = None
        if self.block is not None:
            self.block.end()
            self.block = None
