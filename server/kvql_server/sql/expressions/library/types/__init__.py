"""Define each type of SQL in one record: how it is parsed, cast, printed, sorted, and sent to PostgreSQL's clients.

``base`` has the class of the records, and each other module a family of types. ``of`` returns a record.
``docs/internals/recipes.md`` explains how to add a type.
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
