"""Regular expressions that are compiled when they are first used.

Compiling takes 0.1 to 2 ms, and most programs never use most of the patterns in the modules that they import.
"""

from __future__ import annotations

import re
from typing import Any, AnyStr, cast


class _LazyPattern:
    def __init__(self, pattern: str | bytes, flags: int) -> None:
        self.pattern = pattern
        self._flags = flags

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # ``copy`` and ``inspect`` look for special attributes
            raise AttributeError(name)
        value = getattr(re.compile(self.pattern, self._flags), name)
        setattr(self, name, value)  # later calls go straight to the compiled pattern
        return value


def lazy_pattern(pattern: AnyStr, flags: int = 0) -> re.Pattern[AnyStr]:
    """Return an object with the methods and attributes of ``re.compile(pattern, flags)``.

    Call its methods directly: functions such as ``re.sub`` don't accept it. Looking up a method compiles the pattern.
    """
    return cast("re.Pattern[AnyStr]", _LazyPattern(pattern, flags))
