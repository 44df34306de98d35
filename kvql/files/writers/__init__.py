"""Write rows as text, one module for each format. EXPORT and the shell's ``--format`` share them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

Row: TypeAlias = tuple[Any, ...]
Write: TypeAlias = Callable[[str], object]
