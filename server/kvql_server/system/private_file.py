"""Write and check files that others must not read: users.json, certificates, the first password."""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path

from kvql_server.system.os_calls import native


def write(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Write ``content`` to the file. After a crash, the file has either the old or the new content. A symbolic link is
    replaced, not followed."""
    beside = path.with_name(path.name + ".new")
    beside.unlink(missing_ok=True)
    with os.fdopen(os.open(beside, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
        os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        native.sync(file.fileno())
    native.rename(str(beside), str(path))
    native.sync_folder(str(path.parent))


def is_foreign(status: os.stat_result) -> bool:
    """Return whether the file belongs to another user than the one who runs this program. Returns False for files of
    root."""
    return status.st_uid not in (0, os.geteuid())


def is_exposed(path: Path, status: os.stat_result) -> bool:
    """Return whether other users can read or change the file.

    Its group does not count on a volume of that group. With ``fsGroup``, Kubernetes opens all files to the group at
    each mount, and sets the setgid bit of the folders.
    """
    if status.st_mode & stat.S_IRWXO:
        return True
    if not status.st_mode & stat.S_IRWXG:
        return False
    folder = path.resolve().parent.stat()
    is_volume = folder.st_mode & stat.S_ISGID and folder.st_gid == status.st_gid
    return not (is_volume and status.st_gid in (os.getegid(), *os.getgroups()))


def close_folder(folder: Path) -> bool:
    """Remove other users' access to the folder. Returns whether only the owner has access now."""
    if folder.stat().st_mode & 0o077:
        # ignore an error: another user may own the folder, or the file system may have no permissions
        with contextlib.suppress(OSError):
            folder.chmod(0o700)
    return not folder.stat().st_mode & 0o077
