"""Record which commits of a user with ``max_unreviewed_rows`` are still waiting for a review.

Each such user has a *ledger* in the system namespace. After three commits, of which the first was accepted, it has:

    review/agent charged                    {"commits": 3, "rows": 60}
    review/agent accepted                   {"commits": 1, "rows": 10}
    review/agent commit/0000000000000002    {"rows": 20, "storages": […]}
    review/agent commit/0000000000000003    {"rows": 30, "storages": […]}

A commit writes its own entry, so the count survives a crash, and the entry's revision and time are those of the commit.
Only the user's commits write ``charged``, and only ACCEPT CHANGES writes ``accepted``. A review therefore never
conflicts with a user who is still working. The ledger doesn't depend on the history, which can expire.

These changes are counted in less obvious ways:

- Dropping or renaming a column, or adding one with a default, counts every row. Adding an empty column counts none, and
  changing a column's type counts the rows whose stored value changes.
- TRUNCATE, DROP, RESTORE NAMESPACE and FLUSHDB count every row, pair and member of the namespace.
- Making a collection expire sooner counts all its members. A Redis hash up to ``max_hash_bytes`` counts as one pair.
- Rows that cascades change count even in tables that the user can't read.
- ``max_changed_rows`` covers the whole of ``COPY … FROM stdin`` and ``kvql copy --replace``. It applies separately to
  each batch of a plain ``kvql copy``, and to each autocommitted statement of a script or ``executemany()``.

A user's commits are charged one after another. In MongoDB, a large commit can instead fail (40001) if the user's other
sessions keep writing. Commits whose history is lost count towards the budget until they are accepted.

The room that unreviewed history may half fill is limited by the history budget or ``history_bytes``, by ``max_bytes``
and by the free disk space. Other users' commits, temporary tables and values with a TTL take up room too. In MongoDB,
only the retention period limits the history.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping
from hashlib import blake2b
from typing import Any, Final, NamedTuple

from kvql.values import Json
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Pause, Put, Unchanged
from kvql_server.engines.entries import Entry as StoredEntry
from kvql_server.engines.entries import Meta
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.transaction import Transaction

_PREFIX: Final = "review/"


class Totals(NamedTuple):
    commits: int = 0
    rows: int = 0
    expiring: Mapping[str, int] = {}
    """The size of the values that were written with a TTL, by ``storage_hash``."""

    def with_commit(self, rows: int, expiring: Mapping[str, int]) -> Totals:
        return Totals(self.commits + 1, self.rows + rows, dict(Counter(self.expiring) + Counter(expiring)))

    def since(self, earlier: Totals) -> Totals:
        expiring = Counter(self.expiring) - Counter(earlier.expiring)
        return Totals(self.commits - earlier.commits, self.rows - earlier.rows, expiring)

    def encode(self) -> Json:
        return Json.dump(self._asdict())


class UnreviewedCommit(NamedTuple):
    revision: int
    time: int
    rows: int
    storages: list[str]
    """The ``storage_hash`` of each storage whose history is needed to undo the commit."""
    expiring: Mapping[str, int] = {}


def storage_hash(storage: str) -> str:
    """Identify a storage without its name, which must leave the store if its table is purged."""
    return blake2b(storage.encode(), digest_size=8).hexdigest()


def _fields(entry: Entry) -> Any:
    assert isinstance(entry.value, Json)
    return entry.value.load()


def _decode(entry: Entry) -> UnreviewedCommit:
    return UnreviewedCommit(entry.revision, entry.updated_at, **_fields(entry))


def _keys(user: str) -> tuple[str, str, str]:
    """Return a user's ``charged`` and ``accepted`` keys, and the prefix of their commits."""
    # a user name can contain a slash, but not a space
    return f"{_PREFIX}{user} charged", f"{_PREFIX}{user} accepted", f"{_PREFIX}{user} commit/"


def _numbered(prefix: str, number: int) -> str:
    return f"{prefix}{number:016}"


