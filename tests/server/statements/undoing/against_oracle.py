"""Undo random commits in random steps with MERGE, and compare the data with a single undo and with the oracle.

    python -m tests.server.statements.undoing.against_oracle SEED COUNT [SUBJECT]

In half of the scenarios, nothing happens between the steps, so they must end exactly like a single undo. In the others,
there is new work between the steps, and some steps are undone again. The oracle then shows whether any write is lost.
"""

from __future__ import annotations

import gc
import sys
import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from itertools import count
from random import Random
from typing import Any

from kvql.errors import Error
from tests.server.statements.undoing import oracle
from tests.server.statements.undoing.oracle import EXPIRY, Effect, Row
from tests.server.statements.undoing.twins import Store

TABLES = """CREATE TABLE p (id int PRIMARY KEY, state text, n int);
    CREATE TABLE c (id int PRIMARY KEY, parent int REFERENCES p ON DELETE CASCADE, code int UNIQUE)"""
PAIRS = "CREATE NAMESPACE other; PUSH warmup 1; RENAME KEY warmup INTO other; DELETE FROM other"
"""The first collection changes the definition of its namespace, which is not the subject here."""
SUBJECTS = ("tables", "documents", "counters", "sets")
Work = tuple[str, list[Effect]]
"""A statement and its effects."""


class Scenario:
    """The oracle's key of a row begins with the name of its table."""

    def __init__(self, store: Store, subject: str, seed: str) -> None:
        self._random = Random(seed)
        self._subject = subject
        self._identities = count()
        self._store = store
        self._history: dict[int, list[Effect]] = {}
        self._requests: dict[int, list[int]] = {}
        self.story = [f"seed {seed}"]

    def play(self) -> str:
        """Return how the scenario has ended, or raise AssertionError."""
        random = self._random
        for _ in range(3):
            self._commit(self._insertion)
        commits = [self._commit(self._any_work) for _ in range(random.randint(2, 6))]
        mistakes = random.sample(commits, random.randint(2, len(commits)))
        has_traffic = random.random() < 0.5
        at_once = None if has_traffic else self._at_once(mistakes)
        try:
            while mistakes:
                self._step([mistakes.pop() for _ in range(min(len(mistakes), random.choice([1, 1, 2])))])
                if has_traffic and mistakes:
                    self._between_steps()
            found = self._data()
            assert at_once in (None, found), f"in steps {found}, but at once {at_once}"
            expected = _expected(self._rows())
        except oracle.Conflict:
            return "has a conflict, with traffic" if has_traffic else "has a conflict, and equals a single undo"
        assert found == expected, f"found {found}, but the oracle has {expected}"
        return "equals the oracle, with traffic" if has_traffic else "equals the oracle and a single undo"

    def _rows(self) -> dict[int, Row]:
        return oracle.replay(self._history, oracle.standing(self._requests))

    def _at_once(self, mistakes: list[int]) -> dict[str, dict[str, Any]]:
        self._store("BEGIN")
        self._undo("at once", mistakes)
        data = self._data()
        self._store("ROLLBACK")
        return data

    def _step(self, revisions: list[int]) -> None:
        before = self._store.revision
        self._undo(str(before + 1), revisions)
        assert self._store.revision == before + 1, "the request is not recorded"
        self._requests[self._store.revision] = revisions

    def _between_steps(self) -> None:
        standing = sorted(self._requests.keys() - oracle.standing(self._requests))
        if self._random.random() < 0.25:
            self._step([self._random.choice(standing)])
        else:
            expected = _expected(self._rows())
            assert (found := self._data()) == expected, f"found {found}, but the oracle has {expected}"
            self._commit(self._any_work)

    def _undo(self, label: str, revisions: list[int]) -> None:
        selection = f"WHERE revision IN ({', '.join(map(str, revisions))})"
        if len(revisions) == 1 and self._random.random() < 0.5:
            selection = str(revisions[0])
        statement = f"RESTORE REVISION {selection} ON CONFLICT MERGE"
        self.story.append(f"{label}: {statement}")
        self._store.clock.advance(1)
        self.story += [f"    {notice.message}" for notice in self._store.first.result(statement).notices]

    def _commit(self, generate: Callable[[dict[int, Row]], Work]) -> int:
        """Run a random statement that changes something and succeeds."""
        store = self._store
        before = store.revision
        while store.revision == before:
            statement, effects = generate(self._rows())
            store.clock.advance(1)
            with suppress(Error):  # it may violate a constraint
                store(statement)
            if statement.startswith("USE other"):
                store("USE main")
        self._history[store.revision] = effects
        self.story.append(f"{store.revision}: {statement}")
        return store.revision

    def _data(self) -> dict[str, dict[str, Any]]:
        store = self._store
        if self._subject == "tables":
            found = {f"p:{id}": {"state": state, "n": n} for id, state, n in store("SELECT * FROM p")}
            return found | {
                f"c:{id}": {"parent": parent, "code": code} for id, parent, code in store("SELECT * FROM c")
            }
        found = {}
        for table in ("main", "other"):
            for key, value, ttl in store(f"SELECT key, value, key.ttl FROM {table}"):
                fields = {} if self._subject == "sets" else {"value": value} if type(value) is int else value.load()
                found[f"{table}:{key}"] = fields | (
                    {} if ttl is None else {EXPIRY: round(ttl.total_seconds() / 86_400)}
                )
            for key, member in store(f"SELECT key, member FROM MEMBERS OF {table}") if self._subject == "sets" else ():
                found[f"{table}:{key}"][member] = True
        return found

    # ── statements, each with its effects ─────────────────────────────────────────────────────────────────────

    def _insertion(self, rows: dict[int, Row]) -> Work:
        random = self._random
        row = next(self._identities)
        number = random.randint(1, 6)
        state = f"s{row}"
        parents = [one for one in rows if rows[one].key.startswith("p:")]
        if self._subject == "documents":
            statement = f'PUT k{number} {{"state": "{state}", "n": 0}}'
            return statement, [Effect("insert", row, f"main:k{number}", {"state": state, "n": 0})]
        if self._subject == "counters":
            return f"PUT k{number} {1000 * row}", [Effect("insert", row, f"main:k{number}", {"value": 1000 * row})]
        if self._subject == "sets":
            if any(one.key == f"main:k{number}" for one in rows.values()):
                return "SELECT 1", []
            statement = f"INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('k{number}', 'SET', '{state}')"
            return statement, [Effect("insert", row, f"main:k{number}", {state: True})]
        if not parents or random.random() < 0.4:
            statement = f"INSERT INTO p VALUES ({number}, '{state}', 0)"
            return statement, [Effect("insert", row, f"p:{number}", {"state": state, "n": 0})]
        parent = random.choice(parents)
        code = random.randint(1, 4)
        statement = f"INSERT INTO c VALUES ({number}, {_name(rows[parent])}, {code})"
        return statement, [Effect("insert", row, f"c:{number}", {"parent": parent, "code": code})]

    def _any_work(self, rows: dict[int, Row]) -> Work:
        if not rows or self._random.random() < 0.15:
            return self._insertion(rows)
        row = self._random.choice(list(rows))
        return self._random.choice(self._changes(rows, row))

    def _changes(self, rows: dict[int, Row], row: int) -> list[Work]:
        random = self._random
        table = rows[row].key.partition(":")[0]
        name = _name(rows[row])
        where = f"WHERE key = '{name}'" if self._subject != "tables" else f"WHERE id = {name}"
        number = random.randint(1, 6)
        value = f"s{next(self._identities)}"
        children = [one for one in rows if rows[one].fields.get("parent") == row]
        found = [(f"DELETE FROM {table} {where}", [Effect("delete", one) for one in (*children, row)])]
        if "n" in rows[row].fields:
            found.append((f"UPDATE {table} SET n = n + {number} {where}", [Effect("add", row, "n", number)]))
            found.append((f"UPDATE {table} SET n = {100 * number} {where}", [Effect("set", row, "n", 100 * number)]))
            found.append((f"UPDATE {table} SET state = '{value}' {where}", [Effect("set", row, "state", value)]))
        elif table == "c" and number != rows[row].fields["code"]:
            found.append((f"UPDATE c SET code = {number} {where}", [Effect("set", row, "code", number)]))
        elif self._subject == "counters":
            found += [
                (f"UPDATE {table} SET value = value + {number} {where}", [Effect("add", row, "value", number)])
            ] * 2
        elif self._subject == "sets":
            insert = f"INSERT INTO MEMBERS OF {table} (key, member) VALUES ('{name}', '{value}')"
            found += [(insert, [Effect("set", row, value, True)])] * 2
        if self._subject == "tables":
            return found
        for target in (table, table, "other" if table == "main" else "main"):
            into = "" if target == table else f" INTO {target}"
            if f"{target}:k{number}" != rows[row].key:
                statement = f"USE {table}; RENAME KEY {name} TO k{number}{into}"
                found.append((statement, [Effect("rename", row, f"{target}:k{number}")]))
        found.append((f"USE {table}; EXPIRE {name} {number}d", [Effect("set", row, EXPIRY, number)]))
        if EXPIRY in rows[row].fields:
            found.append((f"USE {table}; PERSIST {name}", [Effect("remove", row, EXPIRY)]))
        return found


