"""Find the keys for which a condition can be TRUE, so that a statement need not read the other pairs."""

from __future__ import annotations

from typing import Final

from kvql.support.records import NamedTuple
from kvql_server.model.permitted_key_ranges import prefix_end


class Path(NamedTuple):
    """The keys of the pairs that a statement must read: either single ``keys``, or all keys from ``start`` up to, but
    not including, ``end``. No other pair can satisfy the condition of the statement. If ``exact`` is true, all of these
    pairs satisfy it, so the condition need not be checked for each of them."""

    keys: frozenset[str] | None = None
    start: str = ""
    end: str | None = None
    exact: bool = False

    @property
    def name(self) -> str:
        """The word with which EXPLAIN says how the keys are chosen, such as ``point`` for a single key or ``range``."""
        if self.keys is not None:
            return ("empty", "point")[len(self.keys)] if len(self.keys) < 2 else "multi-point"
        if not self.start:
            return "full" if self.end is None else "range"
        return "prefix" if self.end == prefix_end(self.start) else "range"

    def holds(self, key: str) -> bool:
        if self.keys is not None:
            return key in self.keys
        return key >= self.start and (self.end is None or key < self.end)


FULL: Final = Path()
EMPTY: Final = Path(frozenset(), exact=True)


def point(*keys: str) -> Path:
    return Path(frozenset(keys), exact=True)


def prefix(text: str, *, exact: bool) -> Path:
    return Path(None, text, prefix_end(text), exact)


def intersect(a: Path, b: Path) -> Path:
    """Return the keys that can satisfy two conditions joined by AND. ``a`` and ``b`` are the keys that can satisfy the
    first and the second condition."""
    exact = a.exact and b.exact
    if a.keys is not None or b.keys is not None:
        points, other = (a, b) if a.keys is not None else (b, a)
        assert points.keys is not None
        return Path(frozenset(filter(other.holds, points.keys)), exact=exact)
    end = a.end if b.end is None else b.end if a.end is None else min(a.end, b.end)
    start = max(a.start, b.start)
    return EMPTY if end is not None and end <= start else Path(None, start, end, exact)


def unite(a: Path, b: Path) -> Path:
    """Return the keys that can satisfy two conditions joined by OR. ``a`` and ``b`` are the keys that can satisfy the
    first and the second condition. If both are ranges, the result is one range that contains both."""
    if a.keys is not None and b.keys is not None:
        return Path(a.keys | b.keys, exact=a.exact and b.exact)
    if a.keys is not None or b.keys is not None:
        points, other = (a, b) if a.keys is not None else (b, a)
        assert points.keys is not None
        if not points.keys:
            return other
        around = Path(None, min(points.keys), max(points.keys) + "\0")
        return unite(around, other)._replace(exact=False)
    end = None if a.end is None or b.end is None else max(a.end, b.end)
    return Path(None, min(a.start, b.start), end)


def between(low: object, high: object) -> Path:
    """Return the keys that can satisfy ``key BETWEEN low AND high``."""
    return intersect(compared(">=", low), compared("<=", high))


def texts(*constants: object) -> Path:
    """Return the keys that can satisfy ``key IN (constants)``."""
    return point(*[constant for constant in constants if isinstance(constant, str)])


def compared(operator: str, constant: object) -> Path:
    """Return the keys that can satisfy a comparison with a constant, such as ``key < 'm'``. If the constant is not a
    text, no key can satisfy it."""
    if not isinstance(constant, str):
        return EMPTY
    if operator == "=":
        return point(constant)
    if operator == "<":
        return Path(None, "", constant, True)
    if operator == "<=":
        return Path(None, "", constant + "\0", True)
    if operator == ">":
        return Path(None, constant + "\0", None, True)
    return Path(None, constant, None, True)
