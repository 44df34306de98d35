"""Decide how much memory a store in this process may use.

The limit comes from the machine, ``ulimit`` and the cgroup, including ``memory.high``. If ``KVQL_MEMORY_BYTES`` is
small, the defaults of ``spill_bytes`` and ``history_memory_bytes`` follow it. ``spill_bytes`` is only lowered if the
temporary folder is writable and has 640 MB free, and if ``temp_bytes_max`` is at least 512 MB.

The setting ``max_bytes`` also measures data as if it were in memory: non-ASCII text counts at least double, and each
index takes about 100 bytes per pair. History that is already on disk survives that limit, unless the unsaved changes
alone don't fit. Lowering the limit can discard history, but never current data.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from typing import Final

BUDGET_VARIABLE: Final = "KVQL_MEMORY_BYTES"
CHOSEN: Final = ContextVar[int | None]("budget", default=None)
"""The budget for the store that is being opened, if its user has chosen one."""
_UNITS: Final[dict[str, int]] = {"": 1, "b": 1} | {
    f"{one}{end}": 1024**at for at, one in enumerate("kmgt", 1) for end in ("b", "ib")
}
_OWN_CGROUPS = "/proc/self/cgroup"
_CGROUP_ROOT = "/sys/fs/cgroup"
_HARD_LIMITS: Final = (("", "memory.max"), ("memory", "memory.limit_in_bytes"))
_SOFT_LIMIT: Final = ("", "memory.high")
"""The controller and the file of each limit. Above ``memory.high``, Linux throttles a process but doesn't kill it."""
_UNKNOWN: Final = 4 << 30
_SERVER_BYTES: Final = 200 << 20
"""The memory that a server needs for its code and buffers, and for the rows that a statement is working on."""
_SERVER_CACHE_MIN: Final = 16 << 20
_SHORT_BYTES: Final = 1 << 30
_SPILL_ROOM: Final = 512 << 20
"""Four times a server's usual ``spill_bytes``, because an operator may write its rows several times."""
_M_ARENA_MAX: Final = -8
"""The parameter of mallopt(3), from glibc's malloc.h."""


def size_in(text: str) -> int:
    """Return the bytes that ``1000`` or ``256MB`` means, or raise ValueError. A kB has 1,024, as in PostgreSQL."""
    unit = text.lstrip("0123456789")
    number, factor = text[: len(text) - len(unit)], _UNITS.get(unit.strip().lower())
    if factor is None or not 0 < len(number) < 20:
        raise ValueError(f"{text!r} is not a valid size; use a value such as 1000000 or 256MB")
    return int(number) * factor


def default_budget(share: int = 4, *, is_hard: bool = False) -> int:
    """Return the bytes that a store may keep in memory: the :func:`memory_limit` divided by ``share``, unless the
    user has chosen another number. Raise ValueError if the environment has an invalid one."""
    chosen = _chosen_budget()
    return memory_limit(is_hard=is_hard) // share if chosen is None else chosen


def server_budget() -> int:
    """Return the same for a server's on-disk store. It gets half of the memory, or less if there is under 1 GB."""
    chosen = _chosen_budget()
    return server_share() if chosen is None else chosen


def server_share() -> int:
    """Return the default of :func:`server_budget`, which leaves room for the process itself and for queries."""
    limit = memory_limit()
    return min(limit // 2, max(_SERVER_CACHE_MIN, (limit - _SERVER_BYTES) * 5 // 8))


def can_spill_sooner(temp_bytes_max: int = _SPILL_ROOM) -> bool:
    """Return whether there is room for the temporary files of the queries that would otherwise stay in memory."""
    from kvql_server.system import temporary

    return temp_bytes_max >= _SPILL_ROOM and temporary.has_room(_SPILL_ROOM)


def share_one_heap() -> None:
    """If memory is short, make all threads allocate from one heap. Call this before starting any.

    glibc gives each thread a heap of its own, whose free space the others can't use. That costs a server 20 to 90 MB.
    """
    if memory_limit() < _SHORT_BYTES and "MALLOC_ARENA_MAX" not in os.environ:
        import ctypes

        with suppress(AttributeError, OSError):  # other C libraries have no mallopt
            ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def _chosen_budget() -> int | None:
    if (chosen := CHOSEN.get()) is not None:
        return chosen
    if (given := os.environ.get(BUDGET_VARIABLE)) is not None:
        try:
            return size_in(given)
        except ValueError as e:
            raise ValueError(f"invalid value for {BUDGET_VARIABLE}: {e}") from None
    return None


def memory_limit(*, is_hard: bool = False) -> int:
    """Return the bytes that this process should stay below. With ``is_hard``, ignore ``memory.high``."""
    try:
        import resource
    except ImportError:  # Windows
        return _UNKNOWN

    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    limits += [resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA)]
    for path in _limit_files(_HARD_LIMITS if is_hard else (*_HARD_LIMITS, _SOFT_LIMIT)):
        with suppress(OSError, ValueError), open(path, "rb") as file:
            limits.append(int(file.read()))
    return min(limit for limit in limits if limit > 0)


def _limit_files(kinds: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield the files that may hold a memory limit for this process's cgroup or one of its ancestors.

    systemd sets ``MemoryMax`` or ``MemoryHigh`` on a service or its slice. A container usually sees its own cgroup as
    the root.
    """
    own: dict[str, str] = {}
    with suppress(OSError, ValueError), open(_OWN_CGROUPS, "rb") as file:
        for line in file:
            # cgroups(7): each line is "id:controllers:path", and version 2 lists no controllers
            _, controllers, path = os.fsdecode(line.rstrip(b"\n")).split(":", 2)
            own.update(dict.fromkeys(controllers.split(","), path))
    for controller, name in kinds:
        folders = [folder for folder in own.get(controller, "").split("/") if folder]
        for depth in range(len(folders) + 1):
            yield os.path.join(_CGROUP_ROOT, controller, *folders[:depth], name)
