"""One index of a namespace: a sorted set of entries, and the recent changes. See ``indexes``."""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable, Hashable, Sequence
from itertools import compress, filterfalse
from sys import maxsize
from typing import Any, Final, Literal, Protocol, TypeAlias

from kvql.support.records import NamedTuple
from kvql_server.engines.index_guards import IndexUnchanged
from kvql_server.engines.row_layouts import Conversion
from kvql_server.engines.sorted_texts import SortedTexts

END: Final = "\0"
"""The character between the term and the key in an entry. No term contains it."""
AFTER: Final = "\1"
"""The entries of a term are greater than the term and less than the term followed by this character."""
PART: Final = "\1"
"""The character between the fields in a term with several fields."""
NULL: Final = "0"
"""The first character of a field in a term if the field is NULL or absent."""

AFTER_NULL: Final = "1"
"""The terms whose first field is not NULL begin with this character or a greater one."""

RECENT_MAX: Final = 16_384
"""The number of changes that an index remembers, for transactions that began before them. If there were more, such a
transaction cannot use the index, and if it has used it, it cannot commit."""
ENTRY_BYTES: Final = 60
"""The approximate memory of an entry in bytes, without its characters."""
_MANY: Final = 16
SIFTED_MAX: Final = 100_000
"""A sieve is ignored for a range with more entries, because other requests would wait too long."""
_SIEVES_MAX: Final = 1024
"""The number of ranges whose sifted entries an index remembers."""
_KEPT_MAX: Final = 16
"""A range with more sifted entries than this isn't remembered."""
_SURROGATES: Final = "[\ud7ff-\udfff]"

Changes: TypeAlias = list[tuple[str, Any, Any]]
"""The keys of changed pairs, each with its entries in the engine before and after. None stands for an absent pair."""


class Definition(NamedTuple):
    """An index, as the server declares it to the engine."""

    name: Hashable
    """Any object that identifies the index in its namespace."""
    unique: bool
    term: Callable[[str, Any], str | None]
    """Return the term for a key and its value, or None if the index does not contain the pair."""
    title: str
    """The name of the index in error messages."""
    shown: Callable[[Any], str]
    """Return the indexed fields of a value for error messages, such as ``email = 'ann@example.com'``."""
    id: str = ""
    """Distinguishes indexes of the same title in an engine that stores their entries."""
    form: str = ""
    """A text that is equal only for indexes with the same terms, also in other releases. Layers store the entries under
    it. Without it they do not store them."""
    conversion: Conversion | None = None
    """Gives stored rows the layout that ``term`` reads, if an indexed column has changed since some were written."""
    members: tuple[str, ...] = ()
    """The members of a JSON object on which alone its term depends, if this is known."""
    many_terms: Callable[[list[list[Any]]], list[Any]] | None = None
    """Return the terms of many values faster than ``term``. It takes a decoded column for each of the ``members``."""
    has_several: bool = False
    """Whether a pair can have several entries. ``term`` then joins their terms with ``END``. It is never unique."""
    former: Definition | None = None
    """The index as an earlier release has made it, for an engine that does not build indexes again by itself."""

    def entries(self, terms: Sequence[str | None], keys: Sequence[str]) -> list[str]:
        """Return the entries of pairs with these terms."""
        pairs = zip(terms, keys, strict=True)
        if self.has_several:
            return [entry for term, key in pairs for entry in entries_of_pair(term, key)]
        return [f"{term}\0{key}" for term, key in pairs if term is not None]

    def terms(self, keys: Sequence[str], values: Sequence[Any]) -> list[str | None]:
        if self.many_terms is not None and len(values) >= _MANY:
            from kvql_server.engines.json_field_columns import member_columns

            if (columns := member_columns(self.members, values)) is not None:
                return self.many_terms(columns)
        return list(map(self.term, keys, values))


def entries_of(term: str) -> tuple[str, str]:
    """Return the range of the entries that have this term."""
    return term + END, term + AFTER


def entries_of_pair(term: str | None, key: str) -> list[str]:
    """Return the entries of a pair, for a result of ``Definition.term``."""
    return [] if term is None else [one + END + key for one in term.split(END)]


