"""Describe the objects that higher layers attach to a ``Call`` or a ``Lane``.

``request`` lies below ``sql``, ``statements`` and ``executor``, so it must not import them, even for type annotations.
Each protocol here lists what other layers may use of such an object, and names the class that implements it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from kvql.result import Notice, Result
    from kvql.v1 import kvql_pb2 as pb
    from kvql_server.engines import base
    from kvql_server.engines.base import CommitOutcome, PutRun, Write
    from kvql_server.request.context import Call, Statement
    from kvql_server.request.idempotency import Remembered
    from kvql_server.request.locks import Locker
    from kvql_server.request.running_request import Work
    from kvql_server.system.policy import Policy, PolicyStamp
    from kvql_server.transaction import Transaction
    from kvql_server.transaction.interfaces import Permit, SharedSnapshot
    from kvql_server.transaction.write_set import WriteSet


class Pipeline(Protocol):
    """The stages that every statement passes through. ``executor.pipeline`` describes them."""

    policy: Policy

    @property
    def admission(self) -> Admission: ...

    async def authorize(self, call: Call) -> None: ...

    def authorize_reuse(self, call: Call) -> PolicyStamp: ...

    async def commit(self, call: Call, pending: PendingCommit) -> CommitOutcome: ...


class PendingCommit(Protocol):
    """A user's writes on their way to ``Pipeline.commit``, which alone calls these methods.

    There are three kinds: the ``ShortCommits`` of the fast path, a ``TransactionCommit``, and the ``RunCommits`` for a
    batch of PUT, UPDATE or UPSERT statements.
    """

    @property
    def commits(self) -> Sequence[base.Transaction]:
        """The finished commits if they are small and need no guards, and otherwise none."""

    @property
    def writes(self) -> Sequence[Write]:
        """The writes of all those ``commits``."""

    @property
    def has_locks(self) -> bool:
        """Whether the statement has already waited for its locks, as a transaction does."""

    @property
    def key(self) -> Remembered | None:
        """The idempotency key under which the commit stores its result."""

    @property
    def has_effects(self) -> bool:
        """Whether ``take_effect`` must follow the commit."""

    async def collect(self, call: Call) -> Sequence[Write] | PutRun | WriteSet | None:
        """Return the writes that must be admitted, or None if the user has written nothing."""

    async def send(self, call: Call, permit: Permit) -> CommitOutcome | None:
        """Give the admitted writes to the engine. Return None if they must be admitted and sent again."""

    def close(self, outcome: CommitOutcome | None) -> None:
        """Clean up after ``collect``, whether or not the commit has succeeded."""

    async def take_effect(self, call: Call) -> None:
        """Apply the committed definitions to the cached catalog, the indexes and the running watches."""


class Admission(Protocol):
    """The checks that can also be made ahead of a commit. ``executor.limits.commit_admission`` describes them."""

    async def check_quotas(self, call: Call, writes: WriteSet) -> None: ...

    async def check_undo_room(self, call: Call, writes: WriteSet) -> list[Notice]: ...

    async def preview_limit(self, call: Call, writes: WriteSet) -> list[Notice]: ...


class StatementState(Protocol):
    """The private state of the layer that plans statements, which is ``sql.context.SqlContext``. A call only carries
    it, and asks it what another call inherits."""

    def for_nested(self, outer: pb.Request) -> StatementState: ...

    def for_part(self) -> StatementState: ...


class WatchListener(Protocol):
    """The running WATCH statements, which must hear of changes to the catalog. The implementation is
    ``statements.watching.running_watches.Watches``."""

    def look_again(self, namespace: str) -> None: ...

    def look_again_for(self, user: str | None) -> None: ...

    def count(self, namespace: str) -> int: ...

    def __len__(self) -> int: ...


class SequenceNumbers(Protocol):
    """The sequences that ``nextval`` and ``setval`` change in one attempt to run a statement. The implementation is
    ``statements.write.sequences.Numbers``."""

    def next(self, name: str) -> int: ...

    def set(self, name: str, number: int, *, is_called: bool) -> None: ...


class ExplicitTransaction(Protocol):
    """The locks, savepoints and isolation level of a transaction between BEGIN and COMMIT.
    ``executor.transactions.locking_and_retry.Block`` implements it, and documents each member."""

    transaction: Transaction
    locker: Locker | None
    reads_committed: bool
    reads_comments: bool
    is_alone: bool
    first: SharedSnapshot | None
    must_fail: bool
    should_move: bool
    notice: Notice | None

    async def refresh(self, work: Work) -> None: ...

    async def write(self, call: Call, statement: Statement, *, is_checked: bool = True) -> Result: ...

    async def before_commit(self, call: Call) -> None: ...

    def forget_reader(self) -> None: ...

    def savepoint(self) -> None: ...

    def keep_savepoints(self, count: int) -> None: ...

    def back_to_savepoint(self) -> None: ...

    def end(self) -> None: ...
