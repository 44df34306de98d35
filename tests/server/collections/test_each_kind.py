"""Changes, restores and refusals work alike for all kinds of collections."""

import pytest
from kvql_server.collections import expiring
from kvql_server.collections.member_pairs import MemberPairs
from kvql_server.engines.base import Unchanged, at_once

from kvql.errors import Error

ROWS = {
    "LIST": ("NULL, NULL, 'a'", "'longer'", ["longer"]),
    "SET": ("'a', NULL, 'a'", "'longer'", {b"longer"}),
    "ZSET": ("'a', 2, 'a'", "'longer'", {b"longer": 2}),
    "HASH": ("'f', NULL, 'a'", "'longer'", {b"f": b"longer"}),
    "STREAM": ("""'5-1', NULL, {"f": 1}""", '{"g": {"$base64": "/w=="}}', {(5, 1): [b"g", b"\xff"]}),
}
"""The member, score and value of a row; a new value; and the content with it."""


async def insert(rig, kind, row):
    await rig.run(f"INSERT INTO MEMBERS OF t (key, key.type, member, score, value) VALUES ('k', '{kind}', {row})")


@pytest.mark.parametrize("kind", ROWS)
async def test_a_member_is_changed_restored_and_deleted(rig, kind):
    row, value, changed = ROWS[kind]
    await insert(rig, kind, row)
    before = await rig.contents()
    restore = f"RESTORE k AS OF REVISION {rig.revision}"
    await rig.run(f"UPDATE MEMBERS OF t SET value = {value}")
    assert await rig.contents() == {"k": changed}
    assert not await rig.disagreements()
    await rig.run(restore)
    assert await rig.contents() == before
    await rig.run(f"EXPIRE k 1s; {restore}")
    await rig.tick(2)
    revision = rig.revision
    await rig.run(restore)
    assert (await rig.contents(), rig.revision) == (before, revision)
    await rig.run("DELETE FROM MEMBERS OF t WHERE key = 'k'")
    assert await rig.contents() == ({"k": {}} if kind == "STREAM" else {})


async def test_no_kind_takes_a_value_above_the_limit(rig):
    large = bytes(2 << 20)
    for kind, method, *arguments in (
        ("list", "push", [b"", large]),
        ("set", "add", [large]),
        ("zset", "add", {large: 1}),
        ("hash", "set", {b"f": large}),
        ("hash", "set", {large: b"v"}),
        ("stream", "add", (1, 1), [b"f", large]),
    ):
        with pytest.raises(Error, match="bytes") as caught:
            await rig.do(kind, "k", method, *arguments)
        assert caught.value.sqlstate == "22023"
    assert await rig.contents() == {}


async def test_a_stream_refuses_wrong_rows(rig):
    await insert(rig, "STREAM", """'5-1', NULL, {"f": 1}""")
    for row, message in (
        ("""'5-1', NULL, {"f": 2}""", "must be greater than all previous IDs"),
        ("""6, NULL, {"f": 2}""", "must be a valid entry ID"),
        ("""'6-18446744073709551616', NULL, {"f": 2}""", "must be a valid entry ID"),
        ("""NULL, NULL, {"f": {"$base64": "!"}}""", "invalid Base64 data in field"),
        ("""NULL, NULL, ["f", 1, "g"]""", "must be a JSON object"),
        ("NULL, NULL, 7", "must be a JSON object"),
    ):
        with pytest.raises(Error, match=message) as caught:
            await insert(rig, "STREAM", row)
        assert caught.value.sqlstate == "22023"
    assert await rig.contents() == {"k": {(5, 1): [b"f", b"1"]}}


async def test_an_eviction_spares_a_collection_that_was_written_since_its_choice(rig):
    chosen = Unchanged("t", "k", await rig.push("k", 1))
    await rig.push("k", 2)
    assert not await expiring.evict(rig.engine, chosen, at_once)
    assert await rig.contents() == {"k": [1, 2]}


@pytest.mark.parametrize(("count", "lets_others_run"), [(2, False), (12, True)])
async def test_only_a_long_eviction_lets_others_run(rig, monkeypatch, count, lets_others_run):
    monkeypatch.setattr(expiring, "_COMMIT_BYTES", 1)
    pauses = []

    async def pause():
        pauses.append(1)

    assert await expiring.evict(rig.engine, Unchanged("t", "k", await rig.push("k", *range(count))), pause)
    assert bool(pauses) == lets_others_run
    assert not await rig.member_keys()


@pytest.mark.parametrize("removal", ["TRUNCATE NAMESPACE t", "DELETE k"])
async def test_a_transaction_does_not_find_the_members_that_it_has_removed(rig, removal):
    await rig.do("set", "k", "add", [b"old"])
    await rig.run(f"BEGIN; {removal}")
    await rig.do("set", "k", "add", [b"new"])
    assert await rig.do("set", "k", "has", [b"old"]) == [False]
    assert await rig.contents() == {"k": {b"new"}}


async def test_a_scan_does_not_pass_the_items_that_were_popped(rig, monkeypatch):
    await rig.push("k", *range(5))
    placed = await rig.do("list", "k", "between", 0, 5)
    for left in (True, False):
        await rig.do("list", "k", "pop", left=left)
    passed = []
    pages = MemberPairs.pages

    def noted(self, start, end, **options):
        passed.extend(item for place, item in placed if start <= place < end)
        return pages(self, start, end, **options)

    monkeypatch.setattr(MemberPairs, "pages", noted)
    await rig.contents()
    assert passed == [1, 2, 3]
