"""Check every piece of the layers of a store, and write a layer again if all its pairs and history can be read.

A damaged block cannot be left out, because an older layer would then show outdated values for its keys.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial

import msgspec

from kvql.names import counted
from kvql_server.engines import base
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.layers import writer
from kvql_server.engines.hashtable.layers.file import GONE, HEADER_BYTES, INDEX, PIECE, Damaged, Layer, Part, Section
from kvql_server.engines.hashtable.layers.stack import PAGE_MAX, Stack, stored_pages, why_not_named
from kvql_server.tools.findings import Effect, FileLine, Finding, refusal
from kvql_server.tools.values import why_no_entries, why_unordered


class LayersCheck:
    """The result of checking the layers that ``found`` names. Only one part of a layer is in memory at a time."""

    def __init__(self, files: Reader, folder: str, found: Manifest) -> None:
        self.findings: list[Finding] = []
        self.lines: list[FileLine] = []
        self.rebuildable: list[Finding] = []
        """The findings that :func:`rebuild` repairs."""
        layers, after = [], 0
        for named in found.layers:
            try:
                layer = Layer.open(files, path := os.path.join(folder, named.file))
            except (base.Corrupted, OSError) as e:
                self.findings.append(refusal(path, e))
            else:
                if (why := why_not_named(layer, found, after, named.revision)) is not None:
                    reason = f"it is not the layer that MANIFEST names: {why}"
                    self.findings.append(Finding(named.file, 0, reason, Effect.REFUSED))
                self._layer(layer)
                layers.append(layer)
            after = named.revision
        if not self.findings:
            self._totals(Stack(layers))

    @contextmanager
    def _noted(self, layer: Layer, lost: Callable[[int], str] | None = None) -> Iterator[None]:
        """Record damage. ``lost`` describes the data at its offset; without it, nothing is lost."""
        try:
            yield
        except Damaged as e:
            reason = e.reason if lost is None else f"{e.reason}; {lost(e.offset)}"
            self.findings.append(Finding(layer.name, e.offset, reason, Effect.READ))
            self.rebuildable += self.findings[-1:] if lost is None else ()

    def _layer(self, layer: Layer) -> None:
        sections, known = layer.directory.sections, len(self.findings)
        for section in sections:
            last = None
            for part in section.parts:
                self._part(layer, section.namespace, part, last)
                last = part.last
            for block in section.history:
                with self._noted(layer, lambda _: f"a part of the history of {section.namespace!r} is lost"):  # noqa: B023 - called at once
                    if len(layer.steps(block)) != block.steps:
                        raise Damaged(layer.path, block.offset, "a block has another number of steps")
        with self._noted(layer):  # this also reads the notes of a merge, which nothing else needs
            offset = HEADER_BYTES
            while offset < layer.size and len(self.findings) == known:
                offset += PIECE.size + len(layer.piece(offset))
        keys = sum(part.keys for section in sections if INDEX not in section.namespace for part in section.parts)
        steps = sum(block.steps for section in sections for block in section.history)
        past = f", {counted(steps, 'step')} of history" if steps else ""
        self.lines.append(
            FileLine(layer.name, layer.size, f"{counted(keys, 'key')}{past}, revision {layer.directory.revision}")
        )

    def _part(self, layer: Layer, namespace: str, part: Part, last: str | None) -> None:
        firsts, offsets, slots, expiring, blocks, known = [], [], [], [], [], len(self.findings)
        with self._noted(layer, None if INDEX in namespace else partial(_lost_keys, layer, namespace, part)):
            for offset, keys, entries in layer.blocks(part):
                if (why := why_unordered(last, keys) or _why_wrong(entries, part)) is not None:
                    raise Damaged(layer.path, offset, why)
                firsts.append(keys[0])
                blocks.append((keys, entries))
                offsets.append(offset)
                slots += writer.slots_of(keys, offset - part.offset)
                expiring += writer.expiring_of(keys, entries)
                last = keys[-1]
        if len(self.findings) > known:
            return
        with self._noted(layer):
            if (firsts[:1], last, len(slots)) != (
                [part.first],
                part.last,
                part.keys,
            ) or not 0 < part.buckets <= part.keys:
                raise Damaged(layer.path, part.offset, "the directory does not match the blocks")
            for number, bucket in enumerate(writer.hash_table(slots, part.buckets)):
                if layer.piece(at := part.buckets_at + number * part.bucket_bytes, part.bucket_bytes) != bucket:
                    raise Damaged(layer.path, at, "the hash table does not match the blocks")
            if layer.listed(part) != (firsts, [*offsets, part.buckets_at]):
                raise Damaged(layer.path, part.list_at, "the list of blocks does not match them")
            if [pair for block in part.expiry for pair in layer.expiring(block)] != sorted(expiring):
                raise Damaged(layer.path, part.list_at, "the times of expiry do not match the blocks")
            if part.columns:
                from kvql_server.engines.hashtable.layers import columns

                columns.check(layer, part, blocks)

    def _totals(self, stack: Stack) -> None:
        for namespace, sections in stack.sections.items():
            layer = sections[-1][0]
            pairs = sum(len(keys) for keys, _ in stored_pages(stack.parts(namespace), PAGE_MAX // 4))
            if pairs != (recorded := stack.totals(namespace).pairs):
                reason = f"namespace {namespace!r} has {counted(pairs, 'pair')} instead of {recorded:,}"
                self.findings.append(Finding(layer.name, layer.directory_at, reason, Effect.UNSEEN))


def _why_wrong(entries: list[Entry], part: Part) -> str | None:
    if not all(entry is GONE or (0 < entry.revision <= part.newest and entry.version > 0) for entry in entries):
        return "a pair has an invalid revision or version"
    return why_no_entries(entries)


def _lost_keys(layer: Layer, namespace: str, part: Part, offset: int) -> str:
    try:
        firsts, offsets = layer.listed(part)
        at = offsets.index(offset)
        first, last = firsts[at], f"before {firsts[at + 1]!r}" if at + 1 < len(firsts) else repr(part.last)
    except (Damaged, ValueError, IndexError):
        first, last = part.first, repr(part.last)
    return f"the keys of {namespace!r} from {first!r} to {last} cannot be read"


def rebuild(files: Files, folder: str, name: str) -> str:
    """Write the blocks of a layer into a new one. Return its name. Call ``sync_folder`` afterwards.

    The indexes are left out. The next program that needs one builds it from the pairs.
    """
    old = Layer.open(files, os.path.join(folder, name))
    new = writer.Writer.create(files, folder, old.header.epoch, old.header.store.hex(), old.directory.revision)
    with closing(new.file):
        sections: list[Section] = []
        for section in [one for one in old.directory.sections if INDEX not in one.namespace]:
            sections.append(msgspec.structs.replace(section, parts=[], history=[]))
            for _, keys, entries in (block for part in section.parts for block in old.blocks(part)):
                new.add_pairs(sections[-1], keys, entries)
            new.end_part(sections[-1])
            new.add_history(sections[-1], (step for block in section.history for step in old.steps(block)))
        new.finish(msgspec.structs.replace(old.directory, sections=sections))
    return new.name
