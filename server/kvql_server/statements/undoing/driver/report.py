"""Collect the conflicts, findings and changes of an undo, and turn them into its notices and the rows of DRY RUN.

ON CONFLICT decides here what becomes of each conflict. The notices give the worst news first, in the three groups of
``findings.Group``. Notices that only describe what the undo did come last.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from kvql.errors import DOUBT, LATER_KEPT, STILL_WRONG
from kvql.language.names import counted, listed, short, sql_name, sql_table
from kvql.result import Notice, ResultColumn, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.engines.sizes import pair_bytes
from kvql_server.statements.queue_rules import may_run_again
from kvql_server.statements.show_history.undone import Request
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.recording import Unreverted
from kvql_server.statements.undoing.findings import Certainty, Findings, Group, Section, skipped_remark

COLUMNS: Final = (
    ResultColumn("change", Type.TEXT), ResultColumn("key", Type.TEXT), ResultColumn("old_value"),
    ResultColumn("new_value"), ResultColumn("namespace", Type.TEXT), ResultColumn("conflict", Type.TEXT),
)  # fmt: skip
NAMED_MAX: Final = 10
"""The number of conflicts that an error or a notice describes."""
_LISTED_MAX: Final = 100
"""The number of rows that a notice names if the user should check each."""
_CONFLICT_BYTES: Final = 400
_COLUMNS_MAX: Final = 100
"""The number of columns whose conflicts are counted. Documents can have any number of members."""
_REVISIONS_MAX: Final = 1_000
_ON: Final = pb.RestoreRevisionCommand
T = TypeVar("T")


class Conflict(NamedTuple):
    """The reason why a pair or, without ``key``, a definition cannot simply go back."""

    namespace: str
    reason: str
    key: str | None = None
    row: str = ""
    """The row as users know it, such as ``(id)=(7)``."""
    columns: Sequence[str] = ()
    """The cells that were changed later."""
    revisions: Sequence[int] = ()
    """The later commits, as far as they are known."""
    span: tuple[int, int] = (0, 0)
    """With ``columns``: the revisions before and after the change that should be undone."""
    is_repaired: bool = False
    """Whether someone has already reverted this change to a definition, so that a later undo must not retry it."""

    @property
    def place(self) -> str:
        return self.namespace if self.key is None else f"{self.namespace} {self.row or f'key {short(self.key)}'}"

    def __str__(self) -> str:
        return f"{self.place}: {self.reason}"


class Again(Exception):
    """Makes the undo begin again, without the parts that were withdrawn."""


class Refused(Exception):
    """Makes the statement fail for the conflicts in its report."""


class Tally:
    """Counts conflicts, and keeps the first ones."""

    def __init__(self, most: int = _LISTED_MAX) -> None:
        self._most = most
        self.count = 0
        self.of_pairs = 0
        self.first: list[Conflict] = []
        self.columns = Counter[tuple[str, str]]()
        self.samples: dict[tuple[str, str], Conflict] = {}
        """The first conflict of each column, by the names of its table and itself."""
        self.revisions: set[int] = set()

    @property
    def is_full(self) -> bool:
        return len(self.first) >= self._most

    def add(self, conflict: Conflict) -> None:
        self.count += 1
        self.of_pairs += conflict.key is not None
        if not self.is_full:
            self.first.append(conflict)
        if len(self.revisions) < _REVISIONS_MAX:
            self.revisions.update(filter(None, conflict.revisions))
        for name in conflict.columns:
            column = conflict.namespace, name
            if column in self.columns or len(self.columns) < _COLUMNS_MAX:
                self.columns[column] += 1
                self.samples.setdefault(column, conflict)

    def absorb(self, other: Tally) -> None:
        self.count += other.count
        self.of_pairs += other.of_pairs
        self.first += other.first[: self._most - len(self.first)]
        self.columns.update(other.columns)

    @property
    def by_kind(self) -> str:
        if self.of_pairs in (0, self.count):
            return ""
        return f" ({counted(self.of_pairs, 'row')}, {counted(self.count - self.of_pairs, 'definition')})"

    @property
    def by_column(self) -> str:
        named = [f"{count:,} in {table}.{short(name)}" for (table, name), count in self.columns.most_common(NAMED_MAX)]
        if len(self.columns) > NAMED_MAX:
            named.append("…")
        return f" ({', '.join(named)})" if named else ""

    @property
    def places(self) -> str:
        named = ", ".join([conflict.place for conflict in self.first])
        return f"{named}, …" if self.count > len(self.first) else named

    def __str__(self) -> str:
        rest = self.count - len(self.first)
        named = [*map(str, self.first[:NAMED_MAX]), *[conflict.place for conflict in self.first[NAMED_MAX:]]]
        return "; ".join(named) + (f"; and {rest:,} more" if rest else "")


class _FlaggedPairs:
    """The pairs that have findings in one section of the report."""

    def __init__(self) -> None:
        # evident cases are counted separately, so that a hundred mere doubts can't push them out of the notice
        self.evident = Tally()
        self.others = Tally()
        self.numbers: dict[tuple[str, str], None] = {}
        """The tables and fields that COUNTERS could repair, in the order in which they were found."""

    def absorb(self, other: _FlaggedPairs) -> None:
        self.evident.absorb(other.evident)
        self.others.absorb(other.others)
        self.numbers |= other.numbers

    def notice(self, section: Section, noun: str) -> Notice:
        """Return the section's notice, without the heading of its group."""
        tally = Tally()
        tally.absorb(self.evident)
        tally.absorb(self.others)
        pairs = counted(tally.count, noun)
        if section.is_kept:
            hint = "an application may have computed the later values from the wrong ones"
            return Notice(
                f"later changes kept in {pairs}{tally.by_column}: {tally}", hint + self._counters(), LATER_KEPT
            )
        code = STILL_WRONG if self.evident.count else DOUBT
        columns = tally.by_column if tally.count > NAMED_MAX else ""  # otherwise the list itself names every field
        if section.group is Group.SAVED_AGAIN:
            hint = "these values were restored; review them if a later write saved the same values on purpose"
            return Notice(f"{pairs}{columns}: {tally}", hint, code)
        hint = "check these values; you can see their earlier versions with HISTORY OF"
        return Notice(f"{pairs} may still be wrong{columns}: {tally}", hint + self._counters(), code)

    def _counters(self) -> str:
        names = [f"{sql_table(table)}.{sql_name(field)}" for table, field in self.numbers][:NAMED_MAX]
        return f"; for running totals, add COUNTERS ({', '.join(names)})" if names else ""


