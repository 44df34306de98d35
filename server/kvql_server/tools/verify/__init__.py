"""Check a store for damage without changing it, for ``kvql-server verify``.

Start with ``check_store``, which reads all the files of a store. ``findings`` describes each damaged place.

- ``check_log``, ``check_layers``, ``check_history`` and ``check_checkpoint`` each check one kind of file.
- ``log_continuity`` and ``check_values`` find errors that checksums can't reveal, such as a missing log record.
- ``check_rows`` and ``check_views`` find rows and views that are intact, but are affected by a later release's fixes.

The package ``store_repair`` acts on the findings.
"""
