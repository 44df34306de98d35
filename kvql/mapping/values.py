"""Check the arguments and convert the values of the dicts of ``kvql.open`` and ``kvql.aio.open``."""

from __future__ import annotations

import marshal
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta
from decimal import Decimal
from functools import lru_cache, partial
from numbers import Real
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, TypeVar

from kvql.language.names import resembles_summary

if TYPE_CHECKING:
    import typing_extensions

    from kvql import ast

    V = typing_extensions.TypeVar("V", default=Any)  # ``typing`` has defaults only from Python 3.13 on
    K = typing_extensions.TypeVar("K", default=str)
else:
    V = TypeVar("V")
    K = str

Coder = Callable[[Any], Any]
MISSING: Final[Any] = object()
_EXACT: Final = frozenset({str, int, float, bool, bytes, Decimal, type(None)})

if TYPE_CHECKING:

    class OfTypes(Generic[V, K]): ...

else:

    class OfTypes(Generic[V]):
        """Only type checkers know the type of the keys, because ``Store[Order]`` needs a default for it."""

        def __class_getitem__(cls, types):
            has_key_type = type(types) is tuple and len(types) == 2 and cls.__parameters__ == (V,)
            return super().__class_getitem__(types[0] if has_key_type else types)


class HistoryEntry(NamedTuple):
    """One change of a pair. ``event`` is PUT, UPDATE, DELETE or EXPIRE; after the last two, ``value`` is None."""

    revision: int
    time: datetime
    user: str | None
    event: str
    value: Any


def unchanged(value: Any) -> Any:
    return value


def with_floats(value: Any) -> Any:
    """Round the decimal numbers inside a JSON value to floats. A value that is itself a DECIMAL stays one."""
    if type(value) is dict:
        return {name: _rounded(item) for name, item in value.items()}
    if type(value) is list:
        return [_rounded(item) for item in value]
    return value


def _rounded(item: Any) -> Any:
    return float(item) if type(item) is Decimal else with_floats(item)


def _decoded(decoder: Coder, floats: bool, value: Any) -> Any:
    try:
        return decoder(with_floats(value) if floats else value)
    except Exception:
        # No encoder has made the summary of a collection. The decoder comes first, because a document can look alike.
        if resembles_summary(value):
            return value
        raise


def decoder_for(decoder: Coder | None, *, floats: bool) -> Coder:
    """Return the function for each value that is read. It can be pickled if ``decoder`` can."""
    if decoder is None:
        return with_floats if floats else unchanged
    return partial(_decoded, decoder, floats)


def check_plain(value: Any, encode: Coder, decode: Coder) -> None:
    """Raise 22023 if a value would come back changed. The program's own coders are trusted."""
    if encode is not unchanged or (decode is not unchanged and decode is not with_floats):
        return
    if type(value) is dict or type(value) is list:
        try:
            # This is the fastest way to tell that it only contains built-in types, which are exact.
            # The comparison catches NumPy's values, which marshal turns into bytes.
            if marshal.loads(marshal.dumps(value)) == value:
                return
        except (TypeError, ValueError):
            pass
    if type(value) not in _EXACT:
        from kvql.mapping.round_trip import check_round_trip

        check_round_trip(value)


def check_coders(encoder: object, decoder: object) -> None:
    for name, coder in (("encoder", encoder), ("decoder", decoder)):
        if coder is not None and not callable(coder):
            raise TypeError(f"{name} must be a function, not {type(coder).__name__}")


def checked_key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(
            f"a key must be str, not {type(key).__name__}; for other keys, open the store with any_keys=True"
        )
    return key


def checked_namespace(namespace: object) -> str:
    if not isinstance(namespace, str):
        raise TypeError(f"a namespace must be str, not {type(namespace).__name__}")
    if not namespace:
        raise ValueError("namespace name must not be empty")
    return namespace


def checked_prefix(prefix: object) -> str:
    if not isinstance(prefix, str):
        raise TypeError(f"a prefix must be str, not {type(prefix).__name__}")
    return prefix


def pattern_of(prefix: str) -> str:
    """Return the pattern of LIKE for the keys that begin with ``prefix``."""
    return re.sub(r"[\\%_]", r"\\\g<0>", prefix) + "%"


