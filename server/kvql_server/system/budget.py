"""Decide how much memory a store in this process may use."""

from __future__ import annotations

import os
from collections.abc import Iterator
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
_UNKNOWN: Final = 4 << 30


def size_in(text: str) -> int:
    """Return the bytes that ``1000`` or ``256MB`` means, or raise ValueError. A kB has 1,024, as in PostgreSQL."""
    unit = text.lstrip("0123456789")
    number, factor = text[: len(text) - len(unit)], _UNITS.get(unit.strip().lower())
    if factor is None or not 0 < len(number) < 20:
        raise ValueError(f"{text!r} is not a valid size; use a value such as 1000000 or 256MB")
    return int(number) * factor


def default_budget(share: int = 4) -> int:
    """Return the bytes that a store may keep in memory: what the process may use, divided by ``share``, unless
    the user has chosen another number. Raise ValueError if the environment has an invalid one."""
    if (chosen := CHOSEN.get()) is not None:
        return chosen
    if (given := os.environ.get(BUDGET_VARIABLE)) is not None:
        try:
            return size_in(given)
        except ValueError as e:
            raise ValueError(f"invalid value for {BUDGET_VARIABLE}: {e}") from None
    try:
        import resource
    except ImportError:  # Windows
        return _UNKNOWN // share

    limits = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")]
    limits += [resource.getrlimit(kind)[0] for kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA)]
    for path in _limit_files():
        with suppress(OSError, ValueError), open(path, "rb") as file:
            limits.append(int(file.read()))
    return min(limit for limit in limits if limit > 0) // share


def _limit_files() -> Iterator[str]:
    """Yield the files that may hold a memory limit for this process's cgroup or one of its ancestors.

    systemd sets ``MemoryMax`` on a service or its slice. A container usually sees its own cgroup as the root.
    """
    own: dict[str, str] = {}
    with suppress(OSError, ValueError), open(_OWN_CGROUPS, "rb") as file:
        for line in file:
            # cgroups(7): each line is "id:controllers:path", and version 2 lists no controllers
            _, controllers, path = os.fsdecode(line.rstrip(b"\n")).split(":", 2)
            own.update(dict.fromkeys(controllers.split(","), path))
    for controller, name in (("", "memory.max"), ("memory", "memory.limit_in_bytes")):
        folders = [folder for folder in own.get(controller, "").split("/") if folder]
        for depth in range(len(folders) + 1):
            yield os.path.join(_CGROUP_ROOT, controller, *folders[:depth], name)
