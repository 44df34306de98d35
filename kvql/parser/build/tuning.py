"""Functions that read the clauses which only tune PostgreSQL's files, its planner or its replication.

One rule holds for all: a clause that changes no result is accepted. The catalog shows UNLOGGED and the storage
parameters of tables and indexes, and the other clauses are not kept.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any, Final

from kvql import ast, errors
from kvql.ast import Alteration, Name, Option
from kvql.node import changed
from kvql.span import Span
from kvql.support.records import NamedTuple

_Options = tuple[Option, ...]
_OF_TABLES: Final = ("fillfactor", "parallel_workers", "log_autovacuum_min_duration", "user_catalog_table")
_PREFIXES: Final = ("autovacuum_", "vacuum_", "toast_", "toast.")
_OF_INDEXES: Final = (
    "fillfactor", "deduplicate_items", "fastupdate", "gin_pending_list_limit", "buffering", "pages_per_range",
    "autosummarize",
)  # fmt: skip
_OF_VIEWS: Final = ("check_option", "security_barrier", "security_invoker")
_OF_COLUMNS: Final = ("n_distinct", "n_distinct_inherited")
_STORAGES: Final = ("PLAIN", "EXTERNAL", "EXTENDED", "MAIN")


class Options(NamedTuple):
    """``SET (…)`` or ``RESET (…)`` in an ALTER, whose kind of object decides what the options mean."""

    resets: bool
    options: _Options
    span: Span


# ── storage parameters ────────────────────────────────────────────────────────────────────────────────────────────


def setting_in_group(group: Name, setting: Option, *, span: Span) -> Option:
    return Option(Name(f"{group.text}.{setting.name.text}", span=span), setting.value, span=span)


def is_of_table(option: Option) -> bool:
    """Return whether an option of a table changes no result in PostgreSQL."""
    name = option.name.text.lower()
    if name == "oids":
        return option.value == ast.Literal(False)
    return name in _OF_TABLES or name.startswith(_PREFIXES)


def shown(options: Iterable[Option]) -> tuple[str, ...]:
    """Return storage parameters as ``pg_class.reloptions`` has them. It lacks those of PostgreSQL's TOAST table."""
    found = [_text(one) for one in options]
    return tuple([one for one in found if not one.startswith(("oids=", "toast."))])


def _text(option: Option) -> str:
    match option.value:
        case ast.Literal(value) | ast.Column((value,)):
            return f"{option.name.text}={value!s}".lower()
    message = f'the value of "{option.name.text[:40]}" must be a constant'
    raise errors.error(errors.INVALID, message, span=option.span)


def of_index(options: Sequence[Option]) -> tuple[str, ...]:
    for option in options:
        if option.name.text.lower() not in _OF_INDEXES:
            message = f"index option {option.name.text[:40]} is not supported"
            raise errors.error(errors.NOT_SUPPORTED, message, span=option.span)
    return shown(options)


def change_options(word: str, settings: _Options, *, span: Span) -> Options:
    resets = word.upper() == "RESET"
    if resets and any(one.value != ast.Literal(True) for one in settings):
        raise errors.error(errors.SYNTAX, "RESET must not include values for parameters", span=span)
    return Options(resets, settings, span)


def of_options(kind: str, given: Options) -> Alteration | _Options:
    """Return the change of storage parameters, or else the options, which are then taken for KVQL's own."""
    options = given.options
    if kind == "INDEX":
        stored = of_index(options)
    elif kind == "VIEW" or all(is_of_table(one) or one.name.text.lower() in _OF_VIEWS for one in options):
        stored = shown(options)
    elif kind != "VIEW" and any(map(is_of_table, options)):
        other = next(one for one in options if not is_of_table(one))
        message = f"option {other.name.text[:40]} is not a PostgreSQL storage parameter"
        raise errors.error(errors.INVALID, message, hint="set KVQL options in a separate statement", span=other.span)
    elif given.resets:
        return tuple([changed(one, value=ast.Literal(None, span=one.span)) for one in options])
    else:
        return options
    if not stored:  # any clause without an effect can stand for these
        return _tune("SET WITHOUT OIDS", span=given.span)
    if given.resets:
        return Alteration("RESET_STORAGE", tuning=tuple([one.partition("=")[0] for one in stored]), span=given.span)
    return Alteration("SET_STORAGE", tuning=stored, span=given.span)


