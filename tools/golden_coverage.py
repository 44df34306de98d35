"""Check that every statement has a golden script.

The statements are those of the union ``ast.Statement``. A new one fails this check until it has a script.
"""

from __future__ import annotations

import sys
import types
import typing
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from kvql import ast  # noqa: E402 - needs the path from above
from kvql.parser import read_statements  # noqa: E402 - as above
from tests.golden import harness  # noqa: E402 - as above

SCRIPTED: frozenset[type] = frozenset({ast.Let, ast.SourceFile, ast.Import, ast.Export, ast.UseRules, ast.Skipped})
"""Statements that need a script or a file. They have tests in ``tests/shell/scripts/test_scripts.py`` and
``tests/kvql/files``."""
VARYING: frozenset[type] = frozenset(
    {ast.ShowSessions, ast.ShowStatus, ast.ShowSettings, ast.CancelSession, ast.ShowHistory}
)
"""Statements whose output is different each time. Their tests are
``tests/server/statements/admin/test_show_sessions.py``, ``tests/server/statements/show_history`` and
``tests/server/frontends/http/test_metrics.py``."""


def members(union: object) -> set[type]:
    """Return the classes in a union type, which may contain other unions."""
    if isinstance(union, type):
        return {union}
    if isinstance(union, types.UnionType) or typing.get_origin(union) is typing.Union:
        return {cls for part in typing.get_args(union) for cls in members(part)}
    raise TypeError(f"not a union: {union!r}")


def in_scope() -> set[type]:
    return members(ast.Statement) - members(ast.PostgresSession) - SCRIPTED - VARYING


def covered(folder: Path) -> set[type]:
    """Return the syntax tree classes of all statements that occur in golden scripts."""
    found: set[type] = set()
    for path in folder.glob("*/*.kvql"):
        for _, text in harness.statements(harness.read(path)):
            found |= {type(p.statement) for p in read_statements(iter((text,))) if p.statement is not None}
    return found


def missing(folder: Path) -> list[str]:
    return sorted(cls.__name__ for cls in in_scope() - covered(folder))


def main() -> None:
    lacking = missing(ROOT / "tests/golden")
    if lacking:
        sys.exit(f"no golden script in tests/golden holds: {', '.join(lacking)}")
    print(f"all {len(in_scope())} statements have golden scripts")


if __name__ == "__main__":
    main()
