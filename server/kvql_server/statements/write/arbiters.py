"""Find the unique indexes whose conflicts an INSERT handles: its *arbiters*."""

from __future__ import annotations

from kvql import errors
from kvql.dialects import dialect_of
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Index, Namespace
from kvql_server.sql.expressions import Scope, partial


def of(request: pb.Request, namespace: str, record: Namespace) -> tuple[bool, list[Index]]:
    """Return whether an existing key is a conflict to handle, and the arbiters besides that of the keys."""
    command = request.insert
    conflict, uniques = command.on_conflict, [index for index in record.indexes if index.unique]
    if conflict.constraint:
        if all(one.name != conflict.constraint for one in record.constraints):
            message = f'constraint "{conflict.constraint}" for table "{namespace}" does not exist'
            raise errors.error(errors.NO_SUCH_OBJECT, message)
        found = [index for index in uniques if index.name == conflict.constraint]
    elif conflict.target:
        scope = Scope.of(command.alias or namespace, record, dialect_of(request))
        columns = [scope.find(name.split(".")) for name in conflict.target]
        if [one.column for one in columns] == ["key"]:
            return True, []
        paths = {one.path if one.column == "value" else None for one in columns}
        known = partial.terms(conflict.target_where, scope, ()) if conflict.HasField("target_where") else frozenset()
        found = [one for one in uniques if set(one.paths) == paths]
        found = [one for one in found if not one.condition or partial.holds(one.condition, scope, known)]
    else:  # in a namespace without constraints, a unique index must be named
        found = (
            uniques if record.constraints or command.resolution or dialect_of(request).conflicts_on_any_index else []
        )
    is_named = bool(conflict.constraint or conflict.target)
    if is_named and not found:
        raise errors.error(
            errors.INVALID_REFERENCE if record.fields else errors.INVALID,
            "there is no unique constraint matching the ON CONFLICT specification",
            hint="name the column key, or the columns of a unique index",
        )
    key = record.enforced_by_keys
    others = [index for index in found if key is None or index.name != key.name]
    return not is_named or len(others) < len(found), others
