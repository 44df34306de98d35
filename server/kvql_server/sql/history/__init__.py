"""Read the earlier states of pairs, and record what each commit did, for AS OF, SHOW HISTORY, undo and PURGE.

The engine stores the history; this package interprets it. Start with ``as_of``, which reads a namespace at an earlier
revision or with all its versions. ``commits`` reads the commits of an engine, and ``retention`` tells the engine how
long to keep them.

A commit also records metadata about its statements and rows, called *facts*:

- ``statement_text`` prints each statement without its values.
- ``actions`` works out what a statement can do to rows, and ``effects`` how its assignments write each field.
- ``recorded_reads`` encodes what a statement has read, and ``read_digest_recording`` what a transaction has returned to
  its client.
- ``recorded`` and ``row_facts`` read the facts back for undo and PURGE, and ``undo_records`` records what an undo has
  reverted.
"""
