"""Make a collection in the target of ``kvql copy`` equal to that in the source."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Any

from kvql import ast
from kvql.errors import Error
from kvql.files import members
from kvql.files.members import Row
from kvql.language.names import KEY
from kvql.values.differences import named_member
from kvql_shell.subcommands.copy_transactions import recoverable
from kvql_shell.subcommands.spool import spooled

if TYPE_CHECKING:
    from kvql.client import Client


def rows_of(client: Client, head: Row) -> Iterator[Row]:
    """Yield all rows of the collection whose summary is the value of ``head``."""
    was_exporting = client.exports
    client.exports = True
    try:
        result = client.run(members.query(ast.Name(client.namespace), _has_key(head.key)))
    finally:
        client.exports = was_exporting
    yield from map(Row._make, result.rows)
    yield from members.closing_rows(head)


def rows_of_redis(head: Row, reply: Sequence[Any]) -> Iterator[Row]:
    """Yield the rows for the reply with all members of a value in Redis."""
    from kvql_server.collections.rows import document_of
    from kvql_server.model.redis_texts import value_of

    if head.type == "LIST":
        yield from (head._replace(value=value_of(item)) for item in reply)
    elif head.type == "SET":
        yield from (head._replace(member=value_of(member)) for member in reply)
    elif head.type == "STREAM":
        yield from (head._replace(member=id.decode(), value=document_of(fields)) for id, fields in reply)
    else:
        for member, data in zip(map(value_of, reply[::2]), reply[1::2], strict=True):
            if head.type == "HASH":
                yield head._replace(member=member, value=value_of(data))
            else:
                yield head._replace(member=member, score=float(data) + 0.0)  # the addition turns -0 into 0


def are_equal(rows: Iterable[Row], present: Iterable[Row]) -> bool:
    """Return whether two collections have the same rows. Unlike ``content``, this keeps none of them in memory."""
    return digest(rows) == digest(present)


def content(rows: Iterable[Row], kind: str) -> Any:
    """Return a collection as the array or object that SHOW DIFF compares."""
    if kind == "LIST":
        return [row.value for row in rows]
    entries = [row for row in rows if kind != "STREAM" or row.value is not None]
    return dict([named_member(row.member, row.score, row.member if kind == "SET" else row.value) for row in entries])


def write(rows: Iterable[Row], target: Client) -> None:
    with spooled(members.batches(rows)) as batches, recoverable(target):
        for number, batch in enumerate(batches):
            _write(target, batch, is_first=number == 0)


def _write(target: Client, batch: list[Row], *, is_first: bool) -> None:
    try:
        target.run(members.insert_members(batch, replaces=is_first))
    except Error:
        if not is_first:  # a part must not pass for the whole collection
            with suppress(Error):
                target.run(ast.Delete(ast.Name(target.namespace), _has_key(batch[0].key)))
        raise


def digest(rows: Iterable[Row]) -> int:
    """Return a hash of members and their types. Their order counts only in a list."""
    total = 0
    for position, row in enumerate(map(Row.for_insert, rows)):
        member = position if row.type == "LIST" else row.member
        text = repr((row.type, member, row.score, row.value))
        total += int.from_bytes(blake2b(text.encode(), digest_size=16).digest(), "big")
    return total


def _has_key(key: str) -> ast.Expression:
    return ast.Compare("=", ast.Column((KEY,)), ast.Literal(key))
