"""Make the pairs of a namespace equal to those of another one, for example of a database of Redis.

A *pass* reads all pairs of the source, compares them with the target, and writes the different ones. So a pass that
writes nothing shows that both are equal. If programs still write to the source, further passes follow them.

A Redis is not read with statements, which show some bytes as escapes. Its pairs are compared by their bytes, and a pair
that would arrive with other content is rejected.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import chain, islice
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql_server.model.redis_texts import bytes_of_key, text_of_key

from kvql import ast, errors
from kvql.errors import Error
from kvql.files import json_columns, members
from kvql.files.nulls import with_nulls
from kvql.files.pages import Origin
from kvql.files.rejected import Rejected
from kvql.node import changed
from kvql.values import Json, display, encoded_size, from_micros, to_micros
from kvql_shell.display.progress import Progress
from kvql_shell.subcommands import copy_collections, copy_definition

if TYPE_CHECKING:
    from kvql_server.engines.foreign.redis import RedisStore
    from kvql_server.engines.foreign.redis.originals import Original

    from kvql.client import Client

PAGE: Final = 1_000
_BYTES_MAX: Final = 1 << 20
"""The size of the values that one statement writes."""
_READ_BYTES_MAX: Final = 16 << 20
"""The size of the values that should be read together."""
_EXPIRY: Final = timedelta(seconds=5)
"""By how much times of expiry can differ, because a Redis returns only the time that is left."""
_MICROS_MAX: Final = to_micros(datetime.max.replace(tzinfo=UTC))
_OF_PAIRS: Final = frozenset({"0A", "22", "23", "53", "54", errors.TYPE_MISMATCH, errors.WRONG_OBJECT})
"""The errors, and classes of errors, that concern a single pair. All others end the copy."""
_NATIVE: Final = "?collections=native keeps its type"
_READ: Final = "SELECT {0}key, {0}value, key.expires_at, key.type WHERE key = ''"
_KEYS: Final = "SELECT {0}key WHERE key = ''"
_WRITE: Final = """INSERT ({0}key, {0}value, key.expires_at) VALUES ('', '', NULL)
    ON CONFLICT DO UPDATE SET {0}value = EXCLUDED.{0}value, key.expires_at = EXCLUDED.key.expires_at"""


class Pair(NamedTuple):
    """A pair to compare or to write. ``original`` has its bytes if it was read from a Redis."""

    key: bytes
    value: Any
    expires_at: datetime | None
    original: Original | None = None
    collection: str = ""
    """The ``key.type`` of a collection, whose value is only its summary."""

    @property
    def size(self) -> int:
        return encoded_size(self.value) if self.original is None else self.original.size

    @property
    def head(self) -> members.Row:
        return members.Row(text_of_key(self.key), self.collection, None, None, self.value, self.expires_at)


class Pass(NamedTuple):
    """The numbers of pairs that one pass has compared, written, deleted and rejected."""

    pairs: int
    written: int
    deleted: int
    rejected: int
    converted: Counter[str]
    """The numbers of pairs that have the same content in another form, by a description of the change."""
    is_kept: bool = False
    """Whether the target has kept its pairs, because the source had none."""


class _Side:
    """The source or the target. Keys are bytes here, because a Redis and KVQL have different texts for some."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.redis: RedisStore | None = client.foreign
        found = copy_definition.of(client)
        self.definition = found
        self._column = found.pair[0]
        texts = [text.format("key." * found.hides_pair) for text in (_READ, _KEYS, _WRITE)]
        self._read, self._keys, self.write = (client.read(text)[0] for text in texts)

    def text(self, key: bytes) -> str | None:
        """Return the text for a key in statements, or None if the key cannot exist here."""
        try:
            return text_of_key(key) if self.redis is None else self.redis.text_of(key)
        except UnicodeDecodeError:
            return None

    def _key(self, text: str) -> bytes:
        return bytes_of_key(text) if self.redis is None else self.redis.bytes_of_text(text) or b""

    def among(self, keys: Iterable[bytes]) -> ast.Expression:
        texts = [text for text in map(self.text, keys) if text is not None] or [""]
        return ast.In(self._column, tuple(map(ast.Literal, texts)))

    def pages(self) -> Iterator[list[bytes]]:
        return (list(map(self._key, page)) for page in _pages(self.client))

    def existing(self, keys: Sequence[bytes]) -> set[bytes]:
        return {self._key(key) for (key,) in self.client.run(changed(self._keys, where=self.among(keys))).rows}

    def pairs(self, keys: Sequence[bytes], *, as_bytes: bool) -> dict[bytes, Pair | str]:
        """Return the pairs that exist. For one that cannot be read exactly, return the reason."""
        if self.redis is None:
            rows = self.client.run(changed(self._read, where=self.among(keys))).rows
            return {
                bytes_of_key(key): Pair(bytes_of_key(key), value, ends, None, kind if kind in members.TYPES else "")
                for key, value, ends, kind in rows
            }
        return {
            key: one if isinstance(one, str) else _pair_of(key, one, as_bytes=as_bytes)
            for key, one in self.redis.originals(self.client.namespace, keys, as_bytes=as_bytes)
        }

    def rows_of(self, pair: Pair) -> tuple[Iterable[members.Row], str]:
        """Return the rows of a collection, and a description of what they lack."""
        if self.redis is None or pair.original is None:
            return copy_collections.rows_of(self.client, pair.head), ""
        rows = copy_collections.rows_of_redis(pair.head, pair.original.state[1])
        if pair.collection != "STREAM":
            return rows, ""
        last_id, has_groups = self.redis.stream_state(self.client.namespace, pair.key)
        change = "a stream loses its consumer groups, which KVQL does not have" if has_groups else ""
        return chain(rows, [pair.head._replace(member=last_id)]), change


