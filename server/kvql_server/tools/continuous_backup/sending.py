"""Upload what a backup lacks: new files, the end of the log, and then a restore point.

Nothing is written to the local disk, and no file stays open between two attempts. So a far end that is away costs no
space here.
"""

from __future__ import annotations

import os
import threading
import time
from array import array
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvql_server.engines.disk.files import File, Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.disk.record import SEGMENT_HEADER_BYTES
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.engines.hashtable.lsm.file import HEADER_BYTES, PIECE, Layer
from kvql_server.tools.continuous_backup import diverged_timelines, heartbeat, log_ends, marker_files
from kvql_server.tools.continuous_backup.admission import admit
from kvql_server.tools.continuous_backup.errors import Away, Broken, NoPlace, Refused
from kvql_server.tools.continuous_backup.log_ends import LogEnd
from kvql_server.tools.continuous_backup.marker_files import Marks
from kvql_server.tools.continuous_backup.points import Contents, Piece, Point, Points, Whole, encode_listing, point_name
from kvql_server.tools.continuous_backup.retention import KEEP_S
from kvql_server.tools.store_copy.destinations import NoBackup, damaged_file
from kvql_server.tools.store_copy.live_source import LostHistory, Source, open_all, read_history
from kvql_server.tools.verify.check_history import without_files

PIECE_BYTES = 4 << 20
APPENDED_MAX = 32
"""With more pieces of the log than this, a point gets a new listing, so that points stay small."""
_ATTEMPTS: Final = 3


class _Overtaken(Exception):
    """The newest point is not the one that the sender knows."""


class _Look(NamedTuple):
    """The revision of the store, and the times between which it was read."""

    revision: int
    began: int
    until: int


