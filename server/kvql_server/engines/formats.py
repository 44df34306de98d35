"""The format numbers of stores and backups, and the rules for upgrading a store.

A number is raised when older releases would misread what this release writes. They then refuse to open the store.
``docs/internals/format/`` lists what each format has added. Single files also have version numbers in their headers,
which only their own codecs need to know.

This release reads every earlier format, but writes only the current one, so no statement needs to know the format:

- A program opens an older folder read-only, and reopens it for writing before its first commit (see
  ``opening.beside_others``). That upgrades the folder, with one atomic replacement of MANIFEST. It fails while a
  process of an older release has the folder open for writing.
- A server upgrades its store when it becomes the writer, so a standby never does.
"""

from __future__ import annotations

from typing import Final

FOLDER: Final = 17
FOLDER_IN_ETCD_MIN: Final = 5
"""The lowest folder format inside etcd, where the log is compressed. It is otherwise the same as format 4."""
ETCD: Final = 12
MONGODB: Final = 10
BACKUP: Final = 2
"""The format of the objects of a continuous backup."""

UPGRADED: Final = "upgraded the store in %s from format %s to %s; older releases can no longer open it"
"""The message that is logged after an upgrade."""
