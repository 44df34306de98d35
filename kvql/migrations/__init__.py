"""Apply each numbered script of a folder once, for ``kvql.migrate`` and the command of this name.

``scripts`` finds the scripts, ``checksums`` recognises them, and ``migrator`` runs and records them.
"""
