"""The command ``\\last``: show the last result whole or in another format, or write it to a file.

The file's extension determines the format, and a further ``.gz``, ``.bz2`` or ``.xz`` compresses it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TextIO, cast

from kvql.client import Client
from kvql.language.names import KEY, VALUE, counted
from kvql_shell.arguments import format_named
from kvql_shell.commands import result_file
from kvql_shell.commands.flattening import columns_of
from kvql_shell.display.output import Escaped, Output
from kvql_shell.display.pager import Pager, default_pager
from kvql_shell.display.results import Recent, footer, screen_columns
from kvql_shell.exits import Misuse
from kvql_shell.render import PEOPLE, Format, Row, terminal_text, write_rows
from kvql_shell.render.screen_excerpt import Excerpt, write_whole


def last(client: Client, output: Output, argument: str, file_to_write: Callable[[str], str]) -> None:
    """Carry out ``\\last [FORMAT] [> FILE]``.

    ``file_to_write`` returns the path of a file, or an empty string if the user does not want to replace it.
    """
    recent = output.results.recent if output.results else None
    if recent is None:
        raise Misuse("there is no result yet")
    name, wants_file, file = map(str.strip, argument.partition(">"))
    form = result_file.format_of(file.strip("'\"")) or output.form
    if name:
        form = format_named(name)
    if form is Format.KVQL and {KEY, VALUE} <= {*recent.names} and "key.expires_at" not in recent.names:
        raise Misuse("the last result does not include expiry times; run \\format kvql, then rerun the statement")
    if not wants_file:
        _show(recent, form, output)
        output.tell_formulas()
        return
    if not file:
        raise Misuse("expected a file name after >, as in \\last csv > FILE")
    if not recent.is_whole:
        kept = f"only the first {len(recent.kept):,} rows of the last result are kept"
        raise Misuse(f"{kept}; to write them all, run \\o {file}, then rerun the statement")
    if path := file_to_write(file):
        saved = result_file.opened(path, output, client)
        try:
            with saved.out:
                write_rows(
                    form,
                    *columns_of(recent.names, _rows(recent, form, output), form),
                    saved.out,
                    saved.style,
                    recent.foot,
                )
        except OSError as e:
            raise Misuse(f"{path}: {e.strerror}") from None
        output.out.write(f"{counted(recent.count, 'row')} written to {terminal_text.safe(path)}\n")
        if (formulas := saved.style.formulas) is not None and formulas.count:
            output.notice(formulas.notice())


def _rows(recent: Recent, form: Format, output: Output) -> list[Row]:
    return list(output.shown(recent.declared, recent.kept, form))


def _show(recent: Recent, form: Format, output: Output) -> None:
    columns = screen_columns(output.out)
    command = output.pager or default_pager() if columns else None
    try:
        with Pager(output.out, command) as pager:
            if columns and form in PEOPLE:
                write_whole(form, *recent.on_screen(_rows(recent, form, output)), pager.write, output.style, columns)
                pager.write(footer(recent, Excerpt("", len(recent.kept)), columns, hints=False))
            else:
                out = cast(TextIO, Escaped(cast(TextIO, pager)) if columns else pager)
                names, rows = columns_of(recent.names, _rows(recent, form, output), form)
                write_rows(form, names, rows, out, output.style, recent.foot)
    except KeyboardInterrupt:  # there is no pager, and the user has seen enough
        output.out.write("\n")
