"""Support the settings that programs for ``sqlite3`` assign to a connection, and refuse those without an effect."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import closing
from functools import lru_cache, partial
from typing import Any, Final

from kvql.language.names import is_slip

SQLITE_LEVELS: Final = ("", "DEFERRED", "IMMEDIATE", "EXCLUSIVE")
_SETTINGS: Final = ("autocommit", "isolation_level", "row_factory")
_ADVICE: Final = {
    "text_factory": "text is always returned as str; to convert it, set row_factory",
    "cursor_factory": "to convert rows, set row_factory",
    "read_only": "pass read_only=True to connect() or transaction()",
    "timeout": "pass timeout= to connect() or execute()",
    "isolation": "pass isolation= to connect()",
}
"""The settings of other drivers, and arguments of ``connect``, with what to do instead."""


def check_attribute(name: str, value: object) -> None:
    """Refuse a new attribute of a connection that looks like a setting. Other names belong to the program."""
    if name == "text_factory" and value is str:
        return
    written = _letters(name)
    advice = [text for setting, text in _ADVICE.items() if written == _letters(setting)]
    advice += [
        f"did you mean {one}?" for one in _SETTINGS if written == _letters(one) or is_slip(written, _letters(one))
    ]
    if advice:
        raise AttributeError(f"a connection has no attribute {name!r}; {advice[0]}")


def _letters(name: str) -> str:
    return name.lower().replace("_", "")


def row_maker(factory: Callable[[Any, Any], Any], cursor: Any) -> Callable[[Any], Any]:
    """Return the function that turns a tuple of the cursor's result into a row."""
    sqlite3 = sys.modules.get("sqlite3")
    if sqlite3 is not None and isinstance(factory, type) and issubclass(factory, sqlite3.Row):
        return partial(factory, _sqlite_cursor(tuple([column.name for column in cursor.columns])))
    return partial(factory, cursor)


@lru_cache(maxsize=256)
def _sqlite_cursor(names: tuple[str, ...]) -> Any:
    """Return a cursor of sqlite3 with these columns. ``sqlite3.Row`` takes its names from no other kind of cursor."""
    columns = ['NULL AS "{}"'.format(name.replace('"', '""').replace("\0", "")) for name in names]
    with closing(sys.modules["sqlite3"].connect(":memory:")) as connection:
        return connection.execute(f"SELECT {', '.join(columns) or 'NULL'} LIMIT 0")
