"""Define every finding that an undo can report about a field, and rank the findings.

A *finding* says that one field of one pair may need attention after the undo. Suppose that a mistake overwrote two
fields, and that an application then saved the whole pair::

    PUT ann {"facts": ["a"], "notes": ["x"]};
    UPDATE ann {"facts": ["summary"], "notes": []};       -- the mistake
    UPSERT ann {"facts": ["summary", "c"], "notes": []};

MERGE keeps the later ``facts`` and restores ``notes``. These are two findings, in two different groups, so the harmless
one can't hide the serious one. A field without a finding is proven to be right.

This is the only module that creates findings (``tests/project/test_house_rules.py`` checks that). To report something
new, add a constant or a function here, and pass its result to ``Findings.add``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, IntEnum, auto
from typing import Final, NamedTuple

from kvql.language.names import short
from kvql_server.model.write_metadata import Kind

FIELDS_MAX: Final = 100
"""The number of findings of each kind that are kept for one pair. A collection can have millions of members."""
_TARGETS_MAX: Final = 5


class Group(IntEnum):
    """The three parts of an undo's report. The worst group has the lowest number, so that it sorts first."""

    NOT_UNDONE = auto()
    COMPUTED = auto()
    SAVED_AGAIN = auto()

    def label(self, message: str) -> str:
        """Put the group's heading in front of a message."""
        return f"{_HEADINGS[self]}: {message}"


_HEADINGS: Final = {
    Group.NOT_UNDONE: "not undone",
    Group.COMPUTED: "computed from the mistake",
    Group.SAVED_AGAIN: "undone, but saved again in the meantime",
}


class Certainty(IntEnum):
    """How much the history says against a field. This decides the code of the notice."""

    KEPT = auto()
    """A later write assigned the field, and the undo respects it (01K05)."""
    POSSIBLE = auto()
    """The history can't prove that the field is right (01K03)."""
    EVIDENT = auto()
    """The history shows that a later write used the wrong value (01K04). Only this may stop a strict program."""


class Finding(NamedTuple):
    """One reason to look at a field. It prints as ``subject`` followed by ``reason``."""

    group: Group
    certainty: Certainty
    reason: str
    subject: str = ""
    """The field or member. It is empty for a finding about the whole pair, whose reason is a complete sentence."""
    column: str = ""
    """The name under which the report counts the field. Members of collections have none."""
    is_number: bool = False
    """Whether COUNTERS could repair the field."""

    @property
    def section(self) -> Section:
        return Section(self.group, self.certainty is Certainty.KEPT)

    def __str__(self) -> str:
        return f"{self.subject} {self.reason}" if self.subject else self.reason


class Section(NamedTuple):
    """The findings that share a notice. Kept values have their own code, and follow the rest of their group."""

    group: Group
    is_kept: bool = False


