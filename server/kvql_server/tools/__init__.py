"""The ``kvql-server`` commands for operators, such as ``verify``, ``backup``, ``restore`` and ``status``.

Start with ``commands``, which defines their options and output. The package ``cli`` has the commands ``users``,
``keys`` and ``health``. The other modules do the work:

- ``verify`` checks a whole store for damage, without changing it.
- ``store_repair`` repairs that damage, and discards damaged blocks on request.
- ``store_copy`` copies a store that may be in use, and verifies the copy.
- ``continuous_backup`` keeps a backup at a URL up to date, in a process of its own, and restores it (ADR 62).
- ``status`` shows the size and age of a store. It reads only the log and the beginning of the other files.
- ``reset_time`` rewrites a store whose time is ahead of the system clock.
- ``stored_pairs`` loads all the pairs of a store, and ``content_hash`` computes their hash.
- ``places`` finds the files of a store in a folder or in etcd, and ``in_mongodb`` handles stores in MongoDB.

Most tools don't open the store. They decode its files directly, using the modules of ``engines.hashtable`` and
``engines.disk``. The exceptions include ``reset_time``, ``in_mongodb`` and ``store_copy.point_in_time``.
"""
