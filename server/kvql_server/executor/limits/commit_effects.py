"""Work out what a commit does to each namespace, by comparing its writes with the newest committed state.

The checks for limited users read this summary instead of the statements. That is why they hold for every port, and
for cascades, scripts and commands that don't exist yet.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from kvql.language.full_names import is_temporary
from kvql_server.catalog.auth import rights_on
from kvql_server.catalog.records import DROPPED, NAMESPACE, Dropped, Namespace, decode, decode_entry
from kvql_server.collections import layout
from kvql_server.engines import definitions
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Clear, Delete, Entry, Put, Write, members_storage
from kvql_server.engines.journal_records import STATE_BYTES, STEP_BYTES, state_bytes
from kvql_server.engines.sizes import pair_bytes
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

_PAGE: Final = 64


@dataclass
class Effect:
    """The changes of one commit to one namespace."""

    storage: str
    before: Namespace | None
    """The namespace's record before the commit, or None if it didn't exist or was dropped."""
    after: Namespace | None
    name: str = ""
    """The namespace's name, if the commit writes its record."""
    dropped: Dropped | None = None
    """The record that the commit adds to the dropped namespaces, or changes there."""
    was_dropped: Namespace | None = None
    """The namespace's record before the commit, if it was among the dropped namespaces then."""
    is_cleared: bool = False
    pairs: dict[str, Put | Delete] = field(default_factory=dict)
    members: dict[str, Put | Delete] = field(default_factory=dict)
    """The writes to the members of its collections."""

    @property
    def records(self) -> list[Namespace]:
        """All known versions of the namespace's record."""
        return [one for one in (self.before, self.after, self.dropped and self.dropped.namespace) if one]

    @property
    def writes_data(self) -> bool:
        return self.is_cleared or bool(self.pairs or self.members)


def expires_sooner(old: Entry, write: Put | Delete | None) -> bool:
    """Return whether a write brings an expiry forward. The members of a collection are then removed without a user."""
    if not isinstance(write, Put) or write.expires_at is None:
        return False
    return old.expires_at is None or write.expires_at < old.expires_at


