"""Find the matches of a regular expression by PostgreSQL's rules (its manual, "Regular Expression Matching Rules").

The whole match is the longest one, or the shortest if the first quantifier is lazy. Then the parts divide it from left
to right, each by its own preference. RE2 takes the first alternative that fits instead, so it only answers whether a
part matches a piece of the text. Constraints that RE2 lacks, such as lookahead, are checked in Python.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import cached_property, lru_cache
from typing import Any, Final

from kvql_server.request.running_request import check_deadline
from kvql_server.sql.expressions.library.match import SEARCHES_S, Regex, compiled_regex, too_costly
from kvql_server.sql.expressions.library.pattern_trees import EMPTY, Kind, Node, Parser, repetition, sequence
from kvql_server.sql.expressions.library.patterns import for_re2

_WORD: Final = Node(Kind.CHARACTER, "[[:word:]]")
_EDGES: Final = {
    "m": {(False, True)},
    "M": {(True, False)},
    "y": {(False, True), (True, False)},
    "Y": {(False, False), (True, True)},
}
"""For each constraint on words: whether the characters before and after the position belong to a word."""


class PostgresRegex(Regex):
    """Creating one raises ``UnknownSyntaxError`` for a pattern that ``Parser`` refuses."""

    __slots__ = ("_is_greedy", "groups", "has_edges", "is_insensitive", "is_plain", "lacks", "root")

    def __init__(self, pattern: str, flags: str) -> None:
        parser = Parser(pattern, flags)
        self.root = parser.tree()
        self.groups = parser.groups
        self.is_insensitive = parser.is_insensitive
        nodes = self.root.walk()
        self.lacks = any(node.kind is Kind.CONSTRAINT and node.source == EMPTY for node in nodes)
        """Whether there is a constraint that RE2 lacks."""
        self.has_edges = any(node.name in _EDGES for node in nodes)
        self.is_plain = all(map(_is_plain, nodes))
        """Whether RE2 divides a match as PostgreSQL does."""
        self._is_greedy = not any(node.is_lazy for node in nodes)
        self.size = self.part(self.root.source, True).size

    def part(self, source: str, is_ascii: bool, *, captures: bool = False) -> Regex:
        """Compile a part. Classes of all scripts are a thousand times as large, so only texts beyond ASCII get them."""
        return _compiled_part(source, self.is_insensitive, is_ascii, captures)

    def needs_python(self, is_ascii: bool) -> bool:
        return self.lacks or (self.has_edges and not is_ascii)

    def __call__(self, text: str) -> bool:
        is_ascii = text.isascii()
        if self.needs_python(is_ascii):
            return next(self.matches(text.encode(), 0), None) is not None
        return self.part(self.root.source, is_ascii)(text)

    def matches(self, text: bytes, at: int) -> Iterator[Any]:
        is_ascii = text.isascii()
        if self.needs_python(is_ascii):
            search: _Search = _SearchInPython(self, text)
        elif self.is_plain and self._is_greedy:
            return self.part(self.root.source, is_ascii, captures=True).matches(text, at)
        else:
            search = _Search(self, text)
        return search.whole.matches_by(search.first, text, at)


@lru_cache(maxsize=256)
def _compiled_part(source: str, is_insensitive: bool, is_ascii: bool, captures: bool) -> Regex:
    pattern = for_re2(source, all_scripts=not is_ascii)
    return compiled_regex(pattern, is_insensitive, captures=captures, is_longest=not captures)


def _is_plain(node: Node) -> bool:
    if node.kind is Kind.REPETITION:
        return node.children[0].kind is Kind.CHARACTER
    if node.kind is Kind.GROUP:
        return not node.is_mixed
    return node.kind is not Kind.CHOICE


def _pieces(node: Node) -> list[Node]:
    """Return the parts of a sequence that choose their lengths. Neighbours without groups or conflict do so as one."""
    pieces = []
    run: list[Node] = []
    is_lazy = None
    for child in node.children:
        if child.has_groups or child.is_mixed or {is_lazy, child.is_lazy} == {True, False}:
            pieces += [sequence(run), child] if run else [child]
            run, is_lazy = [], None
        else:
            run.append(child)
            is_lazy = child.is_lazy if is_lazy is None else is_lazy
    return [*pieces, sequence(run)] if run else pieces


class _Match:
    """Has the members of RE2's matches that the functions use."""

    def __init__(self, search: _Search, begin: int, end: int) -> None:
        self._search = search
        self._span = begin, end
        self.re = search.regex

    def span(self, number: int = 0) -> tuple[int, int]:
        return self._spans.get(number, (-1, -1)) if number else self._span

    @cached_property
    def _spans(self) -> dict[int, tuple[int, int]]:
        return self._search.spans(*self._span)

    def group(self, number: int) -> bytes | None:
        begin, end = self.span(number)
        return None if begin < 0 else self._search.text[begin:end]


