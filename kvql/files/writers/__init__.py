"""Write rows in each output format. EXPORT and the shell's ``--format`` option share this code.

Start with the module for your format: ``delimited`` for CSV and TSV, ``objects`` for JSON and JSON Lines, ``parquet``,
``workbook`` for Excel, or ``script`` for KVQL statements. ``fields`` lays pairs out as a table with a column for each
JSON field, and ``collections`` writes a script for a namespace that contains collections.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

Row: TypeAlias = tuple[Any, ...]
Write: TypeAlias = Callable[[str], object]
