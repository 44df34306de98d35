"""Carry out RESTORE REVISION, which undoes commits (ADR 56).

An undo is a three-way merge of the store *before* the first commit, *after* the last one, and *now*. A value that the
commits changed goes back if it is still as they left it. The result of the merge is the *target*.

The code has four subpackages, and one module that they share:

    driver        chooses the commits, checks privileges, runs the phases below, and writes the report
    catalog       merges the definitions of tables, views, sequences, schemas and enums
    values        merges pairs and the members of collections, field by field
    side_effects  looks at the rows that the commits did not write: foreign keys, copies, and later readers
    findings      defines everything that the report can say about a field, and ranks it

Start reading at ``driver.statement``. With a WHERE, ``driver.selection`` chooses the commits and divides them into
parts, which are undone newest first in one transaction. ``driver.phase_runner`` runs these phases for each part:

1. ``driver.commits`` finds what the commits changed, and ``driver.rights`` checks the user's privileges.
2. ``catalog.definitions`` merges the catalog, and ``catalog.installing`` writes the result.
3. ``values.namespace_undo`` reads and writes the pairs. ``values.pairs`` decides about each pair, and ``values.paths``
   about each field. They ask ``values.later`` what other commits have done since, and ``values.merge_verification``
   judges their result.
4. ``side_effects.constraint_conflicts`` checks the restored rows against other rows, and ``catalog.validating`` checks
   the restored definitions.
5. ``side_effects.rows_left_inconsistent`` counts the rows that stay wrong without a conflict.

Each phase adds its conflicts and findings to ``driver.report``, from which ``driver.advice`` writes the error. If
something must be skipped that was merged already, it is *withdrawn*: the writes are rolled back, and the phases start
again without it. ``side_effects.together`` and ``side_effects.moves`` withdraw whatever is safe only together with it.

After the last part, ``driver.recording`` records what was reverted, and ``side_effects.readers`` reports the commits
that read a wrong value. The next undo replays these records (``show_history.undone``), and leaves those changes out.
``driver.redos`` does the same for an undo of an undo, if the original commits have been undone again since.
If an earlier undo has dealt with the same row as this one (``driver.earlier_undos``), ``values.multi_step_undo`` merges
the changes of both again, so that the result doesn't depend on the order of the steps.
"""
