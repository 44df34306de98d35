"""The history of the prompt, without passwords and the values of secret namespaces.

The file has the format of prompt_toolkit and mode 0600. Passwords are also removed from the entries in memory, so that
neither the arrow keys nor a suggestion shows one.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from prompt_toolkit.history import FileHistory

from kvql.support.redaction import redact
from kvql_shell.config import in_home

ENTRIES_MAX: Final = 10_000


def history_path() -> Path | None:
    """Return ``KVQL_HISTORY``, or the file ``history`` in the user's state folder. Without a home, return None."""
    named = os.environ.get("KVQL_HISTORY")
    if named:
        return Path(named)
    import platformdirs

    return in_home(lambda: platformdirs.user_state_path("kvql"), "history")


class History(FileHistory):
    def __init__(self, path: Path) -> None:
        self.censor: Callable[[str], str] = str
        """Returns an entry as the file may have it. The arrow keys still find the original."""
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        # only the user may read the file: set its mode before the first line is written, even if the file exists
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            # Leave the mode of a device: ``KVQL_HISTORY=/dev/null`` would take it from all other users.
            # Windows has no ``fchmod`` before Python 3.13.
            if stat.S_ISREG(os.fstat(descriptor).st_mode) and hasattr(os, "fchmod"):
                os.fchmod(descriptor, 0o600)
        finally:
            os.close(descriptor)
        super().__init__(str(path))

    def load_history_strings(self) -> Iterable[str]:
        return islice(super().load_history_strings(), ENTRIES_MAX)

    def append_string(self, string: str) -> None:
        super().append_string(redact(string))

    def store_string(self, string: str) -> None:
        # a full disk or a removed folder must not end the shell; the entry is still kept in memory
        with suppress(OSError):
            super().store_string(self.censor(string))
