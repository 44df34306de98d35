"""Describe how far back a reader may look into the history of each key of a namespace.

A new grant must not reveal what was removed before it. So a reader sees the state at the commit that began their
access, and everything after it. Grants on prefixes can begin at different times, so the horizon depends on the key.
"""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.support.records import NamedTuple
from kvql_server.model.permitted_key_ranges import prefix_end

NEVER: Final = 2**63 - 1
"""A revision or time that is later than all real ones."""


class Start(NamedTuple):
    """The commit with which access to the keys with a prefix began. The revision is 0 if it has no limit."""

    prefix: str
    revision: int
    time: int


class Horizon(NamedTuple):
    """The starts of all readable prefixes, the longest prefix first. A longer prefix never starts later."""

    starts: tuple[Start, ...]

    @property
    def earliest(self) -> int:
        """The revision before which the user may read no key."""
        return min([start.revision for start in self.starts])

    @property
    def latest(self) -> int:
        """The revision from which the user may read all the keys that their grants cover."""
        return max([start.revision for start in self.starts])

    def of(self, key: str) -> int:
        """Return the revision of the oldest state of a key that the user may read, or 0 for a key without a grant."""
        return next((start.revision for start in self.starts if key.startswith(start.prefix)), 0)

    def after(self, revision: int, time: int) -> list[Start]:
        """Return the starts that are later than a state, which is given by its revision and its time."""
        return [start for start in self.starts if start.revision > revision and start.time > time]

    def hiding(self, revision: int, time: int, first: str, end: str | None) -> Start | None:
        """Return a start that hides some of the keys from ``first`` up to ``end`` in a state."""
        late = self.after(revision, time)
        early = [start.prefix for start in self.starts if start not in late]
        for start in late:
            low = max(first, start.prefix)
            high = _lower(end, prefix_end(start.prefix))
            is_covered = any(low.startswith(one) and _lower(high, prefix_end(one)) == high for one in early)
            if (high is None or low < high) and not is_covered:
                return start
        return None


def _lower(first: str | None, second: str | None) -> str | None:
    """Return the lower of two ends of ranges. None is the end of all keys."""
    return min([end for end in (first, second) if end is not None], default=None)


def before_access(namespace: str, revision: int) -> Error:
    """Return the error 72000 for history that is older than the commit ``revision``, which began the user's access."""
    return errors.error(
        errors.COMPACTED,
        f"you cannot read the history of {namespace} from before your access to it began",
        hint=f"your access began at revision {revision}; its owner or an administrator can read older history",
    )
