"""Undo changes to the definitions of tables, views, sequences, schemas and enums.

Like values, definitions go through a three-way merge of their states before the commits, after them, and now. Start
with ``definitions``, which computes the merge without writing anything. ``catalogs`` reads the definitions of each
state, and ``tables``, ``sequences`` and ``schemas`` handle each kind of object. ``installing`` then writes the result,
and ``validating`` checks it against the rows and views as they are after the undo.
"""
