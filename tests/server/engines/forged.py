"""Replace content in store files and give them valid checksums, as a bug of ours or an attacker could.

One value in MANIFEST, a record, a layer or a checkpoint is changed. Every operation on the folder must then
either work or raise one of its documented errors. ``verify`` must agree with what opening the store does.
"""

from __future__ import annotations

import contextlib
import os
import random
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any, Final
from zlib import crc32

import msgspec
from kvql_server.engines import base
from kvql_server.engines.base import Put
from kvql_server.engines.disk import record
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable import checkpoint_file as checkpoint
from kvql_server.engines.hashtable.lsm.file import Header, Layer
from kvql_server.engines.hashtable.lsm.writer import Writer
from kvql_server.system.clock import ManualClock
from kvql_server.tools.status import figures
from kvql_server.tools.store_copy.destinations import NoBackup
from kvql_server.tools.store_repair.repair_plan import Unrepairable, carry_out, plan
from kvql_server.tools.stored_pairs import contents
from kvql_server.tools.verify.check_store import NoStore, examine
from kvql_server.tools.verify.findings import Effect

from tests.folders import Opener
from tests.hash_tables import abandon, back_up, commit
from tests.server.engines.damage import Store
from tests.server.engines.fake_disk import Disk
from tests.server.engines.powerloss import Violation
from tests.server.engines.workload import FOLDER

DEEP: Final = 100_000
_NUMBERS: Final = (0, 1, -1, 7, 2**16, 2**31, 2**32 - 1, 2**32, 2**62, 2**63 - 1, 2**63, 2**64 - 1, -(2**63))
_NESTED: Final = msgspec.Raw(b"\x91" * DEEP + b"\xc0")


def changed(tree: Any, rng: random.Random) -> Any:
    """Return a copy with one value replaced, left out or repeated."""
    if isinstance(tree, dict) and tree and rng.random() < 0.95:
        key = rng.choice(list(tree))
        return {**tree, key: changed(tree[key], rng)}
    if isinstance(tree, list) and tree and rng.random() < 0.9:
        at = rng.randrange(len(tree))
        new = rng.choice(([changed(tree[at], rng)],) * 8 + ([], [tree[at]] * 2))
        return [*tree[:at], *new, *tree[at + 1 :]]
    if isinstance(tree, bytes) and tree and rng.random() < 0.7:
        at = rng.randrange(len(tree))
        return tree[:at] + bytes([rng.randrange(256)]) * rng.choice((0, 1, 1, 1, 8)) + tree[at + 1 :]
    return rng.choice((*_NUMBERS, None, True, 1.5, "", "x", "\ud7ff" * 9, b"", b"1", [], [1], {"a": 1}))


def payload(data: bytes, rng: random.Random) -> bytes:
    """Change something in a payload, which is usually MessagePack."""
    if rng.random() < 0.05:
        return rng.choice((b"", b"\xc1", b"\xc1\xc1", bytes(_NESTED), data + b"\0", data[:-1]))
    try:
        tree = msgspec.msgpack.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError):  # a group of records, a hash table or a footer
        at = rng.randrange(len(data))
        return data[:at] + rng.randbytes(1) + data[at + 1 :]
    if rng.random() < 0.05:
        return msgspec.msgpack.encode([*tree[:-1], _NESTED] if isinstance(tree, list) else _NESTED)
    return msgspec.msgpack.encode(changed(tree, rng))


def log_file(data: bytes, rng: random.Random) -> bytes:
    """Change one record of a segment, and recompute the chain of checksums."""
    records, at = [], record.SEGMENT_HEADER_BYTES
    while (read := record.read_record(data, at)) is not None:
        records.append(read)
        at = read.end
    which, out = rng.randrange(len(records)), data[: record.SEGMENT_HEADER_BYTES]
    crc = records[0].previous
    for number, read in enumerate(records):
        if number == which and rng.random() < 0.7 and read.payload[:1] not in (b"", record.ESCAPED):
            read = read._replace(payload=payload(read.payload, rng))
        elif number == which:
            name, top = rng.choice((("kind", 6), ("size", 2**16), ("revision", 2**64), ("durable", 2**64), ("time", 0)))
            value = rng.choice([n for n in _NUMBERS if 0 <= n < top or (not top and -(2**63) <= n < 2**63)])
            read = read._replace(**{name: value})
        made, crc = record.frame(
            read.kind, read.epoch, crc, read.revision, read.durable, read.time, read.payload, read.size
        )
        out += made
    return out


def checkpoint_file(data: bytes, rng: random.Random) -> bytes:
    """Change, remove, repeat or rename one block of a checkpoint."""
    disk = Disk.holding({"/old": data})
    header, crc = checkpoint.read_header(disk.open("/old"), "/old")
    blocks = list(checkpoint.read_blocks(disk.open("/old"), "/old", header, crc))
    at = rng.randrange(len(blocks))
    block, roll = blocks[at], rng.random()
    kinds = (checkpoint.PAIRS, checkpoint.HISTORY, checkpoint.JOURNALS)
    if roll < 0.8:
        blocks[at] = block._replace(payload=payload(block.payload, rng))
    elif roll < 0.9:
        blocks[at] = block._replace(kind=rng.choice(kinds), members=rng.choice((block.members, 0, 2**32 - 1)))
    elif roll < 0.95:
        blocks[at : at + 1] = rng.choice(([], [block, block]))
    else:
        header = header._replace(epoch=2**32 - 1, time=rng.choice((-(2**63), 2**63 - 1)))
    writer = checkpoint.Writer(disk.create("/new"), header)
    for block in blocks:
        writer.add_payload(block.kind, block.payload, block.members)
    writer.finish()
    return bytes(disk.names_now["/new"].data)


