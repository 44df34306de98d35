"""Read and write MANIFEST, the list of a store's files. Each change replaces the whole file
(docs/internals/format/folder.md)."""

from __future__ import annotations

import contextlib
import os
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import Annotated, Any, Final, TypeAlias
from zlib import crc32

import msgspec

from kvql_server.engines import base, formats
from kvql_server.engines.disk.files import REBUILD, SEE, File, Files, Reader, write_all
from kvql_server.engines.entries import Meta

NAME: Final = "MANIFEST"
SPARE: Final = "HISTORY"
"""A copy of MANIFEST from the last change of the history. Only a repair reads it: no other file lists the volumes."""
OPENINGS_MAX: Final = 100


_Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=10**8)]
"""The number of a log file. The name of the file contains it with eight digits."""
_Epoch: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=2**32 - 1)]
"""The number of times that a store was opened. It must fit into 32 bits, also after the next opening."""


class Segment(msgspec.Struct, frozen=True):
    """A file of the log, as MANIFEST lists it. When a store is opened, these files are read in this order."""

    file: Annotated[str, msgspec.Meta(pattern=r"^log-[0-9]{8}\.kvl$")]
    number: _Number
    epoch: _Epoch


class Checkpoint(msgspec.Struct, frozen=True):
    """The file with all pairs at one revision. It is read first when a store is opened; the log has later commits."""

    file: Annotated[str, msgspec.Meta(pattern=r"^checkpoint-[0-9]{16}\.kvc$")]
    revision: Annotated[int, msgspec.Meta(ge=0, lt=10**16)]


_LayerName: TypeAlias = Annotated[str, msgspec.Meta(pattern=r"^layer-[0-9]{16}-[0-9a-f]{8}\.kvt$")]


class Layer(msgspec.Struct, frozen=True):
    """A file with pairs, written when the layers had all commits up to ``revision``."""

    file: _LayerName
    revision: Annotated[int, msgspec.Meta(ge=0, lt=10**16)]


