"""Manage the files of a store: the file operations, the write-ahead log, and MANIFEST, which lists the files.

The contents of checkpoints, LSM layers and history files are defined in ``engines.hashtable``.

Start with ``files``, the interface for file operations. ``os_files`` implements it for a folder, and ``engines.etcd``
for an etcd cluster.

- ``log`` writes commits to the log, many with one sync, and ``record`` encodes them.
- ``manifest`` reads and writes MANIFEST, and ``folder`` changes the list of files in it.
- ``program_lock`` and ``process_liveness`` coordinate the processes that share a folder.
- ``file_snapshot`` reads a consistent set of files while other processes keep writing.
"""
