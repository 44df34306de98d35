"""Read the settings of a running server again, after SIGHUP.

All parts of a server share one ``Settings``, and this module changes it in place. So a setting belongs in ``RELOADED``
only if its users read it each time, or if a function that ``Reloader.follow`` has got passes it on. Rules and the
planner count as reading it each time, because a cached statement notices the change (``system.policy``).
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping
from typing import Any, Final

from msgspec.structs import asdict, force_setattr

from kvql_server.system import config
from kvql_server.system.settings import RELOADED, Settings

_LOG: Final = logging.getLogger("kvql.server")


class Reloader:
    """The settings of a server, and their sources. Raises SettingsError if one is invalid."""

    def __init__(self, flags: Mapping[str, Any], environment: Mapping[str, str], file: str | None) -> None:
        self._flags = flags
        self._environment = environment
        self._file = file
        self._followers: list[Callable[[], None]] = []
        self._lock = threading.Lock()
        self._given = config.read_sources(flags, environment, file)
        self.settings = config.for_server(self._given)
        self.sources = config.source_of_each(self._given)
        """Where the value of each setting comes from, unless it is the default."""
        self.pending: dict[str, Any] = {}
        """The values that wait for a restart."""

    def follow(self, apply: Callable[[], None]) -> None:
        """Call ``apply`` now, and after each change of the settings, then in another thread."""
        with self._lock:
            self._followers.append(apply)
            apply()

    def reload(self) -> None:
        """Read the file again, and log what has changed. If any setting is invalid, none changes."""
        if self._file is None:
            _LOG.info("no settings were reloaded, because the server was started without --config")
            return
        try:
            given = config.read_sources(self._flags, self._environment, self._file)
            new = config.for_server(given)
        except config.SettingsError as e:
            _LOG.error("cannot reload the settings, so the previous settings remain in effect: %s", e)
            return
        with self._lock:
            self._take(new, given)

    def _take(self, new: Settings, given: config.Sources) -> None:
        different = {name: value for name, value in asdict(new).items() if value != getattr(self.settings, name)}
        changed = {name: value for name, value in different.items() if name in RELOADED}
        self.pending = {name: value for name, value in different.items() if name not in RELOADED}
        sources = config.source_of_each(given)
        overridden = [
            name
            for name, value in given[config.FILE].items()
            if sources[name] != config.FILE and value != self._given[config.FILE].get(name)
        ]
        self._given = given
        kept = {name: source for name, source in self.sources.items() if name in self.pending}
        self.sources = {name: source for name, source in sources.items() if name not in self.pending} | kept
        # log this first, because the new level may hide it
        shown = ", ".join([f"{name} = {value}" for name, value in changed.items()])
        _LOG.info("reloaded the settings: %s", shown or "nothing has changed")
        if self.pending:
            _LOG.warning("these settings will only take effect after a restart: %s", ", ".join(self.pending))
        if overridden:
            _LOG.warning(
                "these settings in the file are overridden by command-line options or environment variables: %s",
                ", ".join(overridden),
            )
        for name, value in changed.items():
            force_setattr(self.settings, name, value)
        for apply in self._followers:
            apply()
