"""The language server ``kvql lsp``, which needs the extra ``lsp``.

``server`` speaks the protocol. ``features`` answers its requests with the shell's own code for colours, completion,
help and formatting. ``diagnostics`` runs ``kvql check`` in a thread, and ``names`` offers the tables that it has found.
"""