def rewind(system: dict[str, Entry], user: str, revision: int, meta: Meta) -> None:
    """Rewrite a user's ledger in a copy of the system namespace, so that it has no commits after a revision."""
    charged_key, accepted_key, prefix = _keys(user)
    entries = [system.pop(key) for key in sorted(system) if key.startswith(prefix)]
    charged = Totals()
    for entry in entries:
        if entry.revision <= revision:
            commit = _decode(entry)
            charged = charged.with_commit(commit.rows, commit.expiring)
            system[_numbered(prefix, charged.commits)] = entry
    system.pop(accepted_key, None)
    system[charged_key] = StoredEntry(charged.encode(), revision, meta)


class Ledger:
    """One user's ledger, as a transaction sees it. It exists exactly as long as the user has a budget."""

    def __init__(self, transaction: Transaction, user: str) -> None:
        self._transaction = transaction
        self._charged_key, self._accepted_key, self._commit_prefix = _keys(user)

    def create(self) -> None:
        self._transaction.put(SYSTEM_NAMESPACE, self._charged_key, Totals().encode(), None)

    async def delete(self, turn: Pause) -> None:
        charged = await self._totals(self._charged_key)
        accepted = await self._totals(self._accepted_key)
        for number in range(accepted.commits + 1, charged.commits + 1):
            await turn()
            self._transaction.delete(SYSTEM_NAMESPACE, self._commit_key(number))
        self._transaction.delete(SYSTEM_NAMESPACE, self._charged_key)
        self._transaction.delete(SYSTEM_NAMESPACE, self._accepted_key)

    async def balance(self) -> Totals:
        """Return the totals of the unreviewed commits."""
        charged = await self._totals(self._charged_key)
        return charged.since(await self._totals(self._accepted_key))

    async def oldest(self) -> UnreviewedCommit | None:
        accepted = await self._totals(self._accepted_key)
        return await self._commit(accepted.commits + 1)

    async def newest(self) -> UnreviewedCommit | None:
        charged = await self._totals(self._charged_key)
        return await self._commit(charged.commits)

    async def commits(self, turn: Pause) -> AsyncIterator[UnreviewedCommit]:
        """Yield the unreviewed commits, oldest first. A new commit doesn't make the transaction conflict."""
        prefix = self._commit_prefix
        async for page in self._transaction.look(SYSTEM_NAMESPACE, prefix, prefix_end(prefix)):
            await turn()
            for _, entry in page:
                yield _decode(entry)

    async def charge(
        self, rows: int, storages: Iterable[str], expiring: Mapping[str, int]
    ) -> tuple[Unchanged, list[Put]]:
        """Return the writes with which a commit records itself, and a guard that fails if another one is faster."""
        entry = await self._transaction.get(SYSTEM_NAMESPACE, self._charged_key)
        assert entry is not None
        by_hash = {storage_hash(storage): size for storage, size in expiring.items()}
        charged = Totals(**_fields(entry)).with_commit(rows, by_hash)
        commit = Json.dump({"rows": rows, "storages": sorted(map(storage_hash, storages)), "expiring": by_hash})
        writes = [
            Put(SYSTEM_NAMESPACE, self._charged_key, charged.encode()),
            Put(SYSTEM_NAMESPACE, self._commit_key(charged.commits), commit),
        ]
        return Unchanged(SYSTEM_NAMESPACE, self._charged_key, entry.revision), writes

    async def accept(self, until: int, turn: Pause) -> Totals:
        """Remove the commits up to and including a revision, and return their totals."""
        before = accepted = await self._totals(self._accepted_key)
        async for commit in self.commits(turn):
            if commit.revision > until:
                break
            accepted = accepted.with_commit(commit.rows, commit.expiring)
            self._transaction.delete(SYSTEM_NAMESPACE, self._commit_key(accepted.commits))
        if accepted != before:
            self._transaction.put(SYSTEM_NAMESPACE, self._accepted_key, accepted.encode(), None)
        return accepted.since(before)

    def _commit_key(self, number: int) -> str:
        return _numbered(self._commit_prefix, number)

    async def _commit(self, number: int) -> UnreviewedCommit | None:
        entry = await self._transaction.get(SYSTEM_NAMESPACE, self._commit_key(number))
        return None if entry is None else _decode(entry)

    async def _totals(self, key: str) -> Totals:
        entry = await self._transaction.get(SYSTEM_NAMESPACE, key)
        return Totals() if entry is None else Totals(**_fields(entry))
