"""Replace the stored heads of collections in a result with their summaries, and add a notice.

A *head* is the pair under a collection's key (see ``kvql_server.collections``). Inside a statement, it is marked so
that no write can copy it. The mark is removed only here.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any

from kvql import ast, errors
from kvql.printer.words import members_of
from kvql.result import Notice, Result, WarningNotice
from kvql_server.collections.heads import summary
from kvql_server.engines.errors import Unusual
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.request.pages import Pages

Rows = list[tuple[Any, ...]]


def has_heads(rows: Iterable[Sequence[Any]]) -> bool:
    return any(map(is_head, chain.from_iterable(rows)))


def without_heads(rows: Rows) -> Rows:
    """Return the rows of a prepared function, or leave the statement to the general path."""
    if has_heads(rows):
        raise Unusual
    return rows


def refuse_copy(rows: Iterable[Sequence[Any]]) -> None:
    """Raise 42809 if the rows of INSERT … SELECT have a head, which would arrive without its members."""
    if has_heads(rows):
        message = "the value of a collection is only a summary, and cannot be copied: use MEMBERS OF"
        hint = (
            "exclude collections with WHERE key.type NOT IN ('LIST', 'SET', 'ZSET', 'HASH', 'STREAM'), and copy them "
            "with INSERT INTO MEMBERS OF … (key, key.type, member, score, value) SELECT … FROM MEMBERS OF …"
        )
        raise errors.error(errors.WRONG_OBJECT, message, hint=hint)


def show(call: Call, result: Result, namespaces: Collection[str]) -> None:
    """Change the result of a statement whose transaction has opened these namespaces with collections."""
    name = next(iter(namespaces)) if len(namespaces) == 1 else "ns"
    kind = Notice if call.principal.local else WarningNotice  # see ``kvql.protocol.codec.decode_notices``
    hint = f"to see the members, use SELECT * FROM {members_of(ast.Name(name))}"
    notice = kind("the value column shows only a summary of each collection", hint, errors.SUMMARY)
    if type(result.rows) is Pages:
        result.rows.convert = partial(_summarized, result.notices, notice)
    elif isinstance(result.rows, list):
        result.rows = _summarized(result.notices, notice, result.rows)


def _summarized(notices: list[Notice], notice: Notice, rows: Rows) -> Rows:
    if not has_heads(rows):
        return rows
    if notice not in notices:
        notices.append(notice)
    return [tuple(map(summary, row)) for row in rows]
