"""Carry the definition of a table to another store, for ``kvql copy``, EXPORT and IMPORT (ADR 46).

The server prints each part of a table as a statement, in the dialect in which it was declared. The client parses these
statements, changes names in their syntax trees, and declares the parts again:

    SHOW CREATE TABLE ─▶ reading ─▶ model ─▶ renaming ─▶ creation
                  first line of an export ─┘      └─▶ comparison

Start with ``model``, whose ``Definition`` holds the parts as syntax trees. ``reading`` builds it, ``renaming`` gives it
the name of the copy, and ``creation`` declares it in the target. ``comparison`` finds the differences between two
definitions.

``header`` writes and reads the first line of a ``.kvql`` export. ``older`` builds the same model from the rows of
DESCRIBE, which are all that exports up to release 0.7 have.
"""
