"""Tell cached items when the catalog or the settings may have changed.

The *policy* is everything that decides whether and how a statement runs, apart from the data. Its version changes with
the catalog, and with each reload of the settings. Functions, plans and verdicts carry the version at which they were
last checked, so using one costs a single comparison.

Many changes concern no cached item: a login writes to the catalog, and so does a sequence. After a change, an item
therefore only checks again what it relied on, and is discarded only if one of those things is different.
"""

from __future__ import annotations

from typing import Any, cast

from kvql_server.system.settings import Settings


class Policy:
    """The settings in force, and the policy version, which is compared by identity."""

    __slots__ = ("settings", "version")

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.version = object()

    def renew(self) -> None:
        """Start a new version. Any thread may call this, after it has changed the settings."""
        self.version = object()


class _RecordedSettings:
    """Stands in for the settings, and keeps each one that is read in its ``__dict__``."""

    __slots__ = ("__dict__", "_settings")

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    def __getattr__(self, name: str) -> Any:
        value = vars(self)[name] = getattr(self._settings, name)
        return value


class PolicyStamp:
    """The policy under which an item was cached.

    Read the settings through ``settings`` while you make the item. The stamp then knows which of them the item relies
    on, so there is no list of such settings to maintain.
    """

    __slots__ = ("has_read_catalog", "is_reusable", "settings", "version")

    def __init__(self, policy: Policy) -> None:
        self.version = policy.version
        """The last policy version at which the stamp held."""
        self.settings = cast(Settings, _RecordedSettings(policy.settings))
        self.is_reusable = True
        """False if each execution of the statement must be authorized separately."""
        self.has_read_catalog = False
        """Whether a rule has looked up the statement's tables. ``holds`` doesn't check those."""

    def holds(self, policy: Policy) -> bool:
        """Return whether the settings that were read still have the same values."""
        version = policy.version  # read this first, because another thread may be reloading the settings
        if version is not self.version:
            for name, value in list(vars(self.settings).items()):
                if getattr(policy.settings, name) != value:
                    return False
            self.version = version
        return True
