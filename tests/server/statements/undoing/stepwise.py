"""Compare an undo in several steps with a single undo of the same commits on a copy of the store.

    python -m tests.server.statements.undoing.stepwise SEED COUNT [SUBJECT]

The generated work has few keys and few values, so its changes often cancel each other. The commits of the mistake are
split into random groups, which are undone in a random order. If every step uses MERGE, the data must be the same.

With other clauses, a pair may differ from the copy only if the last step that dealt with it has named it, or if a step
has named it and ``undone()`` is still false for one of its commits. Small steps can also get past a conflict that makes
the single undo skip a pair. Both must then report a conflict, unless a step has run with a different clause. In that
case, it is enough that the single undo names the pair.
"""

from __future__ import annotations

import gc
import re
import sys
import traceback
from collections import Counter
from collections.abc import Iterable
from contextlib import closing, suppress
from enum import Enum
from random import Random
from typing import Any, NamedTuple

from kvql.errors import Error
from kvql.values import Json
from tests.server.statements.undoing.twins import Store

Place = tuple[str, str]
"""A table, and a pair as the notices name it."""
Report = tuple[list[int], str]
"""The commits of one step, and its notices."""
MERGE = "ON CONFLICT MERGE"
CLAUSES = [*[MERGE] * 4, "ON CONFLICT KEEP LATER", "ON CONFLICT DO NOTHING", "ON CONFLICT DO UPDATE", ""]


class Subject(NamedTuple):
    """In a statement, each ``@`` stands for 1, 2 or 3, and each ``#`` for 0 or 1."""

    setup: str
    work: list[str]
    tables: tuple[str, ...] = ("main",)
    between_steps: tuple[str, ...] = ()
    """Good work that with MERGE has the same effect whether or not a part of the mistake is already undone."""
    counters: str = ""


def _member(key: str, kind: str) -> str:
    return f"INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('{key}', '{kind}', 'm@')"


def _of_key(*changes: str) -> list[str]:
    return [f"UPDATE main {change} WHERE key = 'k@'" for change in changes]


def _of_rows(*changes: str) -> list[str]:
    return [f"UPDATE t SET {change} WHERE id {test} @" for change in changes for test in ("=", "<>")]


_ROWS = """CREATE TABLE t (id int PRIMARY KEY, state text, n int);
    INSERT INTO t VALUES (1, 's0', 0), (2, 's0', 0), (3, 's0', 0)"""
