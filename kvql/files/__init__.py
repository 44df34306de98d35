"""Run IMPORT, EXPORT and queries on files. The files are on the client, and both the shell and Python use this code.

Start with ``statements``, which calls ``importing`` or ``exporting``. ``querying`` opens the files that a statement
names after FROM. ``host`` describes what all of these need from the program that runs the statement.

A file is read in stages, each of which passes pages of a few thousand rows to the next:

    source → text → readers → types → keys → writes     for IMPORT
                                    → columns           for a query

``source`` opens a path, a pipe or a compressed file, and ``text`` decodes it. ``readers`` parses each format, ``types``
infers the column types, ``keys`` gives each row its key, and ``writes`` sends the pairs. ``reading`` sets up the
reader, so that IMPORT and queries get the same rows. EXPORT formats its rows with ``writers``, and sends them to a
``destination``.

``settings`` handles settings files such as TOML, and ``definitions`` copies the definition of a table along with its
rows.

This module imports nothing, because the shell loads ``text`` at each start.
"""
