"""Define the functions that select commits in the WHERE of SHOW HISTORY, SHOW DIFF REVISION and RESTORE REVISION."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from kvql import errors
from kvql.language.functions import Volatility
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_types import TRUTH_TYPE
from kvql_server.sql.expressions.library.signatures import BIGINT, Signature

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

AFFECTED_BY: Final = "affected_by"
"""The name of the function, and that of the variable in which a builder for commits has its ``Affected``."""
Affected: TypeAlias = dict[tuple[int, int], set[int]]
"""For the first and last revision of each call, the commits that it selects. The statement fills these sets after the
condition is translated, because that needs the history."""
SAME_CALL: Final = "same_call"
"""The name of the function, and that of the variable with the commits that it selects for each argument."""
UNDONE: Final = "undone"
PARTLY_UNDONE: Final = "partly_undone"
UNREVIEWED: Final = "unreviewed"
COMMIT_STATES: Final = "commit_states"
"""The name of the variable in which a builder for commits has its ``CommitStates``."""
CommitStates: TypeAlias = dict[str, set[int]]
"""For each function without arguments that the condition calls, the commits that it selects. These are filled later
too."""
STATE_FUNCTIONS: Final[set[str]] = set()
"""The names of the functions that ``_define_state`` has defined."""


def _check_place(builder: Builder, name: str, example: str) -> None:
    if AFFECTED_BY not in builder.variables:
        message = (
            f"{name} can be used only in the WHERE clause of SHOW HISTORY, SHOW DIFF REVISION and RESTORE REVISION"
        )
        raise errors.error(errors.NOT_SUPPORTED, message, hint=f"for example: SHOW HISTORY WHERE {example}")


def _is_among(builder: Builder, selected: set[int]) -> Item:
    revision = builder.column(builder.scope.find(["revision"]), builder.scope.columns, is_bare=False)
    return Item(f"({revision.code} in {builder.bind(selected)})", revision.depth + 1, type=TRUTH_TYPE)


def _define_state(name: str, description: str) -> None:
    """Define a function without arguments that tests a commit. ``show_history.condition`` must have a finder for it."""

    def translate(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
        _check_place(builder, name, f"{name}()")
        states: CommitStates = builder.variables[COMMIT_STATES]
        return _is_among(builder, states.setdefault(name, set()))

    STATE_FUNCTIONS.add(name)
    described = Help("history", f"{name}()", description)
    define(name, [Signature([], "boolean")], described, volatility=Volatility.VOLATILE, translate=translate)


def _translate(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    _check_place(builder, AFFECTED_BY, "affected_by(41)")
    revisions = [one.value for one in operands if one.is_constant and type(one.value) is int]
    if len(revisions) < len(operands):
        message = "the arguments of affected_by must be revisions, given as constant integers"
        raise errors.error(errors.INVALID, message, hint="SHOW HISTORY lists the revisions")
    if revisions[0] > revisions[-1]:
        hint = f"use affected_by({revisions[-1]}, {revisions[0]})"
        raise errors.error(errors.INVALID, "the older revision must come first", hint=hint)
    affected: Affected = builder.variables[AFFECTED_BY]
    return _is_among(builder, affected.setdefault((revisions[0], revisions[-1]), set()))


def _translate_same_call(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    _check_place(builder, SAME_CALL, "same_call(41)")
    [revision] = operands
    if not revision.is_constant or type(revision.value) is not int:
        message = "the argument of same_call must be a revision, given as a constant integer"
        raise errors.error(errors.INVALID, message, hint="SHOW HISTORY lists the revisions")
    selected: dict[int, set[int]] = builder.variables[SAME_CALL]
    return _is_among(builder, selected.setdefault(revision.value, set()))


define(
    SAME_CALL,
    [Signature([BIGINT], "boolean")],
    Help(
        "history",
        "same_call(revision)",
        "Returns true for `revision`, and for the other commits of the `update`, `executemany`, IMPORT or statement "
        "with BATCHES that made it. See [Undoing a bulk call](undo.md#undoing-a-bulk-call).",
    ),
    volatility=Volatility.VOLATILE,
    translate=_translate_same_call,
)
define(
    AFFECTED_BY,
    [Signature([BIGINT], "boolean"), Signature([BIGINT, BIGINT], "boolean")],
    Help(
        "history",
        "affected_by(revision [, last])",
        "Returns true for commits that read a value changed by `revision`, or by another affected "
        "commit. Pass `last` to check a range of revisions. See "
        "[Commits that read a wrong value](undo.md#commits-that-read-a-wrong-value).",
    ),
    volatility=Volatility.VOLATILE,  # the result differs between commits, although the arguments are constant
    translate=_translate,
)
_define_state(
    UNDONE,
    "Returns true for commits that RESTORE REVISION has completely reverted, unless that undo was itself reverted. See "
    "[Repeating an undo](undo.md#repeating-an-undo).",
)
_define_state(
    PARTLY_UNDONE,
    "Returns true for commits of which RESTORE REVISION has reverted some changes, but not all. See "
    "[Repeating an undo](undo.md#repeating-an-undo).",
)
_define_state(
    UNREVIEWED,
    "Returns true for commits by a user with `max_unreviewed_rows` that no administrator has accepted yet. See "
    "[Reviewing a user's work](users.md#reviewing-a-users-work).",
)
