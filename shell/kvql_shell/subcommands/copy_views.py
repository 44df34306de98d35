"""Give the target of a copy the views of the source, and compare them."""

from __future__ import annotations

from graphlib import TopologicalSorter

from kvql import ast
from kvql.client import Client
from kvql.errors import Error
from kvql.files.constraints import views_of
from kvql.files.definition import Definition
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.subcommands import copy_definition


def copy(source: Client, target: Client, output: Output, *, replaces: bool) -> bool:
    """Create the views that the target lacks, and return whether all are equal. ``replaces`` also changes others."""
    wanted = {name: _described(source, name) for name in views_of(source)}
    readers_first = TopologicalSorter({name: one.readers for name, one in wanted.items()}).static_order()
    is_equal = True
    for name in reversed([name for name in readers_first if name in wanted]):
        try:
            problem = _copy(target, name, wanted, output, replaces=replaces)
        except (Error, ValueError) as e:
            if isinstance(e, Error) and exits.code(e) == exits.CONNECTION:
                raise
            problem = f"was not copied: {getattr(e, 'message', 'its text is not one query')}"
        if problem:
            output.warning(f"view {name} {problem}")
            is_equal = False
    return is_equal


def _described(client: Client, name: str) -> Definition:
    return Definition.of_namespace(client, ast.Name(name), None)


def _copy(target: Client, name: str, views: dict[str, Definition], output: Output, *, replaces: bool) -> str:
    """Copy one view. Return what is wrong with it afterwards, or an empty text."""
    wanted = views[name]
    if name not in views_of(target):
        wanted.view_step(name, replaces=False).run(target)
    elif _is_same(wanted, _described(target, name), name):
        return ""
    elif replaces:
        _replace(target, name, views)
        output.info(f"replaced view {name}")
    else:
        return "of the target differs from that of the source; --replace makes it equal"
    found = _described(target, name)
    target.namespace = name
    copy_definition.add(target, wanted.table.commenting(found.table, name, "VIEW"), output, [], ())
    copy_definition.warn_of_rules(wanted, name, output)
    different = copy_definition.differences(wanted, found, name, is_new=True)
    return f"of the target differs from that of the source in its {' and '.join(different)}" if different else ""


def _is_same(wanted: Definition, found: Definition, name: str) -> bool:
    return not copy_definition.differences(wanted, found, name, is_new=False)


def _replace(target: Client, name: str, views: dict[str, Definition]) -> None:
    """Replace a view. If it loses or changes a column, drop it first, with those views that will be copied again."""
    try:
        views[name].view_step(name, replaces=True).run(target)
    except Error as e:
        if e.sqlstate != "42P16" or not _above(target, name) <= views.keys():
            raise
    else:
        return
    target.run(ast.Begin())
    try:
        target.run(ast.Drop("VIEW", (ast.Name(name),), cascade=True))
        views[name].view_step(name, replaces=False).run(target)
    except Error:
        target.run(ast.Rollback())
        raise
    target.run(ast.Commit())


def _above(client: Client, name: str) -> set[str]:
    """Return the views that read a view, also through others."""
    found, waiting = set[str](), [name]
    while waiting:
        new = set(_described(client, waiting.pop()).readers) - found
        found |= new
        waiting += new
    return found
