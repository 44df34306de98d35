"""Build the notice about the collections that a diff shows only as summaries, because they are new or deleted.

The members can't be extra rows, because programs count the rows of a diff and apply them in order. The notice's hint is
a query that returns them instead.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from kvql.errors import Reason
from kvql.language.names import counted, sql_table
from kvql.result import Notice
from kvql.values import quote

_STATES_MAX: Final = 50
"""The number of SELECTs in the hint."""
_KEYS_MAX: Final = 100
"""With more keys than this, a SELECT reads the range from the first key to the last."""


class Side(NamedTuple):
    """One of the two states that a diff compares. ``revision`` is None for the present state."""

    namespace: str
    revision: int | None


class UnlistedMembers:
    def __init__(self) -> None:
        self._keys: dict[tuple[str, Side], list[str]] = {}
        self._count = 0
        self._is_complete = True

    def add(self, change: str, side: Side, key: str) -> None:
        """Note a collection that exists on one side. Add the keys in ascending order."""
        self._count += 1
        state = change, side
        if state not in self._keys and len(self._keys) == _STATES_MAX:
            self._is_complete = False
            return
        keys = self._keys.setdefault(state, [])
        keys[_KEYS_MAX:] = [key]  # beyond the limit, only the last key is needed

    def notices(self) -> list[Notice]:
        if not self._count:
            return []
        message = f"the members of {counted(self._count, 'new or deleted collection')} are not shown"
        if not self._is_complete:
            message += "; the hint lists only some of them, so compare fewer commits at a time"
        hint = " UNION ALL ".join([_select(*state, keys) for state, keys in self._keys.items()])
        return [Notice(message, hint).about(reason=Reason.MEMBERS_NOT_SHOWN)]


def _select(change: str, side: Side, keys: list[str]) -> str:
    namespace, revision = side
    columns = f"'{change}' AS change, {quote(namespace)} AS namespace, key, member, score, value"
    source = sql_table(namespace) if revision is None else f"{sql_table(namespace)} AS OF REVISION {revision}"
    if len(keys) > _KEYS_MAX:
        condition = f"BETWEEN {quote(keys[0])} AND {quote(keys[-1])}"
    else:
        condition = f"IN ({', '.join(map(quote, keys))})"
    return f"SELECT {columns} FROM MEMBERS OF {source} WHERE key {condition}"
