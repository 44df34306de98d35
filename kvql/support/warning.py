"""Emit Python warnings at the line of the application that called KVQL."""

from __future__ import annotations

import sys
import warnings
from types import FrameType


def emit(warning: Warning) -> None:
    """Emit a warning at the first frame outside this package."""
    warnings.warn(warning, stacklevel=_caller_level())


def may_raise(*categories: type[Warning]) -> bool:
    """Return whether a filter could turn a warning of one of these classes into an exception."""
    # since Python 3.14, a context can have its own filters
    filters = getattr(warnings, "_get_filters", lambda: warnings.filters)()
    raised = tuple([category for action, _, category, _, _ in filters if action == "error"])
    return any(issubclass(category, raised) for category in categories)


def caller() -> FrameType:
    """Return the first frame outside this package."""
    return sys._getframe(_caller_level() - 1)


def _caller_level() -> int:
    """Return the ``stacklevel`` at which its caller finds the first frame outside this package."""
    level = 1
    frame = sys._getframe(1)
    # functools calls cached properties, such as ``Job.value``
    inside = ("kvql", "kvql_server", "functools")
    while frame.f_back is not None and frame.f_globals.get("__name__", "").partition(".")[0] in inside:
        level, frame = level + 1, frame.f_back
    return level
