"""Check what a grammar cannot express: the depth of nesting, where a subquery is allowed, and misread text."""

from __future__ import annotations

import re
from typing import Any, Final

from kvql import ast, errors
from kvql.node import Node, changed, found
from kvql.parser.lalr_parser import Check, paced, too_deep
from kvql.span import Span
from kvql.support.patterns import lazy_pattern
from kvql.values import NESTING_MAX


def nesting(node: Any, text: str, start: int, end: int, check: Check | None = None) -> None:
    """Raise error 54001 if a statement has more than a hundred levels of nested expressions or brackets."""
    from kvql.parser.trace import trace

    waiting = [(node, 0, NESTING_MAX + _FRAME)]
    for _ in paced(check):
        if not waiting:
            break
        item, depth, limit = waiting.pop()
        if type(item) is tuple:
            waiting += [(one, depth, limit) for one in item]
        elif isinstance(item, Node):
            if depth > limit:
                raise too_deep(item.span)
            if type(item) is ast.Select and depth > 1:
                limit = min(limit + _QUERY_FRAME, _DEPTH_MAX)
            waiting += [(getattr(item, name), depth + 1, limit) for name in item._fields]
    if text.count("(", start, end) <= NESTING_MAX:
        return
    open_brackets = 0
    for token in trace(text, start, check).tokens:
        bracket = text[token.start]
        if bracket in "([" and token.end == token.start + 1:
            open_brackets += 1
            if open_brackets > NESTING_MAX:
                raise too_deep(Span(token.start, token.end))
        elif bracket in ")]" and token.end == token.start + 1:
            open_brackets -= 1


_FRAME: Final = 5
"""The number of upper levels of a syntax tree that are not nested expressions: EXPLAIN, the statement, its clause, and
the item in the clause. The limit for nesting does not count them."""

_QUERY_FRAME: Final = 3
"""The number of such levels for each subquery: its brackets, the query and its clause."""
_DEPTH_MAX: Final = 200
"""The maximum depth with all these levels. Python's stack must have room for a recursive walk of the tree."""

SUBQUERY: Final = re.compile(r"\(\s*(?:--|/\*|SELECT|SHOW|VALUES|WITH)", re.IGNORECASE).search
"""Searches a text for a place where a subquery may begin: an opening bracket before a query or before a comment."""

_PARAMETER: Final = "compute the value first, with LET x = (SELECT …) or in your program, and pass it as a parameter"
_INSTEAD: Final[dict[type, str]] = {
    ast.Put: "use INSERT VALUES ('k', (SELECT …))",
    ast.Upsert: "use INSERT VALUES ('k', (SELECT …)) ON CONFLICT DO UPDATE SET value = EXCLUDED.value",
    ast.UpdateKey: "use UPDATE ns SET value = (SELECT …) WHERE key = 'k'",
    ast.Push: "use INSERT INTO MEMBERS OF ns (key, value) SELECT 'k', …",
    ast.Export: "use EXPORT (SELECT key, value FROM ns WHERE …) TO 'file'",
    ast.CreateIndex: "use a condition that refers only to the pair's own fields",
}
_PLACES: Final[dict[type, str]] = {
    ast.UpdateKey: "UPDATE k v",
    ast.Push: "PUSH",
    **dict.fromkeys((ast.Get, ast.Has, ast.DeleteKeys, ast.Expire, ast.Persist, ast.Pop), "a key"),
    **dict.fromkeys((ast.RenameKey, ast.CopyKey, ast.RenamePrefix, ast.CopyPrefix), "a key"),
    ast.AsOf: "AS OF",
    ast.ShowHistory: "SHOW HISTORY",
    ast.ShowDiff: "SHOW DIFF",
    ast.RestoreRevision: "RESTORE REVISION",
    ast.CreateIndex: "an index predicate",
    ast.Option: "a setting",
    ast.FieldDef: "DEFAULT",
    ast.Constraint: "CHECK",
    **{kind: kind.__name__.upper() for kind in (ast.Put, ast.Upsert, ast.Watch, ast.Restore, ast.Export, ast.Import)},
}
"""The statements and clauses that cannot contain a subquery, with their names for the error message."""


