"""Find the sources that a query at the cursor can name: namespaces, aliases, subqueries and the queries of WITH.

The text is usually unfinished, and FROM often stands after the cursor. So this module does not use the parser. It
groups the words by their brackets, and looks for the keywords before a source.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from itertools import takewhile
from typing import Final, NamedTuple

from kvql.language.full_names import full_name
from kvql.language.names import MEMBER, SCORE, VALUE, exact
from kvql.values import differences

_TOKEN: Final = re.compile(r"""--[^\n]*|/\*.*?(?:\*/|\Z)|(?P<word>'(?:[^']|'')*'?|"(?:[^"]|"")+"|\w+|\S)""", re.DOTALL)
_BEFORE_SOURCE: Final = frozenset({"FROM", "JOIN", "USING", "UPDATE", "INTO", "WATCH", "EXPORT", "SUMMARIZE"})
_SETS: Final = frozenset({"UNION", "INTERSECT", "EXCEPT"})
_AFTER_SOURCES: Final = _SETS | {
    "BATCHES", "FETCH", "GROUP", "HAVING", "LIMIT", "OFFSET", "ORDER", "RETURNING", "SELECT", "SET", "TO", "VALUES",
    "REMOVE", "WHERE", "WINDOW",
}  # fmt: skip
_NOT_NAMES: Final = _BEFORE_SOURCE | _AFTER_SOURCES | {
    "AS", "CROSS", "FULL", "INNER", "LEFT", "NATURAL", "OF", "ON", "RIGHT", "TABLESAMPLE", "WITH",
}  # fmt: skip
_OF_HISTORY: Final = ("revision", "time", "user", "changes", "comment", "statements")
_DEPTH_MAX: Final = 100


class Source(NamedTuple):
    """A source of a query. ``name`` is its alias, or else the name of its namespace."""

    name: str = ""
    namespace: str | None = None
    """The namespace whose fields it has. None means the one in use."""
    path: tuple[str, ...] = ()
    """For a function such as ``unnest(items)``, or the variable of FOR, the field whose items are its rows."""
    columns: tuple[str, ...] | None = None
    """The names of its columns, if the statement itself defines them."""
    file: str = ""
    """The name of the file that has its columns."""


class Scope(NamedTuple):
    own: list[Source]
    """The sources of the innermost query."""
    sources: list[Source]
    """These and the sources of the queries around it, the innermost first."""
    queries: dict[str, tuple[str, ...]]
    """The names of WITH, each with its columns."""

    @property
    def namespace(self) -> str | None:
        """The namespace to which a field without an alias belongs. None means the one in use."""
        return next((s.namespace for s in self.sources if s.columns is None and not s.path), None)

    def named(self, name: str) -> Source | None:
        return next((source for source in self.sources if source.name == name), None)


class _Word(NamedTuple):
    """A word or sign, or a bracket with the words inside."""

    text: str
    start: int
    inside: list[_Word]

    @property
    def upper(self) -> str:
        return self.text.upper()

    @property
    def name(self) -> str:
        """The name that the word stands for, or an empty text if it is a sign or a keyword."""
        is_name = self.text[:1].isalnum() or self.text[:1] in ('"', "_")
        return exact(self.text) if is_name and self.text != '"' and self.upper not in _NOT_NAMES else ""


_NOTHING: Final = _Word("", 0, [])


def scope_at(text: str, cursor: int) -> Scope:
    """Return the sources that are visible at the position ``cursor``."""
    scope = Scope([], [], {})
    for words in _levels(text, cursor):
        scope.queries.update(_named_queries(words))
        sets = [index for index, word in enumerate(words) if word.upper in _SETS]
        first = max((index for index in sets if words[index].start < cursor), default=0)
        last = min((index for index in sets if index > first), default=len(words))
        scope = Scope([], scope.sources, scope.queries)
        for source in _sources(words[first:last], scope):
            scope.sources.insert(len(scope.own), source)
            scope.own.append(source)
        if variable := _loop_variable(words, cursor, scope):
            scope.sources.insert(0, variable)
    return scope


