"""Warn if a statement reads a field such as ``version`` that no row has, because it probably means ``key.version``.

In the first release these names were the metadata of a pair. Programs rarely read notices, so they would get NULL
without noticing. The warning is derived from the server's notice, so that it also works with older servers.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterator, Sequence
from types import FrameType

import kvql
from kvql import ast
from kvql.errors import MetadataWarning
from kvql.names import ABSENT_FIELD, RESERVED, VALUE, exact, metadata_meant
from kvql.node import Node
from kvql.result import Notice


def warn(notices: Sequence[Notice], statement: str | ast.Statement) -> None:
    """Emit a ``MetadataWarning`` for each such field in the notices of ``statement``, at the line of the caller."""
    for notice in notices:
        name = notice.message.removeprefix(ABSENT_FIELD)
        meant = metadata_meant(notice.message, notice.hint)
        if meant is not None and _is_bare(name, statement):
            message = f"{notice.message}: write {meant} for the metadata of the pair, or {VALUE}.{name} for the field"
            warnings.warn(message, MetadataWarning, _caller_level())


def _is_bare(name: str, statement: str | ast.Statement) -> bool:
    """Return whether the statement has the name without ``key.`` or ``value.``, and nowhere as ``value.name``."""
    tree = kvql.parse(statement)[0] if isinstance(statement, str) else statement
    before = {("", *parts)[-2].lower() for parts in _names(tree) if exact(parts[-1]) == name}
    return VALUE not in before and bool(before - RESERVED)


def _names(statement: ast.Statement) -> Iterator[tuple[str, ...]]:
    """Yield the names in a statement, except those before IS MISSING: the user expects that these may be absent."""
    waiting: list[object] = [statement]
    while waiting:
        node = waiting.pop()
        if isinstance(node, ast.Column):
            yield node.parts
        elif isinstance(node, tuple):
            waiting += node
        elif isinstance(node, Node) and not (isinstance(node, ast.IsTest) and node.kind is ast.TestKind.MISSING):
            waiting += [getattr(node, name) for name in node._fields]


def _caller_level() -> int:
    """Return the ``stacklevel`` at which ``warn`` finds the first frame outside this package."""
    level = 1
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and frame.f_globals.get("__name__", "").partition(".")[0] == "kvql":
        level, frame = level + 1, frame.f_back
    return level
