"""Emit the notices which mean that an answer may be wrong as Python warnings, because programs rarely read notices.

Most have the severity WARNING. One depends on how the statement is written: a field such as ``version`` that no row has
probably means ``key.version``, because in the first release these names were the metadata of a pair.

A new warning about a result that may be right must not break a program that runs with ``-W error``. So send a plain
``Notice`` with the code ``DOUBT``, or call ``advise`` in the client.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Iterator, Sequence
from types import FrameType
from typing import Any, Final

import kvql
from kvql import ast
from kvql.errors import DOUBTS, SLIP, DoubtWarning, MetadataWarning, ResultWarning, SlipWarning
from kvql.language.names import ABSENT_FIELD, RESERVED, VALUE, exact, metadata_meant
from kvql.node import Node
from kvql.result import Notice

_ADVICE: Final[dict[str, type[Warning]]] = {SLIP: SlipWarning, **dict.fromkeys(DOUBTS, DoubtWarning)}
"""The classes for the notices that do not stop a strict program, by their codes."""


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
    """Emit these warnings, and the advice, at the line of the caller."""
    for warning in doubts(notices, statement):
        emit(warning)
    for notice in notices:
        if category := _ADVICE.get(notice.sqlstate):
            advise(category(notice.message + (f"\nHINT: {notice.hint}" if notice.hint else "")))


def emit(warning: Warning) -> None:
    """Emit a warning at the first frame outside this package."""
    warnings.warn(warning, stacklevel=_caller_level())


def advise(warning: Warning) -> None:
    """Do the same as ``emit``, but raise the warning only if a filter names its class. Under ``-W error``, show it."""
    category = type(warning)
    try:
        emit(warning)
    except category:
        frame = caller()
        action = _action_for_class(warning, frame)
        if action == "error":
            raise
        if action != "ignore":
            warnings.showwarning(warning, category, frame.f_code.co_filename, frame.f_lineno)
        if action not in ("always", "all"):
            # Python skips the warnings in this registry until the filters change, so a loop shows one
            registry = frame.f_globals.setdefault("__warningregistry__", {})
            registry[str(warning), category, frame.f_lineno] = True


def _action_for_class(warning: Warning, frame: FrameType) -> str:
    """Return the action of the first matching filter that names the class of the warning."""
    # since Python 3.14, a context can have its own filters
    filters: Any = getattr(warnings, "_get_filters", lambda: warnings.filters)()
    for action, message, category, module, line in filters:
        named = category if isinstance(category, tuple) else (category,)
        if type(warning) not in named or line not in (0, frame.f_lineno):
            continue
        if message is not None and not message.match(str(warning)):
            continue
        if module is None or module.match(frame.f_globals.get("__name__", "")):
            return str(action)
    return "default"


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
    inside = ("kvql", "functools")  # a cached property, such as ``Job.value``, is called from functools
    while frame.f_back is not None and frame.f_globals.get("__name__", "").partition(".")[0] in inside:
        level, frame = level + 1, frame.f_back
    return level