def _loop_variable(words: list[_Word], cursor: int, scope: Scope) -> Source | None:
    """Return the variable of the first ``FOR i IN items … END`` that does not end before the cursor."""
    for index, (keyword, variable, after) in enumerate(zip(words, words[1:], words[2:], strict=False)):
        if (keyword.upper, after.upper) != ("FOR", "IN"):
            continue
        rest = words[index + 3 :]
        passed = [word.upper for word in rest if word.start + len(word.text) < cursor]
        if passed.count("END") <= passed.count("CASE"):
            path = takewhile(lambda word: word.upper not in ("WHEN", "END"), rest)
            return _items(variable.name, list(path), scope)
    return None


def _levels(text: str, cursor: int) -> list[list[_Word]]:
    """Return the words of the statement at the cursor, and those of each query in brackets around the cursor."""
    words = _statement_at(text, cursor)
    unclosed = sum([(word.text == "(") - (word.text == ")") for word in words])
    opened: list[list[_Word]] = [[]]
    around = None
    for word in words:
        if around is None and word.start >= cursor:
            around = list(opened)
        # in ``SELECT length(c. FROM customers c``, the user has not closed the call yet
        while around and unclosed > 0 and word.upper == "FROM" and len(opened) > 1 and _is_expression(opened[-1]):
            opened.pop()
            unclosed -= 1
        if word.text == ")" and len(opened) > 1:
            opened.pop()
        else:
            opened[-1].append(word)
            if word.text == "(" and len(opened) < _DEPTH_MAX:
                opened.append(word.inside)
    statement, *brackets = around or opened
    return [statement, *filter(_is_query, brackets)]


def _statement_at(text: str, cursor: int) -> list[_Word]:
    words: list[_Word] = []
    for found in _TOKEN.finditer(text):
        if found["word"] == ";":
            if found.start() >= cursor:
                break
            words = []
        elif found["word"]:
            words.append(_Word(found["word"], found.start(), []))
    return words


def _is_expression(words: list[_Word]) -> bool:
    """Return whether a FROM after these words in a bracket cannot belong to them."""
    return not _is_query(words) and not (words and words[-1].upper == "DISTINCT")


def _is_query(words: list[_Word]) -> bool:
    return bool(words) and words[0].upper in ("SELECT", "WITH", "FROM")


