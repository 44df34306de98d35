"""Fetches the names of namespaces, keys and users for completion at the prompt.

This happens in a background thread with its own connection. The user's connection may have an open transaction. Reading
keys in it could make the transaction fail with a conflict.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from concurrent.futures import TimeoutError as NotYet
from typing import TYPE_CHECKING, Any, Final

from kvql import ast
from kvql.errors import Error
from kvql.language.names import RESERVED, VALUE, part
from kvql_shell import secrets
from kvql_shell.prompt.fields import Field, fields, inner_fields
from kvql_shell.prompt.joins import Link, links_in

if TYPE_CHECKING:
    from kvql_shell.scripts.file_store import FileStore

WAIT_S: Final = 0.05
_FIRST_WAIT_S: Final = 2.0
"""The first statement of each kind takes longer: it may have to connect, and to import its code."""
_TIMEOUT_S: Final = 5.0
_FRESH_S: Final = 5.0
_FIELDS_FRESH_S: Final = 60.0
"""Fields are kept longer than names, because to find them the server reads a sample of the pairs."""
_FIELDS: Final = "\0fields"
"""Marks the fields of a namespace in the cache. No key that a user types begins like this."""
_KEYS_MAX: Final = 100
_SAMPLE_MAX: Final = 50
"""The number of pairs that are read to find the fields inside of another one."""
_IMPORTED_MAX: Final = 20_000
"""DESCRIBE imports the rows of a file. For more of them, only the names of its columns are offered."""
_CACHE_MAX: Final = 256
_log = logging.getLogger(__name__)


def _first_column(rows: Iterable[Any]) -> list[Any]:
    return [row[0] for row in rows]


class ServerNames:
    """Caches the names of namespaces and keys for some seconds.

    ``open_client`` opens a connection when the first name is needed. ``namespace`` returns the namespace that the user
    works in. The methods usually wait ``WAIT_S`` seconds for the server. Then they return the names in the cache,
    which may be old or missing. ``take_missed`` tells when to ask again.
    """

    def __init__(self, open_client: Callable[[], Any], namespace: Callable[[], str | None]) -> None:
        self.file: FileStore | None = None
        """The store of a file that is the shell's target."""
        self._open = open_client
        self._namespace = namespace
        self._client: Any = None
        self._refused = False
        self._lock = threading.Lock()
        self._known: dict[tuple[str, str], tuple[float, list[Any]]] = {}
        self._asked: dict[tuple[str, str], Future[list[Any]]] = {}
        self._missed: set[Future[list[Any]]] = set()
        self._newest_keys = ("", "")
        """The namespace and the prefix for which keys were last requested."""
        self._kinds: set[type] = set()
        self._made_secret: set[str] = set()
        """The namespaces that the user has made secret. The other connection doesn't see that before the commit."""
        self._thread: ThreadPoolExecutor | None = None

    def namespaces(self) -> list[str]:
        """Return the namespaces and views that the user may read."""
        return _first_column(self._tables())

    def censored(self, entry: str) -> str:
        """Return an entry of the prompt without its values, if it may be about a secret namespace."""
        self._made_secret.update(secrets.made_secret(entry))
        hidden = secrets.without_values(entry)
        if hidden == entry:
            return entry
        answer = self._get(("", "secret"), secrets.LISTING, lambda rows: [_first_column(rows)], _FIRST_WAIT_S)
        secret = {*answer[0], *self._made_secret} if answer else None
        return hidden if secrets.may_concern(entry, self._namespace(), secret) else entry

    def kind(self, name: str) -> str:
        """Return ``table``, ``view`` or ``namespace``."""
        return next((str(row[1]) for row in self._tables() if row[0] == name), "namespace")

    def _tables(self) -> list[Any]:
        return self._get(("", "tables"), ast.ShowTables(), list)

    def users(self) -> list[str]:
        """Return the users and roles that the user may see."""
        return self._get(("", "users"), ast.ShowUsers()) + self._get(("", "roles"), ast.ShowRoles())

    def keys(self, prefix: str, namespace: str | None = None) -> list[str]:
        """Return up to 100 keys of a namespace that begin with ``prefix``. By default, it is the one in use."""
        namespace = namespace or self._namespace()
        if not namespace:
            return []
        with self._lock:
            # on a slow line, the requests for the letters typed before would delay the one that matters
            earlier = self._asked.get(self._newest_keys)
            if earlier is not None and self._newest_keys != (namespace, prefix) and earlier.cancel():
                del self._asked[self._newest_keys]
            self._newest_keys = (namespace, prefix)
        pattern = ast.Literal(prefix.replace("\\", "\\\\").replace("%", "\\%").replace("_", "\\_") + "%")
        limit = ast.Literal(_KEYS_MAX)
        return self._get((namespace, prefix), ast.ShowKeys(ast.Name(namespace), pattern, limit))

    def fields(self, namespace: str | None, outer: Sequence[str] = ()) -> list[Field]:
        """Return the fields of the values in a namespace, by default the one in use.

        With ``outer``, return the fields inside of another one, such as ``("customer", "address")``.
        """
        namespace = namespace or self._namespace()
        if not namespace:
            return []
        rows = self.file.rows if self.file is not None and self.file.namespace == namespace else None
        if not outer and rows is not None and rows.message.size > _IMPORTED_MAX:
            return [
                Field(f"{VALUE}.{name}" if name in RESERVED else name, "column", ()) for name in rows.message.columns
            ]
        if not outer:
            return self._get((namespace, _FIELDS), ast.Describe(ast.Name(namespace)), fields)
        # without a condition: the server would read this field of all pairs
        items = (ast.Item(ast.Column((VALUE, part(outer[0])))),)
        some = ast.Select(items, source=ast.Source(ast.Name(namespace)), limit=ast.Literal(_SAMPLE_MAX))
        return self._get((namespace, "\0".join((_FIELDS, *outer))), some, lambda rows: inner_fields(rows, outer[1:]))

    def parts(self, table: str, kind: str) -> list[str]:
        """Return the names in the rows of DESCRIBE of one kind, such as ``constraint``."""
        describe = ast.Describe(ast.Name(table))
        return self._get((table, f"\0{kind}"), describe, lambda rows: [row[1] for row in rows if row[0] == kind])

    def foreign_keys(self, table: str) -> list[Link]:
        """Return the foreign keys from and to a table."""
        if self.file is not None and self.file.namespace == table:  # DESCRIBE would import its rows
            return []
        return self._get((table, "\0foreign keys"), ast.Describe(ast.Name(table)), links_in)

    def take_missed(self) -> list[Future[list[Any]]]:
        """Return the requests whose answers came too late for a method, since the last call of this one."""
        with self._lock:
            missed, self._missed = self._missed, set()
        return list(missed)

    def forget(self) -> None:
        """Forget all names, but not the fields. Call this after a statement that may have created or removed names."""
        with self._lock:
            self._known = {
                what: found for what, found in self._known.items() if what[1].startswith(_FIELDS) and found[1]
            }

    def close(self) -> None:
        """Stop the thread and close its connection."""
        if self._thread is not None:
            self._thread.submit(self._disconnect)
            self._thread.shutdown(wait=False)

    def _get(
        self,
        what: tuple[str, str],
        statement: ast.Statement,
        read: Callable[[Any], list[Any]] = _first_column,
        patience_s: float = WAIT_S,
    ) -> list[Any]:
        now = time.monotonic()
        with self._lock:
            at, known = self._known.get(what, (0.0, []))
            fresh_s = _FIELDS_FRESH_S if what[1].startswith(_FIELDS) and known else _FRESH_S
            if self._refused or now - at < fresh_s:
                return known
            asked = self._asked.get(what)
            if asked is None:
                if self._thread is None:
                    self._thread = ThreadPoolExecutor(1, "kvql-names")
                asked = self._asked[what] = self._thread.submit(self._ask, what, statement, read)
            wait_s = patience_s if type(statement) in self._kinds else _FIRST_WAIT_S
            self._kinds.add(type(statement))
        try:
            return asked.result(wait_s)
        except (NotYet, CancelledError):
            with self._lock:
                if len(self._missed) >= _CACHE_MAX:  # the language server never takes them
                    self._missed.clear()
                self._missed.add(asked)
            return known

    def _ask(self, what: tuple[str, str], statement: ast.Statement, read: Callable[[Any], list[Any]]) -> list[Any]:
        found: list[Any] = []
        try:
            if self._client is None:
                self._client = self._open()
            result = self._client.run(statement, timeout=_TIMEOUT_S)
            found = read(result.rows)
        except Error as e:
            # ignore the error: the prompt works without completion, and the next statement reports a broken connection
            _log.debug("could not load names for completion: %s", e.message)
            if e.sqlstate[:2] == "28":  # after several failed logins, the server would refuse the user's own
                self._refused = True
        finally:
            with self._lock:
                if len(self._known) >= _CACHE_MAX:
                    self._known.clear()
                self._known[what] = (time.monotonic(), found)
                self._asked.pop(what, None)
        return found

    def _disconnect(self) -> None:
        if self._client is not None:
            try:
                self._client.close()
            except Error as e:
                _log.debug("could not close the connection used for completion: %s", e.message)