_RELOAD = "INSERT INTO t SELECT id, 's0', 0 FROM generate_series(1, @) AS id ON CONFLICT DO NOTHING"
_DOCUMENT = '{"state": "s0", "n": 0, "p": {"x": 0}, "tags": [1]}'
_SCORE = "INSERT INTO MEMBERS OF main (key, member, score) VALUES ('k1', 'm@', #)"
_REMOVE = "DELETE FROM MEMBERS OF main WHERE key = 'k1' AND member = 'm@'"
SUBJECTS = {
    "rows": Subject(
        _ROWS,
        [
            *_of_rows("state = 's#'", "state = 's@'", "n = n + 5", "n = n - 5", "state = 's#', n = #"),
            *["DELETE FROM t", "DELETE FROM t WHERE id = @", "TRUNCATE t", "INSERT INTO t VALUES (@, 's#', 0)"],
            *[_RELOAD, _RELOAD, f"BEGIN; DELETE FROM t; {_RELOAD}; COMMIT"],
            *["INSERT INTO t VALUES (9, 's#', 0)", "DELETE FROM t WHERE id = 9"],
            *["UPDATE t SET id = 9 WHERE id = 1", "UPDATE t SET id = 1 WHERE id = 9"],
        ],
        ("t",),
    ),
    "counters": Subject(
        _ROWS,
        _of_rows("n = n + 100", "n = n - 100", "n = n + @", "state = 's#'", "state = 's#', n = n + 100"),
        ("t",),
        ("UPDATE t SET n = n + 1000 WHERE id <> @",),
        "COUNTERS (t.n)",
    ),
    "foreign keys": Subject(
        f"""{_ROWS}; CREATE TABLE c (id int PRIMARY KEY, parent int REFERENCES t ON DELETE CASCADE, code int UNIQUE);
        INSERT INTO c VALUES (1, 1, 1), (2, 2, 2)""",
        [
            *["DELETE FROM t WHERE id = @", "DELETE FROM t", _RELOAD, _RELOAD, "UPDATE t SET state = 's#'"],
            *["DELETE FROM c WHERE id = @", "INSERT INTO c VALUES (1, 1, 1)", "INSERT INTO c VALUES (@, @, @)"],
            *["UPDATE c SET parent = @ WHERE id = @", "UPDATE c SET code = @ WHERE id = @"],
        ],
        ("t", "c"),
    ),
    "documents": Subject(
        f"PUT k1 {_DOCUMENT}, k2 {_DOCUMENT}",
        [
            *_of_key("SET state = 's#'", "SET n = n + 5", "SET n = n - 5", "SET p.x = #", "SET p.y = #", "REMOVE p.y"),
            *_of_key("REMOVE p", 'SET p = {"x": 0}', "SET tags = array_append(tags, 2)", "SET tags = [1]"),
            *["UPDATE main SET state = 's#'", "UPDATE main SET p.x = #", "DELETE FROM main WHERE key <> 'k@'"],
            *["DELETE k@", f"UPSERT k@ {_DOCUMENT}", f"UPSERT k1 {_DOCUMENT}, k2 {_DOCUMENT}"],
        ],
    ),
    "pairs": Subject(
        "PUT k1 0, k2 0",
        [
            *["UPSERT k@ #", "UPSERT k1 #, k2 #", "UPSERT k@ 'text'", "DELETE k@", "TRUNCATE NAMESPACE main"],
            *["INSERT VALUES ('k@', 1) ON CONFLICT DO UPDATE SET value = value + 1", "UPDATE k@ (value - 1)"],
            *["EXPIRE k@ @d", "PERSIST k@", "RENAME KEY k1 TO k3", "RENAME KEY k3 TO k1"],
        ],
    ),
    "sets": Subject(
        "INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('k1', 'SET', 'm1'), ('k1', 'SET', 'm2')",
        [
            *[_member("k1", "SET"), _REMOVE] * 4,
            *["DELETE FROM MEMBERS OF main WHERE member <> 'm@'", _member("k2", "SET"), "DELETE k@", "UPSERT k1 7"],
            *["RENAME KEY k1 TO k2", "RENAME KEY k2 TO k1"],
        ],
    ),
    "scores": Subject(
        "INSERT INTO MEMBERS OF main (key, member, score) VALUES ('k1', 'm1', 0), ('k1', 'm2', 0)",
        [
            *[_SCORE, _SCORE, _REMOVE, _REMOVE, "DELETE k1"],
            *[f"UPDATE MEMBERS OF main SET score = {new} WHERE member <> 'm@'" for new in ("#", "score + 1")],
            "UPDATE MEMBERS OF main SET score = score - 1 WHERE member = 'm@'",
        ],
    ),
    "lists": Subject(
        'PUSH k1 {"id": 1, "tries": 0}, {"id": 2, "tries": 0}',
        [
            *["POP k1", 'PUSH k1 {"id": @, "tries": 0}'] * 2,
            *["DELETE k1", "DELETE FROM MEMBERS OF main WHERE id = @"],
            *[f"UPDATE MEMBERS OF main SET tries = {new} WHERE id <> @" for new in ("#", "tries + 1")],
        ],
    ),
}


class Verdict(Enum):
    SAME = "ended with the same data"
    REPAIRED = "ended with a reported difference, which repeating the undo removed"
    REPORTED = "ended with a reported difference that remained"
    REFUSED = "had a step that was refused because of a conflict"


