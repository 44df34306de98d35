"""Stand in for a transaction on the fast path (``executor.prepared.fast_path``), for commands on one namespace."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvql.values import Json
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Entry, Put
from kvql_server.engines.errors import Unusual
from kvql_server.engines.sizes import value_bytes
from kvql_server.model import commit_statement_format, write_metadata
from kvql_server.transaction.collection_write_tracking import HeadWatch
from kvql_server.transaction.write_set import for_writes

if TYPE_CHECKING:
    from kvql_server.engines.direct_reads import Direct

WRITES_MAX: Final = 256
"""The number of pairs that one command may write."""
BYTES_MAX: Final = 1 << 20
"""The size of the values that all commands together may write or remove."""


class ShortTransaction:
    """Reads the newest pairs, and makes one commit of the writes of each command. A command sees the earlier ones.

    It has the part of ``Transaction`` that short commands need. **Any other part raises** ``Unusual``, so code
    that needs more takes the general path. The caller checks rights and rules.
    """

    __slots__ = (
        "_bytes",
        "_storage",
        "_written",
        "abilities",
        "all_writes",
        "author",
        "commits",
        "direct",
        "heads",
        "own",
        "read_lines",
        "revision",
    )

    digest = None
    """A single command can't write after its client has seen a result."""

    def __init__(self, direct: Direct, storage: str, abilities: base.Abilities) -> None:
        self.direct = direct
        self.abilities = abilities
        self.revision = direct.revision
        self.commits: list[base.Transaction] = []
        self.all_writes: list[Put | Delete] = []
        """The writes of all ``commits``."""
        self.own: dict[tuple[str, str], Put | Delete] = {}
        """The writes of the running command, by storage and key."""
        self.read_lines = ""
        """The reads that the running command has recorded. The caller clears them before each command."""
        self.author = ("", "", "")
        """The user, the comment and the origin of the commits."""
        self.heads: HeadWatch | None = None
        self._storage = storage
        self._written: dict[tuple[str, str], Any] = {}
        """A ``Put`` stands for the entry that it will make: commands read only the value and the time of expiry."""
        self._bytes = 0

    if not TYPE_CHECKING:  # a type checker would accept every name

        def __getattr__(self, name: str) -> NoReturn:
            raise Unusual

    def read(self, storage: str, key: str) -> Entry | None:
        if self._written and (storage, key) in self._written:
            entry: Entry | None = self._written[storage, key]
            return entry
        return self.direct.get(storage, key)

    def write(self, write: Put | Delete) -> None:
        place = write.namespace, write.key
        own = self.own
        if place in own or len(own) >= WRITES_MAX:  # two writes to one key would have to combine their facts
            raise Unusual
        own[place] = write
        if type(write) is Put:
            self._written[place] = write
            if type(write.value) is not int:
                self.weigh(value_bytes(write.value))
        else:
            self._written[place] = None

    def weigh(self, size: int) -> None:
        self._bytes += size
        if self._bytes > BYTES_MAX:
            raise Unusual

    def end_command(self, line: str) -> None:
        """Make a commit of ``own``. After a command that has failed, no other one may follow."""
        writes = list(self.own.values())
        if self.read_lines:
            line = commit_statement_format.added(line, self.read_lines)
        if self.heads is not None:
            line = for_writes(line, writes)
        self.own = {}
        self.revision += 1
        self.all_writes += writes
        user, comment, origin = self.author
        now = self.direct.time
        self.commits.append(base.Transaction((), writes, user, comment, b"", now, line, origin, began=now))

    # ── as in ``Transaction`` and ``Writing`` ─────────────────────────────────────────────────────────────────

    @property
    def writing(self) -> ShortTransaction:
        return self

    @property
    def writes(self) -> ShortTransaction:
        return self

    def record(self, line: str) -> None:
        self.read_lines += line

    def storage(self, namespace: str) -> str:
        return self._storage

    def watch_heads(self, storage: str) -> HeadWatch:
        if self.heads is None:
            self.heads = HeadWatch()
        return self.heads

    def put_head(self, namespace: str, key: str, value: Json | None, expires_at: int | None, facts: str = "") -> None:
        storage = self._storage
        self.write(Delete(storage, key) if value is None else Put(storage, key, value, expires_at, facts))
        self.watch_heads(storage).changed.add(key)

    async def facts_of_move(self, namespace: str, key: str) -> str:
        return write_metadata.with_earlier_key(write_metadata.KEPT, key)
