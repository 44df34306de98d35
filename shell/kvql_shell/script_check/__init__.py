"""Find the statements of a script that can never run, for ``kvql check`` and for editors.

``script`` reads the statements and follows SOURCE. ``dry_run`` lets an empty store in memory carry out their
definitions and plan the rest, so the checks are the server's own. ``mentions`` finds the tables that a statement needs,
and ``certainty`` decides which errors of the empty store a real one would have, too.
"""
