"""Give indexes names that are unique in their schema, so that PostgreSQL's rules can load the output of pg_dump.

KVQL's rules let two tables have indexes of the same name. Only the catalog that pg_dump reads shows other names.
"""

from __future__ import annotations

from itertools import chain, count
from typing import Final

from msgspec.structs import replace

from kvql_server.catalog.records import FOREIGN_KEY, Namespace

_LENGTH_MAX: Final = 63
"""PostgreSQL cuts longer names."""


def with_free_names(table: str, record: Namespace, taken: set[str], wanted: set[str]) -> Namespace:
    """Return a record whose indexes have no name that is ``taken``, and add their names to that set.

    ``wanted`` has the names of all indexes of the schema. A new name begins with that of the table, and avoids these.
    """
    new = {}
    for index in record.shown_indexes:
        name = index.name
        if name in taken:
            start = f"{table}_{name}".encode()[: _LENGTH_MAX - 4].decode(errors="ignore")
            names = chain([start], (f"{start}{number}" for number in count(1)))
            name = new[index.name] = next(one for one in names if one not in taken and one not in wanted)
        taken.add(name)
    if not new:
        return record
    indexes = [
        one if one.constraint == FOREIGN_KEY else replace(one, name=new.get(one.name, one.name))
        for one in record.indexes
    ]
    constraints = [
        one if one.check or one.parent else replace(one, name=new.get(one.name, one.name)) for one in record.constraints
    ]
    return replace(record, indexes=tuple(indexes), constraints=tuple(constraints))
