"""Find the files that contain old values whose retention period has ended.

The map records for each layer and namespace since when it has a replaced value. So a layer needs one rewrite in a
period at most, however often its pairs change.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.stack import LOG, Stack

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.engines.hashtable.table import Table
    from kvql_server.engines.row_layouts import Scrub

RIPE: Final = 0.9
"""After this share of the period, writers rewrite a layer within their budget, so that it seldom becomes overdue."""


class Deadlines:
    """The files of a stack that are overdue at the time ``now``. The catalog counts only ``with_catalog``."""

    def __init__(self, stack: Stack, store: Store, now: int, *, with_catalog: bool) -> None:
        self._stack = stack
        self._store = store
        self._now = now
        self._dropped = {name: max(one.revision for one in some) for name, some in due_scrubs(store, now).items()}
        self._with_catalog = with_catalog

    def _period(self, namespace: str) -> int:
        journal = self._store.journals.get(namespace)
        return 0 if journal is None else journal.keep_us

    def _end(self, namespace: str, time: int) -> int:
        """Return when a value that was replaced at ``time`` must go. Without history, such as after a DROP with PURGE,
        it doesn't wait for a commit time that is ahead."""
        period = self._period(namespace)
        return time + period if period else self._store.lead.trusted_time(time)

    def _has_ended(self, times: Mapping[str, int]) -> bool:
        return any(
            self._end(namespace, time) <= self._now
            for namespace, time in times.items()
            if self._with_catalog or namespace != SYSTEM_NAMESPACE
        )

    def any_file(self) -> bool:
        stack = self._stack
        is_logged = self._has_ended(stack.outdated.get(LOG, {})) or self.needs_save()
        return is_logged or self._has_ended(stack.uncounted) or bool(self.layers())

    def needs_save(self) -> bool:
        """Return whether commits that are only in the log have replaced such values, or contain them."""
        stack, tables = self._stack, self._store.tables
        changed = [table for table in tables.values() if table.outdated > stack.revision]
        has_dropped = any(revision > stack.revision for revision in self._dropped.values())
        return has_dropped or self._has_ended({table.name: unsaved_since(table, stack) for table in changed})

    def layers(self) -> set[Layer]:
        stack = self._stack
        found = {layer for layer in stack.layers if self._has_ended(stack.outdated.get(layer.name, {}))}
        for layer in stack.layers if self._dropped else ():
            for name in self._dropped.keys() & layer.sections.keys():
                clean = max(layer.directory.after, layer.directory.scrubbed.get(name, 0))
                if layer.sections[name].parts and clean < self._dropped[name]:
                    found.add(layer)
        return found

    def ripe(self, least_us: int) -> set[Layer]:
        """Return the layers that will soon be overdue. Ignore periods up to ``least_us``."""
        return {
            layer
            for layer in self._stack.layers
            for namespace, time in self._stack.outdated.get(layer.name, {}).items()
            if (period := self._period(namespace)) > least_us and time + RIPE * period <= self._now
        }


def unsaved_since(table: Table, stack: Stack) -> int:
    """Return the time of the first commit that has changed a table after the layers, or an earlier time."""
    return table.journal.time_after(stack.revision) or stack.time


def due_scrubs(store: Store, now: int) -> dict[str, list[Scrub]]:
    """Return for each namespace the dropped columns whose history has ended."""
    due = {name: [one for one in scrubs if one.due_us <= now] for name, scrubs in list(store.scrubs.items())}
    return {name: scrubs for name, scrubs in due.items() if scrubs}
