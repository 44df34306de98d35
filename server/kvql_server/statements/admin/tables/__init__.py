"""Create, alter and drop tables, views and sequences. ``statements.constraints`` checks the writes to them.

Start with ``creating``, ``altering`` or ``dropping``, which execute the statements. They use ``columns``,
``constraints`` and ``sequences``, which change the catalog through a ``schema.Schema``. ``views`` and ``materialized``
handle the two kinds of view. When a change affects the stored rows, ``column_changes`` brings them to the new layout,
and ``row_rewrites`` rewrites them if necessary.
"""
