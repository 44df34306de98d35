"""Carry out IMPORT and EXPORT for the shell and for connections of Python."""

from __future__ import annotations

from kvql import ast
from kvql.compiler import Given
from kvql.errors import Error
from kvql.files.host import Host, Report, bound


def run(host: Host, statement: ast.Statement, parameters: Given, source: str | None = None) -> Report:
    """Carry out a statement for which ``transfers`` is true. ``source`` is its text."""
    if isinstance(statement, ast.Export):
        from kvql.files.exporting import export_file

        return export_file(host, bound(statement, parameters), source)
    from kvql.files.importing import import_file
    from kvql.files.source_hints import in_source

    inner = statement.statement if isinstance(statement, ast.DryRun) else statement
    assert isinstance(inner, ast.Import)
    is_dry = inner is not statement
    with_values = bound(inner, parameters)
    prefix = "DRY RUN " if is_dry else ""
    try:
        report = import_file(host, with_values, dry_run=is_dry)
    except Error as error:
        error.hint = in_source(error.hint, with_values, prefix=prefix)
        raise
    report.result.notices = [
        notice._replace(hint=in_source(notice.hint, with_values, prefix=prefix)) for notice in report.result.notices
    ]
    return report