def _name(row: Row) -> str:
    return row.key.partition(":")[2]


def _expected(rows: dict[int, Row]) -> dict[str, dict[str, Any]]:
    """Return the rows as the store shows them, where a reference is the parent's primary key."""
    for row in rows.values():
        if "parent" in row.fields:
            row.fields["parent"] = int(_name(rows[row.fields["parent"]]))
    return {row.key: row.fields for row in rows.values()}


def play(subject: str, seed: int, number: int) -> str:
    with closing(Store(script=TABLES if subject == "tables" else PAIRS)) as store:
        scenario = Scenario(store, subject, f"{subject} {seed} {number}")
        try:
            return scenario.play()
        except Exception as e:
            cause = str(e) if isinstance(e, AssertionError) else traceback.format_exc(limit=-3)
            raise AssertionError("\n".join([cause, *scenario.story])) from e


def main(seed: int, total: int, subjects: list[str]) -> int:
    endings = Counter[tuple[str, str]]()
    for number in range(total):
        subject = subjects[number % len(subjects)]
        try:
            endings[subject, play(subject, seed, number)] += 1
        except AssertionError as e:
            endings[subject, "FAILED"] += 1
            print(e, end="\n\n", flush=True)
    for (subject, ending), times in sorted(endings.items()):
        print(f"{times:>7,} {subject}: {ending}")
    return int(any(ending == "FAILED" for _, ending in endings))


if __name__ == "__main__":
    gc.set_threshold(50_000)  # with the default, collecting the closed stores takes much of the time
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:] or list(SUBJECTS)))
