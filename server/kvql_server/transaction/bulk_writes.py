"""Let a transaction write very many pairs to one namespace with a bulk commit of the engine."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, cast

from kvql_server.engines import base
from kvql_server.engines.bulk import BulkCommit, BulkEngine
from kvql_server.transaction.conflicts import duplicate_error

if TYPE_CHECKING:
    from kvql_server.system.temporary import TemporaryFile
    from kvql_server.transaction import Transaction


class BulkWrites:
    """The writes of a transaction that it cannot read. ``sample`` has the first ones."""

    def __init__(self, commit: BulkCommit, storage: str) -> None:
        self.commit, self._storage = commit, storage
        self.sample: list[base.Put] = []
        self.keys_ascend = False

    @classmethod
    def begin(
        cls, engine: base.Engine, transaction: Transaction, namespace: str, temporary: Callable[[], TemporaryFile]
    ) -> BulkWrites | None:
        """Return None if the transaction must collect its writes as usual."""
        storage, writes = transaction.storage(namespace), transaction.writes
        if transaction.reach(namespace) is not None or writes.cleared or writes.of(storage):
            return None
        about = base.Transaction((), (), transaction.user, writes.comment, b"", transaction.time, writes.statements)
        commit = cast(BulkEngine, engine).begin_bulk(about, transaction.revision, storage, temporary)
        transaction.bulk = None if commit is None else cls(commit, storage)
        return transaction.bulk

    def write(
        self, keys: Sequence[str], values: Sequence[Any] | None, ends: Sequence[int | None], olds: Sequence[Any] | None
    ) -> None:
        if values is not None and not self.sample:
            self.sample = [base.Put(self._storage, *pair) for pair in zip(keys, values, strict=True)]
        self.commit.write(self._storage, keys, values, ends, olds, ascend=self.keys_ascend)

    def finish(self, check: Callable[[], None]) -> str | None:
        """Return a key that was written twice. Raise 23505 if a unique index forbids a write."""
        refusal = self.commit.finish(self._storage, check)
        if isinstance(refusal, base.Duplicate):
            raise duplicate_error(refusal, None)
        return refusal
