"""Completion of keywords, keys, namespaces, users, columns and files at the prompt.

``parser.expected`` returns the keywords that the parser accepts at the cursor, and whether a name may stand there.
``names`` gets keys, namespaces and users from the server.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final, Protocol

from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document

from kvql import parser
from kvql.language.manual import functions
from kvql.language.names import EVENT, KEY, METADATA, VALUE, quoted
from kvql.values import quote
from kvql_shell.commands import paths
from kvql_shell.prompt import command_words
from kvql_shell.prompt.fields import Field, compared_field, file_columns, outer_fields, written
from kvql_shell.prompt.joins import Link, joins_at
from kvql_shell.prompt.scope import Scope, Source, scope_at
from kvql_shell.render import terminal_text

_OFFERED_MAX: Final = 200
_PART_OF_TABLE: Final = re.compile(
    r'(?i)\bALTER\s+TABLE\s+("[^"]+"|[\w.]+)[^;]*\s(?:DROP|RENAME|ALTER|VALIDATE)\s+(COLUMN|CONSTRAINT)\s+\Z'
)
_BEHIND_KEY: Final = re.compile(r"\bkey\.\Z", re.IGNORECASE)
_HISTORY: Final = re.compile(r"\bFROM\s+HISTORY\s+OF\b", re.IGNORECASE)


class Names(Protocol):
    """Provides the names of existing namespaces, users and keys.

    Its methods must return quickly, even if the lists are then incomplete.
    """

    def namespaces(self) -> list[str]: ...
    def kind(self, name: str) -> str: ...

    def users(self) -> list[str]: ...

    def parts(self, table: str, kind: str) -> list[str]: ...

    def keys(self, prefix: str, namespace: str | None = None) -> list[str]: ...

    def fields(self, namespace: str | None, outer: Sequence[str] = ()) -> list[Field]: ...

    def foreign_keys(self, table: str) -> list[Link]: ...


class KvqlCompleter(Completer):
    def __init__(self, names: Names) -> None:
        self._names = names

    def get_completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        """Yield the completions, but none if the only one is what the user has typed already.

        prompt_toolkit removes such a completion when no more follow, even if Tab has selected it meanwhile. Then the
        next key would fail.
        """
        found = iter(self._completions(document, complete_event))
        first = list(islice(found, 2))
        before = document.text_before_cursor
        if len(first) != 1 or before[len(before) + first[0].start_position :] != first[0].text:
            yield from first
            yield from found

    def _completions(self, document: Document, complete_event: CompleteEvent) -> Iterable[Completion]:
        # imported with the first key, so that the first prompt appears sooner
        from kvql.files.formats import is_named_like_data

        text, cursor = document.text, document.cursor_position
        if command_words.BEGINS.match(text, 0, cursor):
            yield from command_words.completions(text[:cursor], self._names.namespaces())
            return
        wanted = parser.expected(text, cursor)
        start = wanted.replace_start - cursor
        prefix = text[wanted.replace_start : cursor]
        begins = text[:cursor].endswith("\n") or text[:cursor].rstrip()[-1:] in ("", ";")
        if not prefix and begins and not complete_event.completion_requested:
            # show no menu for an empty line: it would take over the arrow keys, which select from the history here
            return
        if not {"text", "expression"}.isdisjoint(wanted.notions) and paths.STATEMENTS.search(
            text, 0, wanted.replace_start
        ):
            closed = text[cursor : cursor + 1] == "'"
            yield from command_words.files(prefix if prefix[:1] == "'" else f"'{prefix}", start, closed=closed)
        if not {"column", "namespace"}.isdisjoint(wanted.notions):
            for join in joins_at(text, wanted.replace_start, self._names.foreign_keys):
                if join.lstrip('"').lower().startswith(prefix.lstrip('"').lower()):
                    yield Completion(join, start, display=terminal_text.safe(join), display_meta="foreign key")
        if part := _PART_OF_TABLE.search(text, max(0, cursor - 500), wanted.replace_start):
            table, word = part[1].strip('"'), part[2].lower()
            for name in _matching(self._names.parts(table, "field" if word == "column" else word), prefix, exact=True):
                yield Completion(written(name), start, display=terminal_text.safe(name), display_meta=word)
        elif not {"column", "name"}.isdisjoint(wanted.notions):
            yield from self._fields(text, cursor, wanted.replace_start)
        # if the user types keywords in lower case, complete them in lower case
        lower = (prefix or text.lstrip()[:1]).islower()
        keywords = [
            Completion(keyword.lower() if lower else keyword, start, display_meta="keyword")
            for keyword in _matching(_in_full(wanted), prefix)
            if "value" not in wanted.notions or prefix or (keyword == "SET" and self._is_namespace(text, cursor))
        ]
        if prefix and "undo".startswith(prefix.lower()) and not text[: wanted.replace_start].strip():
            yield Completion("undo", start, display_meta="command")
        if "column" not in wanted.notions:
            yield from keywords
        metadata = (*METADATA, EVENT) if _HISTORY.search(text) else METADATA
        if "name" in wanted.notions and _BEHIND_KEY.search(text, 0, wanted.replace_start):
            for name in _matching(metadata, prefix.lower(), exact=True):
                yield Completion(name, start, display_meta="metadata")
        if "column" in wanted.notions:
            for name in _matching((KEY, VALUE), prefix.lower(), exact=True):
                yield Completion(name, start, display_meta="column")
            # complete the columns of metadata also without the prefix ``key.``: ``ttl`` becomes ``key.ttl``
            for name in _matching(metadata, prefix.lower(), exact=True) if prefix else ():
                yield Completion(f"{KEY}.{name}", start, display_meta="metadata")
            if prefix:
                for name, heading in functions().items():
                    if name.startswith(prefix.lower()):
                        yield Completion(f"{name}(", start, display=name, display_meta=heading)
            yield from keywords  # in an expression, people need names more often
        if "namespace" in wanted.notions:
            for name in _matching(scope_at(text, cursor).queries, prefix, exact=True):
                yield Completion(written(name), start, display=terminal_text.safe(name), display_meta="WITH query")
            for name in _matching(self._names.namespaces(), prefix, exact=True):
                shown = name if name.isalnum() else ".".join(map(quoted, name.split(".")))
                yield Completion(shown, start, display=terminal_text.safe(name), display_meta=self._names.kind(name))
        if "file" in wanted.notions:
            is_quoted, closed = prefix[:1] == "'", text[cursor : cursor + 1] == "'"
            files = command_words.files(prefix if is_quoted else f"'{prefix}", start, closed=closed)
            yield from (one for one in files if is_quoted or is_named_like_data(one.text.strip("'")))
        if "user" in wanted.notions:
            for name in _matching(self._names.users(), prefix.removeprefix('"'), exact=True):
                yield Completion(quoted(name), start, display=terminal_text.safe(name), display_meta="user")
        if "key" in wanted.notions:
            yield from self._keys(prefix, start)

    def _is_namespace(self, text: str, cursor: int) -> bool:
        """Return whether the name after UPDATE is that of a namespace. Otherwise it is a key, and its value follows."""
        return scope_at(text, cursor).namespace in self._names.namespaces()

    def _keys(
        self, prefix: str, start: int, namespace: str | None = None, *, as_text: bool = False
    ) -> Iterable[Completion]:
        """Yield the keys that begin with ``prefix``. With ``as_text``, they all stand in quotes."""
        # imported only when the user types a word, so that the first prompt appears sooner
        from kvql.printer.words import bare

        in_quotes = prefix.startswith("'")
        for name in self._names.keys(prefix[1:].replace("''", "'") if in_quotes else prefix, namespace):
            shown = quote(name) if as_text or in_quotes or not bare(name) else name
            yield Completion(shown, start, display=terminal_text.safe(name), display_meta="key")

    def _fields(self, text: str, cursor: int, start: int) -> Iterable[Completion]:
        """Yield the fields of the namespace. After ``city =``, yield the usual values of the field ``city`` first.
        After ``key =``, yield keys."""
        prefix = text[start:cursor]
        scope = scope_at(text, cursor)
        outer = outer_fields(text[:start])
        known = self._fields_behind(scope, outer) if outer else self._bare_names(scope)
        namespace = scope.namespace
        compared = compared_field(text[:start])
        if compared is not None and compared.lower() == KEY:
            yield from self._keys(prefix, start - cursor, namespace, as_text=True)
        for field in known:
            for value in field.values if field.name == compared else ():
                if value.lower().startswith(prefix.lower()) or value[1:].lower().startswith(prefix.lower()):
                    yield Completion(value, start - cursor, display=terminal_text.safe(value), display_meta=field.name)
        described = {field.name: field.text for field in known}
        for name in _matching(described, prefix.removeprefix('"')):
            meta = terminal_text.safe(described[name])
            yield Completion(written(name), start - cursor, display=terminal_text.safe(name), display_meta=meta)

    def _bare_names(self, scope: Scope) -> list[Field]:
        """Return the names that need no dot before them: the fields of the query's own sources, and all aliases."""
        own = [field for source in scope.own or [Source()] if not source.path for field in self._fields_of(source)]
        aliases = [
            Field(source.name, f"alias of {source.namespace}" if source.namespace and not source.path else "alias", ())
            for source in scope.sources
            if source.name and (source.name != source.namespace or len(scope.sources) > 1)
        ]
        return own + aliases

    def _fields_behind(self, scope: Scope, outer: tuple[str, ...]) -> list[Field]:
        """Return the fields that can follow the names ``outer`` and a dot."""
        if source := scope.named(outer[0]):
            return self._fields_of(source, outer[1:])
        known = self._names.fields(scope.namespace)
        names = {field.name for field in known}
        for path in (outer, outer[1:]):  # the first name can also be ``value``, or that of the namespace in use
            if path and path[0] in names:
                return self._names.fields(scope.namespace, path)
        return known

    def _fields_of(self, source: Source, path: tuple[str, ...] = ()) -> list[Field]:
        if source.file:
            return [] if path else [Field(name, "column", ()) for name in file_columns(source.file)]
        if source.columns is not None:
            return [] if path else [Field(name, "column", ()) for name in source.columns]
        return self._names.fields(source.namespace, source.path + (path[1:] if path[:1] == (VALUE,) else path))