class Copy:
    """Copies the pairs of one client's namespace to that of another."""

    def __init__(self, source: Client, target: Client, rejected: str, *, allow_empty: bool = False) -> None:
        self._source = _Side(source)
        self._target = _Side(target)
        self._rejected, self._allow_empty = rejected, allow_empty
        self._nulls = self._source.definition.nullable & self._target.definition.defaulted
        """The columns in which the target would replace an absent NULL by its default."""
        self._json_columns = [*{*self._source.definition.json_columns} & {*self._target.definition.json_columns}]
        self._spelling = json_columns.for_table(has_constraints=bool(self._target.definition.table.constraints))
        self._is_empty = not has_pairs(target)
        """Whether the target has no pairs yet, so that there is nothing to compare."""
        self._at_once = 16
        """The number of pairs that are read together. It is small if the last pairs were large."""

    def run(self) -> Pass:
        """Make one pass. Pairs that cannot be copied are written to a file, with the reason."""
        pairs = written = 0
        converted = Counter[str]()
        progress = Progress(shown=sys.stderr.isatty())
        Path(self._rejected).unlink(missing_ok=True)
        with Rejected(self._rejected) as rejected:
            for keys in self._source.pages():
                while keys:
                    some, keys = keys[: self._at_once], keys[self._at_once :]
                    here = self._source.pairs(some, as_bytes=self._target.redis is not None)
                    pairs += len(here)
                    written += self._copy(here, rejected, converted)
                    progress.step(len(some))
                    size = 1 + sum([pair.size for pair in here.values() if isinstance(pair, Pair)])
                    self._at_once = max(1, min(PAGE, 2 * self._at_once, self._at_once * _READ_BYTES_MAX // size))
            self._is_empty = False
            is_kept = not (pairs or self._allow_empty) and has_pairs(self._target.client)
            deleted = 0 if is_kept else self._delete_others()
            progress.clear()
            return Pass(pairs, written, deleted, rejected.count, converted, is_kept)

    def _copy(self, here: dict[bytes, Pair | str], rejected: Rejected, converted: Counter[str]) -> int:
        """Write those pairs of the source that differ in the target, and return their number."""
        there = {} if self._is_empty else self._target.pairs(list(here), as_bytes=True)
        collections = 0
        different, changes = list[Pair](), dict[bytes, str]()
        for key, pair in here.items():
            other = there.get(key)
            try:
                if isinstance(pair, str):
                    raise _refused(pair)
                if isinstance(other, str):
                    raise _refused(f"the pair in the target cannot be compared: {other}")
                if self._target.text(key) is None:
                    raise errors.error(errors.INVALID, "a key must be UTF-8 text")
                if pair.collection:
                    rows, change = self._source.rows_of(pair)
                    collections += self._copy_collection(pair, rows, other)
                    changes[key] = change
                    continue
                made, changes[key] = self._for_target(pair, other)
                if other is None or not _equal(made, other):
                    self._clear_for(made, other)
                    different.append(made)
            except Error as e:
                if not _is_of_pair(e):
                    raise
                self._reject(key, e, rejected)
        failed = self._put(different, rejected)
        converted.update([change for key, change in changes.items() if change and key not in failed])
        return collections + len(different) - len(failed)

    def _clear_for(self, pair: Pair, other: Pair | None) -> None:
        """Delete a collection of the target that a plain value replaces. ON CONFLICT cannot update it."""
        if other is not None and other.collection:
            client = self._target.client
            client.run(ast.Delete(ast.Name(client.namespace), self._target.among((pair.key,))))

    def _copy_collection(self, pair: Pair, rows: Iterable[members.Row], other: Pair | None) -> bool:
        """Write a collection if it differs in the target, and return whether it did."""
        if self._target.redis is not None:
            raise _refused(f"the key is a {pair.collection}; only strings are copied into a Redis")
        target = self._target.client
        present: Iterable[members.Row] = ()
        if other is not None and other.collection and _expire_together(pair, other):
            present = copy_collections.rows_of(target, other.head)
        return copy_collections.copy(rows, present, target)

    def _for_target(self, pair: Pair, other: Pair | None) -> tuple[Pair, str]:
        """Return the pair as the target will store it, and how this changes its form. Raise an error if it would get
        another key or other content. ``other`` is the pair that the target has now."""
        original = pair.original
        if self._target.redis is not None:
            if original is not None and original.kind != "string" and not (other and _equal(pair, other)):
                raise _refused(f"a {original.kind} would become a string; only strings are copied into a Redis")
            is_hash = other is not None and other.original is not None and other.original.kind == "hash"
            is_object = type(pair.value) is Json and pair.value.text.startswith("{")
            return pair, "a JSON object becomes a string, not a hash" if is_object and not is_hash else ""
        if original is None or self._source.redis is None:
            if not self._nulls or (other is not None and _equal(pair, other)):
                return pair, ""
            return pair._replace(value=with_nulls(pair.value, self._nulls, self._target.definition.fields)), ""
        if self._source.redis.plain and original.kind in ("sorted set", "stream"):
            raise _refused(f"Redis clients cannot use a {original.kind} that has become JSON; {_NATIVE}")
        if type(pair.value) is Json:
            pair = pair._replace(value=Json.parse(pair.value.text))
        change = original.changes(pair.value)
        if change is None:
            raise _refused(original.loses)
        return pair, change if original.kind in ("string", "hash") else f"{change}; {_NATIVE}"

    def _put(self, pairs: Sequence[Pair], rejected: Rejected) -> set[bytes]:
        """Write pairs, and return the keys of those that the target refuses."""
        failed = set[bytes]()
        for some in _batches(pairs):
            rows = tuple(map(self._row, some))
            try:
                self._target.client.run(changed(self._target.write, rows=rows))
            except Error as e:
                if not _is_of_pair(e):
                    raise
                if len(some) == 1:
                    self._reject(some[0].key, e, rejected)
                    failed.add(some[0].key)
                else:
                    failed = failed.union(*[self._put((pair,), rejected) for pair in some])
        return failed

    def _row(self, pair: Pair) -> tuple[ast.Literal, ...]:
        value = json_columns.respelt(pair.value, self._json_columns, self._spelling)
        return tuple(map(ast.Literal, (self._target.text(pair.key), value, pair.expires_at)))

    def _delete_others(self) -> int:
        """Delete the pairs of the target that the source does not have, and return their number."""
        target, count = self._target, 0
        for keys in target.pages():
            if gone := set(keys) - self._source.existing(keys):
                count += target.client.run(ast.Delete(ast.Name(target.client.namespace), target.among(gone))).row_count
        return count

    def _reject(self, key: bytes, error: Error, rejected: Rejected) -> None:
        shown = self._source.text(key)
        rejected.add(Origin(rejected.count + 1, shown or "", {"key": shown}), error)


def has_pairs(client: Client) -> bool:
    return bool(list(client.run("SHOW KEYS LIMIT 1").rows))


def _expire_together(one: Pair, other: Pair) -> bool:
    if one.expires_at is None or other.expires_at is None:
        return one.expires_at == other.expires_at
    return abs(one.expires_at - other.expires_at) < _EXPIRY


def _equal(one: Pair, other: Pair) -> bool:
    """Return whether the pair ``other`` of the target is a copy of ``one``."""
    if other.collection or not _expire_together(one, other):
        return False
    if other.original is not None:
        if one.original is not None:
            return one.original.has_content_of(other.original)
        return other.original.changes(one.value) is not None
    if type(one.value) is not type(other.value):
        return False
    if one.original is not None and one.original.changes(other.value) is None:
        return False
    is_unordered = one.original is not None and one.original.kind == "hash"
    # compare the texts: NaN is not equal to itself, but 1.5 is to 1.50
    return is_unordered or display(one.value) == display(other.value)


def _pair_of(key: bytes, original: Original, *, as_bytes: bool) -> Pair | str:
    micros = original.expires_at
    if micros is not None and micros > _MICROS_MAX:
        return "the pair expires later than a TIMESTAMP can show"
    collection = original.key_type if original.value is None and not as_bytes else ""
    return Pair(key, original.value, None if micros is None else from_micros(micros), original, collection)


def _is_of_pair(error: Error) -> bool:
    return not _OF_PAIRS.isdisjoint({error.sqlstate, error.sqlstate[:2]})


def _refused(reason: str) -> Error:
    return errors.error(errors.NOT_SUPPORTED, reason)


def _pages(client: Client) -> Iterator[list[str]]:
    """Yield all keys of a namespace.

    Read them first, and keep them in a temporary file: a server ends a query whose rows are read too slowly.
    """
    with TemporaryFile("w+", encoding="utf-8") as file:
        keys = (row[0] for row in client.run("SHOW KEYS").rows)
        while page := list(islice(keys, PAGE)):
            file.write(json.dumps(page) + "\n")
        file.seek(0)
        yield from map(json.loads, file)


def _batches(pairs: Sequence[Pair]) -> Iterator[list[Pair]]:
    some: list[Pair] = []
    size = 0
    for pair in pairs:
        size += encoded_size(pair.value)
        if some and size > _BYTES_MAX:
            yield some
            some, size = [], encoded_size(pair.value)
        some.append(pair)
    if some:
        yield some
