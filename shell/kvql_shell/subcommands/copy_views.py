"""Give the target of a copy the views of the source, and compare them.

No statement writes the rows of a materialized view, so the target computes them from its own tables.
"""

from __future__ import annotations

from graphlib import TopologicalSorter
from typing import Final

from kvql import ast
from kvql.client import Client
from kvql.errors import Error
from kvql.files.definitions import comparison, creation, reading
from kvql.files.definitions.model import Definition
from kvql.files.description import Description, views_of
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.subcommands import copy_definition
from kvql_shell.subcommands.copy_transactions import atomically, recoverable

MATERIALIZED: Final = "materialized view"
KINDS: Final = ("view", MATERIALIZED)


def copy(source: Client, target: Client, output: Output, *, replaces: bool) -> bool:
    """Create the views that the target lacks, and return whether all are equal. ``replaces`` also changes others."""
    wanted = {name: reading.read(source, name) for name in views_of(source, KINDS)}
    readers_first = TopologicalSorter({name: one.description.readers for name, one in wanted.items()}).static_order()
    is_equal = True
    for name in reversed([name for name in readers_first if name in wanted]):
        try:
            with recoverable(target):
                problem = _copy(target, name, wanted, output, replaces=replaces)
        except (Error, ValueError) as e:
            if isinstance(e, Error) and exits.code(e) == exits.CONNECTION:
                raise
            problem = f"was not copied: {getattr(e, 'message', 'its definition is not a single query')}"
        if problem:
            output.warning(f"view {name} {problem}")
            is_equal = False
    return is_equal


def different(source: Client, target: Client) -> list[str]:
    """Return the views that the target lacks, or has in another form."""
    present = views_of(target, KINDS)
    return [
        name
        for name in views_of(source, KINDS)
        if name not in present or not _is_same(reading.read(source, name), reading.read(target, name))
    ]


def _copy(target: Client, name: str, views: dict[str, Definition], output: Output, *, replaces: bool) -> str:
    """Copy one view. Return what is wrong with it afterwards, or an empty text."""
    wanted = views[name]
    if name not in views_of(target, KINDS):
        creation.view_step(wanted, replaces=False).run(target)
    elif _is_same(wanted, found := reading.read(target, name)):
        if not wanted.description.materialized:
            copy_definition.report_minor(comparison.compare(wanted, found), f"view {name}", output)
            return ""
    elif replaces:
        _replace(target, name, views)
        output.info(f"replaced view {name}")
    else:
        return "differs between the source and the target; use --replace to overwrite it"
    target.namespace = name
    if wanted.description.materialized:
        target.run(ast.RefreshView(ast.Name(name), no_data=not wanted.description.has_data))
        copy_definition.complete(target, wanted, output, is_new=True, had_pairs=False)
        output.info(f"refreshed materialized view {name} from the target's tables")
    else:
        copy_definition.add(target, creation.default_steps(wanted), output, [], wanted.left_out)
    copy_definition.finish(target, wanted, output)
    differences = comparison.compare(wanted, reading.read(target, name))
    copy_definition.report_minor(differences, f"view {name}", output)
    parts = " and ".join(differences.serious)
    return parts and f"differs between the source and the target in its {parts}"


def _is_same(wanted: Definition, found: Definition) -> bool:
    if wanted.description.materialized or found.description.materialized:  # the indexes are added later
        return comparison.has_same_query(wanted, found) and list(wanted.columns) == list(found.columns)
    return wanted.view is not None and not comparison.compare(wanted, found).serious


def _replace(target: Client, name: str, views: dict[str, Definition]) -> None:
    """Replace a view. If it loses or changes a column, drop it first, with those views that will be copied again."""
    is_stored = bool(Description.of_namespace(target, ast.Name(name)).materialized)
    may_drop = _above(target, name) <= views.keys()
    if not (is_stored or views[name].description.materialized):
        try:
            with recoverable(target):
                creation.view_step(views[name], replaces=True).run(target)
        except Error as e:
            if e.sqlstate != "42P16" or not may_drop:
                raise
        else:
            return
    with atomically(target):
        target.run(ast.Drop("MATERIALIZED VIEW" if is_stored else "VIEW", (ast.Name(name),), cascade=may_drop))
        creation.view_step(views[name], replaces=False).run(target)


def _above(client: Client, name: str) -> set[str]:
    """Return the views that read a view, also through others."""
    found, waiting = set[str](), [name]
    while waiting:
        new = set(Description.of_namespace(client, ast.Name(waiting.pop())).readers) - found
        found |= new
        waiting += new
    return found
