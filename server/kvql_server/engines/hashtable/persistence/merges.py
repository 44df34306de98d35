"""Compact (*merge*) layers in steps. ``maintenance.rules`` decides when, and ``lsm.choosing`` which layers. The rule
for locks in ``persistence.layers`` applies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from kvql_server.engines.hashtable.persistence.room import WORTH_BYTES

if TYPE_CHECKING:
    from kvql_server.engines.disk.manifest import Volume
    from kvql_server.engines.hashtable.lsm.merging import Job
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver

MANY_LEVELS: Final = 16
"""From this number of levels on, merging is far behind, and keeps pace even with a bulk load."""
BULK_LEVELS: Final = 32
"""The same after a program's bulk commit. Each load of an import adds a level, half as large as that of a save."""


def next_merge(saver: LayerSaver, *, is_quiet: bool = False) -> Job | None:
    """Return the most useful merge, or None if none is worth its cost. More are worth it if nobody is writing."""
    if not saver.is_converted:
        return None
    return saver.merger.next_job(saver.stack, saver.history_time(), is_quiet=is_quiet)


def merge(saver: LayerSaver, size: int, *, is_quiet: bool = False) -> None:
    """Make steps until they have written about ``size`` bytes."""
    least = min(size, saver.merger.budget) // 2  # a short step would leave a small file
    while size > least and (written := step(saver, next_merge(saver, is_quiet=is_quiet), size)):
        size -= written


def step(saver: LayerSaver, job: Job | None, size: int) -> int:
    """Make a step of about ``size`` bytes at most, if there is a job. Return the bytes written."""
    if job is None:
        return 0
    saver.check_whole()
    layers, written = saver.merger.step(saver.stack, job, saver.history_time(), size)
    saver.publish(replace(saver.folder.manifest, layers=layers), keeps_log=job.erases_at is None)
    saver.release_replaced()
    return written


def begin_gradual(saver: LayerSaver) -> None:
    """Begin the most useful step, if there is one. Later statements make it."""
    from kvql_server.engines.hashtable.persistence.gradual import GradualStep

    saver.check_whole()
    if (job := next_merge(saver)) is not None:
        saver.gradual = GradualStep(saver.merger, saver.stack, job, saver.history_time())


def end_gradual(saver: LayerSaver) -> None:
    """Write the layers of a completed step, unless it was dropped."""
    gradual = saver.gradual
    if gradual is None or gradual.layers is None:
        return
    saver.check_whole()
    gradual.files.write_to(saver.folder.files, saver.folder.path)
    saver.publish(replace(saver.folder.manifest, layers=gradual.layers), keeps_log=True)
    saver.release_replaced()
    keep_room(saver)


def is_far_behind(saver: LayerSaver, levels: int = MANY_LEVELS) -> bool:
    return saver.stack.depth >= levels or saver.stack.is_mostly_dead


def save_and_merge(saver: LayerSaver, budget: int) -> None:
    """Save, and merge with what is left of a budget of bytes."""
    bytes_before = saver.stack.bytes
    volumes_before = _volumes(saver)
    saver.save()
    archived = sum(volume.length for volume in _volumes(saver) - volumes_before)
    merge_after(saver, saver.stack.bytes - bytes_before, budget, archived)


def _volumes(saver: LayerSaver) -> set[Volume]:
    return {volume for history in saver.folder.manifest.history or () for volume in history.volumes}


def merge_after(saver: LayerSaver, saved: int, budget: int, archived: int = 0, levels: int = MANY_LEVELS) -> None:
    """Merge after ``saved`` bytes of new layers and ``archived`` bytes of history."""
    left = budget - max(0, archived - saved)  # a save writes about as much history, unless it also merges volumes
    saver.release_replaced()
    if is_far_behind(saver, levels) and (saved > budget or not budget):
        merge(saver, 4 * saved)  # a large write pays for its share, whatever the budget is
    elif is_far_behind(saver):
        merge(saver, max(left - saved // 2, budget // 4))
    elif left > budget // 2:
        merge(saver, max(left - 2 * saved, budget // 4))
    else:
        step(saver, saver.merger.counting_job(saver.stack), 0)
    keep_room(saver)


def keep_room(saver: LayerSaver) -> None:
    """Let history give way to merges. Without them, dead rows would fill the disk."""
    if (missing := saver.merger.missing_bytes(saver.stack)) > 0:
        saver.keeper.space.give_way(missing, keeps_commit=saver.store.revision)


def free_space(saver: LayerSaver, size: int) -> None:
    """Remove unneeded files and dead rows, because a write needs ``size`` bytes of disk space."""
    saver.make_room()
    while saver.is_converted and saver.room.allowed() < size + saver.merger.budget:
        if not step(saver, saver.merger.freeing_job(saver.stack), saver.merger.budget):
            break


def free_spare(saver: LayerSaver, size: int = 0) -> None:
    """Save the log and remove the rows that it has replaced, to free the spare space and ``size`` more bytes."""
    log_bytes = saver.unsavable_bytes = saver.measure_log()
    _give_up_floors(saver)
    # a save that may use all the spare space also puts history there, so allow that only if it is necessary
    with saver.wal.using_spare(saver.room.for_saves(0) < log_bytes * 5 // 4):
        saver.save()
    saver.unsavable_bytes = 0
    saver.release_replaced()
    keep_room(saver)
    free_space(saver, size)
    _give_up_floors(saver)


def _give_up_floors(saver: LayerSaver) -> None:
    """Let large histories give way completely. Otherwise the next save might not fit, and nothing could be freed."""
    sizes = [history.bytes for history in saver.keeper.archive.histories.values()]
    if (size := min(saver.room.missing_spare(), sum(size for size in sizes if size >= WORTH_BYTES))) > 0:
        saver.keeper.space.give_way(size, keeps_floors=False)