class _Search:
    """The search in one text. Positions count its bytes."""

    def __init__(self, regex: PostgresRegex, text: bytes) -> None:
        self.regex = regex
        self.text = text
        self._is_ascii = text.isascii()
        self._spent = 0.0
        self._since = 0.0

    @property
    def whole(self) -> Regex:
        return self._compiled(self.regex.root.source)

    def _compiled(self, source: str) -> Regex:
        return self.regex.part(source, self._is_ascii)

    def _resume(self) -> None:
        """Go on counting the time. The time of the caller between two matches does not count."""
        self._since = time.thread_time()

    def _check_time(self) -> None:
        check_deadline()
        now = time.thread_time()
        self._spent += now - self._since
        self._since = now
        if self._spent > SEARCHES_S:
            raise too_costly(len(self.text))

    def _next(self, at: int) -> int:
        """Return the position after the character at a position."""
        at += 1
        while at < len(self.text) and self.text[at] & 0xC0 == 0x80:
            at += 1
        return at

    def _longest(self, node: Node, begin: int, limit: int) -> int | None:
        self._check_time()
        return self._compiled(node.source).end_of_match(self.text, begin, limit)

    def _fits(self, node: Node, begin: int, end: int) -> bool:
        return self._longest(node, begin, end) == end

    def _ends(self, node: Node, begin: int, limit: int) -> Iterator[int]:
        """Yield the positions at which the matches of a part end, in the order of its preference."""
        if node.is_lazy:
            end = self._shortest(node, begin, limit)
            while end is not None and end <= limit:
                if self._fits(node, begin, end):
                    yield end
                end = self._next(end)
            return
        while limit >= begin and (end := self._longest(node, begin, limit)) is not None:
            yield end
            limit = end - 1

    def _shortest(self, node: Node, begin: int, limit: int) -> int | None:
        """Double a piece until it has a match, and then halve it."""
        low = begin
        size = 16
        while (high := self._longest(node, begin, min(begin + size, limit))) is None:
            if begin + size >= limit:
                return None
            low = begin + size
            size *= 2
        while low < high:
            middle = (low + high) // 2
            end = self._longest(node, begin, middle)
            if end is None:
                low = middle + 1
            else:
                high = end
        return high

    def first(self, text: bytes, at: int) -> _Match | None:
        self._resume()
        root = self.regex.root
        if root.is_lazy:  # the lazy quantifiers let RE2 stop early
            found = self.regex.part(root.source, self._is_ascii, captures=True).search(text, at)
        else:
            found = self.whole.search(text, at)
        if found is None:
            return None
        begin, end = found.span()
        return _Match(self, begin, next(self._ends(root, begin, end)) if root.is_lazy else end)

    def spans(self, begin: int, end: int) -> dict[int, tuple[int, int]]:
        """Return the positions of the groups in a match."""
        regex = self.regex
        if regex.is_plain and not regex.needs_python(self._is_ascii):
            found = regex.part(regex.root.source, self._is_ascii, captures=True).divided(self.text, begin, end)
            return {number: found.span(number) for number in range(1, regex.groups + 1)}
        self._resume()
        return dict(self._divided(regex.root, begin, end))

    def _divided(self, node: Node, begin: int, end: int) -> Iterator[tuple[int, tuple[int, int]]]:
        """Yield the groups of a part that matches this piece of the text."""
        if not node.has_groups:
            return
        if node.kind is Kind.SEQUENCE:
            yield from self._in_turn(_pieces(node), begin, end)
        elif node.kind is Kind.CHOICE:
            branch = next(one for one in node.children if self._fits(one, begin, end))
            yield from self._divided(branch, begin, end)
        elif node.kind is Kind.GROUP:
            yield node.number, (begin, end)
            yield from self._divided(node.children[0], begin, end)
        elif node.least:
            [atom] = node.children
            before = repetition(atom, node.least - 1, node.most and node.most - 1, node.is_lazy)
            yield from self._divided(atom, self._middle(before, atom, begin, end), end)
        elif (last := self._last_round(node, begin, end)) is not None:
            yield from self._divided(node.children[0], last, end)

    def _middle(self, left: Node, right: Node, begin: int, end: int) -> int:
        return next(at for at in self._ends(left, begin, end) if self._fits(right, at, end))

    def _in_turn(self, pieces: list[Node], begin: int, end: int) -> Iterator[tuple[int, tuple[int, int]]]:
        for at, piece in enumerate(pieces, 1):
            middle = self._middle(piece, sequence(pieces[at:]), begin, end) if pieces[at:] else end
            yield from self._divided(piece, begin, middle)
            begin = middle

    def _last_round(self, node: Node, begin: int, end: int) -> int | None:
        """Return where the last round of a repetition begins, or None if it has no round."""
        [atom] = node.children
        if begin == end:
            return begin if node.most != 0 and not atom.is_lazy and self._fits(atom, begin, end) else None
        rounds = [(begin, self._ends(atom, begin, end))]
        failed = set()
        while True:
            start, ends = rounds[-1]
            at = next(ends, None)
            if at == end:
                return start
            state = at, node.most and len(rounds)
            if at is None:
                rounds.pop()
            elif at > start and len(rounds) != node.most and state not in failed:
                failed.add(state)  # it is reached again only if it has led nowhere
                rounds.append((at, self._ends(atom, at, end)))


