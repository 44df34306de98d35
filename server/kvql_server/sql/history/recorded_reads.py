"""Encode and decode the metadata (*facts*) about what the statements of a commit have read
(``model.commit_statement_format``).

The facts have neither keys nor values. So they tell two kinds of reads apart. ``UPDATE t SET a = b WHERE c > 0`` reads
``b`` only in the pairs that it writes, but it *searches* ``c`` in any pair. Each search also depends on which pairs
exist, even if it has no path.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Field, Index, formula_in
from kvql_server.model import commit_statement_format
from kvql_server.model.commit_statement_format import (
    AS_OF,
    BY_KEY,
    FILTERS,
    NOTHING,
    READS_OWN,
    SEARCHES,
    SELECTS,
    UNKNOWN,
)
from kvql_server.model.write_metadata import Path
from kvql_server.sql.expressions.decoding import decoded, nodes_with
from kvql_server.sql.expressions.scope import Scope
from kvql_server.sql.expressions.trees import Node

# Here, the first name of a path says which side of a pair it means. The empty path is the whole pair.
VALUE: Final = "v"
MEMBERS: Final = "m"
POPPED: Final = "p"
"""Those items of a list that the commit has removed from it."""
OMITTED: Final = "o"
"""Marks a range that stands only for the rows which a query has missed, because those that it found are recorded."""
EXPIRY: Final = "e"
METADATA: Final = "k"
EXISTENCE: Final = "x"
DEFINITION: Final = "d"
"""The query of a view, which has no pairs. In the written pairs of a table, it is a default that SET assigns."""
CONSTRAINED: Final = "c"
"""A part of the value by which a unique index or a foreign key has chosen rows. Their definitions count as read too."""

_PATHS_MAX: Final = 500
"""If the paths of one table have more characters, the whole pair counts as read."""
_ESCAPES: Final = {ord(character): f"%{ord(character):02X}" for character in "%. \t\n"}


class Read(NamedTuple):
    """The paths that a commit has read in one table, which is given by its storage or by its name."""

    table: str
    own: frozenset[Path] = frozenset()
    searched: frozenset[Path] = frozenset()
    """All paths that it may have read in any pair. The remaining fields say how it has searched them."""
    consulted: frozenset[Path] = frozenset()
    """By a query that uses all rows."""
    selected: frozenset[Path] = frozenset()
    """By a query that uses only some rows, such as a lookup by key."""
    filtered: frozenset[Path] = frozenset()
    """By the WHERE of a write in its own table."""
    cascaded: frozenset[Path] = frozenset()
    """By the action of a foreign key, which writes each row that it finds."""
    matched: frozenset[Path] = frozenset()
    """By an INSERT that handles conflicts in a unique index."""
    earlier: frozenset[tuple[int, Path]] = frozenset()
    """By a query with AS OF. Each path comes with that revision."""
    unbounded: frozenset[Path] = frozenset()
    """Those of the searched paths for which no condition on the key has limited the rows."""


class ClientRead(NamedTuple):
    """What the client of a transaction has read in one storage (``sql.history.read_digest_recording``)."""

    storage: str
    written: frozenset[Path]
    """The paths that it has read in exactly those pairs that it then wrote."""
    has_digest: bool


def path_of(column: str, inner: Path = ()) -> Path:
    """Return the path for a column of a pair, such as ``value`` or ``key.ttl``."""
    if column in ("key.ttl", "key.expires_at"):
        return (EXPIRY,)
    return (VALUE, *inner) if column in ("value", "key.type", "key.size") else (METADATA,)


def of_names(scope: Scope, names: Iterable[Node]) -> set[Path]:
    """Return the paths of names that no planner binds."""
    paths = set()
    for node in names:
        with suppress(Error):  # a word such as ``user``
            found = scope.find(node.parts)
            if found.column != "key":
                paths.add(path_of(found.column, found.path))
    return paths


@lru_cache(maxsize=256)
def of_index(index: Index, fields: tuple[Field, ...]) -> frozenset[Path]:
    """Return the paths that decide whether a row conflicts with another one in a unique index."""
    scope = Scope("", fields, has_clocks=False)
    paths = [path for path in index.paths if not formula_in(path)]
    for formula in filter(None, (index.condition, *map(formula_in, index.paths))):
        names = nodes_with(decoded(formula), (pb.OP_COLUMN,))
        paths += [path[1:] for path in of_names(scope, names) if path[0] == VALUE]
    return frozenset([(CONSTRAINED, *path) for path in paths])


def word(sign: str, path: Path) -> str:
    return sign + ".".join([name.translate(_ESCAPES) for name in path])


def paths_in(facts: str, sign: str) -> list[Path]:
    """Return the paths of the words with this sign."""
    if sign not in facts:
        return []
    texts = [one[1:] for one in facts.split(" ") if one.startswith(sign)]
    return [tuple(map(_unescaped, text.split("."))) if text else () for text in texts]


def _unescaped(name: str) -> str:
    if "%" not in name:
        return name
    for code, escape in reversed(_ESCAPES.items()):
        name = name.replace(escape, chr(code))
    return name


def line_of(table: str, own: Collection[Path], searched: Collection[Path] = (), *, how: str = "") -> str:
    """Return the line for the reads of one table, or "" if there are none. ``how`` is a word for the kind of search."""
    if not (own or searched):
        return ""
    facts = [NOTHING, *words(READS_OWN, {*own} - {*searched}), *words(SEARCHES, searched)]
    if how:
        facts.append(how)
    return commit_statement_format.line_of([table], "", " ".join(facts))


def words(sign: str, paths: Collection[Path]) -> list[str]:
    """Return the sorted words for some paths, or the word for the whole pair if they would be too long."""
    found = sorted([word(sign, path) for path in paths])
    return found if sum(map(len, found)) <= _PATHS_MAX else [sign]


@lru_cache(maxsize=512)
def of_commit(lines: str) -> tuple[Read, ...] | None:
    """Return the reads of a commit, once for each table. Return None if they are not known."""
    entries = commit_statement_format.entries(lines)
    if not entries or any(line.facts in ("", UNKNOWN) for line in entries):
        return None
    signs = "".join([line.facts.partition(" ")[0] for line in entries])
    may_insert = commit_statement_format.INSERTS in signs or commit_statement_format.OVERWRITES in signs
    found: dict[str, Read] = {}
    for line in entries:
        own = paths_in(line.facts, READS_OWN)
        searched = paths_in(line.facts, SEARCHES)
        for table in line.names if own or searched else ():
            known = found.get(table) or Read(table)
            known = known._replace(own=known.own.union(own), searched=known.searched.union(searched))
            found[table] = _with_search(known, searched, line.facts, may_insert=may_insert)
    return tuple(found.values())


def _with_search(read: Read, paths: list[Path], facts: str, *, may_insert: bool) -> Read:
    """Add the searched paths of one line to the field for its kind of search."""
    line_words = facts.split(" ")
    if BY_KEY not in line_words:
        read = read._replace(unbounded=read.unbounded.union(paths))
    if all(path[:1] == (CONSTRAINED,) for path in paths):
        # older commits don't mark their cascades, but only an INSERT searches a unique index
        if FILTERS in line_words or not may_insert:
            return read._replace(cascaded=read.cascaded.union(paths))
        return read._replace(matched=read.matched.union(paths))
    if FILTERS in line_words:
        return read._replace(filtered=read.filtered.union(paths))
    if SELECTS in line_words:
        return read._replace(selected=read.selected.union(paths))
    if line_words[-1].startswith(AS_OF):
        revision = int(line_words[-1].removeprefix(AS_OF))
        return read._replace(earlier=read.earlier.union([(revision, path) for path in paths]))
    return read._replace(consulted=read.consulted.union(paths))


@lru_cache(maxsize=512)
def of_client(lines: str) -> tuple[ClientRead, ...]:
    """Return the reads whose results a transaction has returned to its client."""
    found = []
    for line in commit_statement_format.entries(lines):
        written = frozenset(paths_in(line.facts, commit_statement_format.RETURNS_OWN))
        has_digest = commit_statement_format.HAS_DIGEST in line.facts.split(" ")
        if written or has_digest:
            found.append(ClientRead(line.names[0], written, has_digest))
    return tuple(found)


def overlap(some: Iterable[Path], others: Collection[Path]) -> bool:
    """Return whether a path is one of the ``others``, lies inside one, or contains one."""
    return any(path[: len(other)] == other[: len(path)] for path in some for other in others)
