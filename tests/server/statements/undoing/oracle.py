"""The model of undo: the data is what remains of its history without the commits that the user has asked to undo.

A commit is a list of *effects* on single rows. Each row has an identity, which it keeps when it is renamed, so an
effect never refers to a key. To compute the data, the oracle replays the effects of the commits that stay. Undo commits
have no effects, because they only change the set of requests.

The oracle has no opinion if an effect that stays can't be replayed, such as an update of a row whose insertion is
undone, or if the result breaks a constraint. These are the conflicts that an undo must report.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

EXPIRY = "expiry"
"""The field that stands for a row's expiry time. The members of a set are fields too."""


class Effect(NamedTuple):
    kind: Literal["insert", "delete", "rename", "set", "add", "remove"]
    row: int
    name: str = ""
    """The field, or the key for an insertion or a rename."""
    value: Any = None
    """The value or amount, or the fields of a new row."""


@dataclass
class Row:
    key: str
    fields: dict[str, Any]


class Conflict(Exception):
    """The history makes no sense without the undone commits."""


def standing(requests: Mapping[int, Iterable[int]]) -> set[int]:
    """Return the commits to leave out, given the request of each undo. Undoing an undo withdraws its request."""
    undone: set[int] = set()
    for undo in sorted(requests, reverse=True):
        if undo not in undone:
            undone.update(requests[undo])
    return undone


def replay(history: Mapping[int, Sequence[Effect]], undone: set[int]) -> dict[int, Row]:
    """Return the rows by their identities."""
    rows: dict[int, Row] = {}
    for revision in sorted(history.keys() - undone):
        for effect in history[revision]:
            _apply(rows, effect)
        _check_constraints(rows)
    return rows


def _apply(rows: dict[int, Row], effect: Effect) -> None:
    if effect.kind == "insert":
        rows[effect.row] = Row(effect.name, dict(effect.value))
        return
    if effect.row not in rows:
        raise Conflict
    row = rows[effect.row]
    match effect.kind:
        case "delete":
            del rows[effect.row]
        case "rename":
            row.key = effect.name
        case "set":
            row.fields[effect.name] = effect.value
        case "add":
            row.fields[effect.name] += effect.value
        case "remove":
            row.fields.pop(effect.name, None)


def _check_constraints(rows: dict[int, Row]) -> None:
    """Keys and the field ``code`` are unique, and the field ``parent`` has the identity of another row."""
    keys = [row.key for row in rows.values()]
    codes = [row.fields["code"] for row in rows.values() if "code" in row.fields]
    parents = {row.fields["parent"] for row in rows.values() if "parent" in row.fields}
    if len(set(keys)) < len(keys) or len(set(codes)) < len(codes) or not parents <= rows.keys():
        raise Conflict
