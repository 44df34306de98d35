"""Keep the summaries of collections out of the ``kvql`` output format.

A query returns a list or a set as a summary, such as ``{"collection": "list", "size": 2}``. Importing that output would
store the summary as an ordinary document, without the members.
"""

from __future__ import annotations

import pickle
import tempfile
from collections.abc import Iterable, Iterator
from itertools import chain

from kvql import errors
from kvql.language.names import resembles_summary
from kvql.result import Result
from kvql.values import Json
from kvql_shell.render import Row


def until_summary(rows: Iterable[Row], result: Result) -> Iterator[Row]:
    """Yield the rows of ``result``, but stop before a summary."""
    rest = iter(rows)
    for row in rest:
        if any(map(_may_be_summary, row)):
            yield from _held_back(chain([row], rest), result)
            return
        yield row


def _may_be_summary(cell: object) -> bool:
    return type(cell) is Json and cell.text.startswith('{"collection": "') and resembles_summary(cell.load())


def _held_back(rows: Iterable[Row], result: Result) -> Iterator[Row]:
    """Yield the rows if none has a summary. A document can look the same, and a server sends its notice at the end."""
    with tempfile.TemporaryFile() as file:
        count = 0
        for row in rows:
            pickle.dump(row, file)
            count += 1
        if any(one.sqlstate == errors.SUMMARY for one in result.notices):
            return
        file.seek(0)
        for _ in range(count):
            yield pickle.load(file)  # noqa: S301 - only this function has written the file
