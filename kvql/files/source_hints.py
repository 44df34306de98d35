"""Print the clauses that a hint suggests as part of the complete source or statement, so that the user can paste it.

    to keep such cells, add WITH (types = {"zip": "text"})

For ``FROM read_csv('a.csv', skip = 1) AS a``, this becomes:

    to keep such cells, write 'a.csv' FORMAT csv WITH (skip = 1, types = {"zip": "text"}) AS a
"""

from __future__ import annotations

from kvql import ast
from kvql.files import options
from kvql.files.hints import Clause, FileHint
from kvql.files.option_aliases import canonical
from kvql.node import changed
from kvql.values import Json


def in_source(hint: str | None, source: ast.File | ast.Import, *, prefix: str = "") -> str | None:
    """Return a hint as a plain string, with each clause replaced by ``prefix`` and the corrected source."""
    if not isinstance(hint, FileHint):
        return hint
    return "".join(_printed(part, source, prefix) if isinstance(part, Clause) else part for part in hint.parts)


def _printed(clause: Clause, source: ast.File | ast.Import, prefix: str) -> str:
    # Most statements get no hint, and shouldn't have to load the printer.
    from kvql.printer import queries, unparse
    from kvql.printer.words import Verbatim

    if clause.keyword == "FORMAT":
        source = changed(source, format=ast.Name(clause.value))
    elif clause.keyword == "KEY":
        prefix = prefix if isinstance(source, ast.Import) else ""
        source = changed(_as_import(source), key=ast.Column((Verbatim(clause.value),)))
    else:
        source = with_options(source, clause, is_printed=True)
    verb = "write " if clause.has_verb else ""
    return verb + prefix + (queries.source(source) if isinstance(source, ast.File) else unparse(source))


def with_options(source: ast.File | ast.Import, clause: Clause, *, is_printed: bool = False) -> ast.File | ast.Import:
    """Return a source with the options of a WITH clause. With ``is_printed``, it is only fit for the printer."""
    for option in clause.options:
        source = _with_option(source, option, is_printed)
    return source


def _with_option(source: ast.File | ast.Import, clause: Clause, is_printed: bool) -> ast.File | ast.Import:
    from kvql.files.copying import with_object
    from kvql.printer.words import Verbatim

    given = {options.name_of(option): option for option in canonical(source.options)}
    earlier = given.pop(clause.option, None)
    if clause.option == "ignore_errors":
        given.pop("strict", None)
    if earlier is not None and isinstance(clause.value, dict):  # the other columns keep their settings
        clause = clause._replace(value=options.by_column(with_object(earlier)) | clause.value)
    if isinstance(source, ast.Import) and source.is_copy and isinstance(clause.value, dict):
        clause = clause._replace(value=clause.value_text)
    value = Json.dump(clause.value) if isinstance(clause.value, dict | list) else clause.value
    added = ast.Option(ast.Name(clause.option), ast.Literal(Verbatim(clause.value_text) if is_printed else value))
    extended: ast.File | ast.Import = changed(source, options=(*given.values(), added))
    return extended


def _as_import(source: ast.File | ast.Import) -> ast.Import:
    """Return an IMPORT of the same file, because neither a query nor COPY has a KEY clause."""
    allowed = tuple(option for option in canonical(source.options) if options.name_of(option) in options.OF_IMPORT)
    if isinstance(source, ast.File):
        return ast.Import(source.path, format=source.format, options=allowed)
    return source.replace(is_copy=False, columns=(), options=allowed)
