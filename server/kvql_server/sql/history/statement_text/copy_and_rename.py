"""Describe a COPY or RENAME of keys for the history of its commit."""

from __future__ import annotations

from kvql.language.names import sql_table
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql_server.model.commit_statement_format import (
    ANY_KEYS,
    BY_KEY,
    COPIES,
    DELETES,
    FILTERS,
    INSERTS,
    MOVES,
    NOTHING,
    OVERWRITES,
    READS_OWN,
    SEARCHES,
    SELECTS,
    line_of,
    read_line,
)


def lines(command: pb.TransferCommand, source: str) -> str:
    """Return the statement's text, followed by what it writes and reads in each namespace. ``source`` is in use."""
    into = command.namespace[: 2 * NAMESPACE_LENGTH_MAX + 1]
    target = into or source
    found = line_of(dict.fromkeys((target, source)), _text(command, into), NOTHING)

    if command.is_rename and source == target:
        found += line_of([source], "", MOVES)
    else:
        overwrites = OVERWRITES if command.on_conflict == command.DO_UPDATE else ""
        found += line_of([target], "", INSERTS + overwrites + (COPIES if source == target else ""))
        if command.is_rename:
            found += line_of([source], "", DELETES)

    # The reads are those of the equivalent SQL: DELETE … RETURNING for a rename, and a query by key for a copy.
    if not command.is_rename:
        found += read_line(source, f"{SEARCHES} {ANY_KEYS} {SELECTS}")
    elif command.is_prefix:
        found += read_line(source, f"{READS_OWN} {ANY_KEYS} {FILTERS} {BY_KEY}")
    else:
        found += read_line(source, READS_OWN)
    if command.on_conflict == command.DO_NOTHING:
        found += read_line(target, ANY_KEYS)
    return found


def _text(command: pb.TransferCommand, into: str) -> str:
    text = "RENAME" if command.is_rename else "COPY"
    text += " PREFIX ?" if command.is_prefix else " KEY ?"
    if command.HasField("new_key"):
        text += " TO ?"
    if into:
        text += f" INTO {sql_table(into)}"
    if command.on_conflict:
        text += " ON CONFLICT DO NOTHING" if command.on_conflict == command.DO_NOTHING else " ON CONFLICT DO UPDATE"
    return text