def _named_queries(words: list[_Word]) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield each ``name [(columns)] AS (query)`` as its name and its columns."""
    words = [word for word in words if word.upper not in ("NOT", "MATERIALIZED")]
    for before, head, keyword, body in zip(words, words[1:], words[2:], words[3:], strict=False):
        if keyword.upper == "AS" and body.text == "(" and before.upper != "WINDOW":
            yield (before.name, _columns(head.inside)) if head.text == "(" else (head.name, _selected(body.inside))


def _columns(words: list[_Word]) -> tuple[str, ...]:
    """Return the last name in each item of a list. For ``a.b, count(*), x AS y`` these are b, count and y."""
    names = [""]
    for word in words:
        if word.text == ",":
            names.append("")
        elif word.text != "(":
            names[-1] = word.name
    return tuple(filter(None, names))


def _selected(query: list[_Word]) -> tuple[str, ...]:
    """Return the names of the columns of a query, or of SHOW DIFF or SHOW HISTORY in its place."""
    match [word.upper for word in query[:3]]:
        case ["SHOW", "DIFF", *_]:
            return differences.COLUMNS
        case ["SHOW", "HISTORY", "VERBOSE"]:
            return (*_OF_HISTORY, "application", "session", "system_user")
        case ["SHOW", "HISTORY", *_]:
            return _OF_HISTORY
    start = next((index + 1 for index, word in enumerate(query) if word.upper == "SELECT"), len(query))
    ends = (index for index in range(start, len(query)) if query[index].upper in {"FROM", *_AFTER_SOURCES})
    return _columns(query[start : next(ends, len(query))])


def _sources(words: list[_Word], scope: Scope) -> Iterator[Source]:
    in_list = False
    for index, word in enumerate(words):
        begins = word.upper in _BEFORE_SOURCE and (index == 0 or words[index - 1].upper != "DISTINCT")
        in_list = begins or (in_list and word.upper not in _AFTER_SOURCES)
        if begins or (in_list and word.text == ","):
            yield from _source(words[index + 1 : index + 10], scope, can_call=word.upper != "INTO")


def _source(words: list[_Word], scope: Scope, *, can_call: bool = True) -> Iterator[Source]:
    """Yield the source with which the words begin, if any. For a join in brackets, yield all its sources."""
    rest = [*words, *[_NOTHING] * 9]

    def skip(*keywords: str) -> None:
        if tuple(word.upper for word in rest[: len(keywords)]) == keywords:
            del rest[: len(keywords)]

    skip("LATERAL")
    skip("HISTORY", "OF")
    of_members = [word.upper for word in rest[:2]] == ["MEMBERS", "OF"] and bool(rest[2].name)
    if of_members:
        skip("MEMBERS", "OF")
    head = rest.pop(0)
    if head.text == "(" and not _is_query(head.inside) and any(word.upper == "JOIN" for word in head.inside):
        yield from _sources([_Word("FROM", 0, []), *head.inside], scope)
        return
    if head.text == "(":
        source = Source(columns=_selected(head.inside))
    elif file := _file(head, rest):
        source = Source(os.path.basename(file).partition(".")[0], columns=(), file=file)
    elif not head.name:
        return
    elif rest[0].text == "(" and can_call:
        source = _items(head.name, rest.pop(0).inside, scope)
    elif rest[0].text == "." and rest[1].name:
        source = Source(rest[1].name, full_name(head.name, rest[1].name))
        del rest[:2]
    else:
        source = Source(head.name, head.name, columns=scope.queries.get(head.name))
    if of_members:
        source = source._replace(columns=(MEMBER, SCORE))  # ``key`` and ``value`` are always offered
    skip("WITH", "ORDINALITY")
    skip("AS")
    if rest[0].name:
        source = source._replace(name=rest[0].name)
        if rest[1].text == "(":
            source = source._replace(columns=_columns(rest[1].inside), path=(), file="")
    if source.name or source.columns or source.file:
        yield source


def _file(head: _Word, rest: list[_Word]) -> str:
    """Return the name of the file if a source is one, and remove its options from the words after its first."""
    if head.upper.startswith("READ_") and rest[0].inside:
        head = rest.pop(0).inside[0]
    if not head.text.startswith("'"):
        return ""
    for keyword in ("FORMAT", "WITH"):
        del rest[: 2 * (rest[0].upper == keyword)]
    return head.text[1:-1].replace("''", "'")


def _field_names(path: list[_Word]) -> Iterator[str]:
    """Yield the names of a path such as ``orders[*].items``, and an empty text for any other word."""
    depth = 0
    for word in path:
        if word.text in ("[", "]"):
            depth += 1 if word.text == "[" else -1
        elif not depth and word.text != ".":
            yield word.name


def _items(function: str, arguments: list[_Word], scope: Scope) -> Source:
    """Return the source for a function. Its rows have known fields if its argument is a field of a namespace."""
    path = tuple(_field_names(arguments))
    if not path or not all(path) or path[0].isdigit():
        return Source(function, columns=())
    owner = scope.named(path[0])
    if owner is None:
        owner, path = Source(namespace=scope.namespace), ("", *path)
    path = owner.path + tuple(name for name in path[1:] if name != VALUE)
    return Source(function, owner.namespace, path) if path and owner.columns is None else Source(function, columns=())
