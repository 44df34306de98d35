"""The default engine: hash tables in memory, a write-ahead log, and an LSM tree on disk.
``docs/internals/architecture.md`` has a picture, and ``docs/internals/format/`` describes the files.

Start with ``engine.HashTableEngine``, the only engine class. It owns these parts, and none inherits from another:

- ``store``: the tables and the guards. It touches no file but to read layers.
- ``wal``: the write-ahead log. Its docstring shows where a commit becomes durable.
- ``persistence``: a way to save, as layers in a folder or as checkpoints in etcd.
- ``maintenance``: ``maintenance.rules`` decides when to save, merge and erase, and a runner does it.
- ``multiprocess``: several programs on one folder. Its docstring shows how one learns of another's write.
- ``fetching``: reads ahead of a server's commits.

``assembly`` opens a store with ``recovery``, and chooses the parts. ``memory`` does the same without files.

The tables have several versions of a pair (MVCC). Suppose that ``a`` is 1 since revision 5, and a snapshot is opened at
revision 7. Revision 8 puts ``a = 2``. The ``table`` then has an entry of revision 8, which points to that of revision
5. The snapshot follows the chain to the first entry that is not newer than 7, and reads 1. If its transaction writes
``a``, the commit has the guard "``a`` is still of revision 5", and ``commit_validation`` refuses it. The old entry is
freed after the last such snapshot.

Beside the tables, ``order`` sorts their keys, ``expiry`` has the pairs that will expire, and ``commit_applier`` the
part of a large commit (``large_commits``) that is not applied yet. ``resident`` decides which pairs stay in memory; the
others are in the layers (``lsm``). ``snapshots`` reads the newest state, ``past`` an earlier one, and ``history`` all
that the ``history_archive`` keeps. ``checkpoint_file``, ``checkpoint_history`` and ``checkpoint_columns`` define the
bytes of a checkpoint, and ``bulk_history_blocks`` encodes the history of a bulk commit.
"""

from kvql_server.engines.hashtable.engine import HashTableEngine

__all__ = ["HashTableEngine"]
