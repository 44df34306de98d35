"""Keep new kinds of data out of a folder that a process of an older release still has open.

A store gets the present format when it is opened, and older releases then refuse it. The one exception is a folder that
several programs share: it keeps its format until all of them have closed it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql import errors
from kvql.values import Json, Type
from kvql.values.intervals import is_folded, spelt_interval
from kvql.values.sql_types import named
from kvql.values.times import INFINITIES
from kvql_server.catalog import records
from kvql_server.catalog.records import Field
from kvql_server.engines import admin_interface
from kvql_server.engines.base import Engine

CONSTRAINTS: Final = 9
"""The first format of a folder with constraints, sequences and views."""
ROW_VALUES: Final = 10
"""The first format of a folder whose rows can have values that JSON lacks (``docs/internals/format/rows.md``)."""
COLUMN_CHANGES: Final = 11
"""The first format of a folder whose rows can have earlier columns than their table."""
SCHEMAS: Final = 11
"""The first format of a folder with schemas, enums and temporary tables."""
INDEX_CLAUSES: Final = 11
"""The first format of a folder whose indexes can have NULLS NOT DISTINCT, or a condition that computes."""
NEXT_NUMBERS: Final = 12
"""The first format of a folder in which the counter of a sequence can have the next number."""
VIEWS: Final = 12
"""The first format of a folder with materialized views, options of views, and views of renamed tables and columns."""
CACHES: Final = 13
"""The first format of a folder with the options ``evict`` and ``max_value_bytes``."""
LIMITED_USERS: Final = 15
"""The first format of a folder whose users can have ``max_changed_rows``."""
SUPERVISED_USERS: Final = 16
"""The first format of a folder whose users can have ``max_unreviewed_rows`` or NOLOGIN."""


def has(engine: Engine, needed: int) -> bool:
    """Return whether only releases that know this format can use the store."""
    sharing = admin_interface.sharing(engine)
    return sharing is None or sharing.folder_format >= needed


def require(engine: Engine, needed: int) -> None:
    """Raise 55006 if a release that does not know this format can write to the store."""
    if not has(engine, needed):
        hint = "close the store in every process that is using it, then reopen it"
        raise errors.error("55006", "the store still uses the file format of an older release", hint=hint)


def counter_before(engine: Engine, sequence: records.Sequence, number: int) -> int | str:
    """Return the value of a counter with which a sequence gives this number next."""
    if has(engine, NEXT_NUMBERS):
        return str(number)
    last = number - sequence.increment
    if not -(2**63) <= last < 2**63:
        require(engine, NEXT_NUMBERS)
    return last


def check_row(engine: Engine, fields: Sequence[Field], row: Json) -> Json:
    """Return a row, or raise 55006 if an older release that can use the store would misread one of its members."""
    members = {} if has(engine, ROW_VALUES) else row.load()
    for field in fields if members else ():
        sql = named(field.type)
        if _is_newer((sql.element or sql).stored, members.get(field.name)):
            require(engine, ROW_VALUES)
    return row


def _is_newer(stored: Type, member: Any) -> bool:
    if type(member) is list:
        return any(_is_newer(stored, item) for item in member)
    if type(member) is not str:
        return False
    match stored:
        case Type.TIMESTAMP:
            return member in INFINITIES
        case Type.INTERVAL:
            return not is_folded(spelt_interval(member))
        case Type.JSON:
            return member.startswith("\0")
    return stored is Type.FLOAT
