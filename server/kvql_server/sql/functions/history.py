"""Define the function that selects commits in the WHERE of SHOW HISTORY, SHOW DIFF REVISION and RESTORE REVISION."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from kvql import errors
from kvql.language.functions import Volatility
from kvql_server.sql.expressions.items import Item
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_types import TRUTH_TYPE
from kvql_server.sql.expressions.library.signatures import BIGINT, Signature

if TYPE_CHECKING:
    from kvql_server.sql.expressions.builder import Builder

AFFECTED_BY: Final = "affected_by"
"""The name of the function, and that of the variable in which a builder for commits has its ``Affected``."""
Affected: TypeAlias = dict[tuple[int, int], set[int]]
"""For the first and last revision of each call, the commits that it selects. The statement fills these sets after the
condition is translated, because that needs the history."""


def _translate(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    if AFFECTED_BY not in builder.variables:
        message = "affected_by works only in the WHERE of SHOW HISTORY, SHOW DIFF REVISION and RESTORE REVISION"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="for example: SHOW HISTORY WHERE affected_by(41)")
    revisions = [one.value for one in operands if one.is_constant and type(one.value) is int]
    if len(revisions) < len(operands):
        message = "the arguments of affected_by must be revisions, given as constant integers"
        raise errors.error(errors.INVALID, message, hint="SHOW HISTORY lists the revisions")
    if revisions[0] > revisions[-1]:
        hint = f"write affected_by({revisions[-1]}, {revisions[0]})"
        raise errors.error(errors.INVALID, "the older revision must come first", hint=hint)
    affected: Affected = builder.variables[AFFECTED_BY]
    selected = affected.setdefault((revisions[0], revisions[-1]), set())
    revision = builder.column(builder.scope.find(["revision"]), builder.scope.columns, is_bare=False)
    return Item(f"({revision.code} in {builder.bind(selected)})", revision.depth + 1, type=TRUTH_TYPE)


define(
    AFFECTED_BY,
    [Signature([BIGINT], "boolean"), Signature([BIGINT, BIGINT], "boolean")],
    Help(
        "history",
        "affected_by(revision [, last])",
        "Is true for the commits that read a value which `revision` had changed, or which another such commit had "
        "changed. With `last`, the mistake is a range of revisions. See "
        "[Commits that read a wrong value](undo.md#commits-that-read-a-wrong-value).",
    ),
    volatility=Volatility.VOLATILE,  # the result differs between commits, although the arguments are constant
    translate=_translate,
)
