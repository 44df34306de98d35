"""Turn a query into a tree of operators.

1. ``opening`` checks the rights on all namespaces of the statement, and opens them. Nothing after it reads the store,
   so a thread can plan a long statement.
2. ``sources`` and ``clauses`` bind the clauses of a query. ``binding`` turns each expression into a tree, for which
   ``names`` finds the sources of the columns. A subquery is planned when its expression is bound.
3. ``selects`` lists the phases of a query, from the joins to LIMIT. ``calls`` has those for aggregates and windows.
4. ``joining`` applies the passes that make a plan fast: it pushes filters down, orders the joins by size, and lets
   ``access`` choose keys or an index. ``narrowing`` does this for the inner query of a source, ``awaited`` for
   comparisons with subqueries, and ``extremes`` for ``min`` and ``max``.
5. ``leading`` and ``stopping`` let a page and a subquery stop early. ``tracing`` follows their columns to the scans,
   ``numbered`` finds the page in ``row_number``, and ``variants`` plans IN and EXISTS in the other direction.
6. ``flow`` adds operators one after the other, and turns subqueries into joins.

A write takes the same way: ``writes`` binds its clauses, ``targets`` reads the left sides of SET, and ``write_plans``
lists the phases.
"""
