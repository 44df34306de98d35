"""The command ``\\diff``: show how the pairs of a namespace differ from those at an earlier time."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import islice
from typing import Any, Final

from kvql import ast, errors
from kvql.client import Client
from kvql.errors import Error, Reason
from kvql.files.description import Description
from kvql.language.namespace_options import SECRET
from kvql.result import Notice
from kvql.values import parse_past
from kvql.values.differences import HIDDEN, differ
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.interrupt import Interrupt
from kvql_shell.render import Format, Row
from kvql_shell.render.differences import is_summary
from kvql_shell.scripts.row_identifiers import naming_in

_COLUMNS: Final = ("change", "key", "old_value", "new_value")
_Pair = tuple[ast.Column, ast.Column]
_UPDATED_AT: Final = ast.Column(("key", "updated_at"))
_CHUNK: Final = 500
_USAGE: Final = "\\diff requires a namespace and a time, as in \\diff orders 30m or \\diff orders yesterday"


def show(client: Client, output: Output, argument: str) -> None:
    """Carry out ``\\diff [NAME] TIME``. The time is written as after ``AS OF TIMESTAMP``."""
    assert output.results is not None, "a prompt always has this object"
    # use other connections, because reading in the user's transaction could make it fail
    with Interrupt(client.cancel) as interrupt, client.sibling() as history, client.sibling() as pairs:
        name, then = _read(argument, client.namespace, pairs)
        namespace = ast.Name(name)
        description = Description.of_namespace(pairs, namespace)
        pair = description.pair
        missing = _missing(pairs, namespace, pair, then)
        if missing is not None:
            output.notice(Notice(missing.message, f"{missing.hint}, so everything in it is new"))
        rows = interrupt.watch(
            _changes(
                history, pairs, namespace, pair, then, existed=missing is None, by_member=output.form is Format.TABLE
            )
        )
        if SECRET in description.options:
            rows = (_hidden(*row) for row in rows)
        output.results.show(output, _COLUMNS, rows, "{rows}", may_stop=False, naming=naming_in(client, name))


def _hidden(change: str, key: str, old: Any, new: Any) -> Row:
    return change, key, None if old is None else HIDDEN, None if new is None else HIDDEN


def _read(argument: str, namespace: str, client: Client) -> tuple[str, datetime]:
    """Return the namespace and the time that ``argument`` names."""
    first, _, rest = argument.partition(" ")
    ((now,),) = client.run("SELECT now()").rows
    for name, text in ((namespace, argument), (first, rest)):
        with suppress(Error):  # the text is not a time
            return name, parse_past(text.strip("'"), now)
    raise Misuse(_USAGE)


def _missing(client: Client, namespace: ast.Name, pair: _Pair, then: datetime) -> Error | None:
    """Return the error which says that the namespace did not exist at this time, or None if it existed.

    Raise any other error, for example if the namespace keeps a shorter history.
    """
    try:
        _values(client, namespace, pair, ast.AsOf(timestamp=ast.Literal(then)), [""])
    except Error as e:
        if e.reason == Reason.NOT_YET_CREATED:
            return e
        raise
    return None


def _changes(
    history: Client, pairs: Client, namespace: ast.Name, pair: _Pair, then: datetime, *, existed: bool, by_member: bool
) -> Iterator[Row]:
    """Yield a row for each pair that differs. With ``by_member``, a collection has one for each changed member."""
    earlier = ast.AsOf(timestamp=ast.Literal(then))
    newest = ast.AsOf(revision=ast.Literal(pairs.run(ast.Count(namespace)).revision))
    changed = ast.Select(
        (ast.Item(pair[0]),),
        distinct=True,
        source=ast.Source(namespace, history=True),
        where=ast.Compare(">", _UPDATED_AT, ast.Literal(then)),
        order_by=(ast.Order(pair[0]),),
    )
    rows = iter(history.run(changed).rows)
    while keys := [key for (key,) in islice(rows, _CHUNK)]:
        before = _values(pairs, namespace, pair, earlier, keys) if existed else {}
        after = _values(pairs, namespace, pair, newest, keys)
        for key in keys:
            if key not in before and key in after:
                yield "PUT", key, None, after[key]
            elif key in before and key not in after:
                yield "DELETE", key, before[key], None
            elif is_summary(before.get(key)) and (members := _members(pairs, namespace, earlier, newest, key)):
                yield from members if by_member else [("UPDATE", key, before[key], after[key])]
            elif key in before and differ(before[key], after[key]):
                yield "UPDATE", key, before[key], after[key]


def _members(client: Client, namespace: ast.Name, then: ast.AsOf, now: ast.AsOf, key: str) -> list[Row]:
    """Return the changes of a collection, which its summary does not show."""
    pattern = ast.Literal(re.sub(r"[%_\\]", r"\\\g<0>", key))
    try:
        rows = list(
            client.run(ast.ShowDiff(ast.DiffState(namespace, then), ast.DiffState(namespace, now), pattern)).rows
        )
    except Error as e:
        if e.sqlstate != errors.LIMIT:
            raise
        return [("UPDATE", key, None, f"members not compared: {e.message}")]  # the collection is too large
    return [(change, f"{key} {path or ''}".rstrip(), old, new) for change, _, _, path, old, new in rows]


def _values(client: Client, namespace: ast.Name, pair: _Pair, as_of: ast.AsOf, keys: Sequence[str]) -> dict[str, Any]:
    """Return the values that these keys had at one time, without those that did not exist."""
    where = ast.In(pair[0], tuple(map(ast.Literal, keys)))
    found = ast.Select(tuple(map(ast.Item, pair)), source=ast.Source(namespace, as_of), where=where)
    return dict(client.run(found).rows)
