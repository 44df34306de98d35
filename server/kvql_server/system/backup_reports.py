"""Record how far each continuous backup is, for ``kvql-server status`` and the metrics.

The process that writes a backup keeps a report in the folder of the store (``docs/internals/format/backup.md``).
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import Final

import msgspec

REPORT_BYTES: Final = 4096
"""The size of every report. It is overwritten in place, so that this also works on a full disk."""
_NAME: Final = re.compile(r"backup-[0-9a-f]{16}\.json")
_TEXT_BYTES: Final = 600
_READ_AGAIN: Final = 3


class Report(msgspec.Struct, frozen=True):
    url: str
    current_at: int
    """When the backup last had all commits, or when the first attempt began, in microseconds since 1970."""
    backup: str = ""
    """The id of the backup."""
    point: int = 0
    revision: int = 0
    device: int | None = None
    """The file system of a backup in a folder."""
    error: str = ""
    """Why the last attempt to send, or to remove old points, has failed, or what is wrong with the key file."""
    lacks: str = ""

    def lag_s(self, revision: int, now_s: float) -> float:
        """Return the time since the backup last had all commits of a store that is at this revision."""
        if self.point and self.revision >= revision:
            return 0
        return max(0, round(now_s - self.current_at / 1_000_000, 3))

    def encode(self) -> bytes:
        texts = {name: _short(getattr(self, name)) for name in ("url", "error", "lacks")}
        return msgspec.json.encode(msgspec.structs.replace(self, **texts)).ljust(REPORT_BYTES)


def _short(text: str) -> str:
    return text.encode(errors="replace")[:_TEXT_BYTES].decode(errors="ignore")


def read(path: str) -> Report | None:
    for _ in range(_READ_AGAIN):  # the file may be overwritten meanwhile
        with suppress(OSError, ValueError, msgspec.MsgspecError), open(path, "rb") as file:
            return msgspec.json.decode(file.read(REPORT_BYTES), type=Report)
    return None


def read_all(folder: str) -> list[Report]:
    """Return the reports of a store. That of the most recent backup comes first."""
    try:
        names = os.listdir(folder)
    except OSError:
        return []
    reports = [read(os.path.join(folder, name)) for name in names if _NAME.fullmatch(name)]
    return sorted(filter(None, reports), key=lambda report: -report.current_at)
