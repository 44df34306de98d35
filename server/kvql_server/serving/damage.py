"""Report each damaged file of the store once, in the log and in a metric, whichever thread has found it."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Final

from kvql_server.engines import base
from kvql_server.system.figures import Gauge

_LOG: Final = logging.getLogger("kvql.server")
_files: Final[set[str]] = set()


def watch() -> None:
    base.DamagedLayer.observers.append(_note)


def _note(path: str, message: str) -> None:
    if path not in _files:
        _files.add(path)
        _LOG.error("%s", message)


def gauges() -> Iterator[Gauge]:
    yield "damaged_files", len(_files)
