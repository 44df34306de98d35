"""Create placeholders for layers whose directory is damaged, so that ``--discard-damaged`` can open the store.

A *stand-in* exists only in memory. It has the layer's name and a new directory. Wherever the layer's pairs can't be
recovered, it has an unreadable block, which ``salvage`` then discards like any other. So older values stay hidden.

The new directory comes from the other files:

- If the map covers the layer, it has the namespace and the offset of each part. The blocks themselves give the rest.
- If the layer was saved after the map, nothing says which namespace a block belongs to. But the history shows which
  keys that save changed, and those that aren't in its other layers are lost. Without a history, any key may be lost.
- The map itself can only be replaced if all layers have its revision, as after VACUUM. Otherwise they may contain
  deleted pairs, and only the map knew that these no longer count.

So a layer from before the last merge loses nothing if its data blocks are intact. Otherwise its namespaces lose their
history and the range of keys that it covered.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_right
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import groupby
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.definitions import DEFINITIONS
from kvql_server.engines.disk.files import File, Reader
from kvql_server.engines.disk.held_files import HeldFile
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.history_archive.volume import Volume
from kvql_server.engines.hashtable.lsm import writer
from kvql_server.engines.hashtable.lsm.file import (
    HEADER_BYTES,
    INDEX,
    NO_PAIRS,
    PIECE,
    Damaged,
    Directory,
    Header,
    Layer,
    Map,
    MappedLevel,
    MappedSection,
    MappedSlice,
    Part,
    Pieces,
    Section,
    Stamp,
    checksum,
    decode_pairs,
)
from kvql_server.engines.hashtable.lsm.stack import BEFORE_ALL, Stack
from kvql_server.sql.history.erased import LAST_PURGE

_AFTER_ALL_KEYS: Final = chr(0x10FFFF) * 1025
_CATALOG_KEY: Final = re.compile(rf"[a-z]+/|{LAST_PURGE}$")
"""Every key of the catalog begins like this, but so may a user's."""


class NoStandIn(Exception):
    """The other files don't show what a layer contained. The message completes "… because"."""


class WithStandIns:
    """Implements ``Files``: the files of a store, in which some layers are replaced by their stand-ins."""

    def __init__(self, files: Reader, stand_ins: Mapping[str, Layer]) -> None:
        self._files = files
        self._stand_ins = stand_ins

    def open(self, path: str) -> File:
        stand_in = self._stand_ins.get(os.path.basename(path))
        return self._files.open(path) if stand_in is None else stand_in.file

    def __getattr__(self, name: str) -> Any:
        return getattr(self._files, name)


def make_stand_ins(files: Reader, folder: str, found: Manifest, damaged: Collection[str]) -> dict[str, Layer]:
    """Return a stand-in for each damaged layer, by its name. Raise :class:`NoStandIn` if one would be a guess."""
    paths = {named.file: os.path.join(folder, named.file) for named in found.layers}
    layers: list[Any] = [
        _StandIn(files, path, found) if name in damaged else Layer.open(files, path) for name, path in paths.items()
    ]
    map_at = max((at for at, layer in enumerate(layers) if layer.directory.map is not None), default=-1)
    if map_at >= 0:
        _describe_mapped_parts(layers, layers[map_at].directory.map)
    for at, layer in enumerate(layers):
        if isinstance(layer, _StandIn):
            if at > map_at:
                _Save(files, folder, found, layers, at).describe()
            layers[at] = layer.finish()
    return {layer.name: layer for layer in layers if layer.name in damaged}


