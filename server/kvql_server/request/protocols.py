"""Describe the objects that higher layers attach to a ``Call`` or a ``Lane``.

``request`` lies below ``sql``, ``statements`` and ``executor``, so it must not import them, even for type annotations.
Each protocol here lists what other layers may use of such an object, and names the class that implements it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from kvql.result import Notice, Result
    from kvql.v1 import kvql_pb2 as pb
    from kvql_server.engines.base import PutRun, Write
    from kvql_server.request.context import Call, Statement
    from kvql_server.request.locks import Locker
    from kvql_server.request.running_request import Work
    from kvql_server.transaction import Transaction
    from kvql_server.transaction.interfaces import Permit, SharedSnapshot
    from kvql_server.transaction.write_set import WriteSet


class Admission(Protocol):
    """The checks before a commit. ``executor.limits.commit_admission`` describes them."""

    def admitted(
        self, call: Call, writes: Sequence[Write] | PutRun | WriteSet, *, has_locks: bool
    ) -> AbstractAsyncContextManager[Permit]: ...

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
