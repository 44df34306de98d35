"""List the first few of many keys in a message, and count the rest."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Final, NamedTuple

from kvql.language.names import short
from kvql.values import quote
from kvql_shell.render.terminal_text import safe

KEYS_MAX: Final = 100


class KeySample(NamedTuple):
    """The first ``KEYS_MAX`` keys of a sequence, and how many it has in all."""

    keys: tuple[str, ...] = ()
    total: int = 0

    @classmethod
    def of(cls, keys: Iterable[str]) -> KeySample:
        rest = iter(keys)
        first = tuple(islice(rest, KEYS_MAX))
        return cls(first, len(first) + sum(1 for _ in rest))

    def joined(self, later: KeySample) -> KeySample:
        return KeySample((self.keys + later.keys)[:KEYS_MAX], self.total + later.total)

    def listed(self) -> str:
        """Return the keys on one line. A key is quoted unless it is a plain word, since it may contain a comma."""
        shown = [key if key.replace("_", "").isalnum() else quote(key) for key in map(short, self.keys)]
        more = self.total - len(self.keys)
        return safe(", ".join(shown)) + (f" and {more:,} more" if more else "")
