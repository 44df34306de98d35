"""Keep texts in order, in lists of limited length, so that no change takes long."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from kvql_server.engines import index_figures

LIST_MAX: Final = 2048
"""The maximum number of texts in one list. To insert or remove a text takes about a microsecond."""
_RUNS_IN_LIST: Final = 8
_RUN_TEXTS: Final = 64
_MARKED_LISTS: Final = 128


class SortedTexts:
    """A set of texts in the order of their code points."""

    __slots__ = ("_lists", "_lows")

    def __init__(self, texts: Sequence[str] = ()) -> None:
        """``texts`` must be sorted, without duplicates."""
        size = LIST_MAX // 2
        self._lists: list[list[str]] = [list(texts[at : at + size]) for at in range(0, len(texts), size)] or [[]]
        self._lows = ["", *[some[0] for some in self._lists[1:]]]
        """For each list, a text that is not greater than its first one, and greater than all texts before it."""

    def add(self, text: str) -> bool:
        """Add a text. Return False if it is there already."""
        at = bisect_right(self._lows, text) - 1
        texts = self._lists[at]
        place = bisect_left(texts, text)
        if place < len(texts) and texts[place] == text:
            return False
        texts.insert(place, text)
        if len(texts) > LIST_MAX:
            # texts often arrive in order; then leave the first part nearly full, because no more texts will follow
            # there
            cut = LIST_MAX * 7 // 8 if place == LIST_MAX and at + 1 == len(self._lists) else LIST_MAX // 2
            self._lists[at : at + 1] = [texts[:cut], texts[cut:]]
            self._lows.insert(at + 1, texts[cut])
        return True

    def add_many(self, texts: Sequence[str]) -> list[str]:
        """Add different texts, and return those that were not there."""
        texts, size = sorted(texts), LIST_MAX // 2
        if len(texts) < size or texts[0] <= (self._lists[-1] or self._lows)[-1]:
            return list(filter(self.add, texts))
        self._lists += [texts[at : at + size] for at in range(0, len(texts), size)]
        self._lows += texts[::size]
        return texts

    def following(self, text: str) -> str | None:
        """Return the first text that is greater than ``text`` or equal, or None."""
        at = bisect_right(self._lows, text) - 1
        texts = self._lists[at]
        place = bisect_left(texts, text)
        if place < len(texts):
            return texts[place]
        return next((some[0] for some in self._lists[at + 1 :] if some), None)

    def remove(self, text: str) -> bool:
        """Remove a text. Return False if it is not there."""
        at = bisect_right(self._lows, text) - 1
        texts = self._lists[at]
        place = bisect_left(texts, text)
        if place == len(texts) or texts[place] != text:
            return False
        del texts[place]
        if not texts and at:
            del self._lists[at], self._lows[at]
        return True

    def page(self, start: str, end: str | None, limit: int) -> list[str]:
        """Return the first texts of [start, end), at most ``limit``."""
        at = bisect_right(self._lows, start) - 1
        first = bisect_left(texts := self._lists[at], start)
        if end is not None and texts and texts[-1] >= end:  # the usual look-up
            return texts[first : min(bisect_left(texts, end, first), first + max(limit, 0))]
        out: list[str] = []
        while at < len(self._lists) and len(out) < limit:
            texts = self._lists[at]
            last = len(texts) if end is None or not texts or texts[-1] < end else bisect_left(texts, end)
            out += texts[first : min(last, first + limit - len(out))]
            if last < len(texts):
                break
            at, first = at + 1, 0
        return out

    def page_reverse(self, start: str, end: str | None, limit: int) -> list[str]:
        """Return the last texts of [start, end) in descending order, at most ``limit``."""
        at = (len(self._lows) if end is None else bisect_left(self._lows, end)) - 1
        out: list[str] = []
        while at >= 0 and len(out) < limit:
            texts = self._lists[at]
            last = len(texts) if end is None else bisect_left(texts, end)
            first = bisect_left(texts, start)
            out += texts[max(first, last - limit + len(out)) : last][::-1]
            if first:
                break
            at -= 1
        return out

    def count(self, ranges: Sequence[tuple[str, str | None]]) -> int:
        """Return the number of texts in ranges that do not overlap. Any thread may call this for an estimate."""
        lows, total = self._lows, 0
        for start, end in ranges:
            lists = self._lists[bisect_right(lows, start) - 1 : None if end is None else bisect_right(lows, end)]
            if lists:
                after = 0 if end is None else len(lists[-1]) - bisect_left(lists[-1], end)
                total += max(0, sum(map(len, lists)) - bisect_left(lists[0], start) - after)
        return total

    def sample(self, start: str, end: str) -> str | None:
        """Return the first text of a range, or None if it is empty. Any thread may call this for an estimate."""
        at = bisect_right(self._lows, start) - 1
        for texts in self._lists[at : at + 2]:
            first = bisect_left(texts, start)
            for text in texts[first : first + 1]:
                return text if text < end else None
        return None

    def distinct(self) -> tuple[float, ...]:
        """Return the figures of ``index_figures`` for the entries of an index, or none if they are not known."""
        lists = list(filter(None, self._lists))
        runs = []
        for position in index_figures.spread(len(lists) * _RUNS_IN_LIST):
            texts = lists[position // _RUNS_IN_LIST]
            start = position % _RUNS_IN_LIST * len(texts) // _RUNS_IN_LIST
            runs.append(texts[start : start + _RUN_TEXTS])
        marks = [text for texts in lists[:: 1 + len(lists) // _MARKED_LISTS] for text in (texts[0], texts[-1])]
        return index_figures.distinct(sum(map(len, lists)), marks, runs) if lists else ()

    def drop_some(self) -> bool:
        """Free the memory of one list of texts. Return whether there are more. Do not use the object any more."""
        self._lists.pop()
        return bool(self._lists)
