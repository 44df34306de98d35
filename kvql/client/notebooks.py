"""Write a result as HTML, for notebooks such as Jupyter. All texts are escaped, and the size has a limit."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date
from decimal import Decimal
from html import escape
from typing import Any, Final

from kvql.client.rows import Row
from kvql.language.names import counted
from kvql.result import Notice, ResultColumn
from kvql.support.visible import safe
from kvql.values import Json, display
from kvql.values.dates import as_texts

ROWS_MAX: Final = 25
COLUMNS_MAX: Final = 50
TEXT_MAX: Final = 200
_NOTICES_MAX: Final = 5
_NOTICE_TEXT_MAX: Final = 1000
_NO_FORMULAS: Final = "tex2jax_ignore mathjax_ignore"
"""Without these classes, MathJax would show the text between two dollar signs as a formula."""


def as_html(
    columns: Sequence[ResultColumn], rows: Sequence[Row], before: int, total: int | None, notices: Sequence[Notice]
) -> str:
    """Return a table with the first of ``rows``.

    ``before`` is the number of the result's rows before these. ``total`` is the number of all, if it is known.
    """
    shown = [tuple(map(_as_value, row[:COLUMNS_MAX])) for row in rows[:ROWS_MAX]]
    heads = [f"<th>{_text(column.name)}</th>" for column in columns[:COLUMNS_MAX]]
    declared = [column.declared for column in columns[:COLUMNS_MAX]]
    body = [_row(map(_cell, row)) for row in as_texts(declared, shown)]
    remarks = [_count(len(shown), before, total)]
    if len(columns) > COLUMNS_MAX:
        remarks[0] += f", {COLUMNS_MAX} of {len(columns):,} columns"
    remarks += [f"NOTICE: {notice.message}" for notice in notices[:_NOTICES_MAX]]
    return (
        f'<div class="{_NO_FORMULAS}"><table><thead>{_row(heads)}</thead><tbody>{"".join(body)}</tbody></table>'
        + "".join([f"<p>{_text(remark, _NOTICE_TEXT_MAX)}</p>" for remark in remarks])
        + "</div>"
    )


def _count(shown: int, before: int, total: int | None) -> str:
    if shown == total:
        return counted(shown, "row")
    if not shown:
        return "no rows received yet"
    return f"rows {before + 1:,} to {before + shown:,}" + ("" if total is None else f" of {total:,}")


def _as_value(value: Any) -> Any:
    return Json.dump(value) if type(value) in (dict, list) else value


def _row(cells: Iterable[str]) -> str:
    return f"<tr>{''.join(cells)}</tr>"


def _cell(value: Any) -> str:
    if value is None:
        return "<td><i>NULL</i></td>"
    side = "right" if type(value) in (int, float, Decimal) else "left"
    text = value.isoformat() if type(value) is date else display(value)
    return f'<td style="text-align: {side}">{_text(text)}</td>'


def _text(text: str, most: int = TEXT_MAX) -> str:
    return escape(safe(text if len(text) <= most else text[:most] + "…"))
