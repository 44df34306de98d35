"""Find the copies of damaged files in a folder. The store never reads them, but they can contain erased rows."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import closing
from typing import Final

from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.erasures import Erasures

_BROKEN: Final = re.compile(r"log-[0-9]{8}\.kvl\.broken")
_OF_REPAIR: Final = re.compile(r"(?:log|layer|history|checkpoint)-.*\.before-repair(?:-[0-9]+)?")
_SEARCHED_KEYS: Final = 100


def remove_broken(folder: Folder, erasures: Sequence[Erasures] | None = None) -> None:
    """Remove the copies of log files that recovery has made after a crash. With ``erasures``, only remove those that
    may contain an erased key."""
    keys = [key.encode() for one in erasures or () for key in one.by_key]
    for name in filter(_BROKEN.fullmatch, folder.files.names(folder.path)):
        path = os.path.join(folder.path, name)
        with closing(folder.files.open(path)) as file:
            content = file.read_at(file.size(), 0)
        if erasures is None or len(keys) > _SEARCHED_KEYS or any(key in content for key in keys):
            folder.files.remove(path)


def of_repairs(folder: Folder) -> list[str]:
    return sorted(filter(_OF_REPAIR.fullmatch, folder.files.names(folder.path)))
