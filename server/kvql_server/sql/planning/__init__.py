"""Turn a query into a tree of operators.

Start with ``queries``, which plans the queries of a statement, and ``selects``, which plans one SELECT. Planning has
these steps:

1. ``table_opening`` checks the privileges on all namespaces of the statement, and opens them. Nothing after it reads
   the store, so a thread can plan a long statement.
2. ``sources`` and ``clauses`` bind the clauses of a query. ``binding`` turns each expression into a tree, for which
   ``names`` finds the sources of the columns. A subquery is planned when its expression is bound.
3. ``selects`` lists the phases of a query, from the joins to LIMIT. ``aggregates_and_windows`` has those for aggregates
   and windows.
4. ``joining`` applies the passes that make a plan fast: it pushes filters down, orders the joins by size, and lets
   ``access`` choose keys or an index. ``predicate_pushdown`` does this for the inner query of a source,
   ``scalar_subquery_bounds`` for comparisons with subqueries, and ``extremes`` for ``min`` and ``max``.
5. ``top_n_optimization`` and ``subquery_limits`` let a page and a subquery stop early. ``column_lineage`` follows their
   columns to the scans, ``rank_limit_pushdown`` finds the page in ``row_number``, and ``variants`` plans IN and EXISTS
   in the other direction.
6. ``plan_builder`` adds operators one after the other, and turns subqueries into joins.

A write follows the same path: ``writes`` binds its clauses, ``assignment_targets`` reads the left sides of SET, and
``write_plans`` lists the phases.

A query that needs only its first rows stops early, in one of three ways:

- For ORDER BY and LIMIT on the first table: the scan follows an index until the sort has enough rows. If the next key
  has the other direction, it reads the last ties from their other end (``scans.indexed``).
- For the same on a joined table, on groups, on a UNION, or for a window that never looks ahead, such as ``rank``: the
  whole plan runs on the first entries of an index, and again on more until its first rows are certain.
  ``planning.column_lineage`` finds the scans, and their partners follow them (``operators.index_top_n``).
- For EXISTS, LIMIT, ``min`` or ``max`` in a subquery: each outer row gets a few partners, and more only while it lacks
  rows (``operators.subquery_early_exit``).

Each way gives up after a limited number of rows, and the query then reads as it would without it. For a page with
``IN (SELECT …)``, the scan has both indexes. It counts the entries for the values of the subquery, and then takes the
shorter way.

A join on a range, such as ``at >= day AND at < day + interval '1 day'``, reads only these ranges of an index while they
are short (``planning.range_joins``).

GROUP BY and DISTINCT do not compare the columns that follow the primary key of their table
(``planning.functional_dependencies``), so these can be read after LIMIT.
"""