def term_of(entry: str) -> str:
    return entry.partition(END)[0]


def key_of(entry: str) -> str:
    return entry.partition(END)[2]


def is_null(term: str) -> bool:
    """Return whether one of the fields is NULL. A unique index then allows several pairs with this term."""
    return term.startswith(NULL) or PART + NULL in term


def escaped(text: str) -> str:
    """Replace surrogates, which JSON can contain and UTF-8 cannot. The order of texts stays the same."""
    return text if text.isascii() else re.sub(_SURROGATES, lambda found: f"\ud7ff{ord(found[0]):x}", text)


def unescaped(text: str) -> str:
    return re.sub("\ud7ff(.{4})", lambda found: chr(int(found[1], 16)), text) if "\ud7ff" in text else text


def within(text: str, start: str, end: str | None) -> bool:
    return text >= start and (end is None or text < end)


class Sieve(NamedTuple):
    """Some ranges of a search, in which the caller only needs the entries that don't match a pattern.

    An engine may ignore a sieve, and find all these entries."""

    ranges: tuple[tuple[str, str], ...]
    needless: re.Pattern[str]


class Search(NamedTuple):
    """A search for pairs in an index."""

    name: Hashable
    """The ``name`` of the index, as in ``Definition``."""
    ranges: tuple[tuple[str, str | None], ...]
    """The ranges of the entries to find."""
    limit: int
    order: Literal["all", "first", "last"] = "all"
    """Whether to find all entries, or only the first or last ``limit`` ones. Then there is only one range."""
    needs_keys: bool = True
    """If this is False, the caller only skips the entries, so ``Found.keys`` may be empty."""
    sieve: Sieve | None = None

    @property
    def changed_max(self) -> int:
        """The number of pairs that may have changed since the snapshot. The caller reads all of them."""
        return self.limit if self.order == "all" else max(2 * self.limit, 64)


class Found(NamedTuple):
    """The result of a search: all pairs that the caller needs, and perhaps some others."""

    keys: list[str]
    """The keys in the order of the index; the last one comes first if ``Search.order`` is ``last``."""
    changed: list[str]
    """The keys of pairs that changed since the snapshot. They may be in ``keys`` too."""
    rest: str | None = None
    """The last entry that was found, if more may follow."""

    def read(self, search: Search) -> Sequence[tuple[str, str | None]]:
        """Return the ranges of the entries that were read. For the first or last ones, this is only a part."""
        if self.rest is None:
            return search.ranges
        [(start, end)] = search.ranges
        return [(start, self.rest + "\0")] if search.order == "first" else [(self.rest, end)]


class Pending(Protocol):
    """The temporary files of a new index that was built on disk, and isn't saved yet."""

    def find_duplicate(self) -> None:
        """Set ``Index.duplicates`` and ``Index.twice`` if the index is unique, and two pairs have the same term now."""

    def discard(self) -> None:
        """Remove the files, because the index won't be committed."""


