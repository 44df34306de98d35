"""Improve hints at the prompt by what the store contains.

They say where a missing key is, which statement fits the type of a key, and that Enter has run the line before.
"""

from __future__ import annotations

import re
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.client import Client
from kvql.errors import Error, Reason
from kvql.language.names import sql_table
from kvql.node import changed
from kvql.printer import unparse, words
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote

if TYPE_CHECKING:
    pass

_NAMESPACES_MAX: Final = 20
_SEARCH_S: Final = 0.5
_LOOKUP_S: Final = 10.0
_SAVEPOINT: Final = ast.Name("kvql_shell_lookup")
_CLAUSE: Final = re.compile(
    r"(?i)(?:WHERE|AND|OR|ON|(?:(?:LEFT|RIGHT|FULL|INNER|CROSS|NATURAL|OUTER)\s+)*JOIN|GROUP\s+BY|HAVING|ORDER\s+BY|LIMIT"
    r"|OFFSET|UNION|INTERSECT|EXCEPT|QUALIFY|WINDOW)(?:\s|\(|\Z)"
)
"""Matches the beginning of a line that continues a query."""


def hint(error: Error, source: str) -> str | None:
    """Return the hint for a line that was meant to continue the previous one, or None."""
    if error.sqlstate == errors.SYNTAX and _CLAUSE.match(source):
        advice = "the previous line ran when you pressed Enter; type \\multiline to make SQL wait for a semicolon"
        return f"{error.hint}. {advice}" if error.hint else advice
    return None


def _rows(client: Client, query: str | ast.Statement, *parameters: str) -> list[Any]:
    """Run a query on another connection, so that it can neither fail an open transaction nor add to its reads."""
    with client.sibling() as other:
        other.namespace = client.namespace
        return list(other.run(query, parameters or None, timeout=_LOOKUP_S).rows)


def _own_rows(client: Client, query: str, key: str) -> list[Any]:
    """Run a query in the open transaction. The savepoint keeps an error from failing the transaction."""
    client.run(ast.Savepoint(_SAVEPOINT))
    try:
        return list(client.run(query, [key]).rows)
    except Error:
        client.run(ast.Rollback(_SAVEPOINT))
        raise
    finally:
        client.run(ast.Release(_SAVEPOINT))


def type_of(client: Client, key: str, *, sees_own_writes: bool = False) -> str | None:
    """Return the ``key.type`` of a key, or None if it doesn't exist. Raise an error if the store doesn't say."""
    if client.foreign is not None:
        return "JSON"  # the collections of a Redis server are read as JSON values
    look_up = _own_rows if sees_own_writes and client.transaction_state == "open" else _rows
    try:
        rows = look_up(client, "SELECT key.type WHERE key = ?", key)
    except Error as e:
        if e.sqlstate not in (errors.NO_SUCH_NAMESPACE, errors.INVALID):
            raise
        return None
    return str(rows[0][0]) if rows else None


def has_namespace(client: Client, name: str) -> bool:
    with suppress(Error):
        return name != "main" and any(row[0] == name for row in _rows(client, ast.ShowNamespaces()))
    return False


def fit_command(client: Client, error: Error, source: str, *, sees_own_writes: bool) -> None:
    """Give a command such as LRANGE the one statement that fits the type of its key."""
    from kvql.hints.translation import of_command

    if found := of_command(source, client.namespace, partial(type_of, client, sees_own_writes=sees_own_writes)):
        error.hint = str(found)
        error.about(suggestion=None if isinstance(found, str) else found.statement)


def fitted(
    client: Client, error: Error, failed: ast.Statement | None, proposed: ast.Statement | None
) -> tuple[str | None, str | None] | None:
    """Return a hint and a text to offer that suit the store better than ``proposed``, or None.

    ``failed`` is None after a syntax error.
    """
    if failed is None:
        if isinstance(proposed, ast.RenameKey | ast.CopyKey) and not any(
            type_of(client, key) for key in _keys(proposed)
        ):
            return _as_prefix(client, proposed)
        return _runnable(client, proposed) if error.sqlstate == errors.SYNTAX and proposed else None
    if error.sqlstate == errors.INVALID and error.part == pb.PART_KEY:
        # app.port is a field if there is a document called app, and otherwise a key with a dot
        name = re.split(r"[.\[]", "".join(_keys(failed)[:1]))[0]
        if proposed is not None and type_of(client, name) == "JSON":
            return None
        runnable = _runnable(client, failed)
        return error.hint, runnable and runnable[1]
    if error.sqlstate == errors.KEY_EXISTS and isinstance(failed, ast.Put):
        return error.hint, unparse(_as_upsert(failed))
    if error.sqlstate == errors.KEY_EXISTS and isinstance(failed, ast.RenamePrefix | ast.CopyPrefix):
        # The error names only the first conflict, so DO UPDATE could overwrite any number of other values.
        return error.hint, unparse(changed(failed, on_conflict="NOTHING"))
    if error.sqlstate == errors.KEY_EXISTS and isinstance(failed, ast.KeyTransfer):
        text = unparse(changed(failed, on_conflict="UPDATE"))
        return f"to overwrite the existing value, write {text}", text
    if error.reason == Reason.KEY_NOT_FOUND and proposed is None:
        return _namespace_of(client, error) or _as_prefix(client, failed)
    return None


