"""Warn the operator if clients often change fields of large hashes, because each change rewrites the whole hash."""

from __future__ import annotations

import logging
import time
from collections import Counter
from typing import Final

_LOG: Final = logging.getLogger("kvql.server")
OFTEN: Final = 100
"""The number of rewrites in one namespace, within ``_PERIOD_S`` seconds, that is worth a warning."""
_PERIOD_S: Final = 600.0
_NAMESPACES_MAX: Final = 1_000


class RewriteLog:
    """Logs once for each namespace."""

    def __init__(self) -> None:
        self._counts = Counter[str]()
        self._ends_s = 0.0
        self._logged: set[str] = set()

    def note(self, namespace: str, size: int) -> None:
        if namespace in self._logged or len(self._logged) >= _NAMESPACES_MAX:
            return
        if time.monotonic() > self._ends_s:
            self._ends_s = time.monotonic() + _PERIOD_S
            self._counts.clear()
        self._counts[namespace] += 1
        if self._counts[namespace] >= OFTEN:
            self._logged.add(namespace)
            _LOG.warning(
                "large hashes in namespace %s are often being rewritten in full (most recently %s bytes); to store"
                " their fields separately instead of as one document, run: ALTER NAMESPACE %s SET (max_hash_bytes ="
                " 8000)",
                namespace, f"{size:,}", namespace,
            )  # fmt: skip