class Sender:
    """Adds points to one backup. Only ``find_lost`` and ``show_life`` may be called from other threads."""

    def __init__(
        self, reader: Reader, folder: str, store: str, points: Points, own: Marks, keep_s: float | None = None
    ) -> None:
        self.newest: Whole | None = None
        """The newest point, if it can be read."""
        self.revision = 0
        """The revision of the store when the backup last had all of it."""
        self.current_at = 0
        """The time of that moment."""
        self.sent_bytes = 0
        self.device = None if own.report is None else own.report.device
        self.show: Callable[[str], None] = lambda progress: None
        self.forces = False
        """Whether to take the backup over from a related store."""
        self.gives_up: int | None = None
        """The backup's newest revision, if the operator accepts that a takeover leaves commits behind."""
        self.follows = False
        self.points = points
        self.is_outdated = False
        """Whether the next attempt must find out again what the backup has."""
        self.needs_repair = False
        """Whether ``find_lost`` has found lost pieces since the last attempt began."""
        self._reader = reader
        self._folder = folder
        self._store = store
        self._own = own
        self._keep_s = keep_s
        self._origin = marker_files.restored(folder, store)
        self._run = os.urandom(8).hex()
        self._next = 0
        """The number of the next point, or 0 if the far end must be asked."""
        self._last: Point | None = None
        """The newest point that is not damaged."""
        self._is_admitted = False
        self._has_probed = False
        self._has_written = False
        self._has_failed = False
        self._failing_since = 0
        self._publishing = threading.Lock()
        """Keeps ``show_life`` from taking a new point of this sender for that of another one."""
        self._unnamed: dict[str, int] = {}
        """The sizes of the objects that a killed sender has left for the next point."""
        self._pieces: dict[bytes, Piece] = {}
        """The pieces that the next point may name, by their digests."""
        self._files: Contents = {}
        """The files that consist of these pieces."""
        self._left_out: dict[str, str] = {}
        """The files of history that cannot be sent. A damaged one has a sentence."""
        self._ends: dict[str, LogEnd] = {}
        self._lost: list[Piece] = []
        """The result of the last check. It outlasts a failed attempt, after which ``connect`` trusts the point."""

    @property
    def keep_s(self) -> float:
        return self._lasting_keep_s if self._keep_s is None else self._keep_s

    @property
    def _lasting_keep_s(self) -> float:
        """The period for later writers. It is never 0, which an operator passes to erase purged values once."""
        return self._keep_s or (KEEP_S if self._last is None else self._last.keep_s)

    def send(self) -> bool:
        """Bring the backup up to date. Return whether this took a new point."""
        self.needs_repair = False
        if self.is_outdated:
            self.is_outdated = False
            self._next = 0
        try:
            is_new = self._attempts()
        except Exception:
            self._failing_since = self._failing_since or time.time_ns() // 1000
            raise
        self._failing_since = 0
        self.forces = False
        self.gives_up = None
        return is_new

    def _attempts(self) -> bool:
        for _ in range(_ATTEMPTS):
            try:
                if self._has_failed:  # hold no file of the store while waiting for a far end that is still away
                    self._check_newest()
                self._has_failed = True
                self.connect()
                is_new = self._send()
                self._has_failed = False
                return is_new
            except _Overtaken:
                self._next = 0
        raise Away(f"cannot read the latest restore point at {self.points.url} because it keeps changing")

    def show_life(self) -> None:
        """Write a sign of life, unless another store has taken over the backup."""
        with self._publishing:
            number = self._next
            if not (number and self._is_admitted):
                return
            far = self.points.far
            # The next point is normally missing, and proving that would add a listing to every heartbeat.
            is_overtaken = far.is_visible(point_name(number)) or (number > 1 and not far.exists(point_name(number - 1)))
        if is_overtaken:
            self.is_outdated = True
        else:
            self._write_sign()

    def _write_sign(self) -> None:
        now = time.time_ns() // 1000
        heartbeat.write(self.points, heartbeat.Sign(self._store, self._own.lock_id, now, self._failing_since))

    # ── the state of the far end ──────────────────────────────────────────────────────────────────────────────

    def connect(self) -> None:
        """Find out what the backup has, unless this is known."""
        if self._next:
            return
        self.device = self.points.far.prepare(self.device)
        sent = 0 if self._own.report is None else self._own.report.point
        numbers = _numbers(self.points, sent)
        if sent and not numbers and self.device is None:  # in S3, because ``prepare`` has checked a folder
            raise Away(
                f"the backup at {self.points.url} is missing; check the bucket and the endpoint, "
                f"or stop the backup and delete {self._own.report_path} to start a new one"
            )
        last = self._last_readable(numbers)
        if self._has_written and last is not None and last.run != self._run and last.number >= self._last_number:
            self._own.change_identity()
            raise Refused(f"another process has written to {self.points.url}, but a backup can only have one writer")
        number = numbers[-1] + 1 if numbers else 1
        pieces: list[Piece] = []
        self._unnamed = {}
        with suppress(NoPlace):
            self._unnamed = {one.name: one.size for _, one in self.points.pieces(number)}
        newest = None
        with suppress(Broken):  # then all is sent again
            if last is not None and last.number == number - 1:
                newest = self.points.whole(last)
                pieces += newest.pieces
        self._last = last
        self._is_admitted = False
        self._ends = {}
        self._pieces = {piece.digest: piece for piece in pieces}
        self._files = {} if newest is None else newest.files
        if newest is not None and newest.manifest.checkpoint is not None:
            del self._files[newest.manifest.checkpoint.file]  # its name is not random, so its content must be compared
        self.newest = newest
        self._next = number

    @property
    def _last_number(self) -> int:
        return 0 if self._last is None else self._last.number

    def _last_readable(self, numbers: array[int]) -> Point | None:
        points = self.points
        for number in reversed(numbers):
            with suppress(Broken):
                return points.point(number)
        if numbers and not (self._own.report is not None and self._own.report.point in numbers):
            raise Refused(f"all restore points at {points.url} are damaged; remove them, or choose another URL")
        return None

    def _check_newest(self) -> None:
        """Otherwise the next point could name pieces that somebody has removed."""
        if self._next > 1 and not self.points.far.exists(point_name(self._next - 1)):
            raise _Overtaken

    def find_lost(self) -> list[str]:
        """Return the pieces of the newest point that are missing or cut. The next attempt sends them again."""
        if (newest := self.newest) is None:
            return []
        missing = self.points.lost(newest.pieces)
        # A newer point may have been added during the listing, so that retention has removed some of these pieces.
        needed = (self.newest or newest).pieces
        self._lost = [piece for piece in missing if piece in needed]
        if self._lost:
            self.needs_repair = True
        return [piece.name for piece in self._lost]

    def _forget_lost(self) -> None:
        if lost := set(self._lost):
            self._pieces = {digest: piece for digest, piece in self._pieces.items() if piece not in lost}
            self._files = {name: pieces for name, pieces in self._files.items() if lost.isdisjoint(pieces)}

    # ── one attempt ───────────────────────────────────────────────────────────────────────────────────────────

    def _send(self) -> bool:
        self._forget_lost()
        began = time.time_ns() // 1000
        with closing(open_all(self._reader, self._folder, self._files.keys() | self._left_out.keys())) as source:
            if source.manifest.store != self._store:
                raise Refused(f"the store in {self._folder} has been replaced by another store; restart the backup")
            ends = self._find_ends(source)
            until = time.time_ns() // 1000
            revision = max([source.manifest.revision, *(end.revision for end in ends)])
            self._admit(_reach(source, ends))
            found = self._send_files(source)
        files = {name: self._files[name] for name in sorted(found.files)}
        is_new = not self._is_newest(found, files)
        if is_new:
            self._publish(found, files, _Look(revision, began, until))
        self.revision = max([revision, *(end.closed for end in ends)])
        self.current_at = began
        return is_new

    def _find_ends(self, source: Source) -> list[LogEnd]:
        known = log_ends.still_valid(source, self._ends)
        self._ends = log_ends.advanced(source, known)
        for name in self._ends.keys() - known.keys():
            self._files[name] = self._same_beginning(source.opened[name], name)
        return list(self._ends.values())

    def _same_beginning(self, file: File, name: str) -> tuple[Piece, ...]:
        """Return the pieces of a segment that the store still has. A repair or a restore may have cut it."""
        offset, same = SEGMENT_HEADER_BYTES, []
        for piece in self._files.get(name, ()):
            if offset + piece.size > self._ends[name].offset:
                break
            if self.points.sealer.digest(file.read_at(piece.size, offset)) != piece.digest:
                break
            same.append(piece)
            offset += piece.size
        return tuple(same)

    def check_admission(self) -> None:
        """Raise ``Refused`` if this store may not write to the backup. Nothing is sent."""
        self.connect()
        with closing(open_all(self._reader, self._folder, set(self._files))) as source:
            self._check_reach(_reach(source, self._find_ends(source)))

    def _check_reach(self, reach: int) -> None:
        last = self._last
        if last is not None and last.run != self._run:
            url = self.points.url
            admit(url, last, self._own, self._store, reach, self._origin, forces=self.forces, gives_up=self.gives_up)

    def _admit(self, reach: int) -> None:
        if self._is_admitted:
            return
        self._check_reach(reach)
        self._is_admitted = True
        if self._last is not None or self.follows:
            with suppress(Away):  # on a full far end, retention must still get its chance
                self._write_sign()

    def _is_newest(self, found: Manifest, files: Contents) -> bool:
        newest = self.newest
        if newest is None or newest.point.keep_s != self._lasting_keep_s:
            return False
        if newest.point.lock_id != self._own.lock_id:  # even an unchanged copy must record that it has taken over
            return False
        if newest.point.lacks != self._lacks:  # a repair drops damaged history, which leaves the same files to send
            return False
        if self.forces and any(not one.closed_at for one in newest.point.replaced):
            return False
        return self._has_listing(newest) and (newest.manifest, newest.files) == (found, files)

    @property
    def _lacks(self) -> tuple[str, ...]:
        return tuple(filter(None, self._left_out.values()))

    def _has_listing(self, newest: Whole) -> bool:
        return all(self._pieces.get(piece.digest) == piece for piece in newest.point.listing)

    # ── files ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _send_files(self, source: Source) -> Manifest:
        """Return MANIFEST without the history that cannot be sent."""
        found = source.manifest
        for name in [each.file for each in found.saved if each.file in source.opened]:
            _check_saved(source.open(name), source.path(name), found)
            with closing(source.opened[name]) as file:  # at once, because the store may have removed it
                self._files[name] = self._send_range(file, 0, file.size())
        found = self._send_history(source)
        for name, end in self._ends.items():
            sent = self._files.get(name, ())
            start = SEGMENT_HEADER_BYTES + sum(piece.size for piece in sent)
            self._files[name] = sent + self._send_range(source.opened[name], start, end.offset)
        return found

    def _send_history(self, source: Source) -> Manifest:
        names = source.manifest.history_files
        self._left_out = {name: why for name, why in self._left_out.items() if name in names}
        found = without_files(source.manifest, self._left_out)
        needed = found.history_files
        # the newest volumes come first, because a damaged one makes the older ones of its namespace useless
        for history in found.history or ():
            for name in [volume.file for volume in reversed(history.volumes)]:
                if name in needed and name not in self._files:
                    self._send_history_file(source, name)
                    if name in self._left_out:
                        found = without_files(found, [name])
                        needed = found.history_files
        return found

    def _send_history_file(self, source: Source, name: str) -> None:
        try:
            content = read_history(source, name)
        except LostHistory as e:
            self._left_out[name] = str(e)
            return
        if content is None:
            self._left_out[name] = ""
        else:
            self._files[name] = self._send_bytes(content)

    def _send_range(self, file: File, start: int, end: int) -> tuple[Piece, ...]:
        pieces = []
        for offset in range(start, end, PIECE_BYTES):
            size = min(PIECE_BYTES, end - offset)
            content = file.read_at(size, offset)
            if len(content) < size:
                raise NoBackup(f"a file in {self._folder} was truncated while it was being uploaded")
            pieces.append(self._send_piece(content))
        return tuple(pieces)

    def _send_bytes(self, content: bytes) -> tuple[Piece, ...]:
        return tuple(self._send_piece(content[at : at + PIECE_BYTES]) for at in range(0, len(content), PIECE_BYTES))

    def _send_piece(self, content: bytes) -> Piece:
        digest = self.points.sealer.digest(content)
        known = self._pieces.get(digest)
        if known is not None and known.size == len(content):
            return known
        piece = Piece(self._next, digest, len(content))
        sealed = self.points.sealer.seal(piece.name, content)
        piece = replace(piece, sealed_size=len(sealed))
        if self._unnamed.get(piece.name) != len(sealed):
            self._put(piece.name, sealed)
        self._pieces[digest] = piece
        return piece

    def _put(self, name: str, sealed: bytes) -> None:
        self._probe()
        try:
            self.points.far.put(name, sealed)
        except NoPlace:
            self._next = 0  # a folder may be back empty
            raise
        self.sent_bytes += len(sealed)
        self.show(f"sent {self.sent_bytes:,} bytes")

    def _probe(self) -> None:
        if not self._has_probed:
            self.points.far.check_creation(lambda name: self.points.sealer.seal(name, b""))
            self._has_probed = True

    # ── the point ─────────────────────────────────────────────────────────────────────────────────────────────

    def _publish(self, found: Manifest, files: Contents, look: _Look) -> None:
        newest = self.newest
        appended = None if newest is None or newest.manifest != found else _appended(newest.listed, files)
        if newest is not None and appended is not None and self._has_listing(newest):
            listing, listed = newest.point.listing, newest.listed
        else:
            listing, listed, appended = self._send_bytes(encode_listing(found, files)), files, {}
        whole = Whole(self._point(look, listing, appended), found, listed)
        self._probe()
        self._check_newest()
        with self._publishing:
            if not self.points.create(whole.point):
                raise _Overtaken
            self._next += 1
        self._has_written = True
        self._last = whole.point
        self.newest = whole
        self._files = dict(files)
        self._pieces = {piece.digest: piece for piece in whole.pieces}

    def _point(self, look: _Look, listing: tuple[Piece, ...], appended: Contents) -> Point:
        last = self._last
        origin = self._origin
        if last is not None and last.store == self._store and not self.forces:
            first, previous_until = last.first, self.current_at
        else:
            first, previous_until = self._next, look.began if origin is None or self.forces else origin.time
        return Point(
            number=self._next,
            backup=os.urandom(8).hex() if last is None else last.backup,
            store=self._store,
            revision=look.revision,
            time=look.began,
            until=look.until if last is None else max(look.until, last.until),
            previous_until=previous_until,
            first=first,
            restored_revision=0 if origin is None else origin.revision,
            keep_s=self._lasting_keep_s,
            run=self._run,
            lock=self._own.lock,
            lock_id=self._own.lock_id,
            lacks=self._lacks,
            listing=listing,
            appended=appended,
            replaced=diverged_timelines.replaced_after(last, look.began, forces=self.forces),
        )


