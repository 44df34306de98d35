"""Both kinds of RESTORE, PURGE and expiry."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from kvql.errors import Error
from tests.server.collections.rig import Rig

LONG = b"m" * 300


async def pop(rig: Rig, key: str) -> int:
    return (await rig.run("POP ?", key)).revision


async def rename(rig: Rig, key: str, new: str) -> int:
    return (await rig.run("RENAME KEY ? TO ?", key, new)).revision


async def test_an_undone_definition_keeps_the_watch_over_heads(rig: Rig) -> None:
    revision = (await rig.run("ALTER NAMESPACE t SET (max_keys = 9)")).revision
    await rig.run(f"PUSH q 1; RESTORE REVISION {revision}; DELETE q")
    assert not await rig.member_keys()


@pytest.mark.parametrize("accident", ["DELETE q", "TRUNCATE NAMESPACE t"])
async def test_a_deleted_list_comes_back_beside_later_items(rig: Rig, accident: str) -> None:
    await rig.push("q", "a", "b")
    revision = (await rig.run(accident)).revision
    await rig.push("q", "c")
    await rig.do("list", "q", "push", ["z"], left=True)
    [row] = (await rig.run(f"DRY RUN RESTORE REVISION {revision}")).rows
    assert (row[0], row[3].text) == ("UPDATE", '{"collection": "list", "size": 4}')
    result = await rig.run(f"RESTORE REVISION {revision}")
    assert result.row_count == 1
    assert not any("key q" in one.message or "may run again" in one.message for one in result.notices)
    assert await rig.contents() == {"q": ["z", "a", "b", "c"]}


async def test_the_undo_of_a_pop_says_that_jobs_may_run_again(rig: Rig) -> None:
    await rig.push("q", "a")
    [notice] = (await rig.run(f"RESTORE REVISION {await pop(rig, 'q')}")).notices
    assert "may run again" in notice.message
    assert await rig.contents() == {"q": ["a"]}


async def test_a_job_that_sql_has_taken_counts_as_popped(rig: Rig) -> None:
    await rig.push("q", "a", "b")
    await rig.run("DELETE FROM MEMBERS OF t WHERE value = 'a' RETURNING value")
    [notice] = (await rig.run(f"RESTORE REVISION {rig.revision}")).notices
    assert "may run again" in notice.message


async def test_an_undo_takes_only_the_chosen_commits_of_a_queue(rig: Rig) -> None:
    first = await rig.push("q", "a", "b")
    chosen = [await pop(rig, "q")]
    await rig.push("q", "c")
    chosen.append(await rig.push("q", "bad"))
    await pop(rig, "q")
    await rig.run(f"RESTORE REVISION {first} TO {rig.revision} WHERE revision IN {tuple(chosen)}")
    assert await rig.contents() == {"q": ["a", "c"]}


@pytest.mark.parametrize(("action", "score"), [("KEEP LATER", 9), ("DO UPDATE", 1)])
async def test_a_later_score_is_a_conflict_of_one_member(rig: Rig, action: str, score: int) -> None:
    await rig.do("zset", "z", "add", {LONG: 1, b"b": 2})
    revision = (await rig.run("DELETE z")).revision
    await rig.do("zset", "z", "add", {LONG: 9})
    with pytest.raises(Error, match=r"member mmm.* was changed later"):
        await rig.run(f"RESTORE REVISION {revision}")
    await rig.run(f"RESTORE REVISION {revision} ON CONFLICT {action}")
    assert await rig.contents() == {"z": {LONG: score, b"b": 2}}


async def test_merge_keeps_later_increments(rig: Rig) -> None:
    await rig.do("zset", "z", "add", {LONG: 10, b"set": 10})
    await rig.do("hash", "h", "set", {b"n": b"10", b"f": b"0.1"})
    revision = (await rig.run("DELETE z, h")).revision
    for number in (1, 2):
        await rig.do("zset", "z", "add", {LONG: number}, "+")
        await rig.do("hash", "h", "set", {b"n": b"%d" % number, b"f": b"0.%d" % number}, "+")
    await rig.do("zset", "z", "add", {b"set": 3})
    await rig.run(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
    assert await rig.contents() == {"z": {LONG: 12, b"set": 3}, "h": {b"n": b"12", b"f": b"0.3"}}


async def test_a_large_hash_comes_back_beside_a_later_small_one(rig: Rig) -> None:
    await rig.do("hash", "h", "set", {b"old": b"1"})
    revision = (await rig.run("DELETE h")).revision
    await rig.run('PUT h {"new": 2}')
    await rig.run(f"RESTORE REVISION {revision}")
    assert await rig.contents() == {"h": {b"old": b"1", b"new": b"2"}}


async def test_a_skipped_rename_keeps_the_only_copy(rig: Rig) -> None:
    await rig.push("q", "a")
    revision = await rename(rig, "q", "new")
    await rig.run("PUT q 1")
    with pytest.raises(Error, match="its key is in use again"):
        await rig.run(f"RESTORE REVISION {revision}")
    await rig.run(f"RESTORE REVISION {revision} ON CONFLICT DO NOTHING")
    assert await rig.contents() == {"q": 1, "new": ["a"]}


async def test_expired_members_never_come_back(rig: Rig) -> None:
    await rig.push("q", "old")
    await rig.run("EXPIRE q 1s")
    rig.clock.advance(2)
    revision = await rig.push("q", "new")
    await rig.tick(2)
    assert await rig.contents() == {"q": ["new"]}
    await rig.run(f"RESTORE REVISION {revision}")
    assert not await rig.member_keys()


@pytest.mark.long
async def test_expiry_removes_members_in_steps_and_spares_a_restored_list(rig: Rig) -> None:
    await rig.push("q", *range(600))
    revision = (await rig.run("UPDATE t SET key.ttl = 1m")).revision
    rig.clock.advance(61)
    while len(await rig.member_keys()) > 600:
        assert await rig.executor.tick()
    assert await rig.member_keys()
    await rig.run(f"RESTORE q AS OF REVISION {revision}")
    await rig.tick()
    assert await rig.contents() == {"q": list(range(600))}
    await rig.tick(61)
    assert not await rig.member_keys()


async def test_nothing_restores_a_head_whose_members_have_left_the_history(rig: Rig) -> None:
    before = await rig.push("q", "a")
    await rig.run("DELETE q")
    rig.engine.keep_history("t/members", 0, 0)
    rig.engine.tick()
    for statement in (f"RESTORE REVISION {before + 1}", f"RESTORE q AS OF REVISION {before}"):
        with pytest.raises(Error, match="does not go back"):
            await rig.run(statement)


@pytest.mark.long
@pytest.mark.parametrize("end", ["COUNT", "DELETE private", "UPSERT private 1", "EXPIRE private 1s"])
async def test_purge_erases_present_and_former_members(rig: Rig, tmp_path: Path, end: str) -> None:
    await rig.push("first", "secret1", "secret2")
    await rig.push("other", "public1", "public2")
    await pop(rig, "first")
    await rename(rig, "first", "private")
    popped = await pop(rig, "other")
    await rig.run(f"EXPIRE private 1h; {end}")
    rig.clock.advance(2)
    await rig.run("PURGE FROM t WHERE key = 'private'")
    stored = b"".join([path.read_bytes() for path in (tmp_path / "store").iterdir() if path.is_file()])
    assert b"secret" not in stored
    assert b"private" not in stored
    with closing(rig.engine.snapshot()) as snapshot:
        states = [entry.value async for page in snapshot.history("t/members") for entry in page.entries]
    assert set(states) == {"public1", "public2", None}
    await rig.run(f"RESTORE REVISION {popped}")
    assert await rig.contents() == {"other": ["public1", "public2"]}
