"""Print any request without its values, for ``pg_stat_statements``."""

from __future__ import annotations

import re
from typing import Any, Final

from kvql.language.dialects import dialect_of
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql_server.model.commit_statement_format import CUT, TEXT_MAX
from kvql_server.sql.expressions.decompiler.styles import Shown
from kvql_server.sql.history.statement_text import writes
from kvql_server.sql.history.statement_text.definitions import flag, full_name, words

_LIST: Final = re.compile(r"\bIN \(\?(?:, \?)+\)")
"""A list of values. Programs send one statement with lists of many lengths, so the length is no part of a shape."""


def of_request(request: pb.Request, kind: str, in_use: str) -> str:
    """Return the shape of a request. Without a text in SQL, it has only the command and the namespace."""
    namespace = (request.namespace or in_use)[:NAMESPACE_LENGTH_MAX]
    # under PostgreSQL's rules, a query without FROM reads no namespace
    style = Shown(namespace if dialect_of(request).has_implicit_from else "")
    text = _LIST.sub(f"IN (?, {CUT})", writes.whole(style, request))
    if not text:
        text = _short_form(request, kind, in_use)
    text = words(flag("EXPLAIN", request.mode in (pb.MODE_EXPLAIN, pb.MODE_EXPLAIN_ANALYZE)), text)
    return text if len(text) <= TEXT_MAX else text[: TEXT_MAX - 1] + CUT


def _short_form(request: pb.Request, kind: str, in_use: str) -> str:
    verb = kind.upper()
    if kind == "transaction":
        return _name_in(pb.TransactionCommand.Action, request.transaction.action) or verb
    if kind == "write":
        verb = _name_in(pb.WriteMode, request.write.mode).removeprefix("WRITE_MODE_") or verb
    namespace = full_name(request.namespace or in_use)
    return words(verb.replace("_", " "), flag(f"/* {namespace} */", namespace))


def _name_in(enum: Any, number: int) -> str:
    known = enum.DESCRIPTOR.values_by_number.get(number)
    return "" if known is None else known.name
