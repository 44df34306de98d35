"""Implement the operations on the files of a store (``disk.files``) with keys in etcd.

A file consists of extents (``extents``). All offsets and sizes are those of the bytes before they are compressed.
"""

from __future__ import annotations

import copy
import errno
import os
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, Self

from kvql_server.engines import base
from kvql_server.engines.etcd.address import Address
from kvql_server.engines.etcd.cluster import Cluster, after, delete, put
from kvql_server.engines.etcd.extents import COMPRESSED, Extent, decode, encode, end_of
from kvql_server.engines.etcd.leadership import BEAT, GATEWAYS, LEADER, LOG, REST, Leader, Leadership, find_leader
from kvql_server.engines.etcd.members import EtcdMember
from kvql_server.engines.etcd.space import Space
from kvql_server.engines.etcd.standby_status import Presence, Standby, find_standbys

_LOG_EXTENT: Final = 1_000_000
_EXTENT: Final = 128 * 1024
"""The maximum size of an extent of the log, and of other files. etcd accepts requests of 1.5 MB. Those of a checkpoint
are smaller, because a commit may wait behind them."""
_AHEAD: Final = 4 << 20
"""The number of bytes that are read at once, if fewer are needed."""
_PAGE: Final = 16
_PAGE_MAX: Final = 4_096
_PAGE_BYTES: Final = 2 << 20
"""The part of a file that one request asks for. It is larger than any extent, but arrives in time over a slow link."""
_FIRST: Final = (1 << 20) + 4096
"""The size that each log file may have. This is what the engine reserves when it creates one."""
_ENDS_MAX: Final = 64
_DELETED: Final = 256
"""The number of extents that are deleted at once. After thousands, etcd answers slowly for some time."""


