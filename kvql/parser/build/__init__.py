"""The functions that make the nodes of the syntax tree: a builder for each rule of the grammar.

A builder is a class of the syntax tree, or a function that returns an object of such a class. The parser calls it when
a rule is complete, with the values of the rule's parts, in the order of the grammar, and with the position (``span``).
Punctuation has no value, and a keyword has one only if the grammar names it (``word=TIMESTAMP``). ``make grammar``
checks that the parameters of a builder have the names of these parts.

The result of a builder must depend only on its arguments, because ``kvql.parser.shapes`` calls it again with other
constants.

Find your rule in ``grammar/kvql.lark`` first, and then its builder. Most builders are in ``literals``, ``expressions``,
``calls``, ``queries``, ``statements`` and ``definitions`` (CREATE, ALTER and DROP). ``postgres`` has the ones that
replace them under PostgreSQL's rules.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any, Final

from kvql import ast
from kvql.parser.build import calls, expressions, literals, queries, statements
from kvql.parser.build.literals import read_json

Builder = Callable[..., Any]


def builders_in(*modules: dict[str, Any]) -> dict[str, Builder]:
    """Return the builders among the global names of modules."""
    return {
        name.removesuffix("_"): function
        for module in modules
        for name, function in module.items()
        if getattr(function, "__module__", None) == module["__name__"]
    } | {name: builder for module in modules for name, builder in module.get("BUILDERS", {}).items()}


BUILDERS: Final = builders_in(*map(vars, (literals, expressions, calls, queries, statements)))
"""The functions that make syntax tree nodes, by the name that the grammar gives to an alternative of a rule (``->
name``), or else by the name of the rule. A function with that name needs no entry in its module's ``BUILDERS``."""


def builder(name: str, children: str) -> Builder | None:
    """Return the function or class that makes the node for a rule of the grammar.

    If ``BUILDERS`` has no function for the name, it is the class with this name: ``ast.ShowKeys`` for ``show_keys``.
    The class gets the rule's ``children`` by their names. Return None for the rules of ``definitions`` and
    ``postgres``, which are loaded later.
    """
    if name in BUILDERS or name in _NOT_BY_CLASS:
        return BUILDERS.get(name)
    kind, fields = getattr(ast, name.title().replace("_", ""), None), tuple(children.split())
    if kind is None or fields == kind._fields[: len(fields)] or {*fields, *kind._defaults} != {*kind._fields}:
        return kind
    return lambda *parts, span: kind(**dict(zip(fields, parts, strict=True)), span=span)


_NOT_BY_CLASS: Final = frozenset(
    {"create_namespace", "alter_namespace", "drop_namespace", "create_index", "create_sequence", "set_constraints"}
    | {"field", "create_view"}
)
"""The rules of ``definitions`` that are named like a class."""


@cache
def of_definitions() -> dict[str, Builder]:
    from kvql.parser.build import definitions, schemas, tuning

    return builders_in(vars(definitions), vars(schemas), vars(tuning))


def deferred(name: str) -> Builder:
    """Return a builder that loads ``definitions`` when it is called. Most programs define nothing."""
    return lambda *parts, span: of_definitions()[name](*parts, span=span)


ABSENT: Final[dict[str, Any]] = {
    **dict.fromkeys(("opt_group", "opt_order", "opt_target", "opt_returning"), ()),
    **dict.fromkeys(("opt_fields", "opt_with", "opt_import_clauses", "opt_file_options"), ()),
    **dict.fromkeys(("opt_excluded", "opt_read_options", "opt_copy_options"), ()),
    **dict.fromkeys(("opt_distinct", "opt_direction", "opt_initial"), False),
    **dict.fromkeys(("opt_purge", "opt_if_exists", "opt_if_not_exists", "opt_unique", "opt_unless"), False),
    **dict.fromkeys(("opt_names", "opt_windows", "opt_partition", "opt_within", "opt_exprs"), ()),
    "opt_given": (),
    **dict.fromkeys(("opt_all", "opt_ordinality", "opt_concurrently"), False),
    **dict.fromkeys(("opt_restart", "opt_cascade", "opt_or_replace", "opt_if_present"), False),
    **dict.fromkeys(("opt_modes", "opt_column_list", "opt_field_traits", "opt_constraint_traits"), ()),
    **dict.fromkeys(("opt_sequence_options", "opt_types"), ()),
    **dict.fromkeys(("opt_resolution", "opt_overriding"), ""),
    "opt_locked": (),
    "opt_counters": (),
    "opt_wait": "",
    "opt_lock_mode": "ACCESS EXCLUSIVE",
    "opt_nowait": False,
    "opt_no_data": False,
    "opt_verbose": False,
    **dict.fromkeys(("opt_if_absent", "opt_if_known", "opt_if_new"), False),
    "opt_into": (None, None, False),
    "opt_filling": (None, False),
    "opt_arguments": ((), False, ()),
    "opt_heading": (None, ()),
}
"""The value that the syntax tree contains for an optional clause that a statement does not have. It is None for clauses
that are not listed here."""

__all__ = ["ABSENT", "Builder", "builder", "read_json"]
