"""Emit the notices which mean that an answer may be wrong as Python warnings, because programs rarely read notices.

Most have the severity WARNING. One depends on how the statement is written: a field such as ``version`` that no row has
probably means ``key.version``, because in the first release these names were the metadata of a pair.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterator, Sequence
from types import FrameType

import kvql
from kvql import ast
from kvql.errors import SLIP, MetadataWarning, ResultWarning, SlipWarning
from kvql.names import ABSENT_FIELD, RESERVED, VALUE, exact, metadata_meant
from kvql.node import Node
from kvql.result import Notice


def doubts(notices: Sequence[Notice], statement: str | ast.Statement | None) -> Iterator[ResultWarning]:
    """Yield a warning for each notice of ``statement`` which means that its answer may be wrong."""
    for notice in notices:
        name = notice.message.removeprefix(ABSENT_FIELD)
        meant = metadata_meant(notice.message, notice.hint)
        if notice.severity == "WARNING":
            yield ResultWarning(notice.message + (f"\nHINT: {notice.hint}" if notice.hint else ""))
        elif meant is not None and statement is not None and _is_bare(name, statement):
            advice = f"write {meant} for the metadata of the pair, or {VALUE}.{name} for the field"
            yield MetadataWarning(f"{notice.message}: {advice}")


def warn(notices: Sequence[Notice], statement: str | ast.Statement | None) -> None:
    """Emit these warnings, and those for slips, at the line of the caller."""
    for warning in doubts(notices, statement):
        emit(warning)
    for notice in notices:
        if notice.sqlstate == SLIP:  # it is not among the doubts, which strict programs turn into errors
            emit(SlipWarning(notice.message + (f"\nHINT: {notice.hint}" if notice.hint else "")))


def emit(warning: Warning) -> None:
    """Emit a warning at the first frame outside this package."""
    warnings.warn(warning, stacklevel=_caller_level())


def caller() -> FrameType:
    """Return the first frame outside this package."""
    return sys._getframe(_caller_level() - 1)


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
    """Return the ``stacklevel`` at which its caller finds the first frame outside this package."""
    level = 1
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_globals.get("__name__", "").partition(".")[0] == "kvql":
        level, frame = level + 1, frame.f_back
    return level
