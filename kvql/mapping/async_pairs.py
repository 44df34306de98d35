"""The operations of a namespace as a dict. The subclasses decide on which connection they run.

The statements report a missing key by an empty result, because an error would abort an open transaction.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from datetime import datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast, overload

from kvql import ast, errors
from kvql._async.connection import AsyncConnection
from kvql._async.cursor import AsyncCursor, warn
from kvql._async.transaction import AsyncAttempts
from kvql.client.rows import Row, as_python
from kvql.compiler import Given
from kvql.errors import Reason
from kvql.language.names import RESERVED, resembles_summary
from kvql.mapping.coding import PICKLE, Coding, Holder, Place, TableColumn, coding_for, explain
from kvql.mapping.values import (
    MISSING,
    HistoryEntry,
    K,
    OfTypes,
    V,
    check_condition,
    check_limit,
    check_order,
    check_plain,
    checked_key,
    checked_prefix,
    duration,
    increment,
    is_number,
    pattern_of,
    refuse_numeric_key,
    unchanged,
    waiting_time,
    with_floats,
)
from kvql.node import found
from kvql.parse_cache import GET, GET_TEXT
from kvql.result import Notice
from kvql.support.imports import load
from kvql.support.warning import emit
from kvql.values import Json, to_python
from kvql.values.json_text import length_of
from kvql.values.limits import INTEGER_MAX, LARGE_VALUE_BYTES_MAX
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from kvql.transport.wire import WireTransport

T = TypeVar("T")
PAGE_ROWS: Final = 500
_PAGE_BYTES: Final = 16 << 20
_RETRIES: Final = 100
"""How often an operation that reads and then writes a pair is repeated after a conflict."""
_ON_CONFLICT: Final = ("keep later", "merge", "do nothing", "do update")
_REMOVALS: Final = ("DELETE", "EXPIRE")
_ADD: Final = "INSERT ({0}, {1}) VALUES (?, ?) ON CONFLICT DO NOTHING RETURNING {2}"
_ADD_WITH_TTL: Final = "INSERT ({0}, {1}, key.ttl) VALUES (?, ?, ?) ON CONFLICT DO NOTHING RETURNING {0}"
_IS_COLLECTION: Final = "(key.type IN ('LIST', 'SET', 'ZSET', 'HASH', 'STREAM'))"
_ON_INCR_CONFLICT: Final = (
    "ON CONFLICT DO UPDATE SET value = coalesce(value, 0) + EXCLUDED.value "
    "WHERE value IS NULL OR typeof(value) IN ('INTEGER', 'DECIMAL', 'FLOAT') RETURNING value"
)
_INCR: Final = f"INSERT (key, value) VALUES (?, ?) {_ON_INCR_CONFLICT}"
_INCR_WITH_TTL: Final = f"INSERT (key, value, key.ttl) VALUES (?, ?, ?) {_ON_INCR_CONFLICT}"


class AsyncPairs(ABC, OfTypes[V, K]):
    _namespace: str
    _name: str
    """The namespace in quotes."""
    _encode: Callable[[Any], Any]
    _decode: Callable[..., V]
    _value_encoding = ""
    """See ``Coding``."""
    _any_keys = False
    _stored_key: Callable[[Any], str] = staticmethod(checked_key)
    _listed_key: Callable[[str], K] = staticmethod(unchanged)
    _is_plain = True
    """False if the namespace may be a view or a table, in which ``key`` and ``value`` can be declared columns."""
    __was_plain = False
    """Whether the namespace had no columns when the dict was opened. Only a store in this process tells."""
    _first_page_rows = PAGE_ROWS
    __has_metadata: bool | None = None
    """It is False for a view, which has no ``key.type``, and None until an operation needs to know."""
    __key_column = "key"
    __value_column = "value"
    """How statements name the key and the value of a pair. A table can have its own columns with these names."""

    @abstractmethod
    def transaction(self, *, read_only: bool = False, retries: int = 0) -> AsyncAttempts[AsyncConnection]: ...

    @abstractmethod
    async def _call(self, work: Callable[..., Awaitable[T]], *arguments: Any, writes: bool = True) -> T:
        """Return ``work(connection, *arguments)``. It must not change the settings of the connection."""

    async def _kvql_atomically(self, work: Callable[[AsyncConnection], Awaitable[T]]) -> T:
        """Run an operation that needs several statements in a transaction, and repeat it after a conflict."""
        return await self.transaction(retries=_RETRIES).run(work)

    def _kvql_would_postpone_handlers(self) -> bool:
        """Return whether ``_kvql_atomically`` would make a signal handler wait for a commit of its own."""
        return False

    async def _rows(self, statement: str, parameters: Given = (), *, writes: bool = True) -> list[Row]:
        return await self._call(self._fetch_own, statement, parameters, False, writes=writes)

    async def _value_rows(self, statement: str, parameters: Given, *, writes: bool = True) -> list[Row]:
        """Do the same as ``_rows``, for values that go to ``_value_for``."""
        return await self._call(self._fetch_own, statement, parameters, bool(self._value_encoding), writes=writes)

    async def _fetch_own(
        self, connection: AsyncConnection, statement: str, parameters: Given, keeps_json: bool
    ) -> list[Row]:
        """Run a statement that the user has not written, and that errors therefore do not show."""
        try:
            if connection._absent or connection._absent_in_transaction:
                fetch = partial(_fetch, connection, statement, parameters, keeps_json)
                return await self.__if_present(connection, fetch)
            return await _fetch(connection, statement, parameters, keeps_json)
        except errors.Error as e:
            explain(e, list(parameters or ()), is_encoded=bool(self._value_encoding))
            raise

    async def __if_present(self, connection: AsyncConnection, fetch: Callable[[], Awaitable[list[Row]]]) -> list[Row]:
        from kvql._async import absent_namespaces

        return await absent_namespaces.rows_if_present(connection, self._namespace, fetch)

    @abstractmethod
    async def _waiting_rows(self, statement: str, parameters: Given) -> list[Row]:
        """Do the same as ``_value_rows``, for a write that may wait for another caller."""

    async def _create_namespace(self) -> None:
        self._kvql_adapt_to(())
        # opening a dict doesn't count as a write, which would be refused inside the transaction of another dict
        await self._call(self._kvql_prepare_on, writes=False)

    async def _kvql_prepare_on(self, connection: AsyncConnection) -> bool:
        """Create the namespace if the user may do so, and adapt ``type=`` to it. Return False to be called again.

        On a server, the namespace is only created by the first write.
        """
        self.__was_plain = await _is_plain_namespace(connection, self._namespace)
        if self.__was_plain:
            return True
        is_settled = True
        if connection._client.is_local:
            is_settled = await _create(connection, self.__creation())
        else:
            from kvql._async import absent_namespaces

            await absent_namespaces.note(connection, self._namespace, self.__creation())
        if self._kvql_coding_for(None).converter is not None:
            self.__was_plain = await _is_plain_namespace(connection, self._namespace)
            if not self.__was_plain:
                self._kvql_adapt_to(await _declared_columns(connection, self._name))
        return is_settled

    async def _kvql_read_columns(self) -> tuple[tuple[str, TableColumn], ...]:
        return await self._call(_declared_columns, self._name, writes=False)

    async def _kvql_set_value_limit(self, size: int | None) -> None:
        """Set the namespace's ``max_value_bytes`` option, unless it already has this value."""
        if size is not None:
            await self._call(self.__set_value_limit, size, writes=False)

    async def __set_value_limit(self, connection: AsyncConnection, size: int) -> None:
        if self._namespace in connection._absent:
            connection._absent[self._namespace] = self.__creation(size)
            return
        rows = await _fetch(connection, f"DESCRIBE {self._name}", ())
        settings = {name: value for kind, name, value in rows if kind == "setting"}
        if settings.get("max_value_bytes") != str(size):
            await _create(connection, f"ALTER NAMESPACE {self._name} SET (max_value_bytes = {size})")

    def __creation(self, max_value_bytes: int | None = None) -> str:
        """Return the statement that creates the namespace."""
        # a table without columns is a namespace, too, and its name may contain `_`
        kind = "TABLE" if "_" in self._namespace else "NAMESPACE"
        if max_value_bytes is None and self._value_encoding == PICKLE:
            max_value_bytes = LARGE_VALUE_BYTES_MAX
        limit = "" if max_value_bytes is None else f", max_value_bytes = {max_value_bytes}"
        return f"CREATE {kind} IF NOT EXISTS {self._name} WITH (keys = 'text'{limit})"

    def _kvql_adapt_to(self, columns: tuple[tuple[str, TableColumn], ...], holder: Holder = Holder.PAIR) -> None:
        """Tell the converter of ``type=`` where its values are. ``columns`` is empty unless that is a table."""
        coding = self._kvql_coding_for(None).at(Place(holder, self._namespace, columns))
        self._encode = coding.encode
        self._decode = coding.decode
        self._kvql_name_columns()

    def _kvql_name_columns(self) -> None:
        converter = self._kvql_coding_for(None).converter
        if converter is not None and any(name.lower() in RESERVED for name, _ in converter.place.columns):
            self.__key_column = "key.key"
            self.__value_column = "key.value"

    def _set_coding(self, encoding: str, any_keys: bool) -> None:
        self._value_encoding = encoding
        self._any_keys = any_keys
        if encoding == PICKLE:
            self._first_page_rows = 8  # each value may have 16 MiB
        if any_keys:
            escapes = load("kvql.mapping.any_keys")
            self._stored_key = escapes.stored_key
            self._listed_key = escapes.listed_key

    def _kvql_coding_for(self, kind: object) -> Coding:
        """Return the coding for the argument ``type`` of a queue or a function. It defaults to that of the dict."""
        if kind is None:
            return Coding(self._encode, self._decode, self._value_encoding)
        return coding_for(kind, None, None, pickle=False, floats=False)

    def _value_for(self, key: str, stored: Any, holder: Holder | None = None) -> V:
        """Decode the value of a stored key. Pass ``holder`` if it isn't the current value of the pair."""
        if not self._value_encoding:
            return self._decode(stored)
        decode = self._decode
        if holder is not None and (converter := self._kvql_coding_for(None).converter) is not None:
            decode = converter.at(converter.place._replace(holder=holder)).decode
        try:
            return decode(stored, key)
        except errors.DataError:
            summary: V = to_python(stored)
            if resembles_summary(summary):
                return summary
            raise

    def __encoded(self, key: str, value: Any) -> Any:
        """Return the parameter that stores a value under a key. Refuse a value that would lose something."""
        if type(value) is dict and "collection" in value and resembles_summary(value):
            raise errors.error(
                errors.WRONG_OBJECT,
                f"the value for {shorten(key)} is only the summary of a collection, without its members",
                hint="to copy the members, use INSERT INTO MEMBERS OF or `kvql copy`; to store it anyway, use UPSERT",
            )
        if self._encode is unchanged:
            check_plain(value, unchanged, self._decode)
            return value
        if self._value_encoding in ("", PICKLE):
            return self._encode(value)
        return cast("Callable[[Any, str], Any]", self._encode)(value, key)

    @property
    def __pair_columns(self) -> str:
        return f"{self.__key_column}, {self.__value_column}"

    @property
    def _has_decoder(self) -> bool:
        return self._decode not in (unchanged, with_floats)

    # ── one pair ──────────────────────────────────────────────────────────────────────────────────────────────────

    @overload
    async def get(self, key: K) -> V | None: ...
    @overload
    async def get(self, key: K, default: V | T) -> V | T: ...
    async def get(self, key: K, default: Any = None) -> Any:
        """Return the value of ``key``, or ``default`` if the key does not exist."""
        text = self._stored_key(key)
        stored = await self._stored(text)
        if stored is MISSING:
            return default
        return self._value_for(text, stored) if self._value_encoding else self._decode(stored)

    async def _stored(self, key: str) -> Any:
        """Return the value before it is decoded, or ``MISSING``."""
        return await self._call(self._read, key, writes=False)

    async def _read(self, connection: AsyncConnection, key: str) -> Any:
        """In this process, try GET first, because it needs no parser and no planner."""
        client = connection._client
        rows: Any = None
        if self._is_plain and connection._autocommit and client._lane.transaction == "none":
            done = client.repeat(GET_TEXT, (key,)) if client.is_ready else None
            rows = done.rows if done is not None and not done.of_tables else await self._try_get(connection, key)
        if rows is None:
            select = f"SELECT {self.__value_column} WHERE {self.__key_column} = ?"
            rows = await self._fetch_own(connection, select, [key], bool(self._value_encoding))
        value = rows[0][-1] if rows else MISSING
        return value.to_python() if type(value) is Json and not self._value_encoding else value

    async def _try_get(self, connection: AsyncConnection, key: str) -> list[Row] | None:
        """Return the rows of a GET, or None if SELECT could answer differently."""
        self._is_plain = await _is_plain_namespace(connection, connection.namespace)
        if self.__was_plain and not self._is_plain and self._kvql_coding_for(None).converter is not None:
            self._kvql_adapt_to(await _declared_columns(connection, self._name))  # a table has replaced the namespace
        try:
            return await _fetch(connection, GET, [key], bool(self._value_encoding)) if self._is_plain else None
        except errors.KeyNotFound:
            return []
        except errors.DataError:  # an invalid key
            return None

    async def contains(self, key: K) -> bool:
        """Return whether the key exists."""
        select = f"SELECT {self.__key_column} WHERE {self.__key_column} = ?"
        return bool(await self._rows(select, [self._stored_key(key)], writes=False))

    async def set(self, key: K, value: V, ttl: float | timedelta | None = None) -> None:
        """Store a pair that expires after ``ttl`` seconds, replacing any earlier TTL.

        Without ``ttl``, the pair gets the namespace's ``default_ttl``, or never expires if there isn't one.
        """
        text = self._stored_key(key)
        if ttl is None:
            await self._call(self.__write, "UPSERT ? ?", [text, self.__encoded(text, value)])
        else:
            await self._call(self.__write, "UPSERT ? ? TTL ?", [text, self.__encoded(text, value), duration(ttl)])

    async def __write(self, connection: AsyncConnection, statement: str, parameters: list[Any]) -> None:
        """Do the same as ``_fetch_own`` for a statement that returns no rows, and therefore needs no cursor."""
        try:
            result = await connection._run(statement, parameters, None)
        except errors.Error as e:
            explain(e, parameters, is_encoded=bool(self._value_encoding))
            raise e.without_frames()
        if result.notices:
            warn(result.notices)

    async def add(self, key: K, value: V, ttl: float | timedelta | None = None) -> bool:
        """Store a pair unless the key exists, and return whether it was stored. Only one caller can get True."""
        text = self._stored_key(key)
        pair = [text, self.__encoded(text, value)]
        if ttl is None:  # a NULL would override the default_ttl of the namespace
            return bool(await self._rows(_ADD.format(self.__key_column, self.__value_column, self.__key_column), pair))
        return bool(
            await self._rows(_ADD_WITH_TTL.format(self.__key_column, self.__value_column), [*pair, duration(ttl)])
        )

    async def delete(self, key: K) -> bool:
        """Remove a pair, and return whether it existed."""
        return bool(await self._remove_pair(key, self.__key_column))

    async def _remove_pair(self, key: K, returned: str, condition: str = "") -> list[Row]:
        statement = f"DELETE FROM {self._name} WHERE {self.__key_column} = ?{condition} RETURNING {returned}"
        return await self._value_rows(statement, [self._stored_key(key)])

    async def ttl(self, key: K) -> timedelta | None:
        """Return the time until a pair expires as a ``timedelta``, or None if it has no TTL or doesn't exist."""
        rows = await self._rows(f"SELECT key.ttl WHERE {self.__key_column} = ?", [self._stored_key(key)], writes=False)
        left: timedelta | None = rows[0][0] if rows else None
        return left

    async def touch(self, key: K, ttl: float | timedelta | None = None) -> bool:
        """Make a pair expire ``ttl`` seconds from now, or never if ``ttl`` is None. Return whether the key exists."""
        statement = f"UPDATE {self._name} SET key.ttl = ?2 WHERE {self.__key_column} = ?1 RETURNING {self.__key_column}"
        return bool(await self._rows(statement, [self._stored_key(key), duration(ttl)]))

    async def incr(self, key: K, by: float | Decimal = 1, ttl: float | timedelta | None = None) -> Any:
        """Atomically add ``by`` to a number, and return the new value.

        A new key starts at 0, and ``ttl`` applies only to a new key. It defaults to the namespace's ``default_ttl``.
        """
        if not is_number(by):
            raise TypeError(f"by must be a number, not {type(by).__name__}")
        if self._encode is not unchanged or self._has_decoder:
            return await self._kvql_atomically(lambda _: self._incr_decoded(key, by, ttl))
        if ttl is None:  # a NULL would override the default_ttl of the namespace
            rows = await self._rows(_INCR, [self._stored_key(key), by])
        else:
            rows = await self._rows(_INCR_WITH_TTL, [self._stored_key(key), by, duration(ttl)])
        if rows:
            return rows[0][0]
        raise _not_a_number(self._stored_key(key))

    async def _incr_decoded(self, key: K, by: Any, ttl: float | timedelta | None) -> Any:
        """Add in Python, because the store cannot read an encoded number. Call this in a transaction."""
        text = self._stored_key(key)
        stored = await self._stored(text)
        if stored is MISSING:
            await self.set(key, by, ttl)
            return by
        number: Any = self._value_for(text, stored)
        if number is not None and not is_number(number):
            raise _not_a_number(text)
        total = (number or 0) + by
        expression, operand = increment(stored, self._encode(total))
        await self._rows(f"UPDATE {self._name} SET value = {expression} WHERE key = ?2", [operand, text])
        return total

    @overload
    async def pop(self, key: K) -> V: ...
    @overload
    async def pop(self, key: K, default: V | T) -> V | T: ...
    async def pop(self, key: K, default: Any = MISSING) -> Any:
        """Remove a pair and return its value. If several clients pop the same key, only one gets the value.

        If the key holds a collection, this raises an error. Use ``pull`` or ``delete`` instead.
        """
        if self._has_decoder:  # the pair must stay if the decoder fails
            values = await self.__decode_and_remove(key) if self._kvql_would_postpone_handlers() else []
            values = values or await self._kvql_atomically(lambda _: self._take(key))
        else:
            values = await self._take(key)
        if values:
            return values[0]
        if default is MISSING:
            raise KeyError(key)
        return default

    async def __decode_and_remove(self, key: K) -> list[V]:
        """Pop without a transaction, so that a signal handler can interrupt a slow decoder and the pair stays.

        Return nothing for a table, a view or a collection, or if the pair is missing or has changed meanwhile.
        """
        if not await self._call(_is_plain_namespace, self._namespace, writes=False):
            return []
        text = self._stored_key(key)
        source = f"FROM {self._name} WHERE key = ?"
        rows = await self._value_rows(f"SELECT value, key.revision {source}", [text])
        if not rows or resembles_summary(to_python(rows[0][0])):
            return []
        [(stored, revision)] = rows
        value = self._value_for(text, stored)
        is_removed = await self._rows(f"DELETE {source} AND key.revision = ? RETURNING key", [text, revision])
        return [value] if is_removed else []

    async def __knows_metadata(self) -> bool:
        if self.__has_metadata is None:
            self.__has_metadata = self.__was_plain or await self._call(_has_metadata, self._name, writes=False)
        return self.__has_metadata

    async def _take(self, key: K) -> list[V]:
        text = self._stored_key(key)
        condition = f" AND NOT {_IS_COLLECTION}" if await self.__knows_metadata() else ""
        rows = await self._remove_pair(key, self.__value_column, condition)
        find_collection = f"SELECT 1 FROM {self._name} WHERE {self.__key_column} = ? AND {_IS_COLLECTION}"
        if condition and not rows and await self._rows(find_collection, [text], writes=False):
            raise errors.error(
                errors.WRONG_OBJECT,
                f"pop() cannot return the members of the collection {shorten(text)}",
                hint="to remove one value from a list, use pull(); to delete the whole collection, use delete()",
            )
        return [self._value_for(text, value) for (value,) in rows]

    async def popitem(self) -> tuple[K, V]:
        """Remove the pair with the smallest key, and return it."""
        absent: Any = object()
        while rows := await self._call(_exactly, self._fetch_own, "SHOW KEYS LIMIT 1", (), False, writes=False):
            key = self._listed_key(rows[0][0])
            if (value := await self.pop(key, absent)) is not absent:  # otherwise another client was faster
                return key, value
        raise KeyError("popitem(): the namespace is empty")

    async def setdefault(self, key: K, default: Any = None) -> V:
        """Store ``default`` unless the key exists, and return the stored value. Concurrent callers get the same one."""
        insert = _ADD.format(self.__key_column, self.__value_column, self.__value_column)
        text = self._stored_key(key)
        # not ``_stored``: a replica may have a key that no longer exists
        while (stored := await self._call(_exactly, self._read, text, writes=False)) is MISSING:
            if rows := await self._value_rows(insert, [text, self.__encoded(text, default)]):
                return self._value_for(text, rows[0][0])
        return self._value_for(text, stored)

    # ── queues ────────────────────────────────────────────────────────────────────────────────────────────────────

    async def push(self, key: K, *values: V) -> None:
        """Atomically append values to the list ``key``, creating the list if necessary."""
        text = self._stored_key(key)
        parameters = [text, *[self.__encoded(text, value) for value in values]]
        if values:
            await self._rows(f"PUSH ? {', '.join('?' * len(values))}", parameters)

    @overload
    async def pull(self, key: K, *, timeout: float | timedelta | None = 0) -> V | None: ...
    @overload
    async def pull(self, key: K, default: V | T, timeout: float | timedelta | None = 0) -> V | T: ...
    async def pull(self, key: K, default: Any = None, timeout: float | timedelta | None = 0) -> Any:
        """Remove and return the first value of the list ``key``. Only one caller gets each value.

        If the list is empty, wait up to ``timeout`` seconds, or indefinitely if it is None, and then return
        ``default``. You can't wait inside a transaction.
        """
        text = self._stored_key(key)
        if wait := waiting_time(timeout):
            rows = await self._waiting_rows("POP ? WAIT ?", [text, wait])
        else:
            rows = await self._value_rows("POP ?", [text])
        if not rows:
            return default
        try:
            return self._value_for(text, rows[0][1], Holder.LIST)
        except Exception as e:  # the decoder has failed, or a filter has turned a warning into an exception
            await self._rows("PUSH ? ?", [text, rows[0][1]])
            moved = "the item was moved to the end of its list"
            if isinstance(e, errors.DataError) and self._value_encoding:
                e.hint = f"{moved}; to pull it, open the store without type= or pickle="
            else:
                e.add_note(moved)
            raise

    # ── many pairs ────────────────────────────────────────────────────────────────────────────────────────────────

    async def get_many(self, keys: Iterable[K]) -> dict[K, V]:
        """Return a dict of the keys that exist, in the given order. They are read from one snapshot, in one request."""
        if isinstance(keys, str | bytes):
            raise TypeError(f"get_many requires a list of keys, not a single {type(keys).__name__}")
        wanted: dict[K, str] = {}
        for key in keys:
            text = self._stored_key(key)
            if wanted.setdefault(key, text) != text:
                both = f"both {self._listed_key(wanted[key])!r} and {key!r}"
                raise ValueError(
                    f"get_many cannot return {both}, because a dict treats them as the same key; read them separately"
                )
        found = await self._stored_many(list(wanted.values())) if wanted else {}
        return {key: self._value_for(text, found[text]) for key, text in wanted.items() if text in found}

    async def _stored_many(self, keys: list[str]) -> dict[str, Any]:
        select = f"SELECT {self.__pair_columns} WHERE {self.__key_column} = ANY(?)"
        rows = await self._value_rows(select, [keys], writes=False)
        return {row[0]: row[1] for row in rows}

    async def count(self, *, prefix: str = "") -> int:
        """Return the number of keys that begin with ``prefix``."""
        if checked_prefix(prefix) and self._any_keys:
            return sum([1 async for _ in self._keys(prefix)])
        if prefix:
            select = f"SELECT count(*) WHERE {self.__key_column} LIKE ?"  # unlike COUNT LIKE, this can be prepared
            rows = await self._rows(select, [pattern_of(prefix)], writes=False)
        else:
            rows = await self._rows("COUNT", writes=False)
        return int(rows[0][0]) if rows else 0

    def find(
        self,
        condition: str = "true",
        parameters: Given = None,
        *,
        order_by: str | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[tuple[K, V]]:
        """Yield the keys and values for which a condition holds, but no more than ``limit`` of them.

        Write the condition as you would after WHERE: ``find("city = ? AND age > ?", ["Ulm", 30])``.

        The pairs are sorted by key, unless you pass ``order_by``. Write that as you would after ORDER BY, for example
        ``"total DESC, name"``. Ties are sorted by key. Like the condition, it is SQL, so never build it from untrusted
        input. With ``order_by``, all results are read into memory at once, from one snapshot.

        With ``type``, a field that a document lacks has its class's default, unless that is computed for each object.
        To find such documents, use ``IS MISSING``.

        SQL can't see the fields of a pickled value, or of one that ``encoder`` has turned into a string, so a condition
        on such fields raises an error.
        """
        if not isinstance(condition, str):
            raise TypeError(f"condition must be str, not {type(condition).__name__}")
        if (compared := check_condition(condition)) and self.__key_column == "key":
            refuse_numeric_key(compared, parameters)
        check_limit(limit)
        if self._value_encoding not in ("", PICKLE):
            parameters = load("kvql.mapping.typed").as_in_fields(parameters)
        if isinstance(order_by, str):
            check_order(order_by)
        elif order_by is not None:
            raise TypeError(f'order_by must be str, such as "total DESC", not {type(order_by).__name__}')
        if (converter := self._kvql_coding_for(None).converter) is not None:
            condition, order_by = converter.with_defaults(condition, order_by, parameters)
        where = f"({condition}\n)"  # the condition may end with a comment
        if order_by is None:
            rows = self._scan(self.__pair_columns, where, parameters, limit)
        else:
            rows = self.__sorted(where, parameters, order_by, limit)
        is_pickled = self._value_encoding == PICKLE
        if is_pickled or (self._encode is not unchanged and not self._value_encoding):
            from kvql.mapping.encoded_values import reads_contents, unreadable

            if reads_contents(condition, order_by, is_pickled=is_pickled):
                if is_pickled:
                    raise unreadable(is_pickled=True)
                rows = self.__if_documents(rows)
        return ((self._listed_key(key), self._value_for(key, value)) async for key, value in rows)

    async def __if_documents(self, rows: AsyncIterator[Row]) -> AsyncIterator[Row]:
        """Yield the rows, unless the encoder has stored only strings or bytes, which have no fields."""
        from kvql.mapping.encoded_values import unreadable

        probe = "SELECT 1 WHERE key.type IN ({}) LIMIT 1"
        has_documents = await self._rows(probe.format("'JSON'"), writes=False)
        if not has_documents and await self._rows(probe.format("'TEXT', 'BYTES'"), writes=False):
            raise unreadable(is_pickled=False)
        async for row in rows:  # noqa: RUF100, UP028 - the version for tasks cannot use ``yield from``
            yield row

    async def __sorted(self, condition: str, parameters: Given, order: str, limit: int | None) -> AsyncIterator[Row]:
        """Read with one statement. With pages, a write between two of them could repeat or skip a pair."""
        # without the aliases, ORDER BY would take a table's own column ``value`` for the output column
        columns = f"{self.__key_column} AS kvql_key, {self.__value_column} AS kvql_value"
        statement = f"SELECT {columns} WHERE {condition} ORDER BY {order}\n, {self.__key_column}"
        if limit is not None:
            statement += f" LIMIT {min(limit, INTEGER_MAX)}"
        rows = await self._call(self.__fetch_found, statement, parameters, True, writes=False)
        for row in rows:  # noqa: RUF100, UP028 - the version for tasks cannot use ``yield from``
            yield row

    def _keys(self, prefix: str = "") -> AsyncIterator[K]:
        return (self._listed_key(key) async for (key,) in self._scan_prefix(self.__key_column, prefix))

    def _items(self, prefix: str = "") -> AsyncIterator[tuple[K, V]]:
        return (
            (self._listed_key(key), self._value_for(key, value))
            async for key, value in self._scan_prefix(self.__pair_columns, prefix)
        )

    def _scan_prefix(self, columns: str, prefix: str) -> AsyncIterator[Row]:
        if not checked_prefix(prefix):
            return self._scan(columns, f"{self.__key_column} > ''", None)
        if not self._any_keys:
            return self._scan(columns, f"{self.__key_column} LIKE ?", [pattern_of(prefix)])
        from kvql.mapping.any_keys import stored_prefix

        rows = self._scan(columns, f"{self.__key_column} LIKE ?", [pattern_of(stored_prefix(prefix))])
        return (row async for row in rows if self._is_below(row[0], prefix))

    def _is_below(self, stored_key: str, prefix: str) -> bool:
        """Return whether a key has a prefix. A key that is not a text has only the empty one."""
        key = self._listed_key(stored_key)
        return key.startswith(prefix) if isinstance(key, str) else not prefix

    async def _scan(
        self, columns: str, condition: str, parameters: Given, total: int | None = None
    ) -> AsyncIterator[Row]:
        """Read a page at a time, so that a slow loop holds no connection and meets no statement timeout.

        Later pages leave out the keys that were added after the first page was read. Testing each key's age is slow,
        so this only starts once the store has changed.
        """
        last_row: Row | None = None
        began_at = None
        known_keys = None
        unchanged_at = None
        limit = min(self._first_page_rows, PAGE_ROWS)
        left = INTEGER_MAX if total is None else total
        while left:
            limit = min(limit, left)
            # the first page has no parameter of ours, which could take the place of a forgotten one
            where = condition
            given = parameters
            if last_row is not None:
                given, name = _with_parameter(given, "kvql_last_key", last_row[0])
                where += f" AND {self.__key_column} > {name}"
            if began_at is not None and unchanged_at is None:
                given, name = _with_parameter(given, "kvql_began_at", began_at)
                where += f" AND key.created_at <= {name}"
            statement = f"SELECT {columns} WHERE {where} ORDER BY {self.__key_column} LIMIT {limit}"
            rows = await self._call(self.__fetch_found, statement, given, False, writes=False)
            if unchanged_at is not None and await self._call(_visible_revision, writes=False) != unchanged_at:
                unchanged_at = None
                continue
            is_last = len(rows) < limit
            if last_row is None and not (is_last or limit == left):
                revision = await self._call(_visible_revision, writes=False)
                began_at = await self._call(_dividing_time, writes=False) if await self.__knows_metadata() else None
                if began_at is not None:
                    unchanged_at = revision
                else:
                    keys = await self._rows(f"SELECT {self.__key_column} WHERE {condition}", parameters, writes=False)
                    known_keys = {row[0] for row in (*rows, *keys)}
            for row in rows:
                if known_keys is None or row[0] in known_keys:
                    left -= 1
                    yield row
            if is_last:
                return
            size = sum([length_of(row[-1]) for row in rows])
            limit = min(1 + limit * _PAGE_BYTES // (size + 1), 4 * limit, PAGE_ROWS)
            last_row = rows[-1]

    async def __fetch_found(
        self, connection: AsyncConnection, statement: str, parameters: Given, is_sorted: bool
    ) -> list[Row]:
        fetch = partial(self.__run_find, connection, statement, parameters, is_sorted)
        may_be_absent = connection._absent or connection._absent_in_transaction
        return await (self.__if_present(connection, fetch) if may_be_absent else fetch())

    async def __run_find(
        self, connection: AsyncConnection, statement: str, parameters: Given, is_sorted: bool
    ) -> list[Row]:
        """Run a query of ``find``. Refuse it if it needs a field that only has a default computed by the class."""
        kind = _JsonCursor if self._value_encoding else _StoredCursor
        cursor = await kind(connection).execute(statement, parameters)
        cursor.row_factory = None
        rows = await cursor.fetchall()
        if cursor.notices and (converter := self._kvql_coding_for(None).converter) is not None:
            for notice in cursor.notices:
                if notice.reason == Reason.ABSENT_FIELD and converter.has_default(notice.subject or ""):
                    raise errors.error(
                        errors.UNKNOWN_COLUMN,
                        f"find() cannot see the default of {notice.subject}, because no stored value has this field",
                        hint="store the default by reading and saving each object, or with an UPDATE",
                    )
        if is_sorted or (self._value_encoding and not rows):
            _warn_of_absent_fields(cursor.notices)
        return rows

    async def update(self, other: Any = (), /, **more: V) -> None:
        """Store many pairs, committing up to 1,000 at a time.

        If a value has an unsupported type, nothing is stored. Outside a transaction, the other pairs are still stored
        if the server rejects one of them.
        """
        from kvql._async.upserts import upsert_all

        if "ttl" in more:
            raise TypeError(
                "update() does not accept a time to live; to let pairs expire, call set(key, value, ttl=…) for each "
                'one, and to store a key called "ttl", put it in the mapping'
            )
        if isinstance(other, AsyncPairs):
            other = [item async for item in other._items()]  # noqa: RUF100, C416 - a call of list cannot await
        pairs = dict(other).items() if hasattr(other, "keys") else other
        given = {self._stored_key(key): value for key, value in [*pairs, *more.items()]}
        rows = [(key, self.__encoded(key, value)) for key, value in given.items()]
        try:
            await self._call(upsert_all, rows)
        except errors.Error as e:
            explain(
                e, rows[e.statement] if rows and e.statement is not None else (), is_encoded=bool(self._value_encoding)
            )
            raise

    async def clear(self) -> None:
        """Remove all pairs in one commit."""
        await self._rows(f"DELETE FROM {self._name}")

    # ── history ───────────────────────────────────────────────────────────────────────────────────────────────────

    async def history(self, key: K) -> list[HistoryEntry]:
        """Return the committed changes to a pair that are still in the history, oldest first."""
        statement = (
            f"SELECT key.revision, key.updated_at, key.updated_by, key.event, {self.__value_column} "
            f"FROM HISTORY OF {self._name} WHERE {self.__key_column} = ? ORDER BY key.revision"
        )
        text = self._stored_key(key)
        rows = await self._value_rows(statement, [text], writes=False)
        return [
            HistoryEntry(revision, at, user, event, None if event in _REMOVALS else self._earlier_value(text, value))
            for revision, at, user, event, value in rows
        ]

    def _earlier_value(self, key: str, stored: Any) -> Any:
        """Decode a value of the history. One that does not fit must not hide the revision that the user would undo."""
        try:
            return self._value_for(key, stored, Holder.HISTORY)
        except errors.DataError as e:
            if not self._value_encoding:
                raise
            emit(errors.ResultWarning(f"{e.message}; history() returns the raw value instead"))
            return to_python(stored)

    async def undo(
        self,
        revision: int | None = None,
        *,
        where: str | None = None,
        parameters: Given = None,
        on_conflict: str | None = None,
    ) -> int:
        """Undo a whole commit, including its changes to other namespaces. Return the number of pairs restored.

        If the commit belongs to a call that made several, such as a large ``update()``, the whole call is undone.

        To undo every commit that matches a condition, pass ``where`` instead of a revision. The condition
        uses the columns of SHOW HISTORY. It is SQL, so pass untrusted input in ``parameters``.

        The undo is itself a new commit. If a value has changed again since then, an error is raised (55000) unless you
        pass ``on_conflict``. This accepts the same rules as RESTORE REVISION: ``"keep later"``, ``"merge"``,
        ``"do nothing"`` or ``"do update"``. You get warnings about the values that you should check, the worst first.
        """
        if where is None:
            if revision is None:
                raise TypeError("undo() requires a revision, such as store.history(key)[-1].revision, or where=")
            if not isinstance(revision, int) or isinstance(revision, bool):
                raise TypeError(f"revision must be int, not {type(revision).__name__}")
            if parameters is not None:
                raise TypeError("parameters can only be used together with where=")
            parameters = [revision]
            commits = await self._rows("SHOW HISTORY WHERE same_call(?) LIMIT 2", parameters, writes=False)
            statement = "RESTORE REVISION WHERE same_call(?)" if len(commits) > 1 else "RESTORE REVISION ?"
        elif revision is not None:
            raise TypeError("pass either a revision or where, but not both")
        elif not isinstance(where, str):
            raise TypeError(f"condition must be str, not {type(where).__name__}")
        else:
            check_condition(where)
            statement = f"RESTORE REVISION WHERE ({where}\n)"  # the condition may end with a comment
        if on_conflict is not None:
            if str(on_conflict).lower() not in _ON_CONFLICT:
                raise ValueError(f"on_conflict must be one of {_ON_CONFLICT}, not {on_conflict!r}")
            statement += f" ON CONFLICT {on_conflict}"
        result = await self._call(AsyncConnection._run, statement, parameters, None)
        warn(result.notices)
        return result.row_count

    async def _newest_revision(self) -> int:
        cursor = await self._call(AsyncConnection.execute, "SELECT 1", writes=False)
        return cursor.revision or 0


class _StoredCursor(AsyncCursor):
    """Leaves a date as the timestamp that is stored, which is also what a replica has."""

    def _converted(self, rows: list[Row]) -> list[Row]:
        return as_python(rows)


class _JsonCursor(AsyncCursor):
    """Leaves documents as ``Json``: a typed value is read from the text, in which 1.50 still has its zero."""

    def _converted(self, rows: list[Row]) -> list[Row]:
        return rows


async def _fetch(
    connection: AsyncConnection,
    statement: str | ast.Statement,
    parameters: Given,
    keeps_json: bool = False,
    *,
    timeout: float | None = None,
) -> list[Row]:
    cursor = await (_JsonCursor if keeps_json else _StoredCursor)(connection).execute(
        statement, parameters, timeout=timeout
    )
    cursor.row_factory = None  # the program may have set one on the connection that it has borrowed
    return [] if cursor.columns is None else await cursor.fetchall()


def _with_parameter(parameters: Given, name: str, value: object) -> tuple[Given, str]:
    """Add a value to named or positional parameters, and return them with the value's placeholder."""
    if isinstance(parameters, Mapping):
        return {**parameters, name: value}, f":{name}"
    given = [*(parameters or ()), value]
    return given, f"?{len(given)}"


async def _visible_revision(connection: AsyncConnection) -> int | None:
    """Return the store's newest revision. Return None in a transaction, which also sees writes that have none."""
    if connection.transaction_state != "none":
        return None
    cursor = await connection.execute("SELECT 1")
    return cursor.revision or None


async def _dividing_time(connection: AsyncConnection) -> datetime | None:
    """Return a time such that exactly the existing keys were created by then.

    There is none in a transaction, whose writes all get the same time, or if a test has frozen the clock.
    """
    if connection.transaction_state != "none":
        return None
    [(first,)] = await _fetch(connection, "SELECT now()", ())
    [(second,)] = await _fetch(connection, "SELECT now()", ())
    return first if first < second else None


async def catch_up(connection: AsyncConnection) -> None:
    """Make this process's next reads see all commits so far, even with ``max_read_lag``.

    Call this before a read that decides about a write. It only sends a request if several servers share the store.
    """
    client = connection._client
    transport = cast("WireTransport", client._transport)
    if not client.is_local and transport.reads_can_lag and connection.transaction_state == "none":
        cursor = await connection.execute("SELECT 1")  # a query without a namespace is always exact
        transport.note_revision(cursor.revision or 0)


async def _exactly(connection: AsyncConnection, read: Callable[..., Awaitable[T]], *arguments: Any) -> T:
    await catch_up(connection)
    return await read(connection, *arguments)


def _warn_of_absent_fields(notices: Iterable[Notice]) -> None:
    """Explain an empty or unsorted result of ``find``."""
    absent = [one for one in notices if one.reason == Reason.ABSENT_FIELD and one.severity == "NOTICE"]
    warn([Notice(one.message, one.hint, errors.DOUBT) for one in absent])


async def _create(connection: AsyncConnection, statement: str) -> bool:
    """Run a CREATE statement if the user may do so. Return False if a read-only transaction prevents it for now."""
    from kvql._async import absent_namespaces

    try:
        await absent_namespaces.run_alone(connection, statement)
    except errors.Error as e:
        if e.sqlstate not in absent_namespaces.MAY_NOT_CREATE:
            explain(e, (), is_encoded=True)
            raise
        return not (connection.transaction_state != "none" and e.sqlstate == errors.READ_ONLY)
    return True


async def _is_plain_namespace(connection: AsyncConnection, name: str) -> bool:
    return connection._client.is_plain_namespace(name)


async def _has_metadata(connection: AsyncConnection, quoted_name: str) -> bool:
    """Return False for a view, whose rows have no columns such as ``key.type``."""
    select = f"SELECT key.type FROM {quoted_name} LIMIT 0"
    try:
        if connection.transaction_state == "none":
            await _fetch(connection, select, ())
        else:
            async with connection.transaction():  # an error must not abort the caller's transaction
                await _fetch(connection, select, ())
    except errors.ProgrammingError as e:  # the caller's own statement reports any other problem
        return e.sqlstate != errors.UNKNOWN_COLUMN
    return True


async def _declared_columns(connection: AsyncConnection, quoted_name: str) -> tuple[tuple[str, TableColumn], ...]:
    """Return the name and type of each column of a table. Return none for a namespace or a view."""
    from kvql.syntax.parsing import parse_statement
    from kvql.values.sql_types import SQL_TYPES

    show = f"SHOW CREATE TABLE {quoted_name}"
    try:
        if connection.transaction_state == "none":
            rows = await _fetch(connection, show, ())
        else:
            async with connection.transaction():  # an error must not abort the caller's transaction
                rows = await _fetch(connection, show, ())
        definitions = tuple([parse_statement(text) for (text,) in rows])
    except (
        errors.ProgrammingError,
        errors.DataError,
        errors.NotSupportedError,
    ):  # it's absent, or the user can't see it
        return ()
    # A column or a default with other rules than the rest of the table comes in a statement of its own.
    defaults = {one.name.text for one in found(definitions, ast.Alteration) if one.name and one.action == "SET_DEFAULT"}
    columns = []
    for field in [one for one in found(definitions, ast.FieldDef) if one.type.name]:
        type_name = field.type.name.rstrip("[]")  # the items of an array are converted in the same way
        if type_name in SQL_TYPES:
            type_name = SQL_TYPES[type_name].name
        has_default = field.default is not None or field.name.text in defaults
        column = TableColumn(type_name, is_generated=field.generated is not None, has_default=has_default)
        columns.append((field.name.text, column))
    return tuple(columns)


def _not_a_number(key: str) -> errors.Error:
    return errors.error(errors.TYPE_MISMATCH, f"the value of {shorten(key)} is not a number")
