"""Find the tables that a statement uses, for the ``rules``. The statement's names must have been resolved."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import ExitStack, closing
from typing import Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call
from kvql_server.request.feature_detection import messages_in
from kvql_server.transaction import Transaction

_TABLE_SOURCES: Final = (pb.Source.NAMESPACE, pb.Source.HISTORY, pb.Source.MEMBERS)


def named_in(request: pb.Request, current: str) -> set[str]:
    """Return the names in all clauses and subqueries of a request. ``current`` is the namespace in use."""
    names: set[str] = set()
    for message in messages_in(request):
        if isinstance(message, pb.Request):  # the request itself, or a write in WITH
            names |= named_by_command(message, current)
        elif isinstance(message, pb.Source):
            if message.kind in _TABLE_SOURCES:
                names.add(message.name or current)
        elif getattr(message, "from_session", False):
            names.add(getattr(message, "namespace", "") or current)
        elif not isinstance(message, pb.Input):
            names.add(getattr(message, "namespace", ""))
    return names - {""}


def named_by_command(request: pb.Request, current: str) -> set[str]:
    """Return the names that a command acts on, such as the target of an INSERT, without those in its queries."""
    name = request.WhichOneof("command")
    command: Any = getattr(request, name) if name else None
    match command:
        case pb.SelectCommand():
            return set()
        case pb.TruncateCommand():
            return {command.namespace or current, *command.others}
        case pb.DropCommand() | pb.LockCommand():
            return set(command.names)
        case pb.AlterCommand():
            return {command.name, *[one.new_name for one in command.actions if one.action == pb.Alteration.RENAME]}
        case pb.RestoreNamespaceCommand():
            return {command.namespace, command.name or command.namespace}
        case pb.CommentCommand() | pb.CreateViewCommand() | pb.RefreshViewCommand():
            return {command.name}
        case pb.TransferCommand():
            return {current, command.namespace or current}
    if any(hasattr(command, field) for field in ("namespace", "key", "keys")):
        return {getattr(command, "namespace", "") or current}
    return set()


async def behind_views(call: Call, names: Iterable[str]) -> frozenset[str]:
    """Return the names together with all that their views read, and with the tables of their indexes. A materialized
    view counts as a plain table."""
    may_be_index = call.request.WhichOneof("command") in ("drop", "alter", "comment_on")
    found: set[str] = set()
    pending = list(names)
    with ExitStack() as stack:
        transaction = call.lane.transaction  # it may have its own definitions
        if transaction is None:
            transaction = stack.enter_context(closing(Transaction(call.engine, "", tracked=False, read_only=True)))
        while pending:
            name = pending.pop()
            if name in found:
                continue
            found.add(name)
            record = await call.access.catalog.namespace(transaction, name)
            if record is not None and record.view is not None:
                pending += record.view.reads
            elif record is None and may_be_index:
                index = name.rpartition(".")[2]
                tables = await call.access.catalog.namespaces(transaction)
                pending += [table for table, other in tables if any(one.name == index for one in other.indexes)]
    return frozenset(found)
