"""The ways to send statements. Each takes some without BEGIN and COMMIT, and returns an outcome for each."""

from __future__ import annotations

import asyncio
import tempfile
from contextlib import suppress
from functools import cache, partial
from itertools import groupby
from pathlib import Path
from types import SimpleNamespace

import kvql
from kvql.scripts.in_flight import Flight
from kvql.scripts.reading import Text
from tests.twin.roads.cases import Outcome, Sent
from tests.twin.roads.doors import failure, in_loop

_REPETITIONS = 7


@cache
def _tree(text: str):
    with suppress(kvql.Error):
        return kvql.parse_statement(text)
    return None


def _called(door, method: str, *arguments) -> None:
    if hasattr(door, "current"):
        in_loop(getattr(door.current, method)(*arguments))
    else:
        getattr(door.connection, method)(*arguments)


def _is_write(sent: Sent) -> bool:
    return _tree(sent.text) is not None and not sent.is_read and not isinstance(_tree(sent.text), kvql.ast.Select)


def one_by_one(door, statements: list[Sent]) -> list[Outcome]:
    return [door.execute(one) for one in statements]


def with_repeated_reads(door, statements: list[Sent]) -> list[Outcome]:
    """Send each read until both sides have prepared it, and keep its last outcome."""
    outcomes = []
    for one in statements:
        outcome = door.execute(one)
        for _ in range(_REPETITIONS if one.is_read and not outcome.get("error") else 0):
            outcome = door.execute(one)
        outcomes.append(outcome)
    return outcomes


def with_executemany(door, statements: list[Sent]) -> list[Outcome]:
    outcomes = []
    for text, same in groupby(statements, lambda one: one.text):
        same = list(same)
        if not _is_write(same[0]):
            outcomes += one_by_one(door, same)
            continue
        try:
            _called(door, "executemany", text, [one.parameters for one in same])
            outcomes += [{"error": None}] * len(same)
        except kvql.Error as e:  # it shows only the first error, and adds the row to its message
            row = e.statement or 0
            rest = same[row + 1 :]
            outcomes += [{"error": None}] * row + [{"error": (e.sqlstate,)}]
            # in a transaction it stops there, although a parameter that the client refuses does not end the transaction
            is_stopped = getattr(door, "current", door.connection).transaction_state != "none"
            outcomes += with_executemany(door, rest) if is_stopped else [{}] * len(rest)
    return outcomes


def _in_scripts(run, door, statements: list[Sent]) -> list[Outcome]:
    """Send consecutive writes as one script. After an error, send the rest."""
    outcomes = []
    for fits, rest in groupby(statements, lambda one: _is_write(one) and not one.parameters):
        rest = list(rest)
        while fits and rest:
            try:
                run(door, "".join([f"{one.text};\n" for one in rest]))
                outcomes += [{"error": None}] * len(rest)
                rest = []
            except kvql.Error as e:
                outcomes += [{"error": None}] * e.statement + [failure(e)]
                rest = rest[e.statement + 1 :]
        outcomes += one_by_one(door, rest)
    return outcomes


def _execute_file(door, script: str) -> None:
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", suffix=".kvql") as file:
        print(script, file=file, flush=True)
        _called(door, "executescript", Path(file.name))


def _run_as_shell(door, script: str) -> None:
    """Do what ``kvql run`` does, which also reads a series of plain PUTs at once."""
    flight = Flight(Text(iter((script,))), SimpleNamespace(count=0), lambda _: None, carry_on=False, columnar=True)
    for index, found in list(door.connection._client.run_many(flight)):
        if isinstance(found, kvql.Error):
            found.statement = index
            raise found


as_script = partial(_in_scripts, _execute_file)
as_shell = partial(_in_scripts, _run_as_shell)


def in_pipeline(door, statements: list[Sent]) -> list[Outcome]:
    """Send statements without waiting, and go on after errors, as the shell does."""
    outcomes = []
    for fits, some in groupby(statements, lambda one: _tree(one.text) is not None and not one.parameters):
        if not fits:
            outcomes += one_by_one(door, list(some))
            continue
        trees = [(_tree(one.text), one.text) for one in some]
        for _, found in door.connection._client.run_many(trees, carry_on=True):
            if isinstance(found, kvql.Error):
                outcomes.append(failure(found))
            elif found.columns is None:
                outcomes.append({"error": None, "count": found.row_count})
            else:
                outcomes.append({"error": None, "count": len(list(found.rows))})
    return outcomes


def in_tasks(door, statements: list[Sent]) -> list[Outcome]:
    """Start many tasks at once. Only statements that share a request keep their order, so the others wait."""

    def mode_of(sent: Sent) -> int | None:
        if door.current is not door.shared or _tree(sent.text) is None:
            return None
        single = door.shared._client.single_key(sent.text, sent.parameters)
        return None if single is None else single.mode

    async def together(some: list[Sent]) -> list[Outcome]:
        return await asyncio.gather(*map(door.answer, some))

    outcomes = []
    for mode, some in groupby(statements, mode_of):
        some = list(some)
        outcomes += one_by_one(door, some) if mode is None else in_loop(together(some))
    return outcomes
