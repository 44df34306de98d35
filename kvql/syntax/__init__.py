"""The public functions for programs that inspect or rewrite statements (``docs/reference/syntax-trees.md``).

``kvql`` exports these functions. The nodes are in ``kvql.ast``, and their methods are in ``kvql.node``.

Start with ``parsing`` and ``printing``, which convert between text and trees. ``usages`` lists what a statement reads
and writes, ``tables`` replaces the tables that it reads, and ``filters`` adds a row filter to each of them.
``lark_grammar`` provides the grammar to programs that use Lark.
"""