class Scenario:
    """Call ``play`` once. It raises AssertionError if the rule is broken."""

    def __init__(self, subject: Subject, seed: str) -> None:
        self._random = Random(seed)
        self._subject = subject
        self._store = Store(script=subject.setup)
        self._copy = Store(script=subject.setup)
        self._story = [f"seed {seed}", subject.setup]
        self._clause = self._random.choice(CLAUSES)
        if self._random.random() < 0.3:
            self._clause = f"{subject.counters} {self._clause}"
        self._mistakes: list[int] = []
        self._undone: set[int] = set()
        self._left_at_once = ""
        self._clauses_differ = False

    def close(self) -> None:
        self._store.close()
        self._copy.close()

    def play(self) -> Verdict:
        self._make_mistakes()
        if (reports := self._undo_in_steps()) is None:
            return Verdict.REFUSED
        everything = f"WHERE revision IN ({_listed(self._mistakes)})"
        self._story.append("on the copy:")
        if (at_once := self._undo(self._copy, everything)) is None:
            return Verdict.REFUSED
        self._left_at_once = _not_undone(at_once)
        if self._has_same_data(reports):
            return Verdict.SAME
        self._story.append("repeated:")
        if (report := self._undo(self._store, everything)) is None:
            return Verdict.REPORTED
        reports.append((sorted({*self._mistakes} - self._undone), report))
        return Verdict.REPAIRED if self._has_same_data(reports) else Verdict.REPORTED

    def _undo_in_steps(self) -> list[Report] | None:
        """Return None if a step was refused."""
        random = self._random
        store = self._store
        variant = random.choice(["plain"] * 4 + ["in a transaction", "with a redo", "without a clause if possible"])
        self._story.append(f"in steps, {variant}:")
        if variant == "in a transaction":
            store("BEGIN")
        reports = []
        for group in self._groups():
            selection = self._selecting(group)
            before = store.revision
            report = None
            if variant == "without a clause if possible" and self._clause == MERGE:
                report = self._undo(store, selection, "")
                self._clauses_differ |= report is not None
            if report is None and (report := self._undo(store, selection)) is None:
                return None
            if variant == "with a redo" and store("SHOW HISTORY LIMIT 1")[0][0] > before:
                self._undo(store, str(store.revision), "")
                if (report := self._undo(store, selection)) is None:
                    return None
            reports.append((group, report))
            if variant == "plain" and self._subject.between_steps and MERGE in self._clause and random.random() < 0.3:
                self._run(random.choice(self._subject.between_steps))
        if variant == "in a transaction":
            store("COMMIT")
        return reports

    def _has_same_data(self, reports: list[Report]) -> bool:
        """Return whether both stores have the same data, and raise AssertionError for a difference without a report."""
        pairs = self._pairs(self._store)
        expected = self._pairs(self._copy)
        different = _different(pairs, expected)
        if not different:
            return True
        undone = self._undone = {row[0] for row in self._store("SHOW HISTORY WHERE undone()")}
        self._story += [f"in steps: {pairs}, undone: {undone}", f"at once: {expected}"]
        written = {revision: self._written_by(revision) for revision in self._mistakes}
        assert MERGE not in self._clause or self._clauses_differ, self.failure("the steps differ from a single undo")
        has_conflict = any(_not_undone(report) for _, report in reports)
        for place in different:
            own = {revision for revision, places in written.items() if place in places}
            is_named = [_names(report, place) for group, report in reports if own.intersection(group)]
            is_pending = not own <= undone and any(_names(report, place) for _, report in reports)
            is_left = _names(self._left_at_once, place) and (has_conflict or self._clauses_differ)
            assert any(is_named[-1:]) or is_pending or is_left, self.failure(f"{place} differs without a report")
        return False

    def _written_by(self, revision: int) -> set[Place]:
        """Return the pairs that a commit has written, even with the values that they had."""
        return _different(self._revisions(revision - 1), self._revisions(revision))

    def _revisions(self, as_of: int) -> dict[Place, int]:
        found = {}
        for table in self._subject.tables:
            column, name = ("key", "key {}") if table == "main" else ("id", "(id)=({})")
            rows = self._store(f"SELECT {column}, key.revision FROM {table} AS OF REVISION ?", [as_of])
            found |= {(table, name.format(key)): revision for key, revision in rows}
        return found

    def failure(self, message: str) -> str:
        return "\n".join([message, *self._story])

    def _make_mistakes(self) -> None:
        random = self._random
        wanted = random.randint(2, 5)
        good_share = random.choice([0, 0.3])
        while len(self._mistakes) < wanted:
            statement = random.choice(self._subject.work)
            if not self._run(statement):
                continue
            # emptying an empty table makes a commit that can't be undone
            is_empty = statement.startswith("TRUNCATE") and not self._written_by(self._store.revision)
            if not is_empty and random.random() >= good_share:
                self._mistakes.append(self._store.revision)
                self._story[-1] += "  -- a mistake"

    def _run(self, template: str) -> bool:
        """Run a statement in both stores, and return whether it has made a commit."""
        statement = self._filled_in(template)
        before = self._store.revision
        self._store.clock.advance(1)
        self._copy.clock.advance(1)
        with suppress(Error):  # the key may be in use, or have another type
            self._store(statement)
        if self._store.revision == before:
            return False
        self._copy(statement)
        self._story.append(f"{self._store.revision}: {statement}")
        return True

    def _filled_in(self, template: str) -> str:
        random = self._random
        return re.sub("[@#]", lambda sign: str(random.randint(*((1, 3) if sign[0] == "@" else (0, 1)))), template)

    def _groups(self) -> list[list[int]]:
        """Split the mistakes into at least two groups, in the order in which they will be undone."""
        random = self._random
        revisions = list(self._mistakes)
        if random.random() < 0.5:
            random.shuffle(revisions)
        cuts = sorted(random.sample(range(1, len(revisions)), random.randint(1, len(revisions) - 1)))
        groups = [sorted(revisions[start:end]) for start, end in zip([0, *cuts], [*cuts, None], strict=True)]
        if random.random() < 0.6:
            random.shuffle(groups)
        return groups

    def _selecting(self, group: list[int]) -> str:
        """Return one of the ways to select a group of commits."""
        spellings = [f"WHERE revision IN ({_listed(group)})"]
        if group[-1] - group[0] == len(group) - 1:
            spellings.append(f"{group[0]} TO {group[-1]}")
        return self._random.choice(spellings)

    def _undo(self, store: Store, selection: str, clause: str | None = None) -> str | None:
        """Return the notices of an undo, or None if it was refused."""
        statement = f"RESTORE REVISION {selection} {self._clause if clause is None else clause}"
        store.clock.advance(1)
        try:
            notices = store.first.result(statement).notices
        except Error as e:
            assert e.sqlstate == "55000", self.failure(f"{statement}: {e}")
            return None
        report = "\n".join([f"    {notice.message}" for notice in notices])
        self._story += [f"{store.revision}: {statement}", report]
        return report

    def _pairs(self, store: Store) -> dict[Place, Any]:
        found: dict[Place, Any] = {}
        for table in self._subject.tables:
            if table != "main":
                found |= {(table, f"(id)=({row[0]})"): row for row in store(f"SELECT * FROM {table}")}
                continue
            for key, kind, value, expires_at in store("SELECT key, key.type, value, key.expires_at FROM main"):
                content = value.load() if isinstance(value, Json) else value
                if kind in ("LIST", "SET", "ZSET"):
                    content = store("SELECT value, score FROM MEMBERS OF main WHERE key = ?", [key])
                found[table, f"key {key}"] = content, expires_at
        return found


