"""The language server, ``kvql lsp``. It needs the ``lsp`` extra.

Start with ``server``, which speaks the Language Server Protocol. ``features`` answers its requests with the shell's own
code for highlighting, completion, help and formatting. ``diagnostics`` runs ``kvql check`` in a thread, and ``names``
offers the tables that the check has found. ``text_positions`` converts offsets to the protocol's positions.
"""
