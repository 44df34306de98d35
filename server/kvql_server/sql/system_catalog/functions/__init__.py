"""Define the functions that read the catalog. Each module defines those of one subject when it is imported.

``planning.table_opening`` loads the catalog for a statement that names one of them. An object that the user may not see
is treated as missing.

Start with ``base``, which they all use. ``names`` converts between OIDs and names, ``definitions`` prints definitions
and comments, and ``rights``, ``sizes`` and ``sessions`` report on privileges, sizes and other sessions.
"""

from kvql_server.sql.system_catalog.functions import definitions, names, rights, sessions, sizes

__all__ = ["definitions", "names", "rights", "sessions", "sizes"]
