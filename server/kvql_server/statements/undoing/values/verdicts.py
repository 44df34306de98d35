"""Judge the result of an undo by the recorded facts of the later writes. This has the rule of ``reference/undo.md``.

A result is exact only if the facts prove it. Values can add a doubt, but never remove one. A pair gets the worst
finding of its parts.
"""

from __future__ import annotations

from enum import Enum, IntEnum, auto
from typing import Final, NamedTuple

from kvql_server.model.facts import Kind


class Verdict(IntEnum):
    EXACT = auto()
    KEPT = auto()
    DOUBTFUL = auto()


class Finding(NamedTuple):
    verdict: Verdict
    reason: str = ""
    is_evident: bool = False
    """Whether the facts show that a later write has met the wrong value. Only this may stop a strict program."""

    def or_worse(self, other: Finding) -> Finding:
        return other if (other.verdict, other.is_evident) > (self.verdict, self.is_evident) else self

    def about(self, subject: str) -> Finding:
        return self._replace(reason=f"{subject} {self.reason}")


class Action(Enum):
    """The way in which a merge has made a part."""

    RESTORED = auto()
    REPEATED = auto()
    """The later additions or items were added to the old value."""
    SUBTRACTED = auto()
    """COUNTERS has named the part."""
    MATCHED = auto()
    """The items of an array were merged by an inferred field."""
    LEFT = auto()


class Evidence(NamedTuple):
    """The facts about the later writes, for one part that the mistake has changed."""

    kind: Kind | None = None
    """How the present value depends on the wrong one. None means that no write has changed or assigned it."""
    is_read: bool | None = False
    """Whether a statement has used the part for a condition or another value. None means that this is not recorded."""
    is_saved: bool = False
    """Whether a write has covered the part without changing it. It might have changed the right value."""
    cancels: bool = False
    """Whether additions amount to the opposite of the mistake, as a refund does."""
    meets_null: bool = False
    """Whether a later addition has found NULL."""
    lacks_start: bool = False
    """Whether it would have found NULL without the mistake."""


EXACT: Final = Finding(Verdict.EXACT)
OVERWRITTEN: Final = "is undone, although written later"
_PROVEN: Final[dict[Action, set[Kind | None]]] = {
    Action.RESTORED: {None, Kind.ADDED, Kind.APPENDED},  # the additions amount to nothing
    Action.REPEATED: {Kind.ADDED, Kind.APPENDED},
    Action.SUBTRACTED: {None, Kind.ADDED, Kind.SET},  # the user has declared that assignments add
    Action.LEFT: {Kind.SET},
}
"""For each action, the later writes after which it gives the right value."""


def doubt(reason: str, *, is_evident: bool = False) -> Finding:
    return Finding(Verdict.DOUBTFUL, reason, is_evident)


def kept(reason: str) -> Finding:
    return Finding(Verdict.KEPT, reason)


def judge(action: Action, evidence: Evidence) -> Finding:
    """Return the finding for one part. Its reason continues the part's name."""
    if action is Action.MATCHED:
        return doubt("was merged item by item, by an inferred field")
    if evidence.kind not in _PROVEN[action]:
        return doubt(_mismatch(action, evidence.kind), is_evident=True)
    if evidence.meets_null:
        return doubt("has lost a later addition, because it was NULL", is_evident=True)
    if evidence.cancels:
        return doubt("has a later addition that cancels the undone change, and may be corrected twice", is_evident=True)
    if evidence.is_read:
        return doubt("was read by a later write", is_evident=True)
    if evidence.is_read is None:
        return doubt("may have been read by a later write")
    if action is Action.LEFT:
        return kept("was changed later")
    if evidence.lacks_start:
        return doubt("has later additions, but had no value before the undone commits")
    return doubt(OVERWRITTEN) if evidence.is_saved else EXACT


def _mismatch(action: Action, kind: Kind | None) -> str:
    if action is Action.RESTORED:
        return OVERWRITTEN
    if action is Action.SUBTRACTED:
        return "was computed from the undone value"
    if kind is Kind.ADDED:
        return "has later additions to the undone value"
    if kind is Kind.APPENDED:
        return "has later items beside the undone ones"
    return "has a later change that may depend on the undone value"
