"""Find the deletions of pairs for the condition of RESTORE, such as ``WHERE key.revision = 7``.

A pair that does not exist now has no current state that the condition could test. But its deletion has a revision, a
time, a user and a comment, as in FROM HISTORY OF.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Page, Removed
from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.misspelt_names import ANY, mentions

_OF_DELETIONS: Final = frozenset({"event", "revision", "updated_at", "updated_by", "comment"})
"""The metadata of a deletion: the columns ``key.event``, ``key.revision`` and so on."""


def names_deletions(where: pb.Expression) -> bool:
    """Return whether a condition uses metadata that deletions have, too."""
    columns = ([part.lower() for part in mention.parts[-2:]] for mention in mentions(where, ANY))
    return any(len(parts) == 2 and parts[0] == "key" and parts[1] in _OF_DELETIONS for parts in columns)


class Deletions:
    """Reads the deletions of a namespace from its history, ``pages``, in the order of the keys.

    The history is only read if a pair was deleted.
    """

    def __init__(self, pages: AsyncIterator[Page], work: Work) -> None:
        self._pages = pages
        self._work = work
        self._found: dict[str, Any] = {}
        self._last: tuple[str, Any] = ("", None)
        self._ended = False

    async def of(self, keys: Sequence[str]) -> Page:
        """Return the last deletion of each key, or the last state of a pair that has expired. Leave out keys that have
        neither. The keys must be sorted, and come after those of the call before."""
        if not keys:
            return Page((), ())
        wanted = set(keys)
        while not self._ended and self._last[0] <= keys[-1]:
            await self._work.turn()
            page = await anext(self._pages, None)
            if page is None:
                self._ended = True
            else:
                self._add(page)
                self._found = {k: state for k, state in self._found.items() if k in wanted or k > keys[-1]}
        return Page.of((key, self._found.pop(key)) for key in keys if key in self._found)

    def _add(self, page: Page) -> None:
        for key, state in page:
            if type(state) is not Removed:
                self._found.pop(key, None)
            elif state.expired and self._last[0] == key:
                self._found[key] = self._last[1]
            else:
                self._found[key] = state
            self._last = key, state
