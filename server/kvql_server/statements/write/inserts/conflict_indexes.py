"""Find the unique indexes that an ON CONFLICT clause covers. PostgreSQL calls them *arbiters*."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache

from kvql import errors
from kvql.language.dialects import KVQL, POSTGRES, Dialect, dialect_of
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Field, Index, Namespace, formula_in
from kvql_server.sql.costing import count_steps, uses
from kvql_server.sql.expressions import Scope, canonical, encoding, partial_indexes
from kvql_server.sql.expressions.canonical import Form, Forms
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.trees import QUERIES, terms_of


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
        columns = [scope.find(name.split(".")) for name in conflict.target if name]
        if [one.column for one in columns] == ["key"] and not conflict.target_expressions:
            return True, []
        parts = {canonical.column(one.column, one.path) for one in columns}
        found = [one for one in uniques if _is_named(one, parts, conflict, scope)]
    else:  # in a namespace without constraints, DO UPDATE only applies to a unique index that it names
        dialect = dialect_of(request)
        skips = dialect.writes_as_postgres and not conflict.assignments
        covers_all = record.constraints or command.resolution or skips or not dialect.has_editions
        found = uniques if covers_all else []
    is_named = bool(conflict.constraint or conflict.target)
    if is_named and not found:
        raise errors.error(
            errors.INVALID_REFERENCE if record.fields else errors.INVALID,
            "there is no unique constraint matching the ON CONFLICT specification",
            hint="specify (key) or the columns of a unique index as the conflict target",
        ).about(postgres_message="there is no unique or exclusion constraint matching the ON CONFLICT specification")
    key = record.enforced_by_keys
    others = [index for index in found if key is None or index.name != key.name]
    return not is_named or len(others) < len(found), others


def _is_named(index: Index, columns: set[Form], conflict: pb.OnConflict, scope: Scope) -> bool:
    """Return whether the target of ON CONFLICT names an index. ``columns`` are the plain columns in the target."""
    if _matches(index, columns, conflict, scope, scope.dialect):
        return True
    has_expressions = conflict.target_expressions and any(map(formula_in, index.paths))
    if has_expressions or (index.condition and conflict.HasField("target_where")):
        # the index may come from a dump or another port, with casts that only the other dialect adds by itself
        with suppress(errors.Error):
            return _matches(index, columns, conflict, scope, POSTGRES if scope.dialect.has_editions else KVQL)
    return False


def _matches(index: Index, columns: set[Form], conflict: pb.OnConflict, scope: Scope, dialect: Dialect) -> bool:
    def of_target(expression: pb.Expression) -> Form:
        return _form(_encoded(expression), scope.namespace, tuple(scope.fields), dialect)

    def of_index(stored: str) -> Form | None:
        with suppress(errors.Error):  # it is valid only in its own dialect
            return _form(stored, scope.namespace, tuple(scope.fields), dialect)
        return None

    parts = {of_index(own) if (own := formula_in(path)) else canonical.column("value", path) for path in index.paths}
    if parts != columns.union(map(of_target, conflict.target_expressions)):
        return False
    if not index.condition or not conflict.HasField("target_where"):
        return not index.condition
    # a partial index must have all rows that satisfy the WHERE after the target
    required = of_index(index.condition)
    return required is not None and _implies(conflict.target_where, required, of_target)


def _implies(where: pb.Expression, required: Form, form_of: Callable[[pb.Expression], Form]) -> bool:
    try:
        return canonical.implies(form_of(where), required)
    except errors.Error:
        # a term that no index can have, such as a subquery, does no harm if the other terms are enough
        known = []
        for term in terms_of(tree_of(where, 0))[: partial_indexes.STEPS_MAX]:
            with suppress(errors.Error):
                known.append(form_of(encoding.part_of(where, term)))
        if canonical.implies(Form(pb.OP_AND, operands=tuple(known)), required):
            return True
        raise


def _encoded(target: pb.Expression) -> str:
    """Check an expression in the target, and return it in the form in which the catalog stores those of an index."""
    if count_steps(target) > partial_indexes.STEPS_MAX:
        message = f"ON CONFLICT target is too complex (the limit is {partial_indexes.STEPS_MAX} operators and operands)"
        raise errors.error(errors.TOO_COMPLEX, message)
    if uses(target, QUERIES):
        raise errors.error(errors.NOT_SUPPORTED, "cannot use subquery in index expression")
    return b64encode(target.SerializeToString()).decode()


@lru_cache(maxsize=64)
def _form(stored: str, table: str | None, fields: tuple[Field, ...], dialect: Dialect) -> Form:
    scope = Scope(table, fields, dialect=dialect)
    return Forms(scope, is_loose=True).of(partial_indexes.bind_stored(stored, scope, Rules(dialect)))
