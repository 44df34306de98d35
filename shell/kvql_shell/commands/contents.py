"""The command ``\\d``: list the namespaces and what they contain, or describe one of them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from kvql import ast
from kvql.client import Client
from kvql.files.description import views_of
from kvql.language.names import VALUE
from kvql_shell.display.output import Output
from kvql_shell.interrupt import Interrupt
from kvql_shell.render import Row

_OF_DOCUMENTS: Final = ("namespace", "pairs", "bytes", "contents")
_OF_TABLES: Final = ("table", "rows", "bytes", "columns")
_OF_BOTH: Final = ("name", "rows or pairs", "bytes", "contents")


def show(client: Client, output: Output) -> None:
    """Write a row for each namespace that the user may read, with the names of its fields."""
    assert output.results is not None, "a prompt always has this object"
    with Interrupt(client.cancel) as interrupt:
        output.results.show(output, _headings(client), interrupt.watch(_rows(client)), "{rows}", may_stop=False)


def _headings(client: Client) -> tuple[str, ...]:
    kinds = {row[1] for row in client.run(ast.ShowTables()).rows}
    if "table" not in kinds:
        return _OF_DOCUMENTS
    return _OF_BOTH if "namespace" in kinds else _OF_TABLES


def _rows(client: Client) -> Iterator[Row]:
    for name, _, count in client.run(ast.ShowNamespaces()).rows:
        size, contents, columns, keys = None, [], [], []
        for kind, what, text in client.run(ast.Describe(ast.Name(name))).rows:
            if kind == "bytes":
                size = int(text)
            elif kind == "field":
                columns.append(what)
            elif kind == "constraint" and text.startswith(("PRIMARY", "FOREIGN")):
                keys.append(text.removeprefix("FOREIGN KEY ").partition(" ON ")[0])
            elif kind == "values":
                # values that are not JSON objects have no fields: conditions test them as ``value``
                contents.append(what if what not in (None, VALUE) else f"{VALUE} ({text.partition(' in ')[0]})")
        yield name, count, size, "; ".join([", ".join(columns or contents), *keys])
    for name in views_of(client):
        rows = client.run(ast.Describe(ast.Name(name))).rows
        yield name, None, None, "view: " + ", ".join([what for kind, what, _ in rows if kind == "field"])
