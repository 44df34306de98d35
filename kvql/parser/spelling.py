"""Find the keyword that the user probably meant by a misspelt word."""

from __future__ import annotations

from collections.abc import Iterable

_RARE = ("POP", "PUSH", "TAKE", "QUEUE")
"""Keywords that lose a tie: POT is more likely to mean PUT than POP."""


def close(word: str, keywords: Iterable[str]) -> str | None:
    """Return the keyword that the user probably meant, or None. Accept two typing errors, or one in a short word."""
    if len(word) < 2:
        return None
    allowed = 1 if len(word) <= 3 else 2
    # compare only keywords of about the same length: the word may be very long, and then comparisons take much time
    near_by = [k for k in keywords if abs(len(k) - len(word)) <= allowed]
    ranked = ((distance(word, k), k[0] != word[0], (abs(len(k) - len(word)), k in _RARE), k) for k in near_by)
    best = min(ranked, default=None)
    if best is None:
        return None
    return best[3] if best[0] <= allowed and best[0] < len(best[3]) - 1 else None


def distance(a: str, b: str) -> int:
    """Count the typing errors between two words: letters inserted, left out, changed or swapped (Damerau, 1964)."""
    before_last: list[int] = []
    last = list(range(len(b) + 1))
    for i, x in enumerate(a, 1):
        row = [i]
        for j, y in enumerate(b, 1):
            cost = min(last[j] + 1, row[-1] + 1, last[j - 1] + (x != y))
            if i > 1 and j > 1 and x == b[j - 2] and a[i - 2] == y:
                cost = min(cost, before_last[j - 2] + 1)
            row.append(cost)
        before_last, last = last, row
    return last[-1]


class Proposal(str):
    """The text of a hint that also carries the whole corrected statement."""

    statement: str

    @classmethod
    def of(cls, hint: str, statement: str) -> Proposal:
        proposal = cls(hint)
        proposal.statement = statement
        return proposal

    @classmethod
    def use(cls, statement: str) -> Proposal:
        return cls.of(f"use {statement}", statement)


class FinalProposal(Proposal):
    """A proposal that is certain enough that no translation from another language should replace it."""
