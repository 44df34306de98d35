"""Emit a Python warning for each notice that says a result may be wrong, because programs rarely read notices.

Most have the severity WARNING. One depends on how the statement is written: a field such as ``version`` that no row has
probably means ``key.version``, because in the first release these names were the metadata of a pair.

A new warning about a result that may be right must not break a program that runs with ``-W error``. So send a plain
``Notice`` with the code ``DOUBT``, or call ``advise`` in the client.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from kvql import ast
from kvql.errors import DOUBTS, SLIP, DoubtWarning, MetadataWarning, ResultWarning, SlipWarning
from kvql.language.names import RESERVED, VALUE, exact
from kvql.node import Node
from kvql.result import Notice, metadata_meant
from kvql.support.warning import advise, emit

_ADVICE: Final[dict[str, type[Warning]]] = {SLIP: SlipWarning, **dict.fromkeys(DOUBTS, DoubtWarning)}
"""The classes for the notices that do not stop a strict program, by their codes."""


def doubts(notices: Sequence[Notice], statement: str | ast.Statement | None) -> Iterator[ResultWarning]:
    """Yield a warning for each notice of ``statement`` which means that its answer may be wrong."""
    for notice in notices:
        name = notice.subject or ""
        meant = metadata_meant(notice)
        if notice.severity == "WARNING":
            yield ResultWarning(notice.message + (f"\nHINT: {notice.hint}" if notice.hint else ""))
        elif meant is not None and statement is not None and _is_bare(name, statement):
            advice = f"use {meant} for the key's metadata, or {VALUE}.{name} for the field"
            yield MetadataWarning(f"{notice.message}: {advice}")


def warn(notices: Sequence[Notice], statement: str | ast.Statement | None) -> None:
    """Emit these warnings, and the advice, at the line of the caller."""
    for warning in doubts(notices, statement):
        emit(warning)
    for notice in notices:
        if category := _ADVICE.get(notice.sqlstate):
            advise(category(notice.message + (f"\nHINT: {notice.hint}" if notice.hint else "")))


def _is_bare(name: str, statement: str | ast.Statement) -> bool:
    """Return whether the statement has the name without ``key.`` or ``value.``, and nowhere as ``value.name``."""
    from kvql.parser import parse

    tree = parse(statement)[0] if isinstance(statement, str) else statement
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
