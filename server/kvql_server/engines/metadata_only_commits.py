"""Recognize commits that store no user data, by looking only at their writes.

A full store must accept such a commit, or it could never be emptied. This is the part of the rule in
``executor.limits.growth`` that needs neither the catalog nor the old values, so an engine can apply it to any commit.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvql.values.json_text import is_head
from kvql_server.engines import base


class Additions:
    """Finds out whether writes store values of users. Others, as those of DELETE, DROP and POP, help to free a disk."""

    def __init__(self, writes: Iterable[base.Write] = ()) -> None:
        self._has_value = False
        self._heads = 0
        self._removed_members = 0
        self.count(writes)

    def count(self, writes: Iterable[base.Write]) -> None:
        for write in writes:
            if self._has_value:
                return
            if type(write) is not base.Put:
                if write.namespace.endswith(base.MEMBERS):
                    self._removed_members += 1
            elif is_head(write.value):
                self._heads += 1
            elif write.namespace != base.SYSTEM_NAMESPACE:
                self._has_value = True

    @property
    def found(self) -> bool:
        # the removal of a member also writes the head of its collection again
        return self._has_value or self._heads > self._removed_members
