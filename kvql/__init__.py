"""KVQL, a key-value database with a small SQL-like language.

``connect`` opens a store or connects to a server, as PEP 249 describes; ``kvql.aio.connect`` does so for asyncio.
``open`` returns a namespace as a dict. ``parse`` turns text into syntax trees, ``unparse`` a syntax tree into text.
``import kvql`` is fast, because each name is imported when it is first used.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvql import imports as _imports

if TYPE_CHECKING:
    from kvql import aio as aio
    from kvql.dbapi import BINARY as BINARY
    from kvql.dbapi import DATETIME as DATETIME
    from kvql.dbapi import NUMBER as NUMBER
    from kvql.dbapi import ROWID as ROWID
    from kvql.dbapi import STRING as STRING
    from kvql.dbapi import Binary as Binary
    from kvql.dbapi import Connection as Connection
    from kvql.dbapi import Cursor as Cursor
    from kvql.dbapi import Date as Date
    from kvql.dbapi import DateFromTicks as DateFromTicks
    from kvql.dbapi import Event as Event
    from kvql.dbapi import Position as Position
    from kvql.dbapi import Time as Time
    from kvql.dbapi import TimeFromTicks as TimeFromTicks
    from kvql.dbapi import Timestamp as Timestamp
    from kvql.dbapi import TimestampFromTicks as TimestampFromTicks
    from kvql.dbapi import Watch as Watch
    from kvql.dbapi import connect as connect
    from kvql.errors import DatabaseError as DatabaseError
    from kvql.errors import DataError as DataError
    from kvql.errors import Error as Error
    from kvql.errors import IntegrityError as IntegrityError
    from kvql.errors import InterfaceError as InterfaceError
    from kvql.errors import InternalError as InternalError
    from kvql.errors import KeyNotFound as KeyNotFound
    from kvql.errors import MetadataWarning as MetadataWarning
    from kvql.errors import NotSupportedError as NotSupportedError
    from kvql.errors import OperationalError as OperationalError
    from kvql.errors import ProgrammingError as ProgrammingError
    from kvql.errors import Warning as Warning
    from kvql.mapping import Store as Store
    from kvql.mapping import open as open
    from kvql.parser import parse as parse
    from kvql.pool import ConnectionPool as ConnectionPool
    from kvql.printer import unparse as unparse

__version__: Final = "0.2.0"

apilevel: Final = "2.0"
threadsafety: Final = 1
paramstyle: Final = "qmark"

_HOME: Final = {
    name: module
    for module, names in {
        "kvql.dbapi": "connect Connection Cursor Binary Date Time Timestamp DateFromTicks TimeFromTicks "
        "TimestampFromTicks STRING BINARY NUMBER DATETIME ROWID Watch Event Position",
        "kvql.errors": "Warning Error InterfaceError DatabaseError DataError OperationalError IntegrityError "
        "InternalError ProgrammingError NotSupportedError KeyNotFound MetadataWarning",
        "kvql.mapping": "open Store",
        "kvql.parser": "parse",
        "kvql.pool": "ConnectionPool",
        "kvql.printer": "unparse",
    }.items()
    for name in names.split()
}

__all__ = ["__version__", "aio", "apilevel", "paramstyle", "threadsafety", *_HOME]
__all__.remove("open")  # ``from kvql import *`` must not replace Python's ``open``


def __getattr__(name: str) -> Any:
    if name == "aio":
        return _imports.load("kvql.aio")
    home = _HOME.get(name)
    if home is None:
        raise AttributeError(f"module 'kvql' has no attribute {name!r}")
    value = getattr(_imports.load(home), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_HOME})