class EtcdFiles:
    """The files of one store. Implements ``disk.files.Files``; the folder in paths is ignored."""

    compresses = True

    def __init__(self, cluster: Cluster, prefix: bytes, *, lease_s: int, quota_bytes: int) -> None:
        self._cluster = cluster
        self._prefix = prefix
        self._revision = 0
        """The revision of etcd at which the files are read; 0 means the newest one."""
        self._lease_s = lease_s
        self._leadership: Leadership | None = None
        self._beat: bytes | None = None
        self._beat_s = 0.0
        """The time at which this value of the key ``beat`` was read first."""
        self.has_seen_life = False
        """Whether ``is_locked`` has seen this key change. A server that was killed holds the lock too, for a while."""
        self.space = Space(cluster, quota_bytes)
        self.ends: dict[bytes, int] = {}
        """The largest offset that was read in each file. For a server that follows the leader, it is near the end."""
        self._opens = False
        """Whether this server has just become the owner, and has created no log file yet."""

    @classmethod
    def at(cls, address: Address) -> Self:
        """Connect to etcd, and return the files of the store at this address. Call ``close`` at the end."""
        cluster = Cluster([EtcdMember(member, address) for member in address.members])
        return cls(cluster, address.prefix, lease_s=address.lease_s, quota_bytes=address.quota_bytes)

    def make_folder(self, folder: str) -> None:
        """Do nothing: a store in etcd needs no folder."""

    def sync_folder(self, folder: str) -> None:
        """Do nothing: etcd has synced each change before it answers."""

    def as_of_now(self) -> EtcdFiles:
        """Return the files as they are now, only for reading. They do not change there, even if a server writes to the
        store meanwhile. They can be read until etcd compacts this revision."""
        files = copy.copy(self)
        files._leadership = None
        files.space = Space(self._cluster, 0)
        files._revision = self._cluster.range(self._prefix + LEADER, b"").header.revision
        return files

    def names(self, folder: str) -> list[str]:
        start = self._prefix + b"names/"
        return [kv.key[len(start) :].decode() for kv in self.range(start, after(start), keys_only=True).kvs]

    def is_locked(self) -> bool:
        """Return whether a server has opened the store, and may still answer. Call this repeatedly: a server that has
        not ended in the usual way counts for the length of its lease."""
        beat, now_s = self._cluster.get(self._prefix + BEAT), time.monotonic()
        if beat != self._beat:
            self.has_seen_life = None not in (beat, self._beat)
            self._beat, self._beat_s = beat, now_s
        may_answer = beat is not None and now_s < self._beat_s + int(beat.split()[0])
        return may_answer or self._cluster.get(self._prefix + LEADER) is not None

    def last_write(self) -> int:
        """Return the revision of etcd at which the owner of the store has last written to its files."""
        start = self._prefix + b"written/"
        found = self._cluster.range(start, after(start), keys_only=True).kvs
        return max([kv.mod_revision for kv in found], default=0)

    def leader(self) -> Leader:
        return find_leader(self._cluster, self._prefix + LEADER)

    def standbys(self) -> list[Standby]:
        return find_standbys(self._cluster, self._prefix)

    def gateways(self) -> bytes:
        """Return what gateways have reported to the leader."""
        return self._cluster.get(self._prefix + GATEWAYS) or b""

    def show_standby(self, state: Callable[[], Standby]) -> Presence:
        """Return a context manager inside which this server is published as one that stands by."""
        return Presence(self._cluster, self._prefix, state)

    def lock(self, folder: str) -> Leadership:
        self._leadership = Leadership(
            self._cluster, self._prefix, folder, self._lease_s, self.space.refresh, self._beat
        )
        try:
            self._tidy(folder)
        except BaseException:
            self._leadership.release()
            raise
        return self._leadership

    def _tidy(self, folder: str) -> None:
        """Finish what earlier servers have begun, and find out how large the files are."""
        for kv in self._cluster.range(self.mark(b""), after(self.mark(b"")), keys_only=True).kvs:
            self._erase(kv.key.rpartition(b"/")[2])
        # another server may have written and removed files since this one has last seen them
        self.space.sizes.clear()
        found = self._cluster.range(self.saved(b""), after(self.saved(b""))).kvs
        self.space.saved = {kv.key.rpartition(b"/")[2]: int(kv.value) for kv in found}
        self._opens = True
        for name in self.names(folder):
            if name.endswith(".broken"):
                self.remove(name)  # keep only the newest copy of a log that ended in half a commit
            else:
                self.open(name).size()
        self.ends.clear()

    def create(self, path: str) -> EtcdFile:
        name, file = self._name(path), os.urandom(8).hex().encode()
        if is_log(path) and self._opens:
            self._opens = False  # the store must open even if etcd is nearly full
        elif is_log(path):
            self.space.check_checkpoint(_FIRST)
        elif is_checkpoint(path):
            self.space.check_checkpoint()
        self._replace(name, file)
        return EtcdFile(self, file, path, size=0)

    def open(self, path: str) -> EtcdFile:
        return EtcdFile(self, self._existing(path), path)

    def rename(self, path: str, new_path: str) -> None:
        self._replace(self._name(new_path), self._existing(path), delete(self._name(path)))

    def remove(self, path: str) -> None:
        file = self._existing(path)
        self.write(REST, delete(self._name(path)), put(self.mark(file), b""))
        self._erase(file)

    def _replace(self, name: bytes, file: bytes, *more: Any) -> None:
        """Give a name to a file. If another one has this name, remove it."""
        old = self._cluster.get(name)
        gone = [] if old is None else [put(self.mark(old), b"")]
        self.write(REST, put(name, file), *gone, *more)
        if old is not None:
            self._erase(old)

    def _erase(self, file: bytes) -> None:
        """Delete the extents of a removed file. If this is interrupted, the next server goes on with it."""
        extents = self.extents_of(file)
        while found := self._cluster.range(extents, after(extents), limit=_DELETED, keys_only=True).kvs:
            self.write(REST, delete(found[0].key, found[-1].key + b"\0"))
        self.write(REST, delete(self.mark(file)), delete(self.saved(file)))
        self.space.sizes.pop(file, None)
        self.space.saved.pop(file, None)
        self.space.reserved.pop(file, None)

    def _name(self, path: str) -> bytes:
        return self._prefix + b"names/" + os.path.basename(path).encode()

    def _existing(self, path: str) -> bytes:
        found = self.range(self._name(path), b"").kvs
        if not found:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return bytes(found[0].value)

    def mark(self, file: bytes) -> bytes:
        """Return the key that exists while the extents of a removed file are being deleted."""
        return self._prefix + b"removed/" + file

    def saved(self, file: bytes) -> bytes:
        """Return the key with the number of bytes that compression saves in this file."""
        return self._prefix + b"saved/" + file

    def extents_of(self, file: bytes) -> bytes:
        return self._prefix + b"extents/" + file + b"/"

    def has_read(self, file: bytes, end: int) -> None:
        """Remember that this file has at least ``end`` bytes."""
        if file not in self.ends and len(self.ends) >= _ENDS_MAX:
            self.ends.clear()
        self.ends[file] = max(end, self.ends.get(file, 0))

    def write(self, sequence: bytes, *operations: Any) -> None:
        if self._leadership is None:
            raise OSError(errno.EROFS, "the store was opened read-only")
        self._leadership.write(sequence, *operations)

    def close(self) -> None:
        """Close the connections to etcd."""
        self._cluster.close()

    def range(self, key: bytes, end: bytes, limit: int = 0, *, keys_only: bool = False) -> Any:
        try:
            return self._cluster.range(key, end, limit=limit, revision=self._revision, keys_only=keys_only)
        except OSError as e:
            if e.errno != errno.ENODATA:
                raise
            # this is not an OSError, because tools would take the file for damaged
            raise base.Unusable(
                "etcd compacted its data while the store was being read; increase etcd's --auto-compaction-retention"
            ) from None


