"""Define each type of SQL in one record: how it is parsed, cast, printed, sorted, and sent to PostgreSQL's clients.

Start with ``base``, which defines the class of the records, and then read a small family of types such as ``booleans``.
The larger families include ``numbers``, ``texts``, ``times``, ``jsons`` and ``array_types``. The function ``of``
returns the record of a type. ``docs/internals/recipes.md`` explains how to add a type.
"""

from kvql_server.sql.expressions.library.types import (
    array_types,
    booleans,
    catalog,
    enums,
    intervals,
    jsons,
    network,
    numbers,
    rows,
    texts,
    times,
    uuids,
)
from kvql_server.sql.expressions.library.types.base import DataType, class_of, of

FAMILIES = (booleans, numbers, texts, times, intervals, uuids, network, jsons, rows, array_types, catalog, enums)
"""The modules whose types the client lists (``kvql/_gen/types.py``)."""

__all__ = ["FAMILIES", "DataType", "class_of", "of"]
