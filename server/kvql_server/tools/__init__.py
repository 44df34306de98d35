"""The commands that work on the folder of a store: ``kvql-server verify``, ``backup``, ``status`` and others.

The module ``commands`` has their options and output. The other modules do the work:

- ``verify`` checks a whole store for damage, without changing it.
- ``store_repair`` repairs that damage, and discards damaged blocks on request.
- ``store_copy`` copies a store that may be in use, and verifies the copy.
- ``continuous_backup`` keeps a backup at a URL up to date, and restores it.
- ``status`` shows the size and age of a store. It reads only the log and the beginning of the other files.
- ``reset_time`` writes a store again if its time is ahead of the system's clock.
- ``stored_pairs`` loads all pairs of a store, and ``content_hash`` computes their hash.

All of them read the files with the engine's own modules. Only ``reset_time`` opens the store.

For a folder, most tools read the files with the modules of ``engines.hashtable`` and ``engines.disk`` that decode them,
without an engine. ``continuous_backup`` keeps a backup at a URL, in a process of its own (ADR 62).
"""
