"""Show the options that a hint suggests as part of the complete source, so that the user can paste it after FROM.

The readers serve IMPORT as well as queries, so their hints only have the clause to add:

    to keep such cells, add WITH (types = {"zip": "text"})

For ``FROM read_csv('a.csv', skip = 1) AS a``, this becomes:

    to keep such cells, write 'a.csv' FORMAT csv WITH (skip = 1, types = {"zip": "text"}) AS a
"""

from __future__ import annotations

import re

from kvql import ast
from kvql.files import formats, options
from kvql.files.option_aliases import canonical
from kvql.node import changed
from kvql.printer.queries import source as source_text
from kvql.printer.words import Verbatim
from kvql.protocol import phrases
from kvql.values import Json


def in_source(hint: str | None, file: ast.File) -> str | None:
    """Return a hint in which each suggested clause is replaced by ``file`` with this clause."""

    def corrected(clause: re.Match[str]) -> str:
        if clause["format"]:
            new = changed(file, format=ast.Name(clause["format"]))
        else:
            new = _with_option(file, clause["option"], clause["value"])
        return ("write " if clause["verb"] else "") + source_text(new)

    return hint and phrases.replace_file_clauses(hint, formats.FORMATS, corrected)


def _with_option(file: ast.File, name: str, value: str) -> ast.File:
    """Set an option. If its value is an object, the other columns keep what the option has said about them so far."""
    others = []
    for option in canonical(file.options):
        if options.name_of(option) != name:
            others.append(option)
        elif value.startswith("{"):
            value = Json.dump(options.by_column(option) | Json.parse(value).load()).text
    result: ast.File = changed(file, options=(*others, ast.Option(ast.Name(name), ast.Literal(Verbatim(value)))))
    return result
