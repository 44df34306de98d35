"""Vectorized implementations of the operators that hold rows, such as grouping and sorting. This package imports numpy.

An operator switches to this code if its first batch is columnar. Its rows, their order and its errors are the same as
with lists.

Start with ``batches``, which builds batches of vectors, and ``evaluation``, which computes expressions for them.
``grouping``, ``aggregates``, ``joining``, ``sorting``, ``windows`` and ``subqueries`` do the work of the corresponding
operators.
"""

from kvql_server.sql.operators.columnar import (
    batches,
    evaluation,
    grouping,
    joining,
    sorting,
    spilling,
    subqueries,
    windows,
)

__all__ = ["batches", "evaluation", "grouping", "joining", "sorting", "spilling", "subqueries", "windows"]
