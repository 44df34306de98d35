"""Execute the statements that read pairs by a condition: SELECT, ASSERT and WATCH.

Start with ``select``. The plans come from ``sql.planning``, and ``planned`` runs them, also for other statements that
contain a query. ``described`` plans a statement only to learn its types, and ``report_sources`` lets a query read from
SHOW DIFF, SHOW HISTORY or SHOW PREFIXES. ``assertions`` executes ASSERT, and ``watch`` starts a WATCH, which
``statements.watching`` then runs.
"""