class CommitEffects:
    """The effects of one commit. Temporary tables end with their session, so only their size matters."""

    def __init__(self, call: Call, newest: Transaction) -> None:
        self.call = call
        self.newest = newest
        """A transaction that reads the state which the commit will change."""
        self.namespaces: dict[str, Effect] = {}
        """The effects by storage."""
        self.system: list[Write] = []
        """The writes to the system namespace."""
        self.temporary_bytes = 0
        """The size of the rows and definitions that the commit writes for temporary tables."""
        self.is_complete = True
        """False if the commit has too many writes to collect."""

    async def read(self, pages: Iterable[Sequence[Write]], writes_max: int) -> None:
        """Collect the writes of the commit. Stop once there are more than ``writes_max``."""
        count = 0
        for page in pages:
            await self.call.work.pause()
            for write in page:
                if write.namespace == SYSTEM_NAMESPACE:
                    self.system.append(write)
                elif not is_temporary(write.namespace):
                    self._add(write)
                    count += 1
                elif isinstance(write, Put):
                    self.temporary_bytes += pair_bytes(write.key, write.value)
            if count > writes_max:
                self.is_complete = False
                break
        await self._read_definitions()

    def _effect_on(self, storage: str) -> Effect:
        if storage not in self.namespaces:
            record = self.call.access.catalog.records.get(storage) or Namespace("")
            self.namespaces[storage] = Effect(storage, record, record)
        return self.namespaces[storage]

    def _add(self, write: Write) -> None:
        effect = self._effect_on(write.namespace.removesuffix(MEMBERS))
        if isinstance(write, Clear):
            effect.is_cleared = True
        elif write.namespace.endswith(MEMBERS):
            effect.members[write.key] = write
        else:
            effect.pairs[write.key] = write

    async def _read_definitions(self) -> None:
        """Match old and new records by their storage, which stays the same when a table is renamed or dropped."""
        before: dict[str, Namespace] = {}
        after: dict[str, Namespace] = {}
        dropped: dict[str, Dropped] = {}
        names: dict[str, str] = {}
        for write in self.system:
            await self.call.work.pause()
            if isinstance(write, Put) and write.key.startswith(DROPPED):
                kept = decode(write.value, Dropped)
                dropped[kept.namespace.storage] = kept
                names.setdefault(kept.namespace.storage, write.key.split("/")[1])
            elif not isinstance(write, Clear) and write.key.startswith(NAMESPACE):
                name = write.key.removeprefix(NAMESPACE)
                if (entry := await self.newest.get(SYSTEM_NAMESPACE, write.key)) is not None:
                    old = decode_entry(entry, Namespace)
                    before[old.storage_of(name)] = old
                    names.setdefault(old.storage_of(name), name)
                if isinstance(write, Put):
                    new = decode(write.value, Namespace)
                    after[new.storage_of(name)] = new
                    names[new.storage_of(name)] = name
                    if is_temporary(name):
                        self.temporary_bytes += pair_bytes(write.key, write.value)
        for storage, name in names.items():
            if not is_temporary(storage):
                effect = self._effect_on(storage)
                effect.name = name
                effect.before = before.get(storage)
                effect.after = after.get(storage)
                effect.dropped = dropped.get(storage)
                effect.was_dropped = await self._dropped_record(storage)

    async def _dropped_record(self, storage: str) -> Namespace | None:
        key = self.call.access.catalog.dropped_storages.get(storage)
        entry = None if key is None else await self.newest.get(SYSTEM_NAMESPACE, key)
        return None if entry is None else decode_entry(entry, Dropped).namespace

    async def old_entries(self, storage: str, keys: Iterable[str]) -> AsyncIterator[tuple[str, Entry | None]]:
        """Yield each key with the entry that it has before the commit, or with None."""
        remaining = iter(keys)
        while page := list(islice(remaining, _PAGE)):
            await self.call.work.turn()
            for pair in zip(page, await self.newest.snapshot.get_many(storage, page), strict=True):
                yield pair

    @property
    def definition_keys(self) -> list[str]:
        """The written keys of the system namespace that have a history."""
        keys = [write.key for write in self.system if not isinstance(write, Clear)]
        return [key for key in keys if key.startswith(definitions.PREFIXES)]

    async def history_bytes(self) -> dict[str, int]:
        """Estimate how many bytes the commit adds to the history of each storage that it changes."""
        needed = {SYSTEM_NAMESPACE: await self._replaced_bytes(SYSTEM_NAMESPACE, self.definition_keys)}
        for effect in self.namespaces.values():
            for storage, writes in (effect.storage, effect.pairs), (members_storage(effect.storage), effect.members):
                needed[storage] = await self._replaced_bytes(storage, writes)
                if effect.is_cleared:
                    count, size = self.call.engine.size(storage)
                    needed[storage] += size + count * (STEP_BYTES + STATE_BYTES)
        return {storage: size for storage, size in needed.items() if size}

    async def expiring_bytes(self) -> dict[str, int]:
        """Estimate how many more bytes each history will get when the values that the commit writes expire."""
        sizes = Counter[str]()
        for effect in self.namespaces.values():
            members = members_storage(effect.storage)
            heads = set()
            for key, write in effect.pairs.items():
                await self.call.work.turn()
                if isinstance(write, Put) and write.expires_at is not None:
                    sizes[effect.storage] += STEP_BYTES + state_bytes(write)
                    if is_head(write.value):
                        heads.add(key)
            # members have no expiry of their own, but are removed with the head of their collection
            for key, write in effect.members.items():
                if isinstance(write, Put) and layout.collection_of(key) in heads:
                    sizes[members] += STEP_BYTES + state_bytes(write)
            async for key, old in self.old_entries(effect.storage, heads):
                if old is not None and expires_sooner(old, effect.pairs[key]):
                    sizes[members] += await self._collection_bytes(members, key)
        return sizes

    async def _collection_bytes(self, storage: str, key: str) -> int:
        prefix = key + layout.SEPARATOR
        size = 0
        async for page in self.newest.snapshot.scan(storage, prefix, prefix_end(prefix)):
            await self.call.work.turn()
            size += sum(STEP_BYTES + state_bytes(entry) for entry in page.entries)
        return size

    async def _replaced_bytes(self, storage: str, keys: Iterable[str]) -> int:
        size = 0
        async for _, old in self.old_entries(storage, keys):
            size += STEP_BYTES + (0 if old is None else state_bytes(old))
        return size

    # ── for error messages ────────────────────────────────────────────────────────────────────────────────────

    async def may_read(self, effect: Effect) -> bool:
        """Return whether the user may read every key of a namespace. A cascade can reach hidden ones."""
        subject = await self.call.access.subject(self.newest, self.call.principal)
        rights = rights_on(subject, effect.records[0])
        return bool(rights.right) and (rights.reach is None or rights.reach.reads is None)

    async def title_of(self, effect: Effect) -> str:
        """Return a phrase such as ``table orders``, without the name if the user may not know it."""
        record = effect.records[0]
        subject = await self.call.access.subject(self.newest, self.call.principal)
        if not rights_on(subject, record).right:
            return f"another {record.noun}"
        if effect.name:
            return f"{record.noun} {effect.name}"
        existing = await self.call.access.catalog.namespaces(self.newest)
        names = [name for name, one in existing if one.storage_of(name) == effect.storage]
        return f"{record.noun} {names[0] if names else effect.storage}"