def _reach(source: Source, ends: list[LogEnd]) -> int:
    """Return the highest revision that the store has used or reserved."""
    return max([source.manifest.revision, *(max(end.revision, end.closed, end.reserved) for end in ends)])


def _numbers(points: Points, known: int) -> array[int]:
    """Return the numbers of some of the newest points. ``known`` is that of a recent one, or 0."""
    with suppress(NoPlace):  # some providers create a bucket with its first object
        if known > _ATTEMPTS and (numbers := points.likely_numbers(known - _ATTEMPTS)):
            return numbers
        return points.likely_numbers()
    return array("q")


def _appended(listed: Contents, files: Contents) -> Contents | None:
    """Return the pieces that files have beyond those of a listing, or None if they need a new listing."""
    if any(files[name][: len(pieces)] != pieces for name, pieces in listed.items()):
        return None
    appended = {name: files[name][len(pieces) :] for name, pieces in listed.items() if files[name] != pieces}
    return appended if sum(map(len, appended.values())) <= APPENDED_MAX else None


def _check_saved(file: File, path: str, found: Manifest) -> None:
    """Check all checksums of a layer or a checkpoint. Raises ``Corrupted`` or :class:`NoBackup`."""
    if found.checkpoint is None:
        layer = Layer(file, path)
        store, offset = layer.header.store, HEADER_BYTES
        while offset < layer.size:
            offset += PIECE.size + len(layer.piece(offset))
    else:
        header, crc = checkpoint_file.read_header(file, path)
        store = header.store
        for _ in checkpoint_file.read_blocks(file, path, header, crc):
            pass
    if store.hex() != found.store:
        raise damaged_file(path, "belongs to another store")