def is_log(path: str) -> bool:
    return os.path.basename(path).startswith("log-")


def is_checkpoint(path: str) -> bool:
    return os.path.basename(path).startswith("checkpoint-")


class EtcdFile:
    """An open file in etcd. Implements ``disk.files.File``."""

    def __init__(self, files: EtcdFiles, file: bytes, path: str, size: int | None = None) -> None:
        self._files = files
        self._file = file
        self._path = path
        self._extents = files.extents_of(file)
        self._sequence = LOG if is_log(path) else REST
        self._extent_max = _LOG_EXTENT if is_log(path) else _EXTENT
        self._size = size
        """The size of the file in etcd, without the bytes in ``_unsent``. None if it is not known yet."""
        self._unsent = bytearray()
        """Bytes at the end of the file that are not in etcd yet."""
        self._read = Extent(0, b"")

    def _key(self, end: int) -> bytes:
        return self._extents + b"%016x" % end

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def size(self) -> int:
        if self._size is None:
            self._resized(self._find_size())
        assert self._size is not None
        return self._size + len(self._unsent)

    def _resized(self, size: int) -> None:
        self._size = self._files.space.sizes[self._file] = size

    def _find_size(self) -> int:
        """Search for the last extent, in steps that grow while there are extents, and then shrink."""
        known = self._files.ends.get(self._file, 0)
        first = self._files.range(self._key(known), after(self._extents), _PAGE, keys_only=True)
        if known and not first.kvs:  # the file was truncated
            first = self._files.range(self._key(0), after(self._extents), _PAGE, keys_only=True)
        end = end_of(first.kvs[-1].key) if first.kvs else 0
        step = _EXTENT if first.more else 0
        while step:
            found = self._files.range(self._key(end + step), after(self._extents), 1, keys_only=True).kvs
            if found:
                end = end_of(found[0].key)
                step *= 2
            else:
                step //= 2
        return end

    def read_at(self, length: int, offset: int) -> bytes:
        self.sync()
        end, read = offset + length, self._read
        if offset < read.start or end > read.end:
            found = list(self._from(offset, max(end, offset + _AHEAD)))
            if not found:
                return b""
            read = Extent(found[-1].end, b"".join(extent.data for extent in found))
            # keep what was read ahead, but not a whole log, which is read only once
            self._read = read if len(read.data) <= 2 * _AHEAD else Extent(0, b"")
        return read.data[offset - read.start : end - read.start]

    def _from(self, offset: int, end: int) -> Iterator[Extent]:
        """Yield the extents with the bytes from ``offset`` up to ``end``."""
        at = offset
        while at < end:
            # etcd's limit counts keys, so limit the bytes through the keys, which are the offsets
            found = self._files.range(self._key(at + 1), self._key(at + 1 + _PAGE_BYTES), _PAGE_MAX).kvs
            if not found and at < (self._size or 0):  # a gap is damage, and must not look like the end of the file
                found = self._files.range(self._key(at + 1), after(self._extents), 1).kvs
            if not found:
                return
            for kv in found:
                at = end_of(kv.key)
                self._files.has_read(self._file, at)
                yield decode(kv, self._path)
                if at >= end:
                    return

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def write_at(self, data: bytes, offset: int) -> int:
        length, size = len(data), self.size()
        if offset < size:
            self._change(data[: size - offset], offset)
            data, offset = data[size - offset :], size
        self._unsent += bytes(offset - size) + data
        while len(self._unsent) >= self._extent_max:
            self._send()
        return length

    def _send(self) -> None:
        """Write the next extent to etcd."""
        files, space, data = self._files, self._files.space, bytes(self._unsent[: self._extent_max])
        end = self.size() - len(self._unsent) + len(data)
        key, value = self._key(end), data
        if self._sequence == LOG:  # checkpoints are compressed already
            key, value = encode(key, data)
        operations = [put(key, value)]
        saved = space.saved.get(self._file, 0) + len(data) - len(value)
        if value is not data:
            operations.append(put(files.saved(self._file), b"%d" % saved))
        try:
            if is_checkpoint(self._path):
                space.check_extent()
            files.write(self._sequence, *operations)
        except BaseException:
            self._unsent.clear()  # never write what follows: it would come after a gap
            raise
        if saved:
            space.saved[self._file] = saved
        space.wrote(len(value))
        self._resized(end)
        del self._unsent[: self._extent_max]

    def _change(self, data: bytes, offset: int) -> None:
        """Replace bytes that are in the file already."""
        self.sync()
        for extent in list(self._from(offset, offset + len(data))):
            start, end = max(extent.start, offset), min(extent.end, offset + len(data))
            new = bytearray(extent.data)
            new[start - extent.start : end - extent.start] = data[start - offset : end - offset]
            # an engine that opens a store writes the end of the log again; in etcd, these bytes are safe already
            if new != extent.data:
                key = self._key(extent.end)
                self._files.write(self._sequence, put(key, bytes(new)), delete(key + COMPRESSED))
        self._read = Extent(0, b"")

    def truncate(self, length: int) -> None:
        self.sync()
        if length < self.size():
            cut = next(self._from(length, length + 1))
            rest = [put(self._key(length), cut.data[: length - cut.start])] if cut.start < length else []
            saved = self._files.saved(self._file)  # unknown now, so count the whole file
            self._files.write(self._sequence, *rest, delete(self._key(length + 1), after(self._extents)), delete(saved))
            self._files.space.saved.pop(self._file, None)
            self._resized(length)
            self._read = Extent(0, b"")

    def allocate(self, offset: int, length: int) -> None:
        space = self._files.space
        if offset + length > _FIRST:
            space.check_log(length)
        space.reserved[self._file] = offset + length

    def sync(self) -> None:
        while self._unsent:
            self._send()

    def close(self) -> None:
        self.sync()
