"""The public functions for programs that read or change statements (``docs/reference/syntax-trees.md``).

``kvql`` exports them. The nodes are in ``kvql.ast``, and their methods in ``kvql.node``.
"""