class AlternatingScenario(Scenario):
    """Make new mistakes between the steps. Every commit is undone, so the data must end as it began."""

    def play(self) -> Verdict:
        random = self._random
        store = self._store
        self._clause = MERGE
        wanted = random.randint(3, 5)
        pending: list[int] = []
        reports = []
        while pending or len(self._mistakes) < wanted:
            if len(self._mistakes) < wanted and (not pending or random.random() < 0.6):
                pending += self._make_mistake()
                continue
            group = sorted(random.sample(pending, random.choice([1, 1, min(2, len(pending))])))
            pending = [revision for revision in pending if revision not in group]
            if (report := self._undo(store, self._selecting(group))) is None:
                return Verdict.REFUSED
            reports.append((group, report))
        return Verdict.SAME if self._has_same_data(reports) else Verdict.REPORTED

    def _make_mistake(self) -> list[int]:
        """Run a statement, but not on the copy. Return its commit, if it has made one that can be undone."""
        store = self._store
        before = store.revision
        statement = self._filled_in(self._random.choice(self._subject.work))
        store.clock.advance(1)
        with suppress(Error):
            store(statement)
        if store.revision == before or (statement.startswith("TRUNCATE") and not self._written_by(store.revision)):
            return []
        self._mistakes.append(store.revision)
        self._story.append(f"{store.revision}: {statement}")
        return [store.revision]


def _different(first: dict[Place, Any], second: dict[Place, Any]) -> set[Place]:
    return {place for place in first | second if first.get(place) != second.get(place)}


def _names(report: str, place: Place) -> bool:
    return " ".join(place) in report


def _not_undone(report: str) -> str:
    return "\n".join([line for line in report.splitlines() if line.lstrip().startswith("not undone")])


def _listed(revisions: Iterable[int]) -> str:
    return ", ".join(map(str, revisions))


def play(subject: str, seed: int, number: int, kind: type[Scenario] = Scenario) -> Verdict:
    with closing(kind(SUBJECTS[subject], f"{subject} {seed} {number}")) as scenario:
        try:
            return scenario.play()
        except AssertionError:
            raise
        except Exception as e:
            raise AssertionError(scenario.failure(traceback.format_exc(limit=-3))) from e


def main(seed: int, count: int, subjects: list[str]) -> int:
    verdicts = Counter[Verdict]()
    failures = 0
    for number in range(count):
        try:
            verdicts[play(subjects[number % len(subjects)], seed, number)] += 1
        except AssertionError as e:
            failures += 1
            print(e, end="\n\n", flush=True)
        except KeyboardInterrupt:
            break
    print(f"seed {seed}: {failures:,} of {failures + verdicts.total():,} scenarios failed")
    for verdict in Verdict:
        print(f"{verdicts[verdict]:>7,} {verdict.value}")
    return 1 if failures else 0


if __name__ == "__main__":
    gc.set_threshold(50_000)  # with the default, collecting the closed stores takes much of the time
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:] or list(SUBJECTS)))