class _Forger(Writer):
    """Writes a layer with one changed piece."""

    def __init__(self, disk: Disk, header: Header, number: int, rng: random.Random) -> None:
        super().__init__(disk.create("/new"), "/new", header.salt, 0)
        self._append(header.encode())
        self.pieces = 0
        self._number = number
        self._rng = rng

    def add_piece(self, data: bytes) -> int:
        self.pieces += 1
        if self.pieces == self._number:
            data = payload(data, self._rng)
        return super().add_piece(data)

    def copy(self, layer: Layer) -> None:
        sections = []
        for old in layer.directory.sections:
            section = msgspec.structs.replace(old, parts=[], history=[])
            for part in old.parts:
                for _, keys, entries in layer.blocks(part):
                    self.add_pairs(section, keys, entries)
                self.end_part(section)
            sections.append(section)
        self.finish(msgspec.structs.replace(layer.directory, sections=sections))


def layer_file(path: str, data: bytes, rng: random.Random) -> bytes:
    """Change one piece of a layer. In a third of the cases this is its directory."""
    disk = Disk.holding({path: data})
    layer = Layer.open(disk, path)
    plain = _Forger(disk, layer.header, 0, rng)
    plain.copy(layer)
    number = plain.pieces - 1 if rng.random() < 1 / 3 else rng.randint(1, plain.pieces)
    _Forger(disk, layer.header, number, rng).copy(layer)
    return bytes(disk.names_now["/new"].data)


def manifest_file(data: bytes, rng: random.Random) -> bytes:
    body = msgspec.json.encode(changed(msgspec.json.decode(data.rstrip(b"\n").rpartition(b"\n")[0]), rng))
    return body + f"\n{crc32(body):08x}\n".encode()


def forged(path: str, data: bytes, rng: random.Random) -> bytes:
    if path.endswith(".kvt"):
        return layer_file(path, data, rng)
    if path.endswith(".kvh"):  # MANIFEST has its checksums
        at = rng.randrange(len(data))
        return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]
    if path.endswith(".kvc"):
        return checkpoint_file(data, rng)
    return log_file(data, rng) if path.endswith(".kvl") else manifest_file(data, rng)


def judge(open_folder: Opener, files: dict[str, bytes], now: int) -> str:
    """Use a folder in every way, and return whether it was served, refused or repaired.

    Undocumented errors are not caught.
    """
    disk = Disk.holding(files)
    done = examine(disk, FOLDER)
    with contextlib.suppress(base.EngineError):
        figures(disk, FOLDER, 0)
    if done.effect in (None, Effect.CUT):
        assert done.manifest is not None
        contents(disk, FOLDER, done.manifest)
    said = done.effect
    start = _start(open_folder, disk, now, sound=said in (None, Effect.CUT))
    # the damage of a layer stops only a start that needs it
    if said is not Effect.READ and (start is not None) != (said is Effect.REFUSED):
        raise Violation(f"a start says {start!r}, verify {[str(finding) for finding in done.findings]}")
    if start is None:
        return "served"
    if {path: bytes(inode.data) for path, inode in disk.names_now.items()} != files:
        raise Violation(f"a refusal changed the files: {start}")
    try:
        carry_out(disk, plan(disk, done))
    except (Unrepairable, base.NewerFormat):
        return "refused"
    if (again := _start(open_folder, disk, now)) is not None:
        raise Violation(f"{start}: repaired, and then {again}")
    return "repaired"


def _start(open_folder: Opener, disk: Disk, now: int, *, sound: bool = True) -> str | None:
    """Open the store and return the error, or None. If it opens and should be ``sound``, commit and make a
    checkpoint."""
    try:
        engine = open_folder(FOLDER, files=disk, clock=ManualClock(now))
    except base.EngineError as e:
        return str(e)
    if sound:
        commit(engine, Put("a", "life goes on", 1))
        engine.checkpoint()
    abandon(engine)
    disk.locked = False
    return None


def copy(files: dict[str, bytes]) -> None:
    """Back up the folder. The copy must be sound, unless the backup is refused."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name) / "store"
        folder.mkdir()
        for path, data in files.items():
            (folder / os.path.basename(path)).write_bytes(data)
        try:
            back_up(folder, folder.parent / "copy")
        except (NoBackup, NoStore, base.EngineError):
            return
        if examine(OsReader(), str(folder.parent / "copy")).effect is not None:
            raise Violation("the copy is damaged")


def forge(open_folder: Opener, store: Store, seed: int, count: int) -> Counter[str]:
    """Test ``count`` changed folders; raise :class:`Violation` for the first wrong result."""
    counts: Counter[str] = Counter()
    paths = sorted(path for path, data in store.files.items() if len(data.rstrip(b"\0")) > 100)
    for number in range(count):
        rng = random.Random(f"{seed} {number}")
        path = rng.choice(paths)
        files = {**store.files, path: forged(path, store.files[path], rng)}
        try:
            counts[judge(open_folder, files, store.now)] += 1
            if number % 10 == 0:
                copy(files)
        except Exception as e:
            raise Violation(f"forged {os.path.basename(path)}, seed {seed}, number {number}: {e!r}") from e
    return counts