_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class Volume(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """The place of some successive steps of a namespace, from the revision ``first`` to ``last``."""

    file: Annotated[str, msgspec.Meta(pattern=r"^history-[0-9a-f]{16}\.kvh$")]
    offset: _Count
    length: Annotated[int, msgspec.Meta(gt=0, lt=2**31)]
    head: Annotated[int, msgspec.Meta(gt=0, lt=2**31)]
    checksum: _Count
    """The length and the checksum of its directory."""
    steps: _Count
    first: _Count
    last: _Count
    first_time: int
    last_time: int
    written: int
    """The time at which ended steps were last removed from it."""
    pair_bytes: _Count = 0
    """The size of all pairs before its steps. So a large deletion does not shrink the budget for its own history."""
    is_stamped: bool = False
    """Whether it was written before its commit, which is then in ``History.stamps``."""
    scrubbed: _Count = 0
    """The revision up to which the values of dropped columns were removed from it."""


class History(msgspec.Struct, frozen=True, omit_defaults=True):
    """The volumes with all steps of a namespace after the revision ``floor``. The first ones may have older steps, and
    a commit may continue in the next volume."""

    namespace: str
    floor: _Count = 0
    floor_time: int | None = None
    volumes: tuple[Volume, ...] = ()
    stamps: dict[int, Meta] = {}

    @property
    def bytes(self) -> int:
        return sum([volume.length for volume in self.volumes])

    def figures(self) -> dict[str, Any]:
        """Return the size and the beginning of this history, for operators."""
        steps = sum([volume.steps for volume in self.volumes])
        return {"changes": steps, "bytes": self.bytes, "oldest_revision": self.floor, "oldest_time": self.floor_time}

    def between(self, after: int, until: int) -> tuple[Volume, ...]:
        """Return the volumes that may have steps after one revision, up to another."""
        start = bisect_right(self.volumes, after, key=attrgetter("last"))
        return self.volumes[start : bisect_right(self.volumes, until, key=attrgetter("first"))] if after < until else ()

    def after(self, floor: int, time: int | None) -> History:
        """Return this history without the steps up to a revision."""
        if floor <= self.floor:
            return self
        return History(self.namespace, floor, time, self.between(floor, 2**63), self.stamps)

    def plus(self, volumes: Iterable[Volume]) -> History:
        kept = [volume for volume in (*self.volumes, *volumes) if volume.last > self.floor]
        return msgspec.structs.replace(self, volumes=tuple(sorted(kept, key=attrgetter("first", "last"))))

    def without_oldest(self) -> History:
        return self.after(self.volumes[0].last, self.volumes[0].last_time)

    def without(self, file: str) -> History:
        """Return the part of this history that comes after its volumes in a file."""
        lost = [(volume.last, volume.last_time) for volume in self.volumes if volume.file == file]
        return self.after(*lost[-1]) if lost else self

    def tidied(self) -> History:
        """Return this history without the stamps that no volume needs."""
        stamps = {volume.last: self.stamps[volume.last] for volume in self.volumes if volume.is_stamped}
        return msgspec.structs.replace(self, stamps=stamps)


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    format: int = formats.FOLDER
    store: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{16}$")]
    """The random id of the store: sixteen hexadecimal digits. A file with the id of another store is refused."""
    epoch: _Epoch = 0
    """The number of times that the store was opened."""
    next_number: _Number = 1
    """The number of the next log file. A number is never used twice."""
    checkpoint: Checkpoint | None = None
    segments: tuple[Segment, ...] = ()
    layers: tuple[Layer, ...] = ()
    """A store has either layers or a checkpoint. The oldest layer comes first."""
    history: tuple[History, ...] | None = None
    """The history up to the newest layer. It is None if the checkpoint or older layers contain the history."""
    history_us: _Count = base.HISTORY_US
    """The period of history with which a folder was created. The setting ``history`` takes its place."""
    copied_at: _Count = 0
    """The time of a backup, until it is first opened for writing. Its history does not age meanwhile."""
    openings: dict[int, int] = {}
    """A random ID for each of the latest openings, with the store's revision at that moment. The oldest comes first."""

    def __post_init__(self) -> None:
        if self.checkpoint is not None and self.layers:
            raise ValueError("it lists both a checkpoint and layers")

    @property
    def saved(self) -> Sequence[Checkpoint | Layer]:
        """The files that have the pairs before the log."""
        return self.layers if self.checkpoint is None else (self.checkpoint,)

    @property
    def revision(self) -> int:
        """The revision of the checkpoint or of the newest layer, or 0."""
        return self.saved[-1].revision if self.saved else 0

    @property
    def history_files(self) -> set[str]:
        return {volume.file for history in self.history or () for volume in history.volumes}

    @property
    def files(self) -> set[str]:
        return {each.file for files in (self.segments, self.saved) for each in files} | self.history_files

    def may_have_forgotten(self, opening: int) -> bool:
        """Return whether an opening could be missing from the list just because it is too old."""
        return opening not in self.openings and len(self.openings) >= OPENINGS_MAX

    def has_reached(self, revision: int, opening: int) -> bool:
        """Return whether these files descend from an opening, and include its commits up to ``revision``.

        If the files were put back to a snapshot, either the opening is unknown, or the next one began at an earlier
        revision and has reused the numbers. An opening that is too old to be listed also counts as unknown.
        """
        ids = list(self.openings)
        if opening not in ids:
            return False
        return all(self.openings[later] >= revision for later in ids[ids.index(opening) + 1 :])


class _Format(msgspec.Struct):
    format: int


_decode_format: Final = msgspec.json.Decoder(_Format).decode
_decode_manifest: Final = msgspec.json.Decoder(Manifest).decode
"""They are made at once, because msgspec cannot resolve annotations while Python exits, as in a ``__del__``."""


def encode(manifest: Manifest) -> bytes:
    body = msgspec.json.format(msgspec.json.encode(manifest), indent=1)
    return body + b"\n" + f"{crc32(body):08x}\n".encode()


def decode(data: bytes, path: str) -> Manifest:
    """Decode the content of MANIFEST. Raises :class:`base.Corrupted` if it is damaged, or :class:`base.NewerFormat`."""
    body, _, tail = data.rstrip(b"\n").rpartition(b"\n")
    if not body:
        raise base.Corrupted(f"{path} is empty or truncated; {REBUILD}")
    if tail != f"{crc32(body):08x}".encode():
        raise base.Corrupted(f"{path} is damaged: its checksum does not match; {REBUILD}")
    try:
        version = _decode_format(body).format
        if version > formats.FOLDER:
            raise base.NewerFormat.of(path, version, formats.FOLDER)
        return _decode_manifest(body)
    except (msgspec.DecodeError, RecursionError) as e:
        raise base.Corrupted(f"{path} is damaged: {e}; {SEE}") from None


def read(files: Reader, folder: str, name: str = NAME) -> Manifest:
    """Read MANIFEST, the list of the store's files. Raises FileNotFoundError, or the errors of :func:`decode`."""
    path = os.path.join(folder, name)
    with contextlib.closing(files.open(path)) as file:
        return decode(file.read_at(file.size(), 0), path)


def refuse_nested(folder: str) -> None:
    """Raise :class:`base.Nested` if ``folder`` is inside another store, and has no store yet.

    Other programs also have files called MANIFEST. These are ignored, because they do not begin like JSON.
    """
    if os.path.exists(os.path.join(folder, NAME)):
        return
    outer = os.path.realpath(folder)
    while outer != os.path.dirname(outer):
        outer = os.path.dirname(outer)
        with contextlib.suppress(OSError), open(os.path.join(outer, NAME), "rb") as file:
            if file.read(1) == b"{":
                raise base.Nested(
                    f"cannot create a store in {folder}: it is inside the store in {outer}; choose a folder outside it",
                    outer,
                )


def opened_again(manifest: Manifest, revision: int) -> Manifest:
    """Return the new MANIFEST for an opening of the store, whose files end at ``revision``."""
    opening = 10**14 + int.from_bytes(os.urandom(6))  # always 15 digits, so that the file's size is predictable
    openings = dict([*manifest.openings.items(), (opening, revision)][-OPENINGS_MAX:])
    return msgspec.structs.replace(
        manifest, format=formats.FOLDER, epoch=manifest.epoch + 1, copied_at=0, openings=openings
    )


def write(files: Files, folder: str, manifest: Manifest) -> None:
    """Replace the file MANIFEST, the list of the store's files. The new one is on the disk when this returns."""
    path = os.path.join(folder, NAME)
    newest = manifest.format  # a copy keeps its format
    if files.compresses:
        newest = max(newest, formats.FOLDER_IN_ETCD_MIN)
    write_whole(files, path + ".tmp", encode(msgspec.structs.replace(manifest, format=newest)))
    files.rename(path + ".tmp", path)
    files.sync_folder(folder)


def write_spare(files: Files, folder: str, manifest: Manifest) -> None:
    """Try to replace the spare copy. It is not synced, because a damaged or outdated one is ignored."""
    with contextlib.suppress(OSError), contextlib.closing(files.create(os.path.join(folder, SPARE))) as file:
        write_all(file, encode(manifest), 0)


def write_whole(files: Files, path: str, data: bytes) -> None:
    """Create a file with these bytes, and sync it. Then call ``sync_folder``, or a power loss may remove the file."""
    write_start(files.create(path), data)


def write_start(file: File, data: bytes) -> None:
    """Write the first bytes of a new file, then sync and close it."""
    with contextlib.closing(file):
        write_all(file, data, 0)
        file.sync()