def subqueries(node: Any) -> None:
    """Raise error 0A000 for a subquery in a statement or clause that does not support one."""
    for place in found(node, Node):
        if type(place) in _PLACES:
            for item in found(changed(place, query=None) if type(place) is ast.Export else place, ast.Select):
                message, hint = no_subquery(type(place))
                raise errors.error(errors.NOT_SUPPORTED, message, hint=hint, span=item.span)


def no_subquery(place: type) -> tuple[str, str]:
    """Return the message and the hint for a subquery in a statement or clause of this class."""
    return f"a subquery is not supported in {_PLACES[place]}", _INSTEAD.get(place, _PARAMETER)


def places(node: Any, before: int) -> int:
    """Return the number of ``?`` parameters in the text, from its start to the end of this statement.

    ``before`` is the number of ``?`` in the statements before this one.
    """
    return max([before, *(item.name + 1 for item in found(node, ast.Param) if type(item.name) is int)])


WITH_PATTERN: Final = (ast.Count, ast.ShowKeys, ast.ShowData, ast.ShowPrefixes, ast.ShowDiff)
_WITH_VALUES: Final = frozenset({ast.Put, ast.Upsert, ast.UpdateKey})
_WRAPPERS: Final = frozenset({ast.Explain, ast.DryRun, ast.CheckAccess})
_SUSPECT_VALUE: Final = re.compile(r"[\s')](?:[@+*]|[-/%]=|[vV][aA][lL][uU][eE][-+*/%])").search
_SUSPECT_OPTION: Final = lazy_pattern(r"--[a-zA-Z]")
_COMMENT_AFTER: Final = lazy_pattern(r"[ \t]*(--[a-zA-Z][^\n]*)")
may_be_misread: Final = re.compile(r"(?i)[-@+*/%]|value|anti|semi|asof|batches").search
"""Finds something in every statement that ``misreadings`` refuses for its own text. It saves most statements a call."""
is_before_comment: Final = re.compile(r"[ \t]*--").match


def comment_after(text: str, at: int) -> str:
    """Return the comment that follows the ``;`` before ``at`` on the same line, if it could be an option."""
    comment = _COMMENT_AFTER.match(text, at) if text.startswith(("--", " ", "\t"), at) else None
    return comment[1] if comment else ""


def misreadings(
    node: Any, text: str, start: int, end: int, stop: int, base: int = 0, *, after: str = "", is_export: bool = False
) -> None:
    """Raise error 42601 if the text of a statement evidently doesn't say what was meant (see ``misreadings``).

    The statement's tokens are in ``text[start:end]``, and its ``;`` ends at ``stop``. The positions in its tree count
    from ``base``. With ``is_export``, unquoted values aren't checked, because releases up to 0.10 exported strings such
    as ``+1`` without quotes. Every statement passes here, so this function only makes the quick tests.
    """
    inner = node
    while type(inner) in _WRAPPERS:
        inner = inner.statement
    own = text[start:stop]
    after = after or comment_after(text, stop)
    has_option = after or ("--" in own and _SUSPECT_OPTION.search(own))
    has_value = has_pattern = has_alias = False
    if type(inner) in _WITH_VALUES:
        has_value = not is_export and _SUSPECT_VALUE(own) is not None
    elif type(inner) in WITH_PATTERN:
        has_pattern = "*" in own
    else:
        has_alias = _may_have_misread_alias(own)
    if not (has_option or has_value or has_pattern or has_alias):
        return
    from kvql.parser import misreadings

    written = misreadings.Written(node, text, start, end, base)
    if has_option:
        misreadings.check_comments(written, after)
    if has_value:
        misreadings.check_values(written)
    if has_pattern:
        misreadings.check_pattern(written)
    if has_alias:
        misreadings.check_aliases(written)


def _may_have_misread_alias(text: str) -> bool:
    if text.startswith("SELECT") and "VALUE" in text:
        return True
    lower = text.lower()
    if "join" in lower and ("anti" in lower or "semi" in lower or "asof" in lower):
        return True
    return "batches" in lower and lower.startswith(("update", "delete", "with", "dry", "explain"))
