"""Print the SQL statements that write, through the decompiler."""

from __future__ import annotations

from kvql.printer.statements import statement
from kvql.v1 import kvql_pb2 as pb
from kvql_server.model.commit_statement_format import CUT
from kvql_server.sql.expressions.decompiler.expressions import MALFORMED
from kvql_server.sql.expressions.decompiler.statements import SQL_COMMANDS, Decompiler
from kvql_server.sql.expressions.decompiler.styles import Shown
from kvql_server.sql.history import actions


def line(request: pb.Request, in_use: str) -> str:
    """Return the lines that a commit records for a statement, or an empty text."""
    style = Shown(in_use)
    text = whole(style, request)
    return actions.lines_of(request, in_use, list(style.tables), text) if text else ""


def whole(style: Shown, request: pb.Request) -> str:
    """Print a statement of SQL without its values, or return an empty text."""
    try:
        if request.WhichOneof("command") not in SQL_COMMANDS:
            from kvql_server.sql.history.statement_text import definitions

            return definitions.statement(definitions.Parts(request, style), request)
        text = statement(Decompiler(request, style).statement())
    except MALFORMED:  # the statement reports it
        return CUT
    return text.replace(" NAMESPACE", "", 1) if request.HasField("truncate") else text
