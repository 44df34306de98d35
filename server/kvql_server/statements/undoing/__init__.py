"""Carry out RESTORE REVISION, which undoes commits (ADR 56).

An undo is a three-way merge of the store *before* the first commit, *after* the last one, and *now*. A value that the
commits changed goes back if it is still as they left it. The result of the merge is the *target*.

``statement`` runs these phases in one transaction:

1. ``commits`` and ``catalogs`` find what the commits changed, and ``rights`` checks that the user may change it.
2. ``definitions`` merges the catalog, with ``tables`` and ``sequences``. ``installing`` writes the result.
3. ``rows`` merges and writes the pairs, with ``values`` and ``cells``. ``moves`` keeps moved rows together.
4. ``dependencies`` checks the restored rows against other rows, and ``validating`` the restored definitions.

``schemas`` surrounds the last three, for schemas and enums.

Each phase adds its conflicts to the ``report``. If DO NOTHING must skip something that was merged already, the writes
are taken back, and the phases begin again without it.
"""
