"""Check every piece of the layers of a store, and write a layer again if all its pairs and history can be read.

A damaged block cannot simply be left out, because an older layer would then show outdated values for its keys.
``salvage`` works out what takes its place.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial

import msgspec

from kvql.language.names import counted
from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm import writer
from kvql_server.engines.hashtable.lsm.file import (
    GONE,
    HEADER_BYTES,
    INDEX,
    NO_PAIRS,
    PIECE,
    Damaged,
    Layer,
    Part,
    Section,
    namespace_of,
    span,
)
from kvql_server.engines.hashtable.lsm.level_map_edits import Draft
from kvql_server.engines.hashtable.lsm.levels import Slice, slices_of
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.stack import PAGE_MAX, Stack, stored_pages, why_not_named
from kvql_server.tools.store_repair.salvage import PartId, Salvage
from kvql_server.tools.verify.check_values import why_no_entries, why_unordered
from kvql_server.tools.verify.findings import Effect, FileLine, Finding, refusal


class LayersCheck:
    """The result of checking the layers that ``found`` names. Only one part of a layer is in memory at a time."""

    def __init__(self, files: Reader, folder: str, found: Manifest) -> None:
        self.findings: list[Finding] = []
        self.lines: list[FileLine] = []
        self.rebuildable: list[Finding] = []
        """The findings that :func:`rebuild` repairs."""
        self.damaged_parts: dict[PartId, Finding] = {}
        """The parts with a damaged block of pairs, each with its first finding."""
        self.unopened: set[str] = set()
        """The layers whose header or directory is damaged."""
        self._slices: dict[tuple[Layer, int], list[Slice]] | None = None
        """The slices of each part, by its layer and offset."""
        self._with_unchecked_columns: set[Layer] = set()
        layers = []
        for at, named in enumerate(found.layers):
            try:
                layer = Layer.open(files, path := os.path.join(folder, named.file))
            except (base.Corrupted, OSError) as e:
                self.findings.append(refusal(path, e))
                if isinstance(e, Damaged):
                    self.unopened.add(named.file)
            else:
                if (why := why_not_named(layer, found, at)) is not None:
                    reason = f"the layer does not match its entry in MANIFEST: {why}"
                    self.findings.append(Finding(named.file, 0, reason, Effect.REFUSED))
                layers.append(layer)
        stack = None if self.findings else self._stack(layers)
        for layer in layers:
            self._layer(layer, has_history=found.history is None)
        if stack is not None and not self.findings:
            self._totals(stack)
        for layer in layers:
            layer.close()  # a checked copy is renamed, which Windows refuses while one of its files is open

    def _stack(self, layers: list[Layer]) -> Stack | None:
        try:
            stack = Stack(layers)
        except Damaged as e:
            self.findings.append(refusal(e.path, e))
            return None
        self._slices = {}
        for name in stack.sections:
            for one in slices_of(stack.parts(name)):
                self._slices.setdefault((one.layer, one.part.offset), []).append(one)
        return stack

    @contextmanager
    def _noted(self, layer: Layer, lost: Callable[[int], str] | None = None) -> Iterator[None]:
        """Record damage. ``lost`` describes the data at its offset; without it, nothing is lost."""
        try:
            yield
        except Damaged as e:
            reason = e.reason if lost is None else f"{e.reason}; {lost(e.offset)}"
            self.findings.append(Finding(layer.name, e.offset, reason, Effect.READ))
            self.rebuildable += self.findings[-1:] if lost is None else ()

    def _layer(self, layer: Layer, *, has_history: bool) -> None:
        sections, known = layer.directory.sections, len(self.findings)
        for section in sections:
            last = None
            for part in section.parts:
                self._part(layer, section.namespace, part, last)
                last = part.last if layer.is_old else None  # a merge writes several levels
            for block in section.history if has_history else ():
                with self._noted(layer, lambda _: f"part of the history of {section.namespace!r} is lost"):  # noqa: B023 - called at once
                    if len(layer.steps(block)) != block.steps:
                        raise Damaged(layer.path, block.offset, "a block has the wrong number of history records")
        with self._noted(layer):  # this also reads the pieces of older formats that nothing needs
            offset = HEADER_BYTES
            while offset < layer.size and len(self.findings) == known:
                offset += PIECE.size + len(layer.piece(offset))
        keys = sum(part.keys for section in sections if INDEX not in section.namespace for part in section.parts)
        steps = sum(block.steps for section in sections for block in section.history)
        past = f", {counted(steps, 'history record')}" if steps else ""
        content = f"{counted(keys, 'key')}{past}" if layer.directory.map is None else "the map"
        content += f", revision {layer.directory.revision}"
        if layer in self._with_unchecked_columns:
            content += "; not fully checked: install numpy to compare its columns with its pairs"
        self.lines.append(FileLine(layer.name, layer.size, content))

    def _part(self, layer: Layer, namespace: str, part: Part, last: str | None) -> None:
        firsts, offsets, slots, expiring, blocks, known = [], [], [], [], [], len(self.findings)
        slices = [Slice.of(layer, part)] if self._slices is None else self._slices.get((layer, part.offset), [])
        newest = part.newest if layer.stamp is None else layer.stamp.revision
        is_spare = INDEX in namespace or not (slices or layer.is_old)
        with self._noted(layer, None if is_spare else partial(_lost_keys, layer, namespace, part)):
            for offset, keys, entries in layer.blocks(part):
                if (why := why_unordered(last, keys) or _why_wrong(entries, newest)) is not None:
                    raise Damaged(layer.path, offset, why)
                firsts.append(keys[0])
                blocks.append((keys, entries))
                offsets.append(offset)
                slots += writer.slots_of(keys, offset - part.offset)
                expiring += writer.expiring_of(keys, entries)
                last = keys[-1]
        if len(self.findings) > known:
            if not is_spare:
                self.damaged_parts[layer.name, part.offset] = self.findings[-1]
            return
        with self._noted(layer):
            if (firsts[:1], last, len(slots)) != (
                [part.first],
                part.last,
                part.keys,
            ) or not 0 < part.buckets <= part.keys:
                raise Damaged(layer.path, part.offset, "the directory does not match the blocks")
            keys = [key for some, _ in blocks for key in some]
            for one in slices:
                rows = keys[one.start : one.start + one.keys]
                if (len(rows), rows[:1], rows[-1:]) != (one.keys, [one.first], [one.last]):
                    reason = "the map does not match the blocks"
                    self.findings.append(Finding(layer.name, part.offset, reason, Effect.UNSEEN))
            for number, bucket in enumerate(writer.hash_table(slots, part.buckets)):
                if layer.piece(at := part.buckets_at + number * part.bucket_bytes, part.bucket_bytes) != bucket:
                    raise Damaged(layer.path, at, "the hash table does not match the blocks")
            if layer.listed(part) != (firsts, [*offsets, part.buckets_at]):
                raise Damaged(layer.path, part.list_at, "the block list does not match the blocks")
            if [pair for block in part.expiry for pair in layer.expiring(block)] != sorted(expiring):
                raise Damaged(layer.path, part.list_at, "the expiry times do not match the blocks")
            if part.columns:
                try:
                    from kvql_server.engines.hashtable.lsm import columns
                except ImportError:  # without numpy, no query reads the columns; their checksums are still verified
                    self._with_unchecked_columns.add(layer)
                    return
                columns.check(layer, part, blocks)

    def _totals(self, stack: Stack) -> None:
        for namespace in stack.sections:
            layer = stack.layers[-1]
            pairs = sum(len(keys) for keys, _ in stored_pages(stack.parts(namespace), PAGE_MAX // 4))
            if pairs != (recorded := stack.totals(namespace).pairs):
                reason = f"namespace {namespace!r} has {counted(pairs, 'pair')} instead of {recorded:,}"
                self.findings.append(Finding(layer.name, layer.directory_at, reason, Effect.UNSEEN))


def _why_wrong(entries: list[Entry], newest: int) -> str | None:
    if not all(entry is GONE or (0 < entry.revision <= newest and entry.version > 0) for entry in entries):
        return "a pair has an invalid revision or version"
    return why_no_entries(entries)


def _lost_keys(layer: Layer, namespace: str, part: Part, offset: int) -> str:
    try:
        firsts, offsets = layer.listed(part)
        at = offsets.index(offset)
        first = firsts[at]
        last = f"{firsts[at + 1]!r} (exclusive)" if at + 1 < len(firsts) else repr(part.last)
    except (Damaged, ValueError, IndexError):
        first, last = part.first, repr(part.last)
    return f"the keys of {namespace!r} from {first!r} to {last} cannot be read"


def rebuild(
    files: Files, folder: str, found: Manifest, names: Collection[str], salvages: Mapping[str, Salvage]
) -> tuple[manifest.Layer, ...]:
    """Write the blocks of some layers into new ones. Return the layers for MANIFEST; they are on the disk.

    The indexes of these layers are left out. The next program that needs one builds it from the pairs.
    ``salvages`` has the storages with damaged blocks. If one loses pairs, all its indexes are left out.
    """
    stack = Stack.open(files, folder, found)
    if not stack.number:
        new = {name: _rebuild_old(files, folder, name) for name in names}
        files.sync_folder(folder)
        return tuple(manifest.Layer(new.get(one.file, one.file), one.revision) for one in found.layers)
    draft = Draft(stack)
    for _ in draft.count_replaced():
        pass
    output = Output(files, folder, found, stack, stack.revision, stack.erased_at)
    shrunk = {name for name, salvage in salvages.items() if salvage.lost}
    for name, salvage in salvages.items():
        stack.put(name, stack.sections[name]._replace(totals=salvage.totals))
    for name, levels in list(draft.levels.items()):
        is_affected = namespace_of(name) in shrunk or any(one.layer.name in names for one in slices_of(levels))
        if INDEX in name and is_affected:
            draft.cut(name, range(len(levels)), "", None, stack.time)
            del draft.levels[name]
        for at, level in enumerate(levels):
            copies = [
                _copy(draft, output, name, one, salvages.get(name)) if one.layer.name in names else [one]
                for one in level.slices
            ]
            levels[at] = level.having(one for some in copies for one in some)
    return draft.write(output)


def _copy(draft: Draft, output: Output, name: str, old: Slice, salvage: Salvage | None) -> list[Slice]:
    section, known = Section(name, NO_PAIRS, False), len(output.layers)
    if salvage is not None:
        output.add_pairs(section, *salvage.replacement(old))
        draft.note(old.layer, name, draft.stack.time)  # erasure must find the new tombstones
    else:
        for _, keys, entries in old.layer.blocks(old.part):
            rows = slice(*span(keys, old.first, old.end))
            output.add_pairs(section, keys[rows], entries[rows])
    output.end_part(section)
    layers = output.opened(known)
    if (time := draft.outdated_at(old.layer, name)) is not None:
        for layer in layers:
            draft.note(layer, name, time)
    return [Slice.of(layer, part) for layer in layers for part in layer.parts.values()]


def _rebuild_old(files: Files, folder: str, name: str) -> str:
    """Write a layer again in a store that is not converted, with its history. Return the new name."""
    old = Layer.open(files, os.path.join(folder, name))
    new = writer.Writer.create(files, folder, old.header.epoch, old.header.store.hex(), old.directory.revision)
    with closing(new.file):
        sections: list[Section] = []
        for section in [one for one in old.directory.sections if INDEX not in one.namespace]:
            sections.append(msgspec.structs.replace(section, parts=[], history=[]))
            for _, keys, entries in (block for part in section.parts for block in old.blocks(part)):
                new.add_pairs(sections[-1], keys, entries)
            new.end_part(sections[-1])
            for block in section.history:
                offset = new.add_piece(bytes(old.piece(block.offset)))
                sections[-1].history.append(msgspec.structs.replace(block, offset=offset))
        new.finish(msgspec.structs.replace(old.directory, sections=sections))
    return new.name