class Index:
    """One index of a namespace."""

    __slots__ = (
        "_distinct", "_forgotten", "_last", "_noted", "_recent", "_sifted", "bytes", "complete", "conversion",
        "definition", "duplicates", "enforced", "entries", "is_kept", "is_stored", "name", "namespace", "pending",
        "searches", "term", "twice", "unique", "users",
    )  # fmt: skip

    def __init__(self, namespace: str, definition: Definition, revision: int) -> None:
        self.namespace = namespace
        self.definition = definition
        self.name = definition.name
        self.unique = definition.unique
        self.term: Callable[[str, Any], str | None] = self._first_term
        self.conversion = definition.conversion
        self.entries = SortedTexts()
        self.bytes = 0
        """The approximate memory of the entries, in bytes."""
        self.complete = False
        """Whether the index contains all pairs of its namespace."""
        self.is_stored = False
        """Whether ``entries`` reads files, and has only the entries of recently changed pairs in memory."""
        self.pending: Pending | None = None
        self.enforced = False
        """Whether commits fail that would give two pairs the same term."""
        self.is_kept = False
        """Whether the catalog contains the index. Until then it belongs to the transactions that create it:
        ``users``."""
        self.users = 0
        self.searches = 0
        """The number of calls of ``find``, for the statistics of the catalog."""
        self.duplicates = 0
        """In a unique index: the number of pairs that have the same term as another pair, without the first of each
        term."""
        self.twice = ""
        """The last term that a second pair got."""
        self._recent: OrderedDict[str, int] = OrderedDict()
        """The entries of changed pairs, before and after the change, each with the revision of its last change."""
        self._forgotten = revision
        """Changes up to this revision may be missing in ``_recent``."""
        self._noted = revision
        """The newest revision in ``_recent``."""
        self._distinct: tuple[int, tuple[float, ...]] = 0, ()
        """The last result of ``distinct``, after the ``bytes`` at that time."""
        self._last: tuple[str, Any, str | None] | None = None
        """The key, value and term of the last write. The next write often changes the same row, as in a job queue."""
        self._sifted: dict[tuple[str, str | None, re.Pattern[str]], tuple[int, list[str]]] = {}
        """For a range and a pattern: the revision of the last search, and the entries that didn't match."""

    def _first_term(self, key: str, value: Any) -> str | None:
        """Fetch the function of the definition, which may be compiled only now."""
        self.term = self.definition.term
        return self.term(key, value)

    def term_at(self, key: str, entry: Any) -> str | None:
        """Return the term of an entry of the engine. ``term`` is right only for a value with today's layout."""
        if self.conversion is None:
            return self.term(key, entry.value)
        return self.term(key, self.conversion.value(entry.value, entry.revision))

    def entries_at(self, keys: Sequence[str], states: Sequence[Any]) -> list[str]:
        """Return the index entries for many entries of the engine, skipping those that are None."""
        keys = list(compress(keys, states))
        states = list(filter(None, states))
        if self.conversion is None:
            terms = self.definition.terms(keys, [state.value for state in states])
        else:
            terms = list(map(self.term_at, keys, states))
        return self.definition.entries(terms, keys)

    # ── changing ──────────────────────────────────────────────────────────────────────────────────────────────

    def change(self, key: str, old: Any, new: Any, revision: int) -> int:
        """Record that a commit has changed a pair from the state ``old`` to ``new``; None means that the pair did not
        exist. Return by how many bytes the index has grown."""
        last = self._last if self.conversion is None else None  # with a conversion, terms depend on revisions too
        if old is None:
            before = None
        elif last is not None and last[1] is old.value and last[0] == key:
            before = last[2]
        else:
            before = self.term_at(key, old)
        after = None if new is None else self.term_at(key, new)
        self._last = None if new is None or self.conversion is not None else (key, new.value, after)
        size = self.bytes
        if self.definition.has_several:
            self._replace(entries_of_pair(before, key), entries_of_pair(after, key), revision)
            return self.bytes - size
        if before is not None and before != after:
            self._remove(before + END + key)
            self._note(before + END + key, revision)
        if after is not None:
            if after != before or self.is_stored:
                self.add(after, key)
            self._note(after + END + key, revision)
        return self.bytes - size

    def change_many(self, changes: Changes, revision: int) -> int:
        """Do the same as ``change`` for many different keys, computing their terms a column at a time."""
        keys, olds, news = zip(*changes, strict=True)
        size = self.bytes
        self._last = None
        self._replace(self.entries_at(keys, olds), self.entries_at(keys, news), revision)
        return self.bytes - size

    def _replace(self, old: list[str], new: list[str], revision: int) -> None:
        """Replace the entries that some pairs had before a commit with those that they have now."""
        removed = [] if old == new else list(filterfalse(set(new).__contains__, old))
        for entry in removed:
            self._remove(entry)
        if self.is_stored:  # it ignores what the files have for a changed pair, so it needs the unchanged entries too
            self.add_many(new)
        elif old != new:
            self.add_many(list(filterfalse(set(old).__contains__, new)))
        self._note_many(removed + new, revision)

    def add(self, term: str, key: str) -> None:
        """Add a pair, unless it is in the index already."""
        if END in term:
            for one in term.split(END):
                self.add(one, key)
            return
        entry = term + END + key
        is_second = self.unique and not (self.is_stored or self.enforced) and not is_null(term) and self.has(term)
        if self.entries.add(entry):
            self.bytes += ENTRY_BYTES + len(entry)
            if is_second:
                self.duplicates += 1
                self.twice = term

    def add_many(self, entries: Sequence[str]) -> int:
        """Add those of some different entries that are missing. Return by how many bytes the index has grown."""
        size = self.bytes
        if self.unique and not self.enforced:
            for entry in entries:
                self.add(term_of(entry), key_of(entry))
        else:
            added = self.entries.add_many(entries)
            self.bytes += ENTRY_BYTES * len(added) + sum(map(len, added))
        return self.bytes - size

    def add_new(self, terms: Sequence[str | None], keys: Sequence[str], revision: int) -> int:
        """Add the new pairs of the newest commit, or of a run that ends at ``revision``: no transaction begins inside a
        run. Return by how many bytes the index has grown."""
        size = self.bytes
        entries = self.definition.entries(terms, keys)
        self.add_many(entries)
        self._note_many(entries, revision)
        return self.bytes - size

    def _remove(self, entry: str) -> None:
        if self.entries.remove(entry):
            self.bytes -= ENTRY_BYTES + len(entry)
            if self.duplicates and not is_null(term := term_of(entry)) and self.entries.page(*entries_of(term), 1):
                self.duplicates -= 1

    def _note_many(self, entries: Sequence[str], revision: int) -> None:
        recent = self._recent
        revision = self._noted = max(revision, self._noted)  # see ``_note``
        if len(entries) > RECENT_MAX:
            recent.clear()
            self._forgotten = revision
            return
        for entry in entries:
            recent[entry] = revision
            recent.move_to_end(entry)
        while len(recent) > RECENT_MAX:
            _, self._forgotten = recent.popitem(last=False)

    def _note(self, entry: str, revision: int) -> None:
        recent = self._recent
        recent.pop(entry, None)
        # Later commits may have changed pairs before a large commit was applied. Its changes then count as changes of
        # the last one, because ``since`` needs the revisions in order.
        recent[entry] = self._noted = max(revision, self._noted)
        if len(recent) > RECENT_MAX:
            _, self._forgotten = recent.popitem(last=False)

    def load(self, entries: list[str], stored: SortedTexts | None = None) -> int:
        """Replace the content by all entries of the namespace, which must be sorted; or by ``stored``, which has these
        ``entries`` in memory. Return by how many bytes the index has grown."""
        self.entries = SortedTexts(entries) if stored is None else stored
        size, self.bytes = self.bytes, ENTRY_BYTES * len(entries) + sum(map(len, entries))
        self.complete, self.is_stored, self.duplicates = True, stored is not None, 0
        self._distinct = 0, ()
        self._sifted.clear()
        last = ""
        for term in map(term_of, entries) if self.unique and stored is None else ():
            if term == last and not is_null(term):
                self.duplicates += 1
                self.twice = term
            last = term
        return self.bytes - size

    def take(self, saved: SortedTexts, size: int, revision: int, own: list[str]) -> int | None:
        """Keep all entries in memory from now on. ``saved``, with this size, has those that were in files at
        ``revision``, and ``own`` those that are in memory now. Return by how many bytes the index has grown, or None
        if it has changed too much since."""
        if (changed := self.since(revision)) is None:
            return None
        size -= sum([ENTRY_BYTES + len(entry) for entry in changed if saved.remove(entry)])
        size += sum([ENTRY_BYTES + len(entry) for entry in own if saved.add(entry)])
        before, self.bytes, self.entries, self.is_stored = self.bytes, size, saved, False
        return size - before

    def forget(self) -> int:
        """Drop the entries, so that the index is built again. Return by how many bytes it has grown."""
        size = self.load([])
        self.complete = False
        return size

    def clear(self, revision: int) -> SortedTexts:
        """Remove all pairs. Return the old entries, whose memory must be freed."""
        old, self.entries = self.entries, SortedTexts()
        self.bytes = self.duplicates = 0
        self.complete, self.is_stored, self._forgotten = True, False, revision
        self._recent.clear()
        return old

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def has(self, term: str) -> bool:
        """Return whether a pair has this term."""
        following = self.entries.following(term + END)
        return following is not None and following.startswith(term + END)

    def keys(self, term: str) -> list[str]:
        """Return the keys of all pairs with this term."""
        return list(map(key_of, self.entries.page(*entries_of(term), maxsize)))

    def since(self, revision: int) -> list[str] | None:
        """Return the entries of all pairs that changed after a revision, as they were before and after each change.
        Return None if the index does not remember all of them."""
        if self._forgotten > revision:
            return None
        out: list[str] = []
        for entry, changed in reversed(self._recent.items()) if self._noted > revision else ():
            if changed <= revision:
                break
            out.append(entry)
        return out

    def unchanged(self, guard: IndexUnchanged) -> bool:
        """Return whether the condition ``guard`` of a transaction holds."""
        changed = self.since(guard.revision)
        if changed is None:
            return False
        return not any(
            within(entry, guard.start, guard.end) and any(within(key_of(entry), *keys) for keys in guard.keys)
            for entry in changed
        )

    def find(self, search: Search, revision: int, fetched: SortedTexts | None = None) -> Found | None:
        """Find the pairs whose entries were in the ranges of ``search`` at ``revision``. Return None if this is not
        known, or if there are too many. ``fetched`` has the entries of the ranges at that revision or later."""
        self.searches += 1
        source = fetched or self.entries
        changed = self.since(revision) if self.complete else None
        if changed is None:
            return None
        entries: list[str] = []
        limit, rest = search.limit, None
        if search.order == "all":
            sieve = search.sieve if fetched is None else None  # ``fetched`` ends at the limit
            for start, end in search.ranges:
                if sieve is not None and (start, end) in sieve.ranges:
                    entries += self._sift(start, end, sieve.needless, revision, changed)
                else:
                    entries += source.page(start, end, limit + 1 - len(entries))
                if len(entries) > limit:
                    return None
        else:
            [(start, end)] = search.ranges
            read = source.page if search.order == "first" else source.page_reverse
            entries = read(start, end, limit)
            rest = entries[-1] if len(entries) == limit else None
        earlier = [entry for entry in changed if any(within(entry, *one) for one in search.ranges)] if changed else []
        if len(entries) > limit or len(earlier) > search.changed_max:
            return None
        keys = [one.partition(END)[2] for one in entries] if search.needs_keys else []
        if self.definition.has_several:
            keys = list(dict.fromkeys(keys))
        return Found(keys, earlier and list(map(key_of, earlier)), rest)

    def _sift(
        self, start: str, end: str | None, needless: re.Pattern[str], revision: int, changed: Sequence[str]
    ) -> list[str]:
        """Return the entries of a range that don't match a pattern. ``changed`` are those since ``revision``."""

        def has_only_needless(entries: Sequence[str]) -> bool:
            return all(needless.match(entry) for entry in entries if within(entry, start, end))

        question = start, end, needless
        if (known := self._sifted.get(question)) is not None:
            searched_at, kept = known
            changed_meanwhile = self.since(searched_at)
            if changed_meanwhile is not None and has_only_needless(changed_meanwhile):
                self._sifted[question] = max(searched_at, revision), kept
                return kept
        entries = self.entries.page(start, end, SIFTED_MAX)
        if len(entries) == SIFTED_MAX:
            return entries
        kept = list(filterfalse(needless.match, entries))
        # otherwise the entries may have been different at ``revision``
        if len(kept) <= _KEPT_MAX and has_only_needless(changed):
            if len(self._sifted) >= _SIEVES_MAX:
                self._sifted.clear()
            self._sifted[question] = revision, kept
        return kept

    def distinct(self, known: Callable[[Index], SortedTexts]) -> tuple[float, ...]:
        """Return the figures of ``index_figures`` for the ``known`` entries. They are kept while few entries change."""
        size, figures = self._distinct
        if not figures or (self.complete and not self.is_stored and abs(self.bytes - size) > size // 4):
            figures = known(self).distinct()
            self._distinct = self.bytes, figures
        return figures
