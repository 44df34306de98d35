"""Rewrite the files that contain old values whose retention period has ended. ``lsm.erasure`` finds them. The rule for
locks in ``persistence.layers`` applies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.hashtable.lsm.erasure import Deadlines
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.hashtable.persistence import merges

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver

ALL: Final = 2**62
"""A budget of bytes without a limit."""


def _deadlines(saver: LayerSaver, ago_us: int = 0) -> Deadlines:
    # a server's catalog has old signing keys, passwords, and the stored results of requests
    return Deadlines(saver.stack, saver.store, saver.history_time() - ago_us, with_catalog=saver.is_served)


def is_overdue(saver: LayerSaver) -> bool:
    """Return whether values must leave the disk now."""
    stack = saver.stack
    if saver.is_erasing or saver.keeper.archive.erasures:
        return True
    if stack.purged and not saver.merger.damaged:
        purged = [layer for layer in stack.layers if layer.name in stack.purged]
        if not saver.room.erasure_waits or saver.merger.lack(stack, purged) is None:
            return True
    if saver.owes_erasure and saver.merger.purge_lack(stack) is None:
        return True
    erased_at = stack.erased_at if stack.layers else saver.began
    if not erased_at <= saver.wal.clock.now() < erased_at + saver.interval_us:  # a first layer may be dated ahead
        return _deadlines(saver).any_file()
    # an erasure that has waited for room goes on as soon as there is some
    left = _deadlines(saver).layers()
    return bool(left) and saver.room.erasure_waits and saver.merger.lack(stack, left) is None


def is_late(saver: LayerSaver) -> bool:
    """Return whether values are so long overdue that no budget may delay them."""
    return saver.owes_erasure or saver.has_purged_rows or _deadlines(saver, 2 * saver.interval_us).any_file()


def needs_save(saver: LayerSaver) -> bool:
    return not saver.is_converted or bool(saver.keeper.archive.erasures) or _deadlines(saver).needs_save()


def needs_expiry(saver: LayerSaver) -> bool:
    """Return whether expired pairs may be overdue at once. Otherwise a reader should not wait for their removal."""
    tables = [table for table in saver.store.tables.values() if table.name != SYSTEM_NAMESPACE]
    return any(table.expiring and not table.journal.keep_us for table in tables)


def begin(saver: LayerSaver, *, saves: bool, with_catalog: bool, everything: bool) -> None:
    """Begin to rewrite the overdue layers, or ``everything``. Then call :func:`go_on`."""
    had_layers = bool(saver.stack.layers)
    saver.room.forget_failure()
    if saves:
        saver.save(erases=True)
    if had_layers or saver.stack.purged:
        merges.keep_room(saver)
        now = max(saver.history_time(), saver.store.lead.trusted_time(saver.stack.time))
        with_catalog = with_catalog or bool(saver.stack.purged)
        saver.merger.begin_erasure(saver.stack, now, with_catalog=with_catalog, everything=everything)


def go_on(saver: LayerSaver, size: int, *, is_asked: bool) -> None:
    """Write about ``size`` bytes of an erasure. If layers had to be left out, raise the reason at its end. A lack of
    room is an error only if somebody has asked for the erasure."""
    merger = saver.merger
    least = 0 if size == ALL else size // 2  # a short step would leave a small file
    while merger.is_erasing and size > least:
        with saver.returning_space(erases=True):
            written = merges.step(saver, merger.erasure_job(saver.stack), size)
        size -= written
        if not written or merger.erasure_job(saver.stack) is None:
            why = merger.end_erasure(saver.stack)
            if why is not None and (is_asked or isinstance(why, Damaged)):
                raise why
