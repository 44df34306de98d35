"""Hide the values of secret namespaces in what the shell itself displays or saves.

The server hides them in diffs, previews and errors. It can't do so for the events of a WATCH, which are data, or for
the text that the user types, which it never sees.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, parser
from kvql.compiler.statements import Prepared
from kvql.errors import Error
from kvql.language.names import KEY
from kvql.node import Node, found
from kvql.span import Span
from kvql.v1 import kvql_pb2 as pb
from kvql.values.differences import HIDDEN

if TYPE_CHECKING:
    from kvql.client import Client

LISTING: Final[Any] = Prepared(lambda: pb.Request(namespaces=pb.NamespacesCommand(secret=True)))
"""A statement that returns the names of the secret namespaces."""
_TIMEOUT_S: Final = 5.0
_MAKES_SECRET: Final = re.compile(
    r"""\b(?:NAMESPACE|TABLE)\s+(?:IF\s+NOT\s+EXISTS\s+)?"?([\w.]+)[^;]*?\bsecret\s*=\s*true""", re.IGNORECASE
)
_PLAIN_COMMAND: Final = re.compile(r"""\s*\\(?!set\b)[^'"]*""")
"""A backslash command that has no value."""
_GRANT: Final = re.compile(
    r"""\s*(?:GRANT|REVOKE)\s(?:(?!\b(?:TO|FROM)\b)[\w\s,.*"]|(?<=LIKE\s)'[^']*'|(?<=PREFIX\s)'[^']*')*"""
    r"""\b(?:TO|FROM)\s+(?:(?:USER|ROLE)\s+)?[\w"]+(?:\s+WHERE\s+KEY\s+LIKE\s+'[^']*')?[\s;]*""",
    re.IGNORECASE,
)
_WORD: Final = re.compile(r"\w+")
_WITHOUT_VALUES: Final = (
    ast.Get, ast.Has, ast.DeleteKeys, ast.KeyTransfer, ast.ShowKeys, ast.ShowData, ast.ShowPrefixes, ast.ShowDiff,
    ast.ShowHistory, ast.RestoreRevision, ast.Option, ast.AsOf, ast.Export, ast.Import, ast.Pop, ast.SourceFile,
)  # fmt: skip
_OTHER_FIELDS: Final = frozenset({"key", "keys", "limit", "offset", "ttl", "comment", "batch_size", "from_revision"})


def namespaces(client: Client) -> set[str]:
    """Return the secret namespaces. This uses another connection, so that it can't disturb the user's."""
    if client.foreign is not None:
        return set()
    with client.sibling() as other:
        return list_namespaces(other)


def list_namespaces(client: Client) -> set[str]:
    """Return the secret namespaces, using a connection that has no open transaction."""
    if client.foreign is not None:
        return set()
    return {name for (name,) in client.run(LISTING, timeout=_TIMEOUT_S).rows}


class WatchedNamespace:
    """Tells whether the namespace of a running WATCH is secret, which can change at any time. Close it at the end."""

    def __init__(self, client: Client, name: str) -> None:
        self._name = name
        self._other = client.sibling()
        self._was_secret = False
        self.is_secret()  # the namespace may be renamed or dropped before its first events are displayed

    def is_secret(self) -> bool:
        """Return whether to hide the events that have arrived so far. They are hidden if the server doesn't answer."""
        if not self._was_secret:
            try:
                secret = list_namespaces(self._other)
            except Error:
                return True
            # a search path may complete the name
            self._was_secret = any(self._name in (one, one.rpartition(".")[2]) for one in secret)
        return self._was_secret

    def close(self) -> None:
        self._other.close()


def made_secret(text: str) -> list[str]:
    """Return the namespaces that a text makes secret, even if it has a syntax error."""
    return _MAKES_SECRET.findall(text)


def _words(text: str) -> set[str]:
    return set(_WORD.findall(text.lower()))


def may_concern(text: str, in_use: str | None, secret: Collection[str] | None) -> bool:
    """Return whether a text may be about one of these namespaces. It needn't be a valid statement.

    Pass None if the server couldn't be asked. Any namespace may then be secret.
    """
    if secret is None:
        return True
    named = _words(text)
    return bool(made_secret(text)) or in_use in secret or any(_words(name) <= named for name in secret)


def is_only_a_grant(text: str) -> bool:
    """Return whether a text is a GRANT or REVOKE, which has no values. It needn't be a valid statement.

    If the semicolon is missing, the text also has the next statement, and that one may have values."""
    return _GRANT.fullmatch(text) is not None


def has_values(text: str, in_use: str | None, secret: Collection[str] | None) -> bool:
    """Return whether a statement may contain values of one of these namespaces."""
    return may_concern(text, in_use, secret) and without_values(text) != text


def without_values(text: str) -> str:
    """Return an entry of the prompt as the history keeps it for a secret namespace.

    If it has values, it becomes a comment, so that running it again can't store the placeholder.
    """
    if _PLAIN_COMMAND.fullmatch(text):
        return text
    try:
        spans = sorted({span for node, span in _values(parser.parse(text)) if span and not isinstance(node, ast.Param)})
    except Error:
        first, *rest = text.split(maxsplit=1) or [""]
        return f"-- {first} {HIDDEN}" if rest else text
    if not spans:
        return text
    for span in reversed(spans):
        text = text[: span.start] + HIDDEN + text[span.end :]
    return "\n".join([f"-- {line}" for line in text.splitlines()])


def value_variables(statement: ast.Statement) -> set[str | int]:
    """Return the variables from which a statement may take values."""
    return {parameter.name for node, _ in _values(statement) for parameter in found(node, ast.Param)}


def _values(node: Any, around: Span | None = None) -> Iterator[tuple[Node, Span | None]]:
    """Yield the constants and variables that may be values, as opposed to keys, limits and times, with their places."""
    if isinstance(node, tuple | list):
        for item in node:
            yield from _values(item, around)
    if not isinstance(node, Node) or isinstance(node, _WITHOUT_VALUES) or _compares_key(node):
        return
    span = node.span or around
    if isinstance(node, ast.Literal | ast.JsonObject | ast.JsonArray | ast.Param):
        yield node, span
        return
    for name in node._fields:
        if name not in _OTHER_FIELDS:
            yield from _values(getattr(node, name), span)


def _compares_key(node: Node) -> bool:
    if not isinstance(node, ast.Compare | ast.Like | ast.In):
        return False
    columns = node.find_all(ast.Column)
    return bool(columns) and all(column.parts == (KEY,) for column in columns) and node.find(ast.Select) is None
