"""Find the statements in a script that can never succeed, for ``kvql check`` and for editors.

Start with ``script``, which reads the statements and follows SOURCE. ``dry_run`` runs the definitions on an empty
in-memory store and plans the other statements there, so the checks are the server's own. ``mentions`` finds the tables
that a statement needs, and ``query_rewriting`` adapts the statement to the empty store. ``certainty`` then decides
which of the errors would also occur in a real store.
"""
