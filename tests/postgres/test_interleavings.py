"""PostgreSQL and KVQL play the same interleavings at READ COMMITTED, with the same rows, errors and waits.

The statements avoid the differences that ``docs/reference/locks.md`` lists. ``test_locks.py`` of
the port shows those.
"""

from __future__ import annotations

import random
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from functools import partial

import psycopg
import pytest

from tests import needs
from tests.postgres import cluster
from tests.postgres.moves import CONTENTS, TABLES, Move, Moves
from tests.postgres.players import WAITS, Players, outcome
from tests.repetitions import enough
from tests.server.frontends.postgres import port

pytestmark = pytest.mark.long
SEEDS = [*range(enough(12, soak=80)), 150]
"""The last one inserts a child without its parent."""
STEPS = 18


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[Players, Players]]:
    programs = cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)
    with cluster.started(programs) as real, port.started("--isolation", "postgres") as own:
        where = {"host": str(real._folder), "port": 5432, "user": "postgres", "dbname": "postgres"}
        connect = partial(psycopg.connect, **where, autocommit=True, options="-c deadlock_timeout=1h")
        with closing(Players(connect)) as theirs, closing(Players(partial(port.connect, own))) as ours:
            theirs.observer.execute("ALTER SYSTEM SET autovacuum = off")  # it takes locks, too
            theirs.observer.execute("SELECT pg_reload_conf()")
            yield theirs, ours


def choose(rng: random.Random, moves: Moves, state: str, is_awaited: bool) -> Move:
    if state == "IDLE":
        return Move("BEGIN") if rng.random() < 0.65 else moves.next(is_alone=True)
    if state == "INERROR":
        return Move(rng.choice(["ROLLBACK", "ROLLBACK TO s"]))
    if rng.random() < (0.5 if is_awaited else 0.12):
        return Move(rng.choice(["COMMIT", "COMMIT", "COMMIT", "ROLLBACK"]))
    if rng.random() < 0.08:
        return Move(rng.choice(["SAVEPOINT s", "SAVEPOINT s", "ROLLBACK TO s"]))
    return moves.next(is_alone=False)


def _has_queued(ours: Players, name: str, found: object) -> bool:
    """Return whether a statement has not overtaken a waiter for its row. In PostgreSQL it can."""
    if found == "55P03":  # NOWAIT does not overtake either
        return bool(ours.blockers)
    return found == WAITS and ours.blockers[name] <= ours.blockers.keys()


def _sees_new_row(waiter: Move, played: list[Move]) -> bool:
    """Return whether a statement that runs again may find a row that PostgreSQL's does not look for."""
    if waiter.text.startswith("MERGE"):  # it also chooses its action again
        return True
    inserted = {move.inserts for move in played} - {None}
    return waiter.searches in inserted or (waiter.searches == 0 and bool(inserted))


def _are_two_indexes(ours: Players, name: str, move: Move, played: list[Move]) -> bool:
    """Return whether a CREATE INDEX waits for another one. In PostgreSQL they run side by side."""
    is_index = re.compile("CREATE .*INDEX").match
    return bool(name in ours.blockers and is_index(move.text) and any(is_index(one.text) for one in played))


def play(theirs: Players, ours: Players, seed: int, names: str) -> Counter[str]:
    rng = random.Random(seed)
    moves = Moves(rng)
    seen: Counter[str] = Counter()
    script = [f"seed {seed}"]
    played: list[Move] = []
    last: dict[str, Move] = {}
    alone: dict[str, bool] = {}
    for players in (theirs, ours):
        players.reset()
        players.observer.execute(TABLES)
    for _ in range(STEPS):
        name = rng.choice([one for one in names if one not in theirs.blockers])
        is_awaited = any(name in others for others in theirs.blockers.values())
        state = theirs.sessions[name].info.transaction_status.name
        move = last[name] = choose(rng, moves, state, is_awaited)
        alone[name] = state == "IDLE"
        expected = theirs.step(name, move.text)
        found = ours.step(name, move.text)
        script.append(f"{name}: {move.text} => {expected}")
        report = "\n".join([*script, f"but KVQL gave {found}"])
        seen.update(map(str, found.values()))
        if theirs.has_deadlock:  # PostgreSQL would choose the victim by a timer
            assert "40P01" in found.values() or any(alone[one] for one in theirs.blockers), report
            return seen
        different = {one for one in expected | found if expected.get(one) != found.get(one)}
        if name in different and theirs.blockers and _has_queued(ours, name, found[name]):
            return seen
        if name in different and _are_two_indexes(ours, name, move, played):
            return seen
        played.append(move)
        if different and name not in different and any(_sees_new_row(last[one], played) for one in different):
            return seen
        assert not different, report
        if len(theirs.blockers) > 1:  # PostgreSQL would let them race
            break
        assert all(ours.blockers[one] >= others for one, others in theirs.blockers.items()), report
    if not theirs.blockers:
        for name in names:
            assert ours.step(name, "COMMIT") == theirs.step(name, "COMMIT"), "\n".join([*script, f"{name}: COMMIT"])
        for query in CONTENTS:
            assert outcome(ours.observer, query) == outcome(theirs.observer, query), "\n".join([*script, query])
    return seen


@pytest.mark.guarantee("locks")
def test_rows_errors_and_waits_are_the_same(both):
    seen = sum([play(*both, seed, "abc" if seed % 2 else "ab") for seed in SEEDS], Counter())
    assert seen[WAITS] > len(SEEDS) // 2
    assert {"23505", "23503", "55P03"} <= seen.keys()
