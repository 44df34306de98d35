"""Carry out a case on a road, and compare its outcomes, pairs and history with those of the general path."""

from __future__ import annotations

import inspect
import re
import tempfile
import warnings
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import wraps
from itertools import groupby, zip_longest
from typing import NamedTuple

import pytest

from tests import clocks
from tests.twin.roads import sending
from tests.twin.roads.cases import PAUSE, Case, Outcome, Sent
from tests.twin.roads.roads import NO_FAST_PATH, Changes, Road

_START_US = 1_800_000_000_000_000
_PAIRS = "SELECT key.key, key.value, key.expires_at, key.version, key.updated_at, key.comment FROM"


class Seen(NamedTuple):
    outcomes: list[Outcome]
    contents: dict[str, Outcome]
    """The pairs and the history of each namespace afterwards, and the commits."""


class Difference(NamedTuple):
    road: Road
    where: str
    expected: object
    found: object
    at: int | None = None
    """The index of the statement, if its outcome differs."""

    def __str__(self) -> str:
        return f"{self.where}\n  general: {self.expected}\n  {self.road.name}: {self.found}"


@contextmanager
def _changed(changes: Changes):
    with pytest.MonkeyPatch.context() as patch:
        for owner, values in changes.items():
            for name, value in values.items():
                patch.setattr(owner, name, value)
        yield


def proof_name(road: Road, owner, name: str) -> str:
    return f"{road.name}: {owner.__name__.rpartition('.')[2]}.{name}"


def _counting(function, label: str, taken: Counter):
    async def awaited(coroutine):
        result = await coroutine
        taken[label] += result is not None
        return result

    @wraps(function)
    def counted(*arguments, **named):
        result = function(*arguments, **named)
        if inspect.iscoroutine(result):
            return awaited(result)
        taken[label] += function.__name__ == "__init__" or not any(result is one for one in (None, False, 0))
        return result

    return counted


def carry_out(case: Case, road: Road, taken: Counter) -> Seen:
    """Carry out a case in a new store, and count the proofs of the road in ``taken``."""
    now = [_START_US]
    with ExitStack() as stack:
        stack.enter_context(warnings.catch_warnings(action="ignore"))
        frozen = {clock: {"now": lambda _: now[0]} for clock in clocks.CLOCKS}
        stack.enter_context(_changed(NO_FAST_PATH | frozen))
        folder = stack.enter_context(tempfile.TemporaryDirectory()) if road.in_folder else None
        door = road.door(folder, case.namespace)
        stack.callback(door.close)
        for sent in case.setup:
            door.execute(sent)
        begun = door.connection.execute("SHOW HISTORY LIMIT 1").fetchall()
        first = begun[0][0] if begun else 0
        for text in case.indexes if road.adds_indexes else ():
            door.execute(Sent(text))
        begun = door.connection.execute("SHOW HISTORY LIMIT 1").fetchall()
        with ExitStack() as on_road:
            on_road.enter_context(_changed(road.changes))
            for owner, name in road.proofs:
                counted = _counting(getattr(owner, name), proof_name(road, owner, name), taken)
                on_road.enter_context(_changed({owner: {name: counted}}))
            statements = [one._replace(text=_with_revisions(one.text, first)) for one in case.statements]
            outcomes = _send(door, road, statements, now)
        return Seen(outcomes, _contents(door, begun[0][0] if begun else 0))


def _with_revisions(text: str, last: int) -> str:
    return re.sub(r"(?<= )@(\d+)", lambda found: str(last - int(found[1])), text)


def _send(door, road: Road, statements: list[Sent], now: list[int]) -> list[Outcome]:
    outcomes, in_block = [], False
    for is_control, some in groupby(statements, lambda one: one.is_control):
        if not is_control:
            outcomes += road.send(door, list(some))
            continue
        for sent in some:
            if sent == PAUSE:
                now[0] += 1_000_000
                if road.restarts and not in_block:
                    door.restart()
                if road.reconnects and not in_block:
                    door.reconnect()
            in_block = sent.text == "BEGIN" or (in_block and sent.text not in ("COMMIT", "ROLLBACK"))
            outcomes.append({} if sent == PAUSE else door.execute(sent))
            if sent.text == "COMMIT" and outcomes[-1]["error"]:
                door.execute(Sent("ROLLBACK"))
    if in_block:
        door.execute(Sent("ROLLBACK"))
    return outcomes