class Findings:
    """The findings about one pair or collection, with at most one for each field."""

    def __init__(self) -> None:
        self._by_field: dict[str, Finding] = {}
        self._sizes: dict[tuple[Group, Certainty], int] = {}
        self._shortened: set[Section] = set()

    def __bool__(self) -> bool:
        return bool(self._by_field)

    def __iter__(self) -> Iterator[Finding]:
        """Yield the findings, the worst first."""
        return iter(sorted(self._by_field.values(), key=_rank))

    def add(self, finding: Finding | None) -> None:
        """Record a finding. None, which stands for a proven result, is ignored."""
        if finding is None:
            return
        field = finding.subject or finding.reason
        if (earlier := self._by_field.get(field)) is not None:
            # several undone commits may have changed the same field
            worst = min(earlier, finding, key=_rank)
            self._by_field[field] = worst._replace(certainty=max(earlier.certainty, finding.certainty))
            return
        kind = finding.group, finding.certainty
        self._sizes[kind] = self._sizes.get(kind, 0) + 1
        if self._sizes[kind] <= FIELDS_MAX:
            self._by_field[field] = finding
        else:
            self._shortened.add(finding.section)

    def add_all(self, others: Iterable[Finding]) -> None:
        for finding in others:
            self.add(finding)

    def keep_only(self, group: Group) -> None:
        self._by_field = {field: one for field, one in self._by_field.items() if one.group is group}

    def sections(self) -> dict[Section, list[Finding]]:
        """Return the findings of each section, the worst first."""
        found: dict[Section, list[Finding]] = {}
        for finding in self:
            found.setdefault(finding.section, []).append(finding)
        return found

    def reasons(self, section: Section) -> str:
        """Describe the findings of one section, without a heading."""
        reasons = [str(finding) for finding in self if finding.section == section]
        if section in self._shortened:
            reasons.append("…")
        return ", ".join(reasons)

    def remark(self) -> str | None:
        """Describe all findings under their headings, for the ``conflict`` column of DRY RUN."""
        by_group: dict[Group, list[str]] = {}
        for section in self.sections():
            by_group.setdefault(section.group, []).append(self.reasons(section))
        if not by_group:
            return None
        parts = [group.label(", ".join(reasons)) for group, reasons in by_group.items()]
        return "; ".join(parts)


def skipped_remark(reason: str) -> str:
    """Describe a skipped conflict, for the ``conflict`` column of DRY RUN."""
    return Group.NOT_UNDONE.label(reason)


def overwritten_remark(reason: str, others: Findings) -> str:
    """Describe a pair whose conflict DO UPDATE has overwritten, after the findings about its ``others`` fields."""
    own = Group.SAVED_AGAIN.label(reason)
    return f"{others.remark()}; {own}" if others else own


def _rank(finding: Finding) -> tuple[int, int]:
    return finding.group, -finding.certainty


# ── one field of a merge ──────────────────────────────────────────────────────────────────────────────────────────


class Action(Enum):
    """What the merge has done with a field that the mistake changed."""

    RESTORED = auto()
    """The field has its earlier value again."""
    REPEATED = auto()
    """The later additions or items were added to the earlier value."""
    SUBTRACTED = auto()
    """COUNTERS names the field, so the mistake's difference was subtracted."""
    LEFT = auto()
    """The field keeps its present value."""


class Evidence(NamedTuple):
    """What the history says about the later writes to one field that the mistake changed."""

    kind: Kind | None = None
    """How the present value depends on the wrong one. None means that no write has changed or assigned it."""
    is_read: bool | None = False
    """Whether a statement has used the field for a condition or another value. None means that this is not recorded."""
    targets: Sequence[str] = ()
    """The other fields of the pair that these statements wrote."""
    is_saved: bool = False
    """Whether a write has covered the field without changing it. It might have changed the right value."""
    misses_part: bool = False
    """Whether such a write was meant for a part of the field that the mistake had removed."""
    cancels: bool = False
    """Whether additions amount to the opposite of the mistake, as a refund does."""
    meets_null: bool = False
    """Whether a later addition has found NULL."""
    lacks_start: bool = False
    """Whether it would have found NULL without the mistake."""


_PROVEN: Final[dict[Action, set[Kind | None]]] = {
    Action.RESTORED: {None, Kind.ADDED, Kind.APPENDED},  # the additions amount to nothing
    Action.REPEATED: {Kind.ADDED, Kind.APPENDED},
    Action.SUBTRACTED: {None, Kind.ADDED, Kind.SET},  # the user has declared that assignments add
}
"""For each action, the later writes after which it gives the right value."""
_LEFT_BECAUSE: Final[dict[Kind | None, str]] = {
    Kind.ADDED: "has later additions to the wrong value",
    Kind.APPENDED: "has later items beside the wrong ones",
}
_CHANGED: Final = "was changed later"
_SAVED: Final = "was saved again"


