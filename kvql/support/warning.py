"""Emit Python warnings at the line of the application that called KVQL."""

from __future__ import annotations

import sys
import warnings
from types import FrameType
from typing import Any


def emit(warning: Warning) -> None:
    """Emit a warning at the first frame outside this package."""
    warnings.warn(warning, stacklevel=_caller_level())


def advise(warning: Warning) -> None:
    """Do the same as ``emit``, but raise the warning only if a filter names its class. Under ``-W error``, show it."""
    category = type(warning)
    try:
        emit(warning)
    except category:
        frame = caller()
        action = _action_for_class(warning, frame)
        if action == "error":
            raise
        if action != "ignore":
            warnings.showwarning(warning, category, frame.f_code.co_filename, frame.f_lineno)
        if action not in ("always", "all"):
            # Python skips the warnings in this registry until the filters change, so a loop shows one
            registry = frame.f_globals.setdefault("__warningregistry__", {})
            registry[str(warning), category, frame.f_lineno] = True


def raised_categories() -> list[type[Warning]]:
    """Return the classes named by the filters that turn warnings into exceptions, whatever their other conditions."""
    found: list[type[Warning]] = []
    for action, _, category, _, _ in _filters():
        if action == "error":
            found += category if isinstance(category, tuple) else (category,)
    return found


def _filters() -> Any:
    # since Python 3.14, a context can have its own filters
    return getattr(warnings, "_get_filters", lambda: warnings.filters)()


def _action_for_class(warning: Warning, frame: FrameType) -> str:
    """Return the action of the first matching filter that names the class of the warning."""
    for action, message, category, module, line in _filters():
        named = category if isinstance(category, tuple) else (category,)
        if type(warning) not in named or line not in (0, frame.f_lineno):
            continue
        if message is not None and not message.match(str(warning)):
            continue
        if module is None or module.match(frame.f_globals.get("__name__", "")):
            return str(action)
    return "default"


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