def at(text: str, cursor: int, names: Names) -> Iterable[Completion]:
    """Return the completions that Tab offers at an offset of a text."""
    return KvqlCompleter(names).get_completions(Document(text, cursor), CompleteEvent(completion_requested=True))


def _in_full(wanted: parser.Expected) -> list[str]:
    """Return the keywords to offer. Where a namespace can stand, MEMBERS alone would be its name."""
    return ["MEMBERS OF" if one == "MEMBERS" and "namespace" in wanted.notions else one for one in wanted.keywords]


def _matching(words: Iterable[str], prefix: str, *, exact: bool = False) -> list[str]:
    """Return the words that fit what the user has typed (``prefix``).

    Words that begin with ``prefix`` come first. Words that only contain its letters in the same order follow, the
    shortest first. Without ``exact``, upper and lower case do not differ.
    """
    typed = prefix if exact else prefix.upper()
    starts, holds = [], []
    for word in words:
        compared = word if exact else word.upper()
        if compared.startswith(typed):
            starts.append(word)
        elif typed and compared[:1] == typed[0] and _holds(compared, typed):
            holds.append(word)
    return (sorted(starts) + sorted(holds, key=lambda w: (len(w), w)))[:_OFFERED_MAX]


def _holds(word: str, letters: str) -> bool:
    rest = iter(word)
    return all(letter in rest for letter in letters)
