"""Write and check files that others must not read: users.json, certificates, the first password."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path


def write(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Write ``content`` to the file. After a crash, the file has either the old or the new content. A symbolic link is
    replaced, not followed."""
    beside = path.with_name(path.name + ".new")
    beside.unlink(missing_ok=True)
    with os.fdopen(os.open(beside, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    os.rename(beside, path)
    folder = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(folder)
    finally:
        os.close(folder)


def is_foreign(status: os.stat_result) -> bool:
    """Return whether the file belongs to another user than the one who runs this program. Returns False for files of
    root."""
    return status.st_uid not in (0, os.geteuid())


def close_folder(folder: Path) -> bool:
    """Remove other users' access to the folder. Returns whether only the owner has access now."""
    if folder.stat().st_mode & 0o077:
        # ignore an error: another user may own the folder, or the file system may have no permissions
        with contextlib.suppress(OSError):
            folder.chmod(0o700)
    return not folder.stat().st_mode & 0o077
