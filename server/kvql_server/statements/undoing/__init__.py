"""Carry out RESTORE REVISION, which undoes commits (ADRs 56 and 74).

**A row is its history, without the undo commits and without everything that the user has asked to undo.** Each undo
records its *request*, even if it writes nothing, and merges the affected rows again with all requests. The order of
the steps therefore can't matter::

    7  DELETE FROM t
    8  INSERT INTO t …         the same row again
    9  RESTORE REVISION 7      writes nothing
       RESTORE REVISION 8      merges the row without 7 and 8, so it stays

- Each commit keeps the ON CONFLICT choice of its newest request. Writes made after that request are always kept.
- Undoing an undo withdraws its request.
- A row keeps its identity when it is renamed, and when an undo brings it back.
- An undo that can't be merged again, such as one by an older release, is an ordinary write. What it has reverted
  counts as undone, and is never reverted again.

To take a change out of a row, the undo makes a three-way merge of the row *before* the change, *after* it, and *now*.
Definitions are merged in the same way. The result is the *target*.

Start reading at ``driver.statement``. ``driver.selection`` chooses the commits, ``show_history.undone`` reads the
earlier requests, and ``driver.related`` adds those that are still left. The commits are divided into parts, which are
undone newest first in one transaction. ``driver.phase_runner`` runs these phases for each part:

1. ``driver.commits`` finds what the commits changed, and ``driver.rights`` checks the user's privileges.
2. ``catalog`` merges the definitions, and writes the result.
3. ``values`` merges and writes the rows. ``values.replay`` applies the model, and ``values.renames`` follows pairs.
4. ``side_effects`` checks the restored rows against other rows, and counts those that stay wrong without a conflict.

Each phase adds its conflicts and ``findings`` to ``driver.report``. If something must be skipped that was merged
already, it is *withdrawn*: the writes are rolled back, and the phases start again without it. At the end,
``driver.recording`` records the request, and ``side_effects.readers`` reports the commits that read a wrong value.
"""