def judge(field: str, action: Action, evidence: Evidence, *, is_number: bool = False) -> Finding | None:
    """Return the finding for a merged field, or None if the evidence proves that the result is right.

    This is the rule that ``docs/reference/undo.md`` describes under "Later changes".
    """
    finding = _of_left(evidence) if action is Action.LEFT else _of_undone(action, evidence)
    return finding and _about(field, finding)._replace(is_number=is_number)


def _of_left(evidence: Evidence) -> Finding:
    if evidence.kind is not Kind.SET:
        reason = _LEFT_BECAUSE.get(evidence.kind, "has a later change that may depend on the wrong value")
        return Finding(Group.NOT_UNDONE, Certainty.EVIDENT, reason)
    if (read := _of_read(evidence)) is not None:
        return Finding(Group.NOT_UNDONE, read.certainty, f"{_CHANGED} and {read.reason}")
    return Finding(Group.NOT_UNDONE, Certainty.KEPT, _CHANGED)


def _of_undone(action: Action, evidence: Evidence) -> Finding | None:
    is_proven = evidence.kind in _PROVEN[action]
    if not is_proven and evidence.kind is not Kind.SET:
        return Finding(Group.COMPUTED, Certainty.EVIDENT, "was recomputed later from the wrong value")
    if evidence.meets_null:
        return Finding(Group.COMPUTED, Certainty.EVIDENT, "has lost a later addition, because it was NULL")
    if evidence.cancels:
        reason = "has a later addition that cancels the mistake, and may be corrected twice"
        return Finding(Group.COMPUTED, Certainty.EVIDENT, reason)
    if (read := _of_read(evidence)) is not None:
        return read if is_proven else read._replace(certainty=Certainty.EVIDENT)
    if not is_proven:
        return Finding(Group.SAVED_AGAIN, Certainty.EVIDENT, "was assigned again")
    if evidence.lacks_start:
        return Finding(Group.COMPUTED, Certainty.POSSIBLE, "has later additions, but had no value before the mistake")
    if evidence.misses_part:
        return Finding(Group.COMPUTED, Certainty.POSSIBLE, "has lost a later write to one of its parts")
    if evidence.is_saved:
        return Finding(Group.SAVED_AGAIN, Certainty.POSSIBLE, _SAVED)
    return None


def _of_read(evidence: Evidence) -> Finding | None:
    """Report a read of the wrong value. The fields to check are those that the reader wrote, so name them too."""
    reason = "read by a later write"
    if evidence.targets:
        names = [short(name) for name in evidence.targets[:_TARGETS_MAX]]
        if len(evidence.targets) > _TARGETS_MAX:
            names.append("other fields")
        reason += f" to {' and '.join(names)}"
    if evidence.is_read:
        return Finding(Group.COMPUTED, Certainty.EVIDENT, f"was {reason}")
    if evidence.is_read is None:
        return Finding(Group.COMPUTED, Certainty.POSSIBLE, f"may have been {reason}")
    return None


def _about(field: str, finding: Finding) -> Finding:
    return finding._replace(subject=short(field), column=field)


def changed_later(field: str) -> Finding:
    return _about(field, Finding(Group.NOT_UNDONE, Certainty.KEPT, _CHANGED))


def matched_items(field: str, *, keeps_changes: bool) -> Finding:
    """Report an array whose items were matched by a guessed key. It ``keeps_changes`` if a later change has won."""
    reason = "was merged item by item, by an inferred field"
    if keeps_changes:
        return _about(field, Finding(Group.NOT_UNDONE, Certainty.POSSIBLE, f"{reason}, and keeps some later values"))
    return _about(field, Finding(Group.SAVED_AGAIN, Certainty.POSSIBLE, reason))


def too_many_writes(field: str) -> Finding:
    """Report a field whose later writes weren't examined. One of them may have assigned it, so strict programs stop."""
    reason = "still had the value that the mistake left, after too many writes to check"
    return _about(field, Finding(Group.SAVED_AGAIN, Certainty.EVIDENT, reason))


