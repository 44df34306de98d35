"""Whichever statement writes a head, its members follow."""

from __future__ import annotations

import pytest

from kvql.errors import Error
from tests.server.collections.rig import Rig

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE q",
        "UPSERT q 1",
        "DELETE FROM t WHERE key = 'q'",
        "INSERT INTO t VALUES ('q', 1) ON CONFLICT (key) DO UPDATE SET value = 1",
        "UPDATE t SET key.expires_at = now() - 1s",
        "TRUNCATE NAMESPACE t",
        "BEGIN; DELETE q; PUT q 1; COMMIT",
        "DROP NAMESPACE t PURGE",
    ],
)
async def test_members_go_with_their_head(rig: Rig, statement: str) -> None:
    for _ in range(5):  # so that the statement is prepared
        await rig.push("q", "a", "b")
        await rig.run("EXPIRE q 1h")
        await rig.run(statement)
        assert not await rig.member_keys()
        await rig.run("UPSERT q 1; DELETE q")


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE q 1",
        "UPDATE t SET size = 5",
        "UPDATE t SET value = 'x'",
        'UPSERT q {"collection": "list", "size": 2}',
        "INSERT INTO t SELECT 'copy', value FROM t",
        "INSERT INTO other SELECT key, value FROM t",
    ],
)
async def test_a_summary_cannot_be_written(rig: Rig, statement: str) -> None:
    await rig.push("q", "a", "b")
    with pytest.raises(Error, match="MEMBERS OF"):
        await rig.run(statement)
    assert await rig.contents() == {"q": ["a", "b"]}
