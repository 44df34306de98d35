"""Infer the column types of a CSV file or a sheet, and convert its cells.

Start with ``tables``, which reads the table twice. On the first pass, ``survey`` collects the ``counts`` of what the
cells of each column look like, and ``inference`` chooses the type. On the second, ``columns`` converts the cells.
``numbers``, ``separators`` and ``times`` recognise the ways in which numbers and times can be written.

These modules work on a whole column of a block at once, and only look at individual cells if the column is unusual. A
query only converts the columns that it uses.
"""
