"""PostgreSQL and KVQL play the same interleavings at READ COMMITTED, with the same rows, errors and waits.

The statements avoid the differences that ``docs/locks.md`` lists. ``test_locks.py`` of the port shows those.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from functools import partial

import psycopg
import pytest

from tests import needs
from tests.postgres import cluster
from tests.postgres.players import WAITS, Players, outcome
from tests.server.frontends.postgres import port

pytestmark = pytest.mark.long
PLAYS = 60
STEPS = 18
TABLES = """
CREATE TABLE p (id integer PRIMARY KEY, name text UNIQUE, n integer);
CREATE TABLE c (id integer PRIMARY KEY, p integer REFERENCES p);
"""
ROWS = "DELETE FROM c; DELETE FROM p; INSERT INTO p VALUES (1, 'n1', 0), (2, 'n2', 0), (3, 'n3', 0)"
STATEMENTS = {
    "SELECT * FROM p": 2,
    "SELECT count(*) FROM c": 1,
    "UPDATE p SET n = n + 1 WHERE id = {old} RETURNING n": 6,
    "UPDATE p SET n = 10 WHERE id = {old} AND n = 0": 2,
    "UPDATE p SET name = 'r{fresh}' WHERE id = {old}": 1,
    "DELETE FROM p WHERE id = {old}": 1,
    "INSERT INTO p VALUES ({new}, 'i{fresh}', 0)": 2,
    "INSERT INTO p VALUES ({fresh}, 'u{new}', 0)": 2,
    "INSERT INTO p VALUES ({new}, NULL, 0) ON CONFLICT DO NOTHING": 1,
    "INSERT INTO p VALUES ({new}, NULL, 0) ON CONFLICT (id) DO UPDATE SET n = p.n + 1 RETURNING n": 2,
    "INSERT INTO c VALUES ({fresh}, {old})": 3,
    "SELECT n FROM p WHERE id = {old} FOR {strength}": 4,
    "SELECT n FROM p WHERE id = {old} FOR {strength} NOWAIT": 1,
    "SELECT id FROM p WHERE id < 4 ORDER BY id LIMIT 1 FOR {strength} SKIP LOCKED": 2,
    "LOCK TABLE c IN {mode} MODE": 1,
    "SELECT pg_advisory_xact_lock({new})": 1,
    "SELECT pg_try_advisory_xact_lock_shared({new})": 1,
    "SAVEPOINT s": 2,
    "ROLLBACK TO s": 1,
    "COMMIT": 5,
    "ROLLBACK": 1,
}


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[Players, Players]]:
    programs = cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)
    with cluster.started(programs) as real, port.started("--isolation", "postgres") as own:
        where = {"host": str(real._folder), "port": 5432, "user": "postgres", "dbname": "postgres"}
        connect = partial(psycopg.connect, **where, autocommit=True, options="-c deadlock_timeout=1h")
        with closing(Players(connect)) as theirs, closing(Players(partial(port.connect, own))) as ours:
            for players in (theirs, ours):
                players.observer.execute(TABLES)
            yield theirs, ours


def statement(rng: random.Random, state: str, number: int, is_awaited: bool) -> str:
    if state == "IDLE":
        return "BEGIN"
    if state == "INERROR":
        return rng.choice(["ROLLBACK", "ROLLBACK TO s"])
    if is_awaited and rng.random() < 0.5:
        return rng.choice(["COMMIT", "COMMIT", "ROLLBACK"])
    [text] = rng.choices(list(STATEMENTS), list(STATEMENTS.values()))
    return text.format(
        old=rng.choice([1, 1, 2, 3]),
        new=rng.choice([4, 5]),
        fresh=100 + number,
        strength=rng.choice(["UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"]),
        mode=rng.choice(["ROW EXCLUSIVE", "SHARE", "SHARE ROW EXCLUSIVE"]),
    )


def _has_queued(ours: Players, name: str, found: object) -> bool:
    """Return whether a statement has not overtaken a waiter for its row. In PostgreSQL it can."""
    return found == WAITS and ours.blockers[name] <= ours.blockers.keys()


def play(theirs: Players, ours: Players, seed: int, names: str) -> Counter[str]:
    rng = random.Random(seed)
    seen: Counter[str] = Counter()
    script = [f"seed {seed}"]
    for players in (theirs, ours):
        players.reset()
        players.observer.execute(ROWS)
    for number in range(STEPS):
        name = rng.choice([one for one in names if one not in theirs.blockers])
        is_awaited = any(name in others for others in theirs.blockers.values())
        text = statement(rng, theirs.sessions[name].info.transaction_status.name, number, is_awaited)
        expected = theirs.step(name, text)
        found = ours.step(name, text)
        script.append(f"{name}: {text} => {expected}")
        seen.update(map(str, found.values()))
        if theirs.has_deadlock:  # PostgreSQL would choose the victim by a timer
            assert "40P01" in found.values(), "\n".join([*script, str(found)])
            break
        if expected[name] != found[name] and theirs.blockers and _has_queued(ours, name, found[name]):
            break
        assert found == expected, "\n".join([*script, str(found)])
        if len(theirs.blockers) > 1:  # PostgreSQL would let them race
            break
        assert ours.blockers.keys() == theirs.blockers.keys()
        assert all(ours.blockers[one] >= others for one, others in theirs.blockers.items()), "\n".join(script)
    for query in ("SELECT * FROM p", "SELECT * FROM c"):
        assert outcome(ours.observer, query) == outcome(theirs.observer, query), "\n".join(script)
    return seen


@pytest.mark.parametrize("names", ["ab", "abc"])
def test_rows_errors_and_waits_are_the_same(both, names):
    seen = sum([play(*both, seed, names) for seed in range(PLAYS)], Counter())
    assert seen[WAITS] > PLAYS // 2
    assert {"23505", "23503", "55P03"} <= seen.keys()
