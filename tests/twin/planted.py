"""List the faults that the twin must find. Each replaces one function of a server in this process.

No cache of a module keeps the results of these functions, so a fault ends with its test.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from kvql_server.frontends.postgres import prepared
from kvql_server.sql.expressions import partial_indexes, view_dialect_boundaries
from kvql_server.sql.scans import indexed
from kvql_server.statements.constraints import checking, single_row_checks
from kvql_server.statements.write.views import updatable_views

from kvql.compiler import compile_statement
from tests.twin.crossing import laws


class Fault(NamedTuple):
    name: str
    owner: object
    function: str
    replacement: Callable[..., Any]
    law: laws.Law | None = None
    """The law that it breaks. Without one, the comparison with PostgreSQL finds it."""
    scene: int = 0
    """The scene to try first. This only saves time."""


async def _skip(*_: Any, **__: Any) -> None:
    return None


def _stale(*arguments: Any, right=single_row_checks.generator) -> single_row_checks.Generator:
    return right(*arguments)._replace(reads=frozenset())


def _without_conflict_condition(*arguments: Any, **options: Any) -> Any:
    request = compile_statement(*arguments, **options)
    if request.insert.on_conflict.HasField("where"):
        request.insert.on_conflict.ClearField("where")
    return request


def _with_one_assignment(*arguments: Any, **options: Any) -> Any:
    request = compile_statement(*arguments, **options)
    if len(request.update_rows.assignments) > 1:
        del request.update_rows.assignments[1:]
    return request


async def _without_last_key(*arguments: Any, right=indexed._keys) -> list[str] | None:
    keys = await right(*arguments)
    return keys and keys[:-1]


_WRITE: Final = laws.write_changes_shown_rows
_PARTIAL: Final = laws.partial_index_changes_no_answer
FAULTS: Final = (
    Fault("CHECK is off", single_row_checks, "check", lambda *_: None),
    Fault("UNIQUE is off", checking._Checker, "_unique", _skip, scene=1),
    Fault("a child needs no parent", checking._Checker, "_parents", _skip, scene=6),
    Fault("a parent leaves its children", checking._Checker, "_act", _skip, scene=2),
    Fault("UPDATE keeps a generated column", single_row_checks, "generator", _stale),
    Fault("DO UPDATE ignores WHERE", prepared, "compile_statement", _without_conflict_condition, scene=6),
    Fault("UPDATE sets only one column", prepared, "compile_statement", _with_one_assignment),
    Fault(
        "a view has the writer's rules", view_dialect_boundaries, "bordered", lambda expression, _: expression, _WRITE
    ),
    Fault("CHECK OPTION is off", updatable_views, "_check", _skip, laws.checked_view_takes_shown_rows),
    Fault("a partial index has the reader's rules", partial_indexes, "keeps_meaning", lambda *_: True, _PARTIAL, 12),
    Fault("a partial index serves every query", partial_indexes, "holds", lambda *_: True, _PARTIAL, 49),
    Fault("an index loses a row", indexed, "_keys", _without_last_key, laws.index_changes_no_answer),
)