class _SearchInPython(_Search):
    """Computes the set of positions at which each part can end. RE2 only proposes where a match may begin."""

    def __init__(self, regex: PostgresRegex, text: bytes) -> None:
        super().__init__(regex, text)
        self._reached: dict[tuple[Node, int], set[int]] = {}
        self._characters: dict[tuple[str, bytes], bool] = {}

    @cached_property
    def whole(self) -> Regex:
        # a literal backslash is spelt with its code, so these are always constraints
        return self._compiled(self.regex.root.source.replace(r"\b", EMPTY).replace(r"\B", EMPTY))

    def first(self, text: bytes, at: int) -> _Match | None:
        self._resume()
        while at <= len(text) and (found := self.whole.search(text, at)) is not None:
            begin = found.start()
            if (end := next(self._ends(self.regex.root, begin, len(text)), None)) is not None:
                return _Match(self, begin, end)
            at = self._next(begin)
        return None

    def _fits(self, node: Node, begin: int, end: int) -> bool:
        return end in self._reach(node, begin)

    def _ends(self, node: Node, begin: int, limit: int) -> Iterator[int]:
        return iter(sorted([at for at in self._reach(node, begin) if at <= limit], reverse=not node.is_lazy))

    def _reach(self, node: Node, at: int) -> set[int]:
        self._check_time()
        if node.kind is Kind.CHARACTER:
            return {self._next(at)} if self._is_character(node, at) else set()
        if (node, at) not in self._reached:
            self._reached[node, at] = self._computed(node, at)
        return self._reached[node, at]

    def _after(self, node: Node, starts: set[int]) -> set[int]:
        ends: set[int] = set()
        for at in starts:
            ends |= self._reach(node, at)
        return ends

    def _computed(self, node: Node, at: int) -> set[int]:
        if node.kind is Kind.CONSTRAINT:
            return {at} if self._holds(node, at) else set()
        if node.kind is Kind.CHOICE:
            return set[int]().union(*[self._reach(branch, at) for branch in node.children])
        ends = {at}
        if node.kind is not Kind.REPETITION:
            for child in node.children:
                ends = self._after(child, ends)
            return ends
        [atom] = node.children
        for _ in range(node.least):
            ends = self._after(atom, ends)
        fresh = set(ends)
        count = node.least
        while fresh and count != node.most:
            fresh = self._after(atom, fresh) - ends
            ends |= fresh
            count += 1
        return ends

    def _is_character(self, node: Node, at: int) -> bool:
        character = self.text[at : self._next(at)]
        key = node.source, character
        if key not in self._characters:
            self._characters[key] = self._compiled(node.source).exactly(character, 0, len(character)) is not None
        return self._characters[key]

    def _holds(self, constraint: Node, at: int) -> bool:
        name = constraint.name
        if name in _EDGES:
            before = at - 1
            while before > 0 and self.text[before] & 0xC0 == 0x80:
                before -= 1
            return (at > 0 and self._is_character(_WORD, before), self._is_character(_WORD, at)) in _EDGES[name]
        if not constraint.children:
            return self._compiled(constraint.source).exactly(self.text, at, at) is not None
        [inner] = constraint.children
        if "<" in name:
            is_found = any(at in self._reach(inner, begin) for begin in range(at, -1, -1))
        else:
            is_found = bool(self._reach(inner, at))
        return is_found == name.endswith("=")
