"""Move the staged layers of a new index into the store: copy them to the folder, and add them to the map."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING

from msgspec.structs import replace

from kvql_server.engines.disk import manifest
from kvql_server.engines.hashtable.lsm.level_map_edits import Draft
from kvql_server.engines.hashtable.lsm.stack import AT_ONCE, Stack, note_outdated

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.file import Layer
    from kvql_server.engines.hashtable.lsm.index_build import IndexBuild
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver


def missing_bytes(build: IndexBuild) -> int:
    """Return the size of the layers that still have to be copied to the folder."""
    return sum(layer.size for layer in _missing(build))


def _missing(build: IndexBuild) -> list[Layer]:
    present = build.copied.intersection(build.folder.files.names(build.folder.path))
    return [layer for layer in build.layers if layer.name not in present]


def copy_layers(build: IndexBuild) -> Iterator[None]:
    """Copy one layer to the folder in each step.

    This needs no lock. But until MANIFEST lists the copies, another process may remove them as leftovers."""
    for layer in _missing(build):
        build.copied.add(layer.name)
        build.files.copy_to(build.folder.files, layer.path)
        yield


def remove_copies(build: IndexBuild) -> None:
    while build.copied:
        with suppress(OSError):  # the next change of MANIFEST removes it, too
            build.folder.files.remove(os.path.join(build.folder.path, build.copied.pop()))


def publish(saver: LayerSaver, build: IndexBuild) -> None:
    """Catch up with the newest layers, and add the index to them. The rule for locks in ``persistence.layers``
    applies."""
    stack = saver.stack
    if build.name in stack.sections or build.namespace not in stack.sections:
        return  # an index with the same entries is saved already, or the namespace is gone
    last = build.begin_pass(stack)
    for _ in chain(last.read(), last.write()):
        pass
    saver.reserve_layer(0, missing_bytes(build))
    draft = Draft(_with_index(stack, build))
    for _ in chain(copy_layers(build), draft.count_replaced()):
        pass
    with saver.merger.output(stack, stack.revision, stack.time) as output:
        output.layers = [manifest.Layer(layer.name, layer.directory.revision) for layer in build.layers]
        layers = draft.write(output)
    build.copied.clear()  # even after an error, MANIFEST may list the copies
    saver.publish(replace(saver.folder.manifest, layers=layers), keeps_log=True)


def _with_index(stack: Stack, build: IndexBuild) -> Stack:
    extended = Stack(stack.layers)
    extended.put(build.name, build.staged.sections[build.name])
    # a PURGE or VACUUM during the build couldn't reach the dead entries in the staged layers
    has_missed_erasure = stack.erased_at != build.erased_at or bool(stack.purged)
    for file, times in build.staged.outdated.items():
        time = AT_ONCE if has_missed_erasure else times[build.namespace]
        note_outdated(extended.outdated, file, build.namespace, time)
    return extended
