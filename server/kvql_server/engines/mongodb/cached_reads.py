"""Read the pairs that a server already has in memory, for the fast path. Anything else raises ``Unusual``."""

from __future__ import annotations

from typing import Any, NoReturn

from kvql_server.engines.base import Entry, WholeEntry
from kvql_server.engines.errors import Unusual
from kvql_server.engines.mongodb.recent_log_cache import Window


class InMemory:
    """Implements ``Direct`` for reads by key. It is valid until the window takes another record."""

    def __init__(self, window: Window) -> None:
        self._window = window
        self.revision = 0
        self.time = 0

    def get(self, namespace: str, key: str) -> Entry | None:
        window = self._window
        place = f"{namespace}\0{key}"
        if place in window.touched:
            state = window.state(place, self.revision)
        elif place in window.cache:
            state = window.cache.use(place)
        else:
            raise Unusual
        if type(state) is not WholeEntry or state.revision < window.cleared(namespace, self.revision):
            return None
        return state if state.expires_at is None or state.expires_at > self.time else None

    def changed(self, namespace: str) -> int:
        return self._window.changed(namespace)

    def page(self, *_: Any) -> NoReturn:
        raise Unusual

    short_page = find = count = holds = newest = page
