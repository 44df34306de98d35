"""Choose the lock on a table whose definition changes, as PostgreSQL does (manual, 13.3.1, and ALTER TABLE).

A mode that admits others needs ``harmless_conflicts`` to accept the change. Otherwise their commits would fail instead.
"""

from __future__ import annotations

from msgspec.structs import replace

from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import FOREIGN_KEY, Namespace
from kvql_server.request import lock_modes as modes


def changes_only_views(before: Namespace, after: Namespace | None, *, is_writable: bool) -> bool:
    if after is None:
        return False
    if after == before:  # a view was replaced, or a child has got another foreign key
        return not is_writable
    return replace(after, readers=before.readers) == before


def mode_of(request: pb.Request, name: str, before: Namespace, after: Namespace | None) -> int:
    """Return the mode for a table whose record a request has changed, or removed."""
    command = request.WhichOneof("command")
    if after is None:
        return modes.ACCESS_EXCLUSIVE
    if command == "create_index":
        return modes.SHARE_UPDATE_EXCLUSIVE if request.create_index.concurrently else modes.SHARE
    if request.refresh_view.concurrently:
        return modes.EXCLUSIVE
    if request.drop.concurrently and after.constraints == before.constraints:
        return modes.SHARE_UPDATE_EXCLUSIVE
    if command == "alter" and request.alter.name == name:
        return max(map(_of_action, request.alter.actions))
    is_for_sequence = command == "create_sequence" or any(map(_sets_sequence, request.alter.actions))
    if is_for_sequence and after == before:
        return modes.ACCESS_SHARE
    is_referenced = replace(after, children=before.children) == before and {*before.children} <= {*after.children}
    if is_referenced and (command == "alter" or request.create_namespace.constraints):
        return modes.SHARE_ROW_EXCLUSIVE
    return modes.ACCESS_EXCLUSIVE


def _sets_sequence(action: pb.Alteration) -> bool:
    return action.action == pb.Alteration.SET_SEQUENCE


def _of_action(action: pb.Alteration) -> int:
    if action.action == pb.Alteration.VALIDATE_CONSTRAINT:
        return modes.SHARE_UPDATE_EXCLUSIVE
    if action.action == pb.Alteration.ADD_CONSTRAINT and all(one.kind == FOREIGN_KEY for one in action.constraints):
        return modes.SHARE_ROW_EXCLUSIVE
    return modes.ACCESS_EXCLUSIVE
