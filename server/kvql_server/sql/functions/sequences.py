"""Define the functions of sequences. ``statements.write.sequences`` takes the numbers."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.language.dialects import Dialect
from kvql.language.full_names import written_name
from kvql.language.functions import Volatility
from kvql.values import Type
from kvql_server.request.sequence_aliases import TAKEN_ALIAS
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.signatures import BIGINT, BOOLEAN, VALUE, Signature

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.request.protocols import SequenceNumbers


_help: Final = partial(Help, "sequences")
_define: Final = partial(define, takes_call=True, volatility=Volatility.VOLATILE)
_SEQUENCE: Final = VALUE._replace(sql="text")


def _name(call: Call, given: Any) -> str:
    if type(given) is int:
        schema = sql_context(call).schema
        if schema is not None and (found := schema.relation(given)) is not None:
            return found.full_name
        given = functions.get("regclassout", Scalar).bound(call).call(given)
    return name_in(str(given), call.dialect)


def name_in(argument: str, dialect: Dialect) -> str:
    """Return the name of the sequence that an argument of ``nextval`` means."""
    return written_name(argument, folds=dialect.folds_names)


def _numbers(call: Call) -> SequenceNumbers:
    if call.lane.numbers is None:
        hint = "call nextval or setval directly in SELECT, INSERT, UPDATE … SET or MERGE"
        raise errors.error(errors.NOT_SUPPORTED, "a sequence cannot be changed here", hint=hint)
    return call.lane.numbers


def nextval(call: Call, sequence: Any) -> Any:
    return _numbers(call).next(_name(call, sequence))


_define(
    "nextval",
    [Signature([_SEQUENCE], Type.INTEGER, nextval)],
    _help("nextval(sequence)", "Advances the sequence and returns its next number."),
    changes_sequence=True,
)


def setval(call: Call, sequence: Any, number: int, is_called: bool = True) -> int:
    _numbers(call).set(_name(call, sequence), number, is_called=is_called)
    return number


_define(
    "setval",
    [Signature([_SEQUENCE, BIGINT, BOOLEAN], Type.INTEGER, setval, optional=1)],
    _help(
        "setval(sequence, n [, is_called])",
        "Makes the sequence continue after n. If `is_called` is FALSE, the next `nextval` returns n itself.",
    ),
    changes_sequence=True,
)


def currval(call: Call, sequence: Any) -> int:
    name = _name(call, sequence)
    if name not in call.lane.taken and not call.dialect.folds_names:
        name = call.lane.taken.get(TAKEN_ALIAS + name, name)
    return _taken(call, name, f'currval of sequence "{name}"')


_define(
    "currval",
    [Signature([_SEQUENCE], Type.INTEGER, currval)],
    _help(
        "currval(sequence)",
        "Returns the number that `nextval(sequence)` or `setval(sequence, n)` last returned in this session.",
    ),
)


def lastval(call: Call) -> int:
    return _taken(call, call.lane.taken.get("", ""), "lastval")


_define(
    "lastval",
    [Signature([], Type.INTEGER, lastval)],
    _help("lastval()", "Returns the `currval` of the sequence that this session last passed to `nextval`."),
)


def _taken(call: Call, name: str, shown: str) -> int:
    if name not in call.lane.taken:
        raise errors.error(errors.NOT_READY, f"{shown} is not yet defined in this session", hint="call nextval first")
    return int(call.lane.taken[name])
