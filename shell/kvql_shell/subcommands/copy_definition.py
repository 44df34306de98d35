"""Give the target of a copy the declared fields, options, indexes, constraints and views of the source.

Options and indexes come after the pairs: the source may have pairs that are older than its limits, and pairs that
change during the copy could break a unique index on the way. Nothing that the target has is changed.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from kvql import ast
from kvql.client import Client
from kvql.errors import Error
from kvql.files.constraints import only, views_of
from kvql.files.definition import Definition
from kvql.names import in_quotes, listed
from kvql_shell import exits
from kvql_shell.display.output import Output

_KEYS: Final = "keys"
_SEQUENCES: Final = "SELECT sequence_name FROM information_schema.sequences"


def of(source: Client) -> Definition:
    if source.foreign is not None:
        return Definition({_KEYS: "text"})
    return Definition.of_namespace(source, ast.Name(source.namespace), None)


def create(target: Client, wanted: Definition, *, widens: bool) -> None:
    """Create the namespace if it does not exist, with the fields and the rule for keys.

    With ``widens``, a namespace that exists and has no rule for keys gets it, too.
    """
    if target.foreign is not None:  # the databases of a Redis exist already
        return
    name, (options, _) = ast.Name(target.namespace), wanted.nodes()
    rule = tuple([option for option in options if option.name.text == _KEYS])
    exists = not wanted.create(target, name, rule, checks=False)
    if exists and widens and rule and _KEYS not in of(target).options:
        with suppress(Error):  # ``complete`` reports it
            target.run(ast.AlterNamespace(name, rule))


def complete(target: Client, wanted: Definition, output: Output, *, had_pairs: bool) -> None:
    """Add the options and indexes that the target lacks, and name each part of ``wanted`` that it does not get."""
    name = ast.Name(target.namespace)
    found = of(target)
    columns = found.nodes()[1]
    lacking = [f"field {field.name.text}" for field in wanted.nodes()[1] if field not in columns]
    statements = wanted.table.after_rows(found.table, name.text, foreign=False)
    for option in wanted.nodes()[0]:
        key = option.name.text
        # a shorter history could erase the pairs that the copy has replaced
        if key not in found.options and not (had_pairs and key.startswith("history")):
            statements[f"option {key}"] = ast.AlterNamespace(name, (option,))
        elif found.options.get(key) != wanted.options[key]:
            lacking.append(f"option {key}")
    for index, create_index in wanted.index_statements(name).items():
        if wanted.indexes[index] not in found.indexes.values():
            statements[f"index {index}"] = create_index
    _add(target, statements, output, lacking, wanted.left_out)


def add_foreign_keys(target: Client, wanted: Definition, output: Output) -> None:
    """Add the foreign keys that the target lacks. Call this when all tables are complete."""
    if wanted.table.parents:
        _add(target, wanted.table.after_rows(of(target).table, target.namespace, foreign=True), output, [], ())


def add_views(source: Client, target: Client, output: Output) -> None:
    """Create the views that the target lacks. A view that reads another one is tried again after it."""
    left = dict.fromkeys(sorted({*views_of(source)} - {*views_of(target)}), "")
    count = 0
    while len(left) != count:
        count = len(left)
        for name in list(left):
            view = Definition.of_namespace(source, ast.Name(name), None)
            try:
                target.run(
                    only(f"CREATE VIEW {in_quotes(name)} ({', '.join(map(in_quotes, view.fields))}) AS {view.view}")
                )
                del left[name]
            except (Error, ValueError) as e:
                left[name] = getattr(e, "message", "its text is not one query")
    for name, reason in left.items():
        output.warning(f"view {name} was not copied: {reason}")


def report_sequences(source: Client, target: Client, output: Output, carried: set[str]) -> None:
    """Name the sequences that no copied table uses, and that the target lacks."""
    with suppress(Error):  # an older server has none
        here, there = ({name for (name,) in one.run(_SEQUENCES).rows} for one in (source, target))
        if left := sorted(here - there - carried):
            output.warning(f"sequences that no table uses are not copied: {listed(left)}")


def _add(
    target: Client, statements: dict[str, ast.Statement], output: Output, lacking: list[str], left_out: Sequence[str]
) -> None:
    for part, statement in statements.items():
        if target.foreign is not None:
            lacking.append(part)
            continue
        try:
            target.run(statement)
        except Error as e:
            if exits.code(e) == exits.CONNECTION:
                raise
            lacking.append(f"{part} ({e.message})")
    if lacking := [*lacking, *left_out]:
        output.warning(f"namespace {target.namespace} of the target did not get this of the source: {listed(lacking)}")