def rounded_sum(field: str) -> Finding:
    reason = "includes a later addition that might have been rounded differently without the mistake"
    return _about(field, Finding(Group.COMPUTED, Certainty.POSSIBLE, reason))


def restored_counter(field: str) -> Finding:
    reason = "may have been corrected twice, first by RESTORE … AS OF and now by COUNTERS"
    return _about(field, Finding(Group.COMPUTED, Certainty.POSSIBLE, reason))


def created_by_mistake(field: str) -> Finding:
    """Report an object that stays only because later writes have put something into it."""
    return _about(field, Finding(Group.NOT_UNDONE, Certainty.POSSIBLE, "would not exist without the undone commits"))


def updated_after_creation(field: str) -> Finding:
    reason = "was updated later, but would not exist without the undone commits"
    return _about(field, Finding(Group.NOT_UNDONE, Certainty.EVIDENT, reason))


def converted(field: str, *, is_kept: bool, is_changed: bool) -> Finding:
    """Report a column whose earlier and later values can't be compared. It ``is_changed`` if it was written later."""
    group = Group.NOT_UNDONE if is_kept else Group.COMPUTED
    reason = f"{_CHANGED} and has another type or unit" if is_changed else "stays converted by USING"
    return _about(field, Finding(group, Certainty.EVIDENT, reason))


# ── a whole pair ──────────────────────────────────────────────────────────────────────────────────────────────────

EVICTED: Final = Finding(Group.NOT_UNDONE, Certainty.POSSIBLE, "it was evicted, perhaps because of the undone commits")
KEY_REUSED: Final = Finding(Group.NOT_UNDONE, Certainty.KEPT, "its key is in use again")
REMOVED_LATER: Final = Finding(Group.NOT_UNDONE, Certainty.KEPT, "it was removed later")
EXPIRY_KEPT: Final = Finding(Group.NOT_UNDONE, Certainty.KEPT, "it keeps its time to live")
EXPIRY_CHANGED: Final = Finding(Group.NOT_UNDONE, Certainty.KEPT, "its time to live was changed later")
EXPIRY_SAVED: Final = Finding(Group.SAVED_AGAIN, Certainty.POSSIBLE, "its time to live may have been set again")
OUTLIVED: Final = Finding(
    Group.SAVED_AGAIN, Certainty.POSSIBLE, "it was written later, but would have expired without the undone commits"
)


def written_later(*, is_evident: bool = False) -> Finding:
    """Report a pair that goes back as a whole, although later commits have written it."""
    return Finding(Group.SAVED_AGAIN, Certainty.EVIDENT if is_evident else Certainty.POSSIBLE, "it was written later")


def kept_conflict(reason: str) -> Finding:
    """Report a conflict of a whole pair that KEEP LATER or MERGE has resolved in favour of the later write."""
    return Finding(Group.NOT_UNDONE, Certainty.KEPT, reason)


def as_advice(finding: Finding) -> Finding:
    """Return a finding that can't stop a strict program."""
    return finding._replace(certainty=min(finding.certainty, Certainty.POSSIBLE))


# ── collections ───────────────────────────────────────────────────────────────────────────────────────────────────

COLLECTION_REPLACED: Final = Finding(Group.SAVED_AGAIN, Certainty.POSSIBLE, "it was emptied, removed or replaced later")
OTHER_MEMBERS: Final = Finding(Group.COMPUTED, Certainty.POSSIBLE, "a later write may have met other members")


def member_kept(member: str, *, is_removed: bool) -> Finding:
    return Finding(Group.NOT_UNDONE, Certainty.KEPT, "was removed later" if is_removed else _CHANGED, member)


def member_expired(member: str) -> Finding:
    return Finding(Group.NOT_UNDONE, Certainty.POSSIBLE, "has expired, and was written later", member)


def in_member(member: str, finding: Finding) -> Finding:
    """Turn a finding about the value of a member into one about its collection."""
    return as_advice(finding)._replace(subject=f"{member}: {finding.subject}".strip(), column="", is_number=False)