def _keys(statement: ast.Statement) -> list[str]:
    """Return the constant keys that a short form or an INSERT names."""
    match statement:
        case ast.Put(pairs) | ast.Upsert(pairs):
            keys: list[Any] = [pair.key for pair in pairs]
        case ast.Get(named) | ast.Has(named) | ast.DeleteKeys(named):
            keys = list(named)
        case ast.UpdateKey(pair):
            keys = [pair.key]
        case ast.Push(key) | ast.RenameKey(key) | ast.CopyKey(key):
            keys = [key]
        case ast.Insert(namespace=None, rows=rows):
            keys = [row[0] for row in rows]
        case _:
            keys = []
    return [key.value for key in keys if isinstance(key, ast.Literal) and isinstance(key.value, str)]


def _as_upsert(put: ast.Put) -> ast.Upsert:
    return ast.Upsert(put.pairs, put.ttl, put.comment)


def _runnable(client: Client, write: ast.Statement) -> tuple[str, str] | None:
    """Return a hint and a text for a write that would fail as it stands, because of a key that exists or is invalid."""
    if not isinstance(write, ast.Put | ast.Upsert | ast.Push | ast.Insert) or not (keys := _keys(write)):
        return None
    try:
        rows = _rows(client, ast.Has(tuple(map(ast.Literal, keys))))
    except Error as e:
        if e.sqlstate != errors.INVALID or not (remedy := e.facts.get("suggestion")):
            return None
        text = f"{remedy}; {unparse(write)}"
        return f"{e.message}; to allow this key, write {text}", text
    if isinstance(write, ast.Put) and any(exists for _, exists in rows):
        text = unparse(_as_upsert(write))
        return f"PUT never overwrites a key; to replace the value, write {text}", text
    return None


def _as_prefix(client: Client, statement: ast.Statement) -> tuple[str, str] | None:
    """Return a hint and a statement if a missing key is the prefix of others, as ``config/app`` may be."""
    if not isinstance(statement, ast.Get | ast.DeleteKeys | ast.RenameKey | ast.CopyKey) or len(_keys(statement)) > 1:
        return None
    from kvql.hints.writing import SEPARATORS

    for key in _keys(statement):
        for prefix in [key] if key.endswith(SEPARATORS) else [key + separator for separator in SEPARATORS]:
            rows = f"FROM {words.namespace(ast.Name(client.namespace))} WHERE key ^= {quote(prefix)}"
            with suppress(Error):
                if not _rows(client, f"SELECT key {rows} LIMIT 1"):
                    continue
                if isinstance(statement, ast.Get | ast.DeleteKeys):
                    text = f"SELECT * {rows}" if isinstance(statement, ast.Get) else f"DRY RUN DELETE {rows}"
                    return f"other keys begin with {quote(prefix)}; to see them, write {text}", text
                text = unparse(_for_prefix(statement, prefix))
                return f"other keys begin with {quote(prefix)}; for all of them, write {text}", text
    return None


def _for_prefix(statement: ast.RenameKey | ast.CopyKey, prefix: str) -> ast.Statement:
    new = statement.new_key
    if isinstance(new, ast.Literal):
        new = ast.Literal(str(new.value).removesuffix(prefix[-1]) + prefix[-1])
    kind = ast.RenamePrefix if isinstance(statement, ast.RenameKey) else ast.CopyPrefix
    return kind(ast.Literal(prefix), new, statement.comment, statement.into, statement.on_conflict)


def _namespace_of(client: Client, missing: Error) -> tuple[str, str] | None:
    """Return a hint and the statement that selects the namespace with the key that ``missing`` is about, or None.

    Only the first namespaces that the user may read are searched, one key in each. This happens on another connection,
    so that an open transaction reads nothing more.
    """
    statement = ast.Has((ast.Literal(missing.facts.get("subject")),))
    end = time.monotonic() + _SEARCH_S
    with suppress(Error), client.sibling() as other:  # if the search fails, the user still sees the error itself
        names = [name for name, *_ in other.run(ast.ShowNamespaces(), timeout=_SEARCH_S).rows]
        for name in names[:_NAMESPACES_MAX]:
            other.namespace = name
            with suppress(Error):  # the namespace does not allow such a key
                ((_, exists),) = other.run(statement, timeout=max(end - time.monotonic(), 0.001)).rows
                if exists and name != client.namespace:
                    use = f"USE {sql_table(name)}"
                    return f"this key exists in namespace {name}; to switch to it, run {use}", use
    return None
