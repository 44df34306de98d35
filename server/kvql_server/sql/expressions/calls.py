"""Translate the calls of scalar functions to Python code. A function's record can have a translation of its own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import errors
from kvql.language.extensions import check_not_text_search
from kvql.language.functions import takes
from kvql.language.names import short
from kvql.support.patterns import lazy_pattern
from kvql_server.request.running_request import SEARCH_COST, Work
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import comparands
from kvql_server.sql.expressions.code_fragments import Item, deepest
from kvql_server.sql.expressions.library import functions, pattern_rules
from kvql_server.sql.expressions.library.functions import F, Scalar
from kvql_server.sql.expressions.runtime import length_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

T = TypeVar("T")

_BRIEF_LENGTH: Final = 1000
_BRIEF_S: Final = 0.005
_CLASS_SIZE: Final = 8
"""RE2 needs about this many instructions for a class that includes characters beyond ASCII."""
_GROUPS_PER_STEP: Final = 8
"""Recording this many groups doubles the time of a step."""
_REPEAT: Final = lazy_pattern(r"([0-9]{1,4}),?\}")


def call(builder: Builder, name: str, operands: list[Item]) -> Item:
    """Translate a call. Raise error 42883 if no such function takes this number of arguments."""
    function = functions.find(name)
    if not isinstance(function, Scalar):
        raise unknown(name)
    if function.takes_call:
        function = for_request(builder, function)
    if not function.takes(len(operands)):
        message = f"{takes(name, function.least, function.most)}, not {len(operands)}"
        raise errors.error(errors.UNKNOWN_FUNCTION, message)
    return (function.translate or plain)(builder, function, operands)


def for_request(builder: Builder, function: F) -> F:
    """Give the request to a function that takes it."""
    if builder.call is None:
        raise errors.error(errors.NOT_SUPPORTED, f"{function.name} is not supported in {builder.clause}")
    builder.needs_rows = True
    builder.constants.reads_session = True
    return function.bound(builder.call)


def prepared(builder: Builder, function: Scalar, operands: list[Item]) -> list[Item]:
    """Return the arguments as their parameters need them: constants as JSON, and patterns with their checks."""
    parameters = function.parameters([one.type for one in operands])
    out = [*operands]
    for at, parameter in enumerate(parameters):
        if parameter.reads_json:
            out[at] = comparands.as_json(builder, out[at])
        elif parameter.is_pattern:
            known = out[at].known
            builder.extra += SEARCH_COST if known is None else builder.constants.derive(_search_cost, known).value
            out[at] = marked_pattern(builder, out[at])
    return out


def marked_pattern(builder: Builder, pattern: Item) -> Item:
    """Return a regular expression with the mark that selects the dialect's way of matching."""
    dialect = builder.rules.dialect
    if not dialect.has_unicode_patterns:
        return pattern
    mark = pattern_rules.with_word_boundaries if dialect.accepts_re2_syntax else pattern_rules.marked
    if pattern.known is not None:
        return replace(builder.known(builder.constants.derive(mark, pattern.known)), type=pattern.type)
    builder.settle(pattern)
    return Item(f"{builder.bind(mark)}({pattern.code})", pattern.depth + 1, pattern.type)


def _search_cost(pattern: Any) -> int:
    return _pattern_cost(pattern) if type(pattern) is str else 0


@lru_cache(maxsize=256)
def _pattern_cost(pattern: str) -> int:
    """Estimate the time of a search for each byte of the text, relative to an ordinary operator.

    The result decides which rows a server computes in a thread. It is rounded coarsely, because a prepared statement
    needs new code for each different result.
    """
    repeats = sum(map(int, _REPEAT.findall(pattern)))
    size = len(pattern) + repeats + _CLASS_SIZE * sum(map(pattern.count, (".", "[^", "\\")))
    cost = size * (1 + pattern.count("(") // _GROUPS_PER_STEP)
    return SEARCH_COST << (cost // SEARCH_COST).bit_length() // 2 * 2


def _call_briefly(function: Callable[..., Any], *arguments: Any) -> Any:
    """Call a function from a prepared statement, which has no deadline. If the call is slow, raise an error, so that
    the general path runs the statement instead."""
    if sum(map(length_of, arguments)) <= _BRIEF_LENGTH:
        return function(*arguments)
    work = Work(_BRIEF_S)
    result = work.compute(function, *arguments)
    work.check()
    return result


def plain(builder: Builder, function: Scalar, operands: list[Item], *, checks_deadline: bool = False) -> Item:
    """Return the code that passes the arguments to the Python function of the signature that fits their values.

    ``checks_deadline`` says that the function calls ``check_deadline``, as all those with a pattern do.
    """
    operands = prepared(builder, function, operands)
    is_prepared = builder.call is not None and sql_context(builder.call).makes_function
    is_limited = is_prepared and (checks_deadline or function.takes_pattern)
    compute = builder.bind(builder.checked(partial(_call_briefly, function.call) if is_limited else function.call))
    arguments = builder.spread([one.code for one in operands])
    result = function.result_type([one.type for one in operands])
    return Item(f"{compute}({arguments})", deepest(operands, 3), result, passed=operands)


def in_order(name: str, arguments: Sequence[tuple[str, T]], constant: Callable[[Any], T]) -> list[T]:
    """Put the arguments that are written ``name => value`` at their positions, and fill the gaps with defaults. Each
    argument comes with its name, or with an empty text."""
    function = functions.find(name)
    if function is None:
        raise unknown(name)
    defaults = function.named_parameters
    names, given = [*defaults], dict[int, T]()
    for at, (label, argument) in enumerate(arguments):
        if label and label not in names:
            hint = (
                f"its parameters are {', '.join(names)}"
                if names
                else "pass the arguments by position instead of by name"
            )
            raise errors.error(
                errors.UNKNOWN_FUNCTION, f"function {short(name)} has no parameter {short(label)}", hint=hint
            )
        if not label and at and arguments[at - 1][0]:
            raise errors.error(errors.SYNTAX, "positional argument cannot follow named argument")
        position = names.index(label) if label else at
        if position in given:
            raise errors.error(errors.SYNTAX, f"argument {label} is given more than once")
        given[position] = argument
    for at in range(max(given)):
        if at not in given and defaults[names[at]] is None:
            raise errors.error(errors.UNKNOWN_FUNCTION, f"function {name} is missing the required argument {names[at]}")
    return [given[at] if at in given else constant(defaults[names[at]]) for at in range(max(given) + 1)]


def unknown(name: str) -> errors.Error:
    """Return the error for a name that no function has, with a hint at the one that may be meant."""
    from kvql.language.function_hints import hint_for

    check_not_text_search(name)
    shown = name if name.isidentifier() and len(name) <= 64 else "of that name"
    hint = hint_for(name, [one.name for one in functions.every()])
    return errors.error(errors.UNKNOWN_FUNCTION, f"function {shown} does not exist", hint=hint)