def _contents(door, after: int) -> dict[str, Outcome]:
    """Revisions are left out, because a server also needs some for the keys of repeated requests. So are expiries,
    because the upkeep chooses when it records them."""
    found = {}
    for name, _, _ in door.connection.execute("SHOW NAMESPACES").fetchall():
        table = ".".join([f'"{part}"' for part in name.split(".")])
        found[f"the pairs of {name}"] = door.look(Sent(f"{_PAIRS} {table}"))
        found[f"the history of {name}"] = door.look(
            Sent(f"{_PAIRS} HISTORY OF {table} WHERE key.event <> 'EXPIRE' ORDER BY key.revision, 1")
        )
    commits = door.connection.execute("SHOW HISTORY WHERE revision > ? LIMIT 100000", [after]).fetchall()
    found["SHOW HISTORY"] = {"rows": [repr((*row[3:5], _texts(row[5]))) for row in reversed(commits) if row[5]]}
    return {name: {"error": one.get("error"), "rows": one.get("rows")} for name, one in found.items()}


def _texts(statements: str) -> list[str]:
    """Return the texts of a commit. In a transaction, ``executemany`` may really send an INSERT of many rows."""
    lines = [re.sub(r"(REVISION|TO) \d+", r"\1 n", line) for line in statements.split("; ")]
    return [*dict.fromkeys([re.sub(r"\), …$", ")", line) for line in lines])]


def _difference(case: Case, road: Road, expected: Seen, found: Seen) -> Difference | None:
    """Return the first difference."""
    for at, (sent, one, other) in enumerate(zip(case.statements, expected.outcomes, found.outcomes, strict=True)):
        if road.reads_others and _depends_on_pairs_read(one, other):
            if sent.is_read and not _in_block(case, at):
                continue
            return None  # the stores or their transactions differ from here on
        parts = [name for name in one if name in other and not (road.reads_others and name == "notices")]
        for name in parts:
            if not _is_same(name, one[name], other[name]):
                return _narrowed(road, f"{name} of statement {at + 1}: {sent}", one[name], other[name])._replace(at=at)
    for name in sorted({*expected.contents, *found.contents}, key=lambda one: "pairs" not in one):
        one, other = expected.contents.get(name, {}), found.contents.get(name, {})
        for part in ("error", "rows"):
            if one.get(part) != other.get(part):
                return _narrowed(road, name, one.get(part), other.get(part))
    return None


def _in_block(case: Case, at: int) -> bool:
    ends = [one.text for one in case.statements[:at] if one.text in ("BEGIN", "COMMIT", "ROLLBACK")]
    return ends[-1:] == ["BEGIN"]


def _depends_on_pairs_read(one: Outcome, other: Outcome) -> bool:
    """Return whether two outcomes differ by an error that a value of one row can cause."""
    errors = one.get("error"), other.get("error")
    return errors[0] != errors[1] and any(error and error[0].startswith(("22", "42")) for error in errors)


def _is_same(name: str, one, other) -> bool:
    if name == "error" and one and other:
        return one[: len(other)] == other
    return one == other


def _narrowed(road: Road, where: str, expected, found) -> Difference:
    if type(expected) is list and type(found) is list:
        at, both = next((at, both) for at, both in enumerate(zip_longest(expected, found)) if both[0] != both[1])
        return Difference(road, f"{where}, item {at + 1} of {len(expected)} and {len(found)}", *both)
    return Difference(road, where, expected, found)


def compare(case: Case, road: Road, expected: Seen | None = None, taken: Counter | None = None) -> Difference | None:
    """Carry out a case on a road, and on the general path unless ``expected`` is given."""
    expected = expected or carry_out(case, road.general, Counter())
    sent = _unmerged(case, expected) if road.send is sending.with_executemany else case
    return _difference(case, road, expected, carry_out(sent, road, Counter() if taken is None else taken))


def _unmerged(case: Case, expected: Seen) -> Case:
    """Give an INSERT that fails in a transaction a text of its own. Otherwise ``executemany`` takes numbers for all
    of its rows before it fails, and a transaction that is rolled back may leave gaps."""
    statements = [*case.statements]
    for at, (sent, outcome) in enumerate(zip(case.statements, expected.outcomes, strict=True)):
        if sent.verb == "INSERT" and outcome["error"] and _in_block(case, at):
            statements[at] = sent._replace(text=sent.text + " " * (1 + at % 2))
    return replace(case, statements=tuple(statements))


def never_taken(roads, taken: Counter) -> list[str]:
    names = [proof_name(road, *proof) for road in roads for proof in road.proofs]
    return [name for name in names if not taken[name]]
