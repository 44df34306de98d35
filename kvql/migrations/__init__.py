"""Apply each numbered script in a folder exactly once, for ``kvql.migrate`` and the command ``kvql migrate``.

Start with ``migrator``, which runs the pending scripts and records them in a table in the store. ``scripts`` finds the
scripts, ``records`` reads that table, and ``checksums`` recognises a script even after it has been reformatted.
``undoing`` reverts the last migration, and ``api`` has the public function.
"""
