"""Define the functions of sequences. ``statements.write.sequences`` takes the numbers."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.dialects import Dialect
from kvql.values import Type
from kvql_server.sql.expressions.library.signatures import BOOLEAN, FUNCTIONS, INTEGER, VALUE, define

if TYPE_CHECKING:
    from kvql_server.request.context import Call


def _name(call: Call, given: Any) -> str:
    if type(given) is int and "regclassout" in FUNCTIONS:
        given = FUNCTIONS["regclassout"].definitions[0].compute(call, given)
    return name_in(str(given), call.dialect)


def name_in(argument: str, dialect: Dialect) -> str:
    """Return the name of the sequence that an argument of ``nextval`` means."""
    name = re.sub(r'^(public|"public")\.', "", argument)
    if name.startswith('"') and name.endswith('"'):
        return name[1:-1].replace('""', '"')
    return name.lower() if dialect.folds_names else name


def _numbers(call: Call) -> Any:
    if call.lane.numbers is None:
        hint = "call it directly in SELECT, INSERT, UPDATE … SET or MERGE"
        raise errors.error(errors.NOT_SUPPORTED, "a sequence cannot be changed here", hint=hint)
    return call.lane.numbers


@define("nextval", Type.INTEGER, VALUE, takes_call=True)
def nextval(call: Call, sequence: Any) -> Any:
    return _numbers(call).next(_name(call, sequence))


@define("setval", Type.INTEGER, VALUE, INTEGER, BOOLEAN, optional=1, takes_call=True)
def setval(call: Call, sequence: Any, number: int, is_called: bool = True) -> int:
    _numbers(call).set(_name(call, sequence), number, is_called=is_called)
    return number


@define("currval", Type.INTEGER, VALUE, takes_call=True)
def currval(call: Call, sequence: Any) -> int:
    return _taken(call, name := _name(call, sequence), f'currval of sequence "{name}"')


@define("lastval", Type.INTEGER, takes_call=True)
def lastval(call: Call) -> int:
    return _taken(call, "", "lastval")


def _taken(call: Call, name: str, shown: str) -> int:
    if name not in call.lane.taken:
        raise errors.error(errors.NOT_READY, f"{shown} is not yet defined in this session", hint="call nextval first")
    return call.lane.taken[name]
