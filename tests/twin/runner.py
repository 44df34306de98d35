"""Run scenes on two sides, and group their differences by the likely cause."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from tests.twin import compare, exact_sums, intended, rewrites, scenes, shrink, tree, whole_rows
from tests.twin.compare import Difference, Verdict
from tests.twin.coverage import Coverage
from tests.twin.model import Case
from tests.twin.sides import Outcome, Side
from tests.twin.vocabulary import Vocabulary

REFUSED_SHARE_MAX: Final = 0.05
"""KVQL may refuse this share of the statements that PostgreSQL answers."""
_TOGETHER: Final = 6
_AS_TRANSACTION: Final = {"SAVEPOINT s": "BEGIN", "RELEASE s": "COMMIT", "ROLLBACK TO s": "ROLLBACK"}
_TABLES: Final = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'"


@dataclass
class Finding:
    """The first of several differences that probably have one cause."""

    difference: Difference
    case: Case
    history: list[Case]
    """The statements that must run before the case."""
    scene: int
    labels: frozenset[str] = frozenset()
    count: int = 1


@dataclass
class Results:
    verdicts: Counter[Verdict] = field(default_factory=Counter)
    """The numbers of statements. Each execution counts, and a case with a difference has one such statement."""
    answered: int = 0
    """The number of statements that PostgreSQL did not refuse."""
    with_rows: int = 0
    findings: list[Finding] = field(default_factory=list)
    intended: Counter[intended.Entry] = field(default_factory=Counter)
    coverage: Coverage = field(default_factory=Coverage)

    @property
    def statements(self) -> int:
        return self.verdicts.total()

    @property
    def refused_share(self) -> float:
        return self.verdicts[Verdict.REFUSES] / max(self.answered, 1)

    def of(self, *verdicts: Verdict) -> list[Finding]:
        return [one for one in self.findings if one.difference.verdict in verdicts]


@dataclass
class Runner:
    theirs: Side
    ours: Side
    mirror: Side | None = None
    """A second PostgreSQL. If it disagrees with the first, a case has no single right answer."""
    shrunk: Collection[Verdict] = compare.FAILURES
    """The kinds of differences that are worth the time to shrink them."""
    shrinks_scripts: bool = True
    """Whether the statements before a case are shrunk, too. This takes most of the time."""
    stops_early: bool = False
    """Whether a scene ends at the first difference that makes the run fail."""
    entries: Sequence[intended.Entry] = intended.ENTRIES
    generate: Callable[..., scenes.Scene] = scenes.scene
    results: Results = field(default_factory=Results)
    _history: list[Case] = field(default_factory=list)
    _is_stale: bool = False
    """Whether the databases may contain something else than the history has made."""

    def run(self, vocabulary: Vocabulary, seed: int, count: int, focus: Sequence[str] = (), first: int = 0) -> Results:
        """Run scenes, beginning with number ``first``, until ``count`` statements have run."""
        number = first
        while self.results.statements < count:
            scene = self.generate(vocabulary, seed, number, focus)
            self.play([*scene.setup, *scene.cases], number)
            number += 1
        return self.results

    def play(self, cases: Sequence[Case], number: int = 0) -> None:
        """Run cases on empty databases. A change that the sides disagree about is taken back."""
        self._history = []
        self._is_stale = True
        for case in cases:
            if not case.item or case.is_bound:
                self._compare(case, number)
            if self.stops_early and self.results.of(*compare.FAILURES):
                return
        for case in self._unsettled([one for one in cases if one.item and not one.is_bound]):
            self._compare(case, number)

    def _unsettled(self, cases: Sequence[Case]) -> list[Case]:
        """Send expressions of constants together, which halves their cost. Return those that must run alone."""
        self._refresh()
        outcomes = {case: self.theirs.run(case) for case in cases}
        alone = [case for case in cases if outcomes[case].has_failed]
        answered = [case for case in cases if not outcomes[case].has_failed]
        for start in range(0, len(answered), _TOGETHER):
            some = answered[start : start + _TOGETHER]
            together = Case(tree.sql("SELECT ", tree.joined(one.item or "" for one in some)), "expressions")
            [found] = self.ours.run(together).answers
            for place, case in enumerate(some):
                if len(found.types) == len(some) and [found.column(place)] == outcomes[case].answers:
                    self._count(case, outcomes[case], outcomes[case])
                    self.results.verdicts[Verdict.SAME] += 1
                else:
                    alone.append(case)
        return alone

    def _compare(self, case: Case, number: int) -> None:
        self._refresh()
        found = self.ours.run(case)
        # if only PostgreSQL made a change, both sides would have to be filled again
        is_refused = case.lasts and case.executions == 1 and found.answers[0].error.startswith(("42", "0A"))
        expected = self.theirs.run(replace(case, is_undone=True) if is_refused else case)
        difference = compare.difference(case, expected, found)
        self._count(case, expected, found)
        if case.lasts and not is_refused:
            self._is_stale = difference is not None and difference.verdict is not Verdict.OTHER_ERROR
            if not self._is_stale and not (case.executions == 1 and found.has_failed):
                self._history.append(case)
        verdict = self._judge(case, difference, number) if difference else Verdict.SAME
        self.results.verdicts[verdict] += 1
        self.results.verdicts[Verdict.SAME] += len(expected.answers) - 1

    def _count(self, case: Case, expected: Outcome, found: Outcome) -> None:
        results = self.results
        results.answered += sum(not one.error for one in expected.answers)
        results.with_rows += sum(bool(one.rows) or bool(re.search(r" [1-9]\d*$", one.tag)) for one in expected.answers)
        if not expected.has_failed and not found.has_failed:
            results.coverage.add(case.sql, tree.render_bound(case.sql)[0] if case.is_bound else str(case.sql))

    def _refresh(self) -> None:
        if self._is_stale:
            _fill((self.theirs, self.ours), self._history)
            self._is_stale = False

    def _judge(self, case: Case, difference: Difference, number: int) -> Verdict:
        """Record a difference, and return its final verdict."""
        if self._is_intended(case, difference):
            return Verdict.INTENDED
        # forbidden writes with one message have many causes, so each gets its own proof
        if difference.verdict is not Verdict.FORBIDDEN and self._add_to_known(case, difference):
            return difference.verdict
        if entry := self._harmless_entry(case, difference):
            self.results.intended[entry] += 1
            return Verdict.INTENDED
        finding = Finding(difference, case, [*self._history], number)
        if self.is_shrunk(difference):
            self._shrink_statement(finding)
            if self._is_intended(finding.case, finding.difference):
                return Verdict.INTENDED
            entry = self._proven_entry(case, difference) or self._proven_entry(finding.case, finding.difference)
            if entry := entry or self._harmless_entry(finding.case, finding.difference):
                self.results.intended[entry] += 1
                return Verdict.INTENDED
            # PostgreSQL checks keys and cascades row by row, so its verdict can depend on their order
            may_vary = difference.verdict in (Verdict.SILENT, Verdict.FORBIDDEN)
            may_vary |= difference.aspect.startswith(("23503", "23505"))
            if may_vary and self._is_undecided(finding):
                finding.difference = finding.difference._replace(verdict=Verdict.UNDECIDED)
            elif self._add_to_known(finding.case, finding.difference):
                return difference.verdict
            elif self.shrinks_scripts:
                self._shrink_script(finding)
        finding.labels = _cause(finding.case)
        self.results.findings.append(finding)
        return finding.difference.verdict

    def is_shrunk(self, difference: Difference) -> bool:
        """A constraint that only one side enforces is always worth a script."""
        is_about_constraint = difference.verdict is Verdict.REFUSES and difference.aspect[:2] == "23"
        return is_about_constraint or difference.verdict in self.shrunk

    def _is_intended(self, case: Case, difference: Difference) -> bool:
        entry = intended.entry_for(case, difference, self.entries)
        if entry is not None:
            self.results.intended[entry] += 1
        return entry is not None

    def _add_to_known(self, case: Case, difference: Difference) -> bool:
        """Count the difference for an earlier one with the same error, or all of whose constructs it contains."""
        labels = _cause(case)
        for known in self.results.findings:
            if known.difference[:2] != difference[:2]:
                continue
            has_message = difference.verdict is not Verdict.SILENT or " for " in difference.aspect
            if has_message or known.labels == labels or _is_telling(known.labels, labels):
                known.count += 1
                if not self.is_shrunk(difference) and len(str(case.sql)) < len(str(known.case.sql)):
                    known.case = case
                    known.difference = difference
                    known.history = [*self._history]
                return True
        return False

    def _differs(self, case: Case, finding: Finding) -> bool:
        """Run a variant of the finding's case. If it differs in the same way, keep its answers."""
        expected = self.theirs.run(case)
        self._is_stale |= case.lasts
        if expected.has_failed and case.executions == 1 and not finding.difference.expected.error:
            return False
        difference = compare.difference(case, expected, self.ours.run(case))
        if difference is None or difference.verdict is not finding.difference.verdict:
            return False
        # wrong rows must not shrink to a wrong name of a column
        if difference.aspect.removeprefix("tables: ") != finding.difference.aspect.removeprefix("tables: "):
            return False
        finding.difference = difference
        return True

    def _shrink_statement(self, finding: Finding) -> None:
        executions = finding.case.executions

        def still_differs(case: Case) -> bool:
            nonlocal executions
            self._refresh()
            difference = finding.difference
            if not self._differs(case, finding):
                return False
            if case.executions < executions:
                # the earlier attempts have prepared this shape, and only new tables make the server forget it
                _fill((self.theirs, self.ours), self._history)
                finding.difference = difference
                if not self._differs(case, finding):
                    return False
                executions = case.executions
            return True

        undone = replace(finding.case, is_undone=True)
        if finding.case.lasts and still_differs(undone):
            finding.case = undone
        finding.case = shrink.statement(finding.case, still_differs, 15 if finding.case.lasts else 150)

    def _shrink_script(self, finding: Finding) -> None:
        case = finding.case
        if not re.search(r"\b(FROM|INTO|UPDATE|TABLE|ON|SEQUENCE|TRUNCATE|mood)\b", str(case.sql)) and not case.before:
            finding.history = finding.history[:1]  # only the zone can matter
            return
        self._is_stale = True
        _fill([self.theirs], finding.history)
        bare = replace(case, probes=(), is_undone=case.changes)
        original = self.theirs.run(bare)

        def keeps_answer(history: list[Case]) -> bool:
            if not _fill([self.theirs], history):
                return False
            outcome = self.theirs.run(case)
            return outcome.answers == original.answers and not any(one.error for one in outcome.probes[:1])

        def still_differs(history: list[Case]) -> bool:
            if not _fill([self.theirs], history):
                return False
            if self.theirs.run(bare).has_failed and not original.has_failed:
                return False
            _fill([self.ours], history)
            return self._differs(case, finding)

        # PostgreSQL is filled much faster, and a row that does not change its answer rarely changes KVQL's
        shorter = shrink.script(finding.history, keeps_answer, 60)
        if still_differs(shorter):
            finding.history = shrink.script(shorter, still_differs, 12)
        else:
            finding.history = shrink.script(finding.history, still_differs, 30)

    def _harmless_entry(self, case: Case, difference: Difference) -> intended.Entry | None:
        """Return the entry for a forbidden write, if PostgreSQL has KVQL's outcome once its meaning is spelt out."""
        if difference.verdict is not Verdict.FORBIDDEN:
            return None
        readings = [*rewrites.readings(case.sql, difference.expected)]
        if not readings:
            return None
        self._refresh()
        case = replace(case, is_undone=True)
        found = self.ours.run(case)

        def agrees(statement: tree.Sql) -> bool:
            left = compare.difference(case, self.theirs.run(replace(case, sql=statement)), found)
            return left is None or intended.entry_for(case, left, self.entries) is not None

        if agrees(case.sql):
            return None  # it differs only at its commit
        return next((entry for entry, statements in readings if all(map(agrees, statements))), None)

    def _proven_entry(self, case: Case, difference: Difference) -> intended.Entry | None:
        """Return the intended difference that other statements on PostgreSQL show to be the cause."""
        if difference.expected.error == "23505" and self._is_unique_at_end(case, difference):
            return intended.UNIQUE_AT_END
        if difference.expected.error == "23505" and self._is_unique_in_reverse(case):
            return intended.UNIQUE_AT_END
        if difference.aspect.startswith("23503 insert") and self._is_checked_again(case, difference):
            return intended.UNCHANGED_KEY
        if difference.aspect.startswith("23503 update or delete") and self._is_freed_by_other_key(case, difference):
            return intended.OTHER_KEY_ACTS
        if difference.expected.message == "integer out of range" and self._agrees_after(case, rewrites.with_wide_index):
            return intended.WIDE_IN_INDEX
        if difference.verdict is Verdict.FORBIDDEN:
            return self._entry_in_definition(case, difference)
        if difference.verdict is Verdict.SILENT and self._is_exact_sum(case):
            return intended.EXACT_SUM
        if difference.verdict is Verdict.SILENT and self._reads_inside_item(case):
            return intended.INSIDE_ITEM
        if difference.verdict is Verdict.SILENT and self._agrees_after(case, whole_rows.of_renamed):
            return intended.RENAMED_ROW
        if difference.verdict is Verdict.SILENT and self._is_row_in_view(case):
            return intended.ROW_IN_VIEW
        return None

    def _entry_in_definition(self, case: Case, difference: Difference) -> intended.Entry | None:
        """Do the same as ``_harmless_entry`` for a write that PostgreSQL refuses in a view or a CHECK."""
        sources = [one for one in self._history if {"CREATE VIEW", "CHECK", "ADD CHECK"} & tree.labels(one.sql)]
        if not sources:
            return None
        self._refresh()
        case = replace(case, is_undone=True)
        found = self.ours.run(case)
        if compare.difference(case, self.theirs.run(case), found) is None:
            return None  # it differs only at its commit

        def agrees(source: Case, definition: tree.Sql) -> bool:
            self._is_stale = True
            _fill([self.theirs], [replace(one, sql=definition) if one is source else one for one in self._history])
            return compare.difference(case, self.theirs.run(case), found) is None

        for source in sources:
            for entry, definitions in rewrites.readings(source.sql, difference.expected):
                if all(agrees(source, one) for one in definitions):
                    return entry
        return None

    def _is_row_in_view(self, case: Case) -> bool:
        has_grown = any({"ADD COLUMN", "ADD IF NOT EXISTS"} & tree.labels(one.sql) for one in (*self._history, case))
        return has_grown and self._agrees_after(case, whole_rows.of_view)

    def _agrees_after(self, case: Case, rewrite: Callable[[tree.Sql], tree.Sql]) -> bool:
        """Return whether PostgreSQL has KVQL's outcome once ``rewrite`` has changed the case or its history."""
        script = [*self._history, replace(case, is_undone=case.changes)]
        rewritten = [replace(one, sql=rewrite(one.sql)) for one in script]
        if all(new.sql is old.sql for new, old in zip(rewritten, script, strict=True)):
            return False
        self._refresh()
        self._is_stale = True
        found = self.ours.run(script[-1])
        if compare.difference(case, self.theirs.run(script[-1]), found) is None:
            return False  # a difference that does not come again has another cause
        _fill([self.theirs], rewritten[:-1])
        difference = compare.difference(case, self.theirs.run(rewritten[-1]), found)
        return difference is None or intended.entry_for(case, difference) is not None

    def _is_exact_sum(self, case: Case) -> bool:
        """Return whether PostgreSQL has KVQL's outcome if, and only if, it sums floats exactly."""
        is_in_history = any(map(exact_sums.are_used, self._history))
        if not is_in_history and not exact_sums.are_used(case):
            return False
        self._refresh()
        case = replace(case, is_undone=case.changes)
        found = self.ours.run(case)
        if compare.difference(case, self.theirs.run(case), found) is None:
            return False
        with exact_sums.installed(self.theirs):
            if is_in_history:  # a view keeps the aggregates with which it was made
                self._is_stale = True
                _fill([self.theirs], self._history)
            return compare.difference(case, self.theirs.run(case), found) is None

    def _reads_inside_item(self, case: Case) -> bool:
        """Return whether PostgreSQL has KVQL's outcome if, and only if, a second subscript reads inside JSON."""
        changed = [intended.with_paths(one) for one in (*self._history, case)]
        if all(new is old for new, old in zip(changed, (*self._history, case), strict=True)):
            return False
        self._refresh()
        case = replace(case, is_undone=case.changes)
        found = self.ours.run(case)
        if compare.difference(case, self.theirs.run(case), found) is None:
            return False
        self._is_stale = True
        _fill([self.theirs], changed[:-1])
        return compare.difference(case, self.theirs.run(intended.with_paths(case)), found) is None

    def _is_freed_by_other_key(self, case: Case, difference: Difference) -> bool:
        """Return whether PostgreSQL has KVQL's outcome without the key that refuses, and that key then holds."""
        found = re.search(r'constraint "(\w+)" on table "(\w+)"', difference.expected.message)
        if found is None or case.executions > 1 or re.search("INSERT|UPDATE |; ", str(case.sql)):
            return False  # a parent that comes back must not escape RESTRICT
        name, table = found.groups()
        self._refresh()
        self._is_stale = True
        where = f"conname = '{name}' AND conrelid = '\"{table}\"'::regclass"
        [(key,)] = self.theirs.ask(f"SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE {where}").rows
        self.theirs.ask(f'ALTER TABLE "{table}" DROP CONSTRAINT "{name}"')
        return self._agrees_before(case, [f'ALTER TABLE "{table}" ADD {str(key).removesuffix(" NOT VALID")}'])

    def _agrees_before(self, case: Case, checks: Sequence[str], instead: tree.Sql | None = None) -> bool:
        """Return whether the case succeeds alike on both sides, and PostgreSQL then accepts these statements.
        PostgreSQL can be given another text ``instead``."""
        expected = self.theirs.run(replace(case, sql=instead or case.sql, probes=(*case.probes, *checks)))
        has_passed = not expected.has_failed and not any(one.error for one in expected.probes)
        return has_passed and compare.difference(case, expected, self.ours.run(case)) is None

    def _is_checked_again(self, case: Case, difference: Difference) -> bool:
        """Return whether PostgreSQL refuses a later write only inside one transaction, beside a NOT VALID key."""
        is_later = case.is_undone and difference.where not in ("", "execution 1")
        has_steps = case.executions == 1 and "; " in str(case.sql)
        has_key = any(re.search("FOREIGN KEY.*NOT VALID", str(one.sql)) for one in self._history)
        if not has_key or not (is_later or has_steps):
            return False
        self._refresh()
        self._is_stale = True
        apart = replace(case, is_undone=False)
        if is_later:
            return compare.difference(apart, self.theirs.run(apart), self.ours.run(apart)) is None
        for text in case.before:
            self.theirs.ask(text)
        steps = [_AS_TRANSACTION.get(text, text) for text in str(case.sql).split("; ")]
        errors = {self.theirs.ask(text).error for text in steps}
        found = self.ours.run(replace(case, is_undone=True))
        expected = found._replace(probes=[*map(self.theirs.ask, case.probes)])
        return errors == {""} and compare.difference(case, expected, found) is None

    def _is_unique_at_end(self, case: Case, difference: Difference) -> bool:
        """Return whether PostgreSQL has KVQL's outcome if it checks no unique index, and its rows then satisfy all."""
        if case.executions > 1:
            return False  # a later execution could remove a duplicate
        self._refresh()
        self._is_stale = True
        only = ""
        if "ON CONFLICT" in str(case.sql):  # it needs its own index, so only the one that refuses is loosened
            name = difference.expected.message.partition("constraint ")[2]
            only = f" AND indexrelid = '{name}'::regclass"
        copying = []
        for (table,) in self.theirs.ask(_TABLES).rows:
            self.theirs.ask(f'CREATE TABLE "copy of {table}" (LIKE "{table}" INCLUDING INDEXES)')
            self.theirs.ask(f"UPDATE pg_index SET indisunique = false WHERE indrelid = '\"{table}\"'::regclass{only}")
            copying.append(f'DELETE FROM "copy of {table}"')
            copying.append(f'INSERT INTO "copy of {table}" SELECT * FROM "{table}"')
        if "; " not in str(case.sql):
            return self._agrees_before(case, copying)
        # a later statement could remove a duplicate, so check between the statements too
        checked = str(case.sql).replace("; ", f"; {'; '.join(copying)}; ")
        return self._agrees_before(case, copying, instead=tree.sql(checked))

    def _is_unique_in_reverse(self, case: Case) -> bool:
        """Return whether PostgreSQL has KVQL's outcome if an upsert's rows come in the opposite order. This covers a
        temporary duplicate in the index that ON CONFLICT uses, which ``_is_unique_at_end`` can't disable."""
        statement = rewrites.with_reversed_rows(case.sql)
        if statement is case.sql or case.executions > 1:
            return False
        self._refresh()
        case = replace(case, is_undone=True)
        expected = self.theirs.run(replace(case, sql=statement))
        return not expected.has_failed and compare.difference(case, expected, self.ours.run(case)) is None

    def _has_lost_sort_key(self, case: Case) -> bool:
        """Return whether PostgreSQL has KVQL's answer once its planner cannot look into WHERE. Version 15 does not sort
        by a column that ``=`` fixes there, although a grouping set makes it NULL."""
        if case.changes or tree.labels(case.sql).isdisjoint(("ROLLUP", "CUBE", "GROUPING SETS")):
            return False
        clauses = [node for node in tree.walk(case.sql) if node.label == "WHERE"]
        hidden = tree.rewritten(case.sql, {one: tree.sql(" WHERE (", *one.parts[1:], ") IS TRUE") for one in clauses})
        self._refresh()
        expected = self.theirs.run(replace(case, sql=hidden))
        return bool(clauses) and compare.difference(case, expected, self.ours.run(case)) is None

    def _is_undecided(self, finding: Finding) -> bool:
        if self._has_lost_sort_key(finding.case) or self._agrees_after(finding.case, rewrites.with_hidden_any):
            return True
        if self.mirror is None or not re.search(r"\b(FROM|UPDATE)\b", str(finding.case.sql)):
            return False
        self._refresh()
        _fill([self.mirror], self._history)
        case = replace(finding.case, is_undone=finding.case.changes)
        expected = self.theirs.run(case)
        if compare.difference(case, expected, self.mirror.run(case)) is not None:
            return True
        # a merge join loses rows if a timestamp that the clocks skip becomes a later moment than the next one
        self.theirs.ask("SET enable_mergejoin = off")
        without_merging = self.theirs.run(case)
        self.theirs.ask("RESET enable_mergejoin")
        is_ours = compare.difference(case, without_merging, self.ours.run(case)) is None
        return is_ours and compare.difference(case, expected, without_merging) is not None


def _fill(sides: Sequence[Side], history: Sequence[Case]) -> bool:
    """Empty the databases, and run these cases. Return whether all definitions and first rows were accepted."""
    is_whole = True
    for side in sides:
        side.clear()
        for case in history:
            outcome = side.run(replace(case, probes=(), effects=()))
            is_whole &= case.kind != "setup" or not outcome.has_failed
    return is_whole


def _cause(case: Case) -> frozenset[str]:
    """Return the constructs of a case, with the ways to send it that the shrinker could not remove."""
    ways = {"parameters": case.is_bound, "repeated": case.executions > 1}
    return tree.labels(case.sql) | {name for name, is_used in ways.items() if is_used}


def _is_telling(known: frozenset[str], labels: frozenset[str]) -> bool:
    """Return whether the labels contain the known ones, and these name a call or a type, not only usual clauses."""
    return known <= labels and any(re.search(r"[(:]|^assign", one) for one in known)