def set_logging(word: str, *, span: Span) -> Alteration:
    return Alteration(f"SET_{word.upper()}", span=span)


# ── clauses that are not kept ─────────────────────────────────────────────────────────────────────────────────────


def _check_only(clause: str, given: Name, known: str) -> None:
    if given.text.lower() != known:
        message = f"{clause} is not supported"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=f"only {known} is available", span=given.span)


def tablespace(name: Name, *, span: Span) -> Name:
    _check_only("TABLESPACE", name, "pg_default")
    return name


def placed(options: _Options, tablespace: Name, *, span: Span) -> _Options:
    return options


def with_method(method: Name, options: _Options, *, span: Span) -> _Options:
    _check_only("this table access method", method, "heap")
    return options


def _no_trait(ignored: object, *, span: Span) -> dict[str, Any]:
    return {}


def trait_tuning(settings: _Options, *, span: Span) -> dict[str, Any]:
    of_index(settings)
    return {}


def _tune(clause: str, *, span: Span) -> Alteration:
    return Alteration("TUNE", clause=clause, span=span)


def _tune_with(words: str, word: str, *, span: Span) -> Alteration:
    return _tune(f"{words} {word.upper()}", span=span)


def _by_index(clause: str, index: Name, *, span: Span) -> Alteration:
    return Alteration("TUNE_BY_INDEX", index, clause=clause, span=span)


def set_tablespace(tablespace: Name, *, span: Span) -> Alteration:
    return _tune("SET TABLESPACE pg_default", span=span)


def set_method(method: Name, *, span: Span) -> Alteration:
    with_method(method, (), span=span)
    return _tune("SET ACCESS METHOD heap", span=span)


def column_options(word: str, settings: _Options, *, span: Span) -> Alteration:
    resets = change_options(word, settings, span=span).resets
    parts = []
    for option in settings:
        name, _, value = _text(option).partition("=")
        if name not in _OF_COLUMNS:
            raise errors.error(errors.INVALID, f'unrecognized parameter "{name[:40]}"', span=option.span)
        if not resets and not value.removeprefix("-").replace(".", "", 1).isdecimal():
            raise errors.error(errors.INVALID, f'the value of "{name}" must be a number', span=option.span)
        parts.append(name if resets else f"{name} = '{value}'")
    return _tune(f"{word.upper()} ({', '.join(parts)})", span=span)


def set_statistics(target: int, *, span: Span) -> Alteration:
    if target < -1:
        raise errors.error(errors.INVALID, f"statistics target {target} is too low", span=span)
    return _tune(f"SET STATISTICS {target}", span=span)


def set_storage(value: Name, *, span: Span) -> Alteration:
    if value.text.upper() not in _STORAGES:
        raise errors.error(errors.INVALID, f'invalid storage type "{value.text[:40]}"', span=value.span)
    return _tune(f"SET STORAGE {value.text.upper()}", span=span)


BUILDERS: Final[dict[str, Any]] = {
    "trait_compression": _no_trait,
    "trait_tablespace": _no_trait,
    "set_compression": partial(_tune_with, "SET COMPRESSION"),
    "set_without": partial(_tune_with, "SET WITHOUT"),
    "replica_identity": partial(_tune_with, "REPLICA IDENTITY"),
    "cluster_on": partial(_by_index, "CLUSTER ON"),
    "replica_index": partial(_by_index, "REPLICA IDENTITY USING INDEX"),
}
