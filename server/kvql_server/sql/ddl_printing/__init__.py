"""Print the definitions of tables, indexes and views so that they keep their meaning under the reader's rules (ADR 46).

A definition is stored with the dialect in which it was declared. DESCRIBE, SHOW CREATE TABLE and ``pg_catalog`` all get
its text from ``printing.Printer``, and ``kvql copy`` and EXPORT get it from SHOW CREATE TABLE. Start with ``printing``.
The steps are:

1. ``expressions.to_syntax_tree`` turns a stored expression into a syntax tree. The query of a view is parsed from its
   text.
2. ``queries`` writes out what the text leaves to the rules: stars, aliases and the place of NULL. ``column_resolution``
   finds the column for each name.
3. ``expressions`` spells the names, and gives each operator to a ``translation``. ``to_kvql`` and ``to_postgres``
   replace it if the reader would compute it differently, or record a doubt about it.
   ``typed`` asks the expression compiler for the types that decide this.
4. ``kvql.printer`` writes the tree. ``creation`` joins the texts to the statements of SHOW CREATE TABLE, and
   ``statements_for_copy`` and ``dialect_preserving_script`` to those for a copy and for ``kvql schema``, in which each
   part keeps its own dialect.
"""
