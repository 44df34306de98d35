"""The commands that work on the folder of a store: ``kvql-server verify``, ``backup``, ``status`` and others.

The module ``commands`` has their options and output. The other modules do the work:

- ``examine`` reads a whole store without changing it. ``check_checkpoint`` and ``check_log`` check its files, and
  ``sequence`` and ``values`` find mistakes that checksums cannot show. ``findings`` describes each damaged place.
- ``repair`` makes a plan to repair the damage, and carries it out. ``rebuild`` makes a new MANIFEST, the list of files.
  ``discard`` removes damaged blocks, and ``salvage`` decides which pairs survive that.
- ``backup`` copies a store that may be in use, and examines the copy. ``source`` reads such a store.
- ``continuous`` keeps a backup at a URL up to date, and restores it.
- ``status`` shows the size and age of a store. It reads only the log and the beginning of the other files.
- ``reset_time`` writes a store again if its time is ahead of the system's clock.
- ``stored_pairs`` loads all pairs of a store, and ``content_hash`` computes their hash.

All of them read the files with the engine's own modules. Only ``reset_time`` opens the store.

For a folder, most tools read the files with the modules of ``engines.hashtable`` and ``engines.disk`` that decode them,
without an engine. ``continuous`` keeps a backup at a URL, in a process of its own (ADR 62).
"""