class _StandIn:
    """The bytes of a damaged layer, to which unreadable parts and a new directory are appended."""

    def __init__(self, files: Reader, path: str, found: Manifest) -> None:
        _, revision, salt = os.path.basename(path).removesuffix(".kvt").split("-")
        self.file = HeldFile()
        with closing(files.open(path)) as original:
            self.file.content += original.read_at(original.size(), 0)
        self.file.content[:HEADER_BYTES] = Header(found.epoch, bytes.fromhex(found.store), int(salt, 16)).encode()
        self.pieces = Pieces(self.file, path)
        self.directory = Directory(0, int(revision), 0, BEFORE_ALL, [], number=1)
        self.sections: dict[str, Section] = {}

    def update(self, **fields: Any) -> None:
        self.directory = replace(self.directory, **fields)

    def add(self, name: str, part: Part) -> None:
        section = self.sections.setdefault(name, Section(name, NO_PAIRS, is_whole=False))
        if part not in section.parts:  # the map may have several slices of one part
            section.parts.append(part)

    def set_totals(self, name: str, pairs: int, *, is_whole: bool) -> None:
        """Record the number of pairs after a save. The repair counts the survivors, and corrects the totals."""
        self.sections[name] = Section(name, replace(NO_PAIRS, pairs=pairs), is_whole, parts=_parts([self], name))

    def blocks(self, offset: int) -> Iterator[tuple[int, list[str], list[Entry]]]:
        """Yield the end, the keys and the entries of each block, up to the first piece that isn't a readable one."""
        with suppress(Damaged):
            while True:
                keys, entries = self.pieces.decoded(offset, decode_pairs)
                offset += PIECE.size + len(self.pieces.piece(offset))
                yield offset, keys, entries

    def recover_part(self, offset: int) -> Part | None:
        """Describe the part at an offset, if all its blocks are intact."""
        keys: list[str] = []
        slots: list[int] = []
        newest = 0
        end = offset
        for next_offset, some, entries in self.blocks(offset):
            keys += some
            slots += writer.slots_of(some, end - offset)
            newest = max(newest, *[entry.revision for entry in entries])
            end = next_offset
        with suppress(Damaged):
            # the hash table follows the blocks, so finding it proves that none was missed
            if keys and self.pieces.piece(end) == (buckets := writer.hash_table(slots))[0]:
                place = offset, end, len(buckets), len(buckets[0]) // 8
                return Part(keys[0], keys[-1], len(keys), newest, *place, expiry=())
        return None

    def lost_keys(self, keys: Sequence[str]) -> Part:
        """Make a part with an unreadable block, whose hash table has these sorted keys."""
        offset = self._append(b"\0")
        buckets = writer.hash_table(writer.slots_of(keys, 0))
        offsets = [self._append(bucket) for bucket in buckets]
        return Part(keys[0], keys[-1], len(keys), 0, offset, offsets[0], len(buckets), len(buckets[0]) // 8, expiry=())

    def lost_range(self, before: Sequence[Any], after: Sequence[Any], offset: int = 0) -> Part:
        """Make a part that may have had any key between some others, each given as its first and last key, or None.

        The number of its keys is recorded as 0, which stands for unknown.
        """
        offset = offset or self.file.size()
        self.file.content += bytes(max(0, offset - self.file.size()))
        self.file.content[offset : offset + 2 * PIECE.size] = bytes(2 * PIECE.size)
        first = max((keys[1] + "\0" for keys in before if keys), default="")
        last = min((keys[0] for keys in after if keys), default=_AFTER_ALL_KEYS)
        return Part(first, last, 0, 0, offset, offset + PIECE.size, buckets=1, slots=0, expiry=())

    def _append(self, payload: bytes) -> int:
        offset = self.file.size()
        self.file.content += PIECE.pack(len(payload), checksum(payload, self.pieces.header.salt, offset)) + payload
        return offset

    def finish(self) -> Layer:
        self.update(sections=list(self.sections.values()))
        self.file.content += bytes(PIECE.size)  # an invalid piece, so that a repair always rewrites the layer
        self._append(self._append(msgspec.msgpack.encode(self.directory)).to_bytes(8, "little"))
        return Layer(self.file, self.pieces.path)


def _describe_mapped_parts(layers: list[Any], found: Map) -> None:
    """Give the stand-ins before the map the parts that it refers to."""
    for name, slices in [(section.name, level.slices) for section in found.sections for level in section.levels]:
        parts = [_part_of(layers[one.layer], one.offset) for one in slices]
        ranges = [one.rows or (part and (part.first, part.last)) for one, part in zip(slices, parts, strict=True)]
        for at, one in enumerate(slices):
            if isinstance(layer := layers[one.layer], _StandIn):
                # the slices of a level are in order, so a lost one lay between its neighbours
                before, after = ([], []) if one.rows else (ranges[:at], ranges[at:])
                layer.add(name, parts[at] or layer.lost_range(before, after, one.offset))


def _part_of(layer: Layer | _StandIn, offset: int) -> Part | None:
    return layer.recover_part(offset) if isinstance(layer, _StandIn) else layer.parts.get(offset)


class _Save:
    """The save that wrote a damaged layer after the map. The stand-ins before that layer must be finished."""

    def __init__(self, files: Reader, folder: str, found: Manifest, layers: list[Any], at: int) -> None:
        self._open_volume = partial(Volume.open, files, folder)
        self._histories = {one.namespace: one for one in found.history or () if one.namespace != DEFINITIONS}
        self._stand_in: _StandIn = layers[at]
        start = max((end + 1 for end in range(at) if _ends_save(layers[end])), default=0)
        end = next((end + 1 for end in range(at + 1, len(layers)) if _ends_save(layers[end])), len(layers))
        self._older: list[Layer] = layers[:start]
        """The layers before this save."""
        self._earlier: list[Layer] = layers[start:at]
        self._later: list[Any] = layers[at + 1 : end]
        """The other layers of this save. The last layer of a save describes all of it."""
        self._number = 1 + max((layer.directory.number for layer in self._older), default=0)

    def describe(self) -> None:
        """Give the stand-in its parts. If it was the last layer, also give it the directory of the whole save."""
        later = self._later
        revision = self._stand_in.directory.revision
        if later and _ends_save(later[-1]) and later[-1].directory.number == self._number:
            self._describe_member(Stack(self._older), later[-1])
            return
        if any(isinstance(layer, _StandIn) for layer in later) and later[0].directory.revision <= revision:
            raise NoStandIn("two layers of the same save are damaged")
        self._later = []
        names = [layer.name for layer in (*self._older, *self._earlier)]
        time = max([0, *(one.volumes[-1].last_time for one in self._histories.values() if one.volumes)])
        time = max([time, *(layer.directory.time for layer in (*self._older, *self._earlier))])
        self._stand_in.update(time=time, number=self._number, before=names)
        # Only a merge removes layers, or writes some that don't follow a revision. It always ends with a map.
        has_removed = self._older and self._older[-1].directory.before != names[: len(self._older) - 1]
        has_copied = any(layer.directory.number > 1 and not layer.directory.after for layer in self._earlier)
        if has_removed or (has_copied and not (self._older and self._older[-1].directory.revision == revision)):
            self._describe_map(revision, time)
        else:
            self._describe_last(Stack(self._older), revision, names)

    def _describe_member(self, stack: Stack, last: Layer) -> None:
        has_pairs = False
        for name, section in last.sections.items():
            if INDEX in name:
                self._stand_in.add(name, self._stand_in.lost_keys([""]))  # makes the repair rebuild the index
            elif name != SYSTEM_NAMESPACE and not (section.is_whole and self._keys(name) == section.totals.pairs):
                has_pairs |= self._add_losses(name, self._changes(name, stack, last.directory.revision))
        if SYSTEM_NAMESPACE in last.sections:
            self._check_catalog(has_pairs=has_pairs)

    def _describe_last(self, stack: Stack, revision: int, names: list[str]) -> None:
        stand_in = self._stand_in
        stamps = stack.stamps | self._new_stamps(revision)
        stand_in.update(after=stack.revision, stamps=[(stamp, [names.index(name)]) for name, stamp in stamps.items()])
        if revision == stack.revision:
            return  # no pair has changed, and the indexes in these layers are rebuilt
        has_pairs = False
        for name in sorted({*stack.namespaces, *self._histories} - {SYSTEM_NAMESPACE}):
            changes = self._changes(name, stack, revision)
            has_pairs |= self._add_losses(name, changes)
            if changes is None:  # it may have been truncated, so none of its older pairs can be trusted
                stand_in.set_totals(name, 0, is_whole=True)
            elif changes:
                untouched = stack.totals(name).pairs - sum(change.existed for change in changes.values())
                pairs = untouched + sum(change.exists for change in changes.values())
                stand_in.set_totals(name, pairs, is_whole=untouched <= 0)
        self._check_catalog(has_pairs=has_pairs)
        pairs = stack.totals(SYSTEM_NAMESPACE).pairs + self._keys(SYSTEM_NAMESPACE)
        stand_in.set_totals(SYSTEM_NAMESPACE, pairs, is_whole=False)

    def _describe_map(self, revision: int, time: int) -> None:
        """Use every part. A row is current when it is written, and stays so until a later commit is saved."""
        sections: dict[str, MappedSection] = {}
        for at, layer in enumerate([*self._older, *self._earlier]):
            if layer.directory.revision != revision:
                raise NoStandIn("the damaged layer is the map, which records the data that is current in the others")
            for name in [name for name in layer.sections if INDEX not in name]:
                known = sections.get(name) or MappedSection(name, NO_PAIRS, revision, [])
                parts = layer.sections[name].parts
                levels = [MappedLevel(False, [MappedSlice(at, part.offset, 0, None)]) for part in parts]
                totals = replace(NO_PAIRS, pairs=known.totals.pairs + sum(part.keys for part in parts))
                sections[name] = MappedSection(name, totals, revision, levels + known.levels)
        self._stand_in.update(map=Map(time, list(sections.values()), {}))

    def _new_stamps(self, revision: int) -> dict[str, Stamp]:
        """Return the stamps of the layers that a server wrote before it knew the revision of their bulk commit."""
        names = [layer.name for layer in self._earlier if layer.directory.revision != revision]
        metas = [one.stamps[revision] for one in self._histories.values() if revision in one.stamps]
        if names and not metas:
            raise NoStandIn("the other files don't show which commit wrote the layers before the damaged one")
        return {name: Stamp(revision, metas[0]) for name in names}

    def _changes(self, name: str, stack: Stack, revision: int) -> dict[str, _Change] | None:
        """Return the keys that this save changed in a storage, or None if its history doesn't show them."""
        history = self._histories.get(name)
        if history is None or history.floor > stack.revision:
            return None if history or stack.parts(name) else {}
        changes: dict[str, _Change] = {}
        with suppress(base.Corrupted, OSError):
            for listed in history.between(stack.revision, revision):
                for step in self._open_volume(history, listed).between(stack.revision, revision):
                    existed = changes[step.key].existed if step.key in changes else step.previous is not None
                    changes[step.key] = _Change(existed, exists=step.entry is not None)
            return changes
        return None

    def _add_losses(self, name: str, changes: dict[str, _Change] | None) -> bool:
        """Add a part for the changes that the other layers lack. Return whether the layer certainly had pairs."""
        stand_in = self._stand_in
        before = [(part.first, part.last) for part in _parts(self._earlier, name)]
        after = [(part.first, part.last) for part in _parts(self._later, name)]
        if changes is None:
            part = stand_in.lost_range(before, after)
            if part.first <= part.last:  # otherwise an earlier stand-in covers this range
                stand_in.add(name, part)
            return False
        # a key lies within an intact part if an odd number of these bounds come before it
        bounds = sorted(bound for first, last in before + after for bound in (first, last + "\0"))
        groups = [list(keys) for at, keys in groupby(sorted(changes), partial(bisect_right, bounds)) if at % 2 == 0]
        for keys in groups:
            stand_in.add(name, stand_in.lost_keys(keys))
        return any(changes[key].exists for keys in groups for key in keys)

    def _keys(self, name: str) -> int:
        return sum(part.keys for part in _parts([*self._earlier, self._stand_in, *self._later], name))

    def _check_catalog(self, *, has_pairs: bool) -> None:
        """Make sure that the layer had no part of the catalog, or else recover that part.

        The catalog never shares a layer. So it isn't there if the layer ``has_pairs``, or has other kinds of key.
        """
        stand_in = self._stand_in
        # if the save has another stand-in, the missing pairs may have been in either
        is_alone = not any(isinstance(layer.file, HeldFile) for layer in (*self._earlier, *self._later))
        _, keys, _ = next(stand_in.blocks(HEADER_BYTES), (0, [], []))
        if (has_pairs and is_alone) or (keys and not any(map(_CATALOG_KEY.match, keys))):
            return
        part = stand_in.recover_part(HEADER_BYTES)
        is_only_part = part and part.keys < writer.PART_PAIRS and part.buckets_at < writer.PART_BYTES
        may_be_data = not is_alone or any(one.parts for name, one in stand_in.sections.items() if INDEX not in name)
        if not part or not is_only_part or may_be_data or "\0" in part.first:  # each key of an index has a zero
            raise NoStandIn("a damaged layer may contain users, privileges or definitions")
        stand_in.add(SYSTEM_NAMESPACE, part)


class _Change(NamedTuple):
    """Whether a key had a pair before a save, and after it."""

    existed: bool
    exists: bool


def _ends_save(layer: Layer | _StandIn) -> bool:
    return layer.directory.before is not None or not layer.directory.number


def _parts(layers: Sequence[Layer | _StandIn], name: str) -> list[Part]:
    return [part for layer in layers if name in layer.sections for part in layer.sections[name].parts]
