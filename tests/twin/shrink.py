"""Make a statement or a script smaller, as long as it still shows a difference."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from tests.twin import tree, values
from tests.twin.model import Case
from tests.twin.tree import Constant, Sql, Trait


def statement(case: Case, still_differs: Callable[[Case], bool], attempts: int = 150) -> Case:
    """Return a smaller case. ``still_differs`` is called at most ``attempts`` times."""
    tried = {_identity(case)}
    position = 0
    has_shrunk = False
    while attempts > 0:
        # go on at the same position, because the candidates before it have just failed
        candidates = [*_smaller_cases(case)]
        start = position
        for position in range(start, len(candidates)):
            candidate = candidates[position]()
            if _identity(candidate) in tried:
                continue
            tried.add(_identity(candidate))
            attempts -= 1
            if still_differs(candidate):
                case = candidate
                has_shrunk = True
                break
            if attempts <= 0:
                break
        else:
            if not has_shrunk:
                break
            position = 0
            has_shrunk = False
    return case


def _identity(case: Case) -> tuple[object, ...]:
    return (*case.texts(), case.is_bound)


def _smaller_cases(case: Case) -> Iterator[Callable[[], Case]]:
    """Yield functions that make the candidates, those with the largest gain first."""
    if case.is_bound:
        yield lambda: replace(case, is_bound=False)
    for execution in range(case.executions) if case.executions > 1 else ():
        yield partial(_only, case, execution)
    for old, new in _steps(case.sql):
        yield partial(_with_part, case, old, new)


def _with_part(case: Case, old: Sql, new: Sql | None) -> Case:
    return replace(case, sql=tree.rewritten(case.sql, {old: new}))


def _only(case: Case, execution: int) -> Case:
    fixed = {one: replace(one, values=(one.value(execution),)) for one in tree.constants(case.sql)}
    return replace(case, sql=tree.rewritten(case.sql, {**fixed}), executions=1)


def _steps(root: Sql) -> Iterator[tuple[Sql, Sql | None]]:
    waiting = [root]
    while waiting:
        node = waiting.pop(0)
        if node.is_optional:
            yield node, None
        if Trait.FIXED in node.traits:
            continue
        children = [part for part in node.parts if isinstance(part, Sql)]
        if node.separator is not None and len(children) > 1:
            for child in children:
                yield node, replace(node, parts=tuple(one for one in children if one is not child))
        if node.type and children:
            inner = [one for one in tree.walk(node) if one is not node and _can_replace(one, node, root)]
            for one in inner[:6]:
                yield node, one
        if node.type in values.POOLS and not isinstance(node, Constant) and children:
            yield node, Constant(type=node.type, values=(values.POOLS[node.type].usual[0],))
        waiting += children


def _can_replace(inner: Sql, node: Sql, root: Sql) -> bool:
    """An item of the outermost SELECT can have any type. Elsewhere the type must stay."""
    if inner.type == node.type:
        return True
    return inner.type not in ("", "query", "table") and bool(inner.parts) and node in root.parts and not root.type


def script(history: list[Case], still_differs: Callable[[list[Case]], bool], attempts: int = 40) -> list[Case]:
    """Remove statements that ran before the case, and then rows and columns of the tables."""

    def accepts(candidate: list[Case]) -> bool:
        nonlocal attempts, history
        attempts -= 1
        if attempts < 0 or not still_differs(candidate):
            return False
        history = candidate
        return True

    if any(one.kind != "setup" for one in history):
        accepts([one for one in history if one.kind == "setup"])
    size = max(len(history) // 8, 1)
    while size:
        for end in range(len(history), 0, -size):
            accepts(history[: max(end - size, 0)] + history[end:])
        size //= 2
    for place in range(len(history)):
        for row in _rows(history[place].sql):
            if len(_rows(history[place].sql)) > 1:
                accepts(_changed(history, {row: None}))
    for column in dict.fromkeys(node.column for case in history for node in tree.walk(case.sql) if node.column):
        accepts(
            _changed(history, {node: None for case in history for node in tree.walk(case.sql) if node.column == column})
        )
    return history


def _changed(history: list[Case], changes: dict[Sql, Sql | None]) -> list[Case]:
    return [replace(case, sql=tree.rewritten(case.sql, changes)) for case in history]


def _rows(statement: Sql) -> list[Sql]:
    lists = [node for node in tree.walk(statement) if Trait.ANY_ORDER in node.traits]
    return [row for node in lists for row in node.parts if isinstance(row, Sql)]