class Withdrawn(dict[Hashable, Conflict]):
    """The parts that earlier attempts could not undo, each with its first conflict."""

    def __init__(self) -> None:
        self.further = Tally()
        """The other rows because of which a table was withdrawn."""


class Report:
    """The findings of one attempt."""

    def __init__(self, commits: Commits, withdrawn: Withdrawn) -> None:
        call = commits.call
        self._own = commits.requests.own
        self._work = call.work
        self._action = call.request.restore_revision.on_conflict
        self.merges = self._action == _ON.MERGE
        self.skips = commits.skips
        self.fails = not self.skips and self._action != _ON.DO_UPDATE
        """Whether each conflict fails the statement."""
        self.withdrawn = withdrawn
        self._newly_withdrawn: dict[Hashable, Conflict] = {}
        self._further = Tally()
        self.held: set[Hashable] = set()
        """The tables whose rows stay as they are, because a definition that belongs with them does."""
        self.left = Counter[str]()
        """For each table, the number of pairs that are not undone for this reason, or because it stays dropped."""
        self.skipped = Tally(_LISTED_MAX if self.skips else NAMED_MAX)
        self.overwritten = Tally()
        self.renamed = Tally()
        """The pairs that were written under the keys which the commits had given them."""
        self.exact = 0
        """The number of pairs that were written later, and that are proven to be right."""
        self._flagged = defaultdict[Section, _FlaggedPairs](_FlaggedPairs)
        self._grouped: dict[Group, list[Notice]] = {group: [] for group in Group}
        self.added_counters: set[tuple[str, str]] = set()
        self.assigned_counters = defaultdict[tuple[str, str], Tally](Tally)
        """For each of the COUNTERS, the pairs in which a later write has set it."""
        self.outdated: dict[Hashable, Notice] = {}
        """The notices about materialized views."""
        self.last_copies = Tally()
        """The removed rows that were copies of data which other commits have removed. Skipping keeps them."""
        self.restored_counters = Tally()
        """The pairs from which COUNTERS has subtracted an amount that ``RESTORE … AS OF`` may have removed already."""
        self.followed: set[str] = set()
        """The storages through which the undo has followed renamed pairs, even if it has written nothing there."""
        self.has_skipped_rows = False
        """Whether a row stays inserted or deleted, even if that isn't reported as a skipped conflict."""
        self.is_stuck = False
        """Whether skipping cannot resolve the conflicts."""
        self.has_documents = False
        """Whether a namespace without columns takes part. Otherwise the pairs are called rows."""
        self.lists = call.request.mode == pb.MODE_DRY_RUN
        self.unreverted = Unreverted(call.work, is_needed=not self.lists)
        self.rows: list[tuple[Any, ...]] = []
        """The result of DRY RUN, in the order of the changes."""
        self.notices: list[Notice] = []
        """The notices that belong to no group, such as those that describe restored definitions."""
        self.unchecked: list[Notice] = []
        """The notice about later commits whose reads aren't known."""
        self.hint = ""
        """The hint of the notice about skipped conflicts."""
        self.pairs = 0
        self.expired = 0
        self.jobs = Counter[str]()
        """For each queue, the number of jobs that may run again."""
        for conflict in withdrawn.values():
            self.skip(conflict)
        self.skipped.absorb(withdrawn.further)
        for conflict in withdrawn.further.first:
            self.show("SKIP", conflict.namespace, conflict.key, None, None, skipped_remark(conflict.reason))

    # ── conflicts ─────────────────────────────────────────────────────────────────────────────────────────────

    def is_own(self, request: Request | None) -> bool:
        """Return whether a request is that of the statement. None always stands for it."""
        return request is None or request.undo == self._own

    def merges_for(self, request: Request | None) -> bool:
        return self.merges if request is None else request.choice.action == _ON.MERGE

    def overwrites(self, conflict: Conflict, now: Any = None, request: Request | None = None) -> bool:
        """Record a later change of the same value, and return whether to overwrite it."""
        if (self._action if request is None else request.choice.action) != _ON.DO_UPDATE:
            self.skip(conflict, now, request)
            return False
        if self.is_own(request):
            self.overwritten.add(conflict)
        return True

    def merged(self, before: T, after: T, now: T, namespace: str, what: str) -> T:
        """Return the target for one part of a definition."""
        if before == after:
            return now
        if now == after or self.overwrites(Conflict(namespace, f"{what} was changed later", is_repaired=now == before)):
            return before
        return now

    def skip(self, conflict: Conflict, now: Any = None, request: Request | None = None) -> None:
        """Record a conflict. The caller must leave the part as it is."""
        if self.skips or self.is_own(request):
            self.skipped.add(conflict)
        else:  # what is left of an earlier request doesn't fail this statement
            found = Findings()
            found.add(findings.kept_conflict(conflict.reason))
            self.add_pair(conflict, found)
        self.show("SKIP", conflict.namespace, conflict.key, now, now, skipped_remark(conflict.reason))

    def withdraw(self, part: Hashable, conflict: Conflict) -> None:
        """Do the same as ``skip`` for a part that this attempt has merged already."""
        if (first := self._newly_withdrawn.get(part)) is not None:
            if conflict.key not in (None, first.key):  # each row that keeps a table from going back counts
                self.skipped.add(conflict)
                self._further.add(conflict)
            return
        self.skip(conflict)
        self.is_stuck |= part in self.withdrawn
        if self.skips or len(self._newly_withdrawn) < NAMED_MAX or conflict.key is None:
            self._work.take(_CONFLICT_BYTES)
            self._newly_withdrawn[part] = conflict

    def has_withdrawn(self, part: Hashable) -> bool:
        return part in self.withdrawn or part in self._newly_withdrawn

    def overwrite_or_withdraw(self, part: Hashable, conflict: Conflict) -> None:
        if self.skips and self._action != _ON.DO_UPDATE:
            self.withdraw(part, conflict)
        else:
            self.overwrites(conflict)

    def settle(self) -> None:
        """End a phase. Raise ``Refused`` for conflicts that fail the statement, or ``Again``."""
        if self.is_stuck or (self.skipped.count and not self.skips):
            raise Refused
        if self._newly_withdrawn:
            self.withdrawn.update(self._newly_withdrawn)
            self.withdrawn.further.absorb(self._further)
            raise Again

    # ── the result ────────────────────────────────────────────────────────────────────────────────────────────

    def add(self, group: Group, *notices: Notice) -> None:
        """Add notices about whole tables or commits to a group. ``finish`` gives them the group's heading."""
        self._grouped[group] += notices

    def add_pair(self, pair: Conflict, found: Findings) -> None:
        """Report a pair that was written later, once in each section for which it has findings."""
        self.exact += not found
        for section, own in found.sections().items():
            flagged = self._flagged[section]
            tally = flagged.evident if own[0].certainty is Certainty.EVIDENT else flagged.others
            reason = "" if tally.is_full else found.reasons(section)
            tally.add(pair._replace(reason=reason, columns=[one.column for one in own if one.column]))
            for finding in own:
                if finding.is_number and len(flagged.numbers) < NAMED_MAX:
                    flagged.numbers[pair.namespace, finding.column] = None

    def show(self, change: str, namespace: str, key: str | None, old: Any, new: Any, remark: str | None = None) -> None:
        """Add a row to the result of DRY RUN."""
        if self.lists:
            self._work.take(pair_bytes(key or "", old) + pair_bytes("", new) + len(remark or ""))
            self.rows.append((change, key, old, new, namespace, remark))

    def defined(self, change: str, namespace: str, description: str) -> None:
        """Record that a definition changes. ``change`` is CREATE, ALTER or DROP."""
        self.show(change, namespace, None, None, description)
        if not self.lists:
            self.notices.append(Notice(description))

    def absorb(self, older: Report) -> None:
        """Add the findings for an older part of the statement."""
        self.skipped.absorb(older.skipped)
        self.unreverted.absorb(older.unreverted)
        self.overwritten.absorb(older.overwritten)
        self.renamed.absorb(older.renamed)
        self.exact += older.exact
        for section, pairs in older._flagged.items():
            self._flagged[section].absorb(pairs)
        for group, notices in older._grouped.items():
            self.add(group, *notices)
        self.added_counters |= older.added_counters
        for column, tally in older.assigned_counters.items():
            self.assigned_counters[column].absorb(tally)
        self.outdated |= older.outdated
        self.last_copies.absorb(older.last_copies)
        self.restored_counters.absorb(older.restored_counters)
        self.followed |= older.followed
        self.left.update(older.left)
        self.rows += older.rows
        self.notices += older.notices
        self.hint = "; ".join(filter(None, [self.hint, older.hint]))
        self.has_skipped_rows |= older.has_skipped_rows
        self.has_documents |= older.has_documents
        self.pairs += older.pairs
        self.expired += older.expired
        self.jobs.update(older.jobs)

    def finish(self, of_commits: Sequence[Notice]) -> list[Notice]:
        """Return all notices, the worst first. ``of_commits`` describe which commits were chosen."""
        noun = "pair" if self.has_documents else "row"
        by_group = {
            Group.NOT_UNDONE: self._not_undone(noun),
            Group.COMPUTED: self._computed(noun),
            Group.SAVED_AGAIN: self._saved_again(noun),
        }
        grouped = [one._replace(message=group.label(one.message)) for group in Group for one in by_group[group]]
        return [*grouped, *self._ungrouped(noun), *self.unchecked, *of_commits]

    def _of_section(self, section: Section, noun: str) -> list[Notice]:
        return [self._flagged[section].notice(section, noun)] if section in self._flagged else []

    def _not_undone(self, noun: str) -> list[Notice]:
        notices = []
        if self.skipped.count:
            message = f"{counted(self.skipped.count, 'conflict')} skipped{self.skipped.by_kind}: {self.skipped}"
            notices.append(Notice(message, self.hint or None, DOUBT))
        if self.left:
            tables = listed([f"{counted(count, noun)} of {name}" for name, count in self.left.items()])
            notices.append(Notice(f"{tables}, because a schema change was skipped", None, DOUBT))
        notices += self._of_section(Section(Group.NOT_UNDONE), noun)
        notices += self._grouped[Group.NOT_UNDONE]
        return notices + self._of_section(Section(Group.NOT_UNDONE, is_kept=True), noun)

    def _computed(self, noun: str) -> list[Notice]:
        pairs = self._of_section(Section(Group.COMPUTED), noun)
        return [*pairs, *self._grouped[Group.COMPUTED], *self.outdated.values()]

    def _saved_again(self, noun: str) -> list[Notice]:
        notices: list[Notice] = []
        if self.overwritten.count:
            notices.append(Notice(f"{counted(self.overwritten.count, 'conflict')} overwritten: {self.overwritten}"))
        for (table, name), tally in self.assigned_counters.items():
            message = f"the undone change was subtracted from values of {table}.{short(name)} that were set later"
            message += f", in {counted(tally.count, noun)}: {tally.places}"
            if (table, name) in self.added_counters:
                hint = "these values may have been corrected already; to keep them, use MERGE without COUNTERS"
                notices.append(WarningNotice(message, hint))
            else:
                notices.append(Notice(message))
        return notices + self._of_section(Section(Group.SAVED_AGAIN), noun) + self._grouped[Group.SAVED_AGAIN]

    def _ungrouped(self, noun: str) -> list[Notice]:
        notices = []
        if (tally := self.last_copies).count:
            message = f"removed copies of data whose originals were deleted later: {counted(tally.count, 'row')}"
            notices.append(Notice(f"{message}: {tally.places}"))
        notices += self.notices
        if self.renamed.count:
            message = f"later writes to {counted(self.renamed.count, 'renamed pair')} are kept: {self.renamed}"
            notices.append(Notice(message, "make sure that your programs use the old keys again"))
        if self.expired:
            message = f"did not restore {counted(self.expired, noun)} whose TTL has expired"
            notices.append(Notice(message, "to restore expired data and restart its TTL, use RESTORE FROM … AS OF"))
        notices += [may_run_again(queue, count) for queue, count in self.jobs.items() if count]
        if self.exact:
            notices.append(Notice(f"merged cleanly with later writes: {counted(self.exact, noun)}"))
        return notices
