"""Keep the history of a store in separate files, the *archive*. ``docs/internals/format/history.md`` has the format.

A *step* is one change to one pair. Each file, or *volume*, holds consecutive steps of one namespace, sorted by key,
with a list of them by revision. It is small enough to be written from memory, so a large commit fills several. MANIFEST
lists the volumes. The newer steps are in the in-memory journal.

Suppose that revision 8 replaces ``a = 1`` with ``a = 2``. The journal gets a step with the old value. The next save
writes ``a = 2`` to a layer, and the step to a volume. A read of ``a`` as of revision 7 finds the first step after 7,
and returns its old value. When the history has ended, the volume is removed, and no layer has to change for this.

Start with ``volume`` for the read path, and with ``keeper`` for the write path.

- ``volume`` reads one volume, and ``encoding`` makes one.
- ``reading`` has the list of the volumes, and ``searching`` finds steps and commits in those of a namespace.
- ``draft`` writes new volumes to files, and ``space`` gives files up when the disk is full.
- ``keeper`` decides what is saved and what has ended, and ``editing`` changes the volumes.
- ``hiding`` leaves out the states that PURGE has erased, until a save has rewritten their volumes.
- ``conversion`` reads the history that layers had before format 11.
"""

from typing import Final

FLOOR_BYTES: Final = 1 << 20
"""The size of the newest part of each history that a full disk leaves."""
MAGIC: Final = b"KVQLhis\n"
"""The beginning of each file. A file that has nothing else was given up."""
