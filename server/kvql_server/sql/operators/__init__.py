"""Compute the rows of a query. A plan is a tree of operators, each of which yields batches of columns.

``base`` has what all operators share. ``sources`` begins a plan, ``filter_limit_distinct`` filters and computes, and
``joins``, ``subqueries``, ``aggregation``, ``sorting`` and ``windows`` do what their names say. Only ``evaluation``
runs the code of expressions; all other operators read columns that are computed already.

An operator must let other requests run about once a millisecond, and count what it keeps in ``Operator.memory``. If
that is too much, it uses a temporary file by ``spilling``. It can be run several times, as in a subquery.
"""