@lru_cache(maxsize=64)
def check_condition(condition: str) -> list[ast.Expression]:
    """Raise 42601 unless the text is one expression, so that it cannot change the statement around it.

    Return the constants and parameters that it compares with ``key``.
    """
    from kvql import ast
    from kvql.syntax.parsing import parse_expression

    compared: list[ast.Expression] = []
    for node in parse_expression(condition).walk():
        match node:
            case ast.Compare() | ast.Quantified():
                operands = [node.left, node.right]
            case ast.In():
                operands = [node.operand, *node.items]
            case ast.Between():
                operands = [node.operand, node.low, node.high]
            case _:
                continue
        if any(isinstance(one, ast.Column) and [part.lower() for part in one.parts] == ["key"] for one in operands):
            compared += [one for one in operands if isinstance(one, ast.Literal | ast.Param)]
    return compared


def refuse_numeric_key(compared: list[ast.Expression], parameters: Any) -> None:
    """Raise 42883 if one of the operands from ``check_condition`` is a number, or a list that contains one."""
    from kvql import ast, errors

    for operand in compared:
        value = operand.value if isinstance(operand, ast.Literal) else None
        if isinstance(operand, ast.Param):
            with suppress(LookupError, TypeError):  # the statement reports missing parameters
                value = parameters[operand.name]
        if any(map(is_number, value if isinstance(value, list | tuple) else [value])):
            message = "find() compares key with a number, but keys are stored as strings"
            raise errors.error(errors.UNKNOWN_FUNCTION, message, hint="to look up keys, use get() or get_many()")


@lru_cache(maxsize=64)
def check_order(order: str) -> None:
    """Raise 42601 unless the text is a list of sort keys, so that it cannot change the statement around it."""
    from kvql import ast, errors
    from kvql.syntax.parsing import parse_statement
    from kvql.values.texts import shorten

    with suppress(errors.ProgrammingError):
        query = parse_statement(f"SELECT 1 ORDER BY {order}\n, key")
        if isinstance(query, ast.Select) and query == ast.Select(query.items, order_by=query.order_by):
            return
    hint = 'pass only the sort expressions, such as "total DESC, name", and use limit= to limit the results'
    raise errors.error(errors.SYNTAX, f"invalid order_by: {shorten(order)}", hint=hint)


def check_limit(limit: object) -> None:
    if limit is None:
        return
    if not isinstance(limit, int) or isinstance(limit, bool):
        raise TypeError(f"limit must be int or None, not {type(limit).__name__}")
    if limit < 0:
        raise ValueError("limit must not be negative")


def is_number(value: object) -> bool:
    return isinstance(value, Real | Decimal) and not isinstance(value, bool)


def increment(old: Any, new: Any) -> tuple[str, Any]:
    """Return an expression that turns one encoded number into another, and the value of its parameter ``?1``.

    The expression is an addition where that is exact, so that an undo can merge it. Otherwise it at least reads the old
    value, so that an undo reports the pair as doubtful."""
    if _is_small_number(old) and _is_small_number(new):
        difference = new - old
        if repr(old + difference) == repr(new):
            return "value + ?1", difference
    if all(type(text) is str and re.fullmatch(r"0|-?[1-9][0-9]{0,17}", text) for text in (old, new)):
        return "CAST(CAST(value AS BIGINT) + ?1 AS TEXT)", int(new) - int(old)
    return "CASE WHEN value IS NULL THEN ?1 ELSE ?1 END", new


def _is_small_number(value: Any) -> bool:
    """Return whether a value is a number whose differences fit into 64 bits."""
    return type(value) in (int, float) and bool(abs(value) < 2**62)


def duration(ttl: float | timedelta | None) -> timedelta | None:
    if ttl is None or isinstance(ttl, timedelta):
        return ttl
    try:
        return timedelta(seconds=ttl)
    except TypeError:
        raise TypeError(f"ttl must be a number of seconds, a timedelta or None, not {type(ttl).__name__}") from None


def waiting_time(timeout: float | timedelta | None) -> timedelta:
    """Return the duration for WAIT. A hundred years stand for no limit."""
    longest = timedelta(days=36_525)
    if timeout is None:
        return longest
    seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
    if not is_number(seconds):
        raise TypeError(f"timeout must be a number of seconds, a timedelta or None, not {type(timeout).__name__}")
    if not seconds >= 0:
        raise ValueError("timeout must not be negative")
    return timedelta(seconds=min(float(seconds), longest.total_seconds()))
