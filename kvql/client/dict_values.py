"""Pickles from releases up to 0.6 refer to this module by name."""

from __future__ import annotations

from typing import Any

from kvql.support.imports import load


def __getattr__(name: str) -> Any:
    if name not in ("HistoryEntry", "_decoded", "unchanged", "with_floats"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(load("kvql.mapping.values"), name)
