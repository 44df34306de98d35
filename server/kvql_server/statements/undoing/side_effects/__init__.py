"""Find the effects of a mistake, and of its undo, on rows that the mistake did not write itself.

The *mistake* is the set of commits being undone. This package answers four questions:

- Do the restored rows violate a unique index or a foreign key? Start with ``constraint_conflicts``, which checks the
  writes that ``constraint_candidates`` has chosen.
- If a change is skipped, what must be skipped with it? ``together`` decides this for tables, and ``moves`` for rows.
- Which rows stay wrong without causing a conflict? ``rows_left_inconsistent`` and ``newer_documents`` report them.
- Which later commits have read a wrong value? ``readers`` finds them, using ``taint_tracking`` and ``client_reads``.
"""
