"""Read the options of ``WITH (…)`` and ``SET (…)`` in statements about namespaces and users."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from typing import Any, Final, assert_never

from kvql import errors
from kvql.errors import Error
from kvql.language.names import nearest, sql_table
from kvql.language.namespace_options import OPTIONS, Option, display_option
from kvql.protocol.codec import decode_values
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import parse_interval, quote, to_interval_micros
from kvql.values.sizes import parse_size
from kvql_server.catalog.records import MAX_READ_LAG, Namespace
from kvql_server.model import content_types, validation
from kvql_server.request.errors import about

Reader = Callable[[Any], Any]
"""Checks the value of an option, and returns it in the form in which it is stored."""
_TUNING_MAX: Final = 64


def read(
    command: pb.CreateNamespaceCommand | pb.AlterNamespaceCommand | pb.AlterUserCommand, readers: Mapping[str, Reader]
) -> dict[str, Any]:
    """Check the options of a statement, and return their values by name. An option that is set to NULL has the value
    None. ``readers`` maps the name of each option to the function that checks its value."""
    names = list(command.option_names)
    values = decode_values(command.option_values, intervals=True)
    if len(names) != len(values):
        raise errors.error(errors.INVALID, "each option must have exactly one value")
    out: dict[str, Any] = {}
    for item, (name, value) in enumerate(zip(names, values, strict=True), 1):
        reader = readers.get(name.lower())
        if reader is None:
            raise _unknown(name, item, readers)
        if name.lower() in out:
            raise _refused(f"option {name.lower()} specified more than once", item)
        with about(item, pb.PART_OPTION_VALUE):
            out[name.lower()] = None if value is None else reader(value)
    return out


def tuning(given: Sequence[str]) -> tuple[str, ...]:
    """Check the form of PostgreSQL's storage parameters, which are only shown."""
    if len(given) > _TUNING_MAX or not all(re.fullmatch(r"\w{1,63}=[\w.+-]{1,63}", one) for one in given):
        raise errors.error(errors.INVALID, "invalid storage parameter")
    return tuple(given)


def read_lag_notices(name: str, record: Namespace) -> list[Notice]:
    """Return a notice if a dropped namespace had ``max_read_lag``, which it loses when it is restored."""
    if not record.options.get(MAX_READ_LAG):
        return []
    lag = quote(display_option(MAX_READ_LAG, record.options[MAX_READ_LAG]))
    hint = f"ALTER NAMESPACE {sql_table(name)} SET ({MAX_READ_LAG} = {lag})"
    return [Notice(f"option {MAX_READ_LAG} was removed from {record.noun} {name}", hint)]


def _unknown(name: str, item: int, readers: Mapping[str, Reader]) -> Error:
    near = nearest(name, list(readers))
    shown = name if name.isidentifier() and len(name) <= 64 else "with that name"
    hint = f"did you mean {near}?" if near else f"the options are {', '.join(readers)}"
    return _refused(f"option {shown} does not exist", item, hint=hint)


def _refused(message: str, item: int, hint: str | None = None) -> Error:
    return errors.error(errors.INVALID, message, hint=hint, item=item, part=pb.PART_OPTION)


# ── readers ───────────────────────────────────────────────────────────────────────────────────────────────────────


def choice(name: str, *choices: str) -> Reader:
    def read(value: Any) -> str:
        if value in choices:
            return str(value)
        raise errors.error(errors.INVALID, f"option {name} must be {' or '.join(map(quote, choices))}")

    return read


def switch(name: str) -> Reader:
    """Return a function that reads TRUE or FALSE. FALSE removes the option."""

    def read(value: Any) -> bool | None:
        if type(value) is not bool:
            raise errors.error(errors.INVALID, f"option {name} must be TRUE or FALSE")
        return value or None

    return read


def duration_ms(name: str, least_ms: int, most_ms: int | None = None) -> Reader:
    def read(value: Any) -> int:
        if type(value) is str:
            value = parse_interval(value)
        if type(value) is not timedelta:
            example = "1h" if most_ms is None else "1s"
            raise errors.error(
                errors.INVALID, f"option {name} must be a duration", hint=f"for example, {name} = '{example}'"
            )
        ms = to_interval_micros(value) // 1000
        if most_ms is not None and value > timedelta(milliseconds=most_ms):
            raise errors.error(errors.INVALID, f"option {name} must not exceed {display_option(name, most_ms)}")
        if not least_ms <= ms <= validation.TTL_MS_MAX:
            raise errors.error(errors.INVALID, f"option {name} is out of range")
        return ms

    return read


def time_limit(name: str) -> Reader:
    """Return a function that reads a duration in milliseconds, or 0 for no limit. As in PostgreSQL's settings, a number
    without a unit counts milliseconds."""
    read_duration = duration_ms(name, 0)

    def read(value: Any) -> int:
        if type(value) in (int, str) and re.fullmatch("-?[0-9]{1,15}", str(value)):
            value = timedelta(milliseconds=int(value))
        return int(read_duration(value))

    return read


def count(name: str, least: int = 0) -> Reader:
    def read(value: Any) -> int:
        if type(value) is not int or value < least:
            raise errors.error(errors.INVALID, f"option {name} must be an integer of at least {least}")
        return value

    return read


def size(name: str, least: int = 0, most: int | None = None) -> Reader:
    """Return a function that reads a number of bytes, such as ``'256MB'`` or 268435456."""

    def read(value: Any) -> int:
        if type(value) is str:
            value = parse_size(value)
        if type(value) is not int:
            raise errors.error(errors.INVALID, f"option {name} must be a size", hint=f"for example, {name} = '256MB'")
        if most is not None and value > most:
            raise errors.error(errors.INVALID, f"option {name} must not exceed {most:,}")
        if not least <= value < 2**63:
            raise errors.error(errors.INVALID, f"option {name} is out of range")
        return value

    return read


def _reader_of(option: Option) -> Reader:
    match option.kind:
        case "choice":
            return choice(option.name, *option.choices)
        case "switch":
            return switch(option.name)
        case "count":
            return count(option.name, option.least)
        case "size":
            return size(option.name, option.least, option.most)
        case "duration":
            return duration_ms(option.name, option.least, option.most)
        case "content types":
            return content_types.read_option
        case _:
            assert_never(option.kind)


OF_NAMESPACES: Final = {name: _reader_of(option) for name, option in OPTIONS.items()}
