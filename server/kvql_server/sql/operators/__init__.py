"""Execute query plans. A plan is a tree of operators, each of which yields its rows in batches of columns.

Start with ``base``, which defines what all operators share, and ``batches``. The leaves of a plan are in ``sources``
and ``tables``. ``filter_limit_distinct`` has the simple row-by-row operators, and the main other ones are in ``joins``,
``subqueries``, ``aggregation``, ``sorting`` and ``windows``. Only ``evaluation`` runs the code of expressions; all
other operators read columns that are already computed. ``columnar`` has the vectorized implementations.

An operator must let other requests run about once a millisecond, and count the memory that it holds in
``Operator.memory``. If it needs too much, it spills to a temporary file (``spilling``). An operator can be run several
times, as in a subquery.
"""
