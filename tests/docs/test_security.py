"""The tables in ``docs/internals/threats.md`` name only settings and tests that exist."""

from __future__ import annotations

import re

from kvql_server.system.settings import Settings

from tests.docs.test_guarantees import ROOT, TEST, names

PAGE = (ROOT / "docs/internals/threats.md").read_text(encoding="utf-8")
LIMITS = "| threat | limit | setting | test |\n|---|---|---|---|\n"
RIGHTS = "| threat | protection | test |\n|---|---|---|\n"


def rows(head: str) -> list[list[str]]:
    """Return the cells of the table with this head."""
    table = PAGE.split(head)[1].split("\n\n")[0]
    return [[cell.strip() for cell in row.strip("|").split("|")] for row in table.splitlines()]


def test_every_threat_has_a_limit_and_a_test_that_exists() -> None:
    for threat, limit, *_, test in rows(LIMITS) + rows(RIGHTS):
        assert threat and limit
        named = TEST.findall(test)
        assert named, f"no test: {threat}"
        assert not [f"{path}::{name}" for path, name in named if name not in names(ROOT / path)]


def test_every_setting_exists() -> None:
    known = set(Settings.__struct_fields__)
    named = {name for _, _, setting, _ in rows(LIMITS) for name in re.findall(r"`(\w+)`", setting)}
    assert named <= known
