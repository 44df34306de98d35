"""The pairs of collections have their documented form, and the check finds each way in which they can disagree."""

from hashlib import blake2b
from types import SimpleNamespace

import pytest
from kvql_server.collections import checking, layout
from kvql_server.collections.heads import Head

ITEM = "l5000000000000000007"
ENTRY = "x0000000000000005000000000000001f"
RANKED = "zbff000000000000061"
SCORE = "y" + blake2b(b"a", digest_size=16).hexdigest()
BY_KEY = {"\x01kq": 9}
BY_TIME = {"\x01t0000000000000000009q": "q"}
UNFIT = "the collection's members are inconsistent with its header or with each other"


def reasons(head, members, schedule=None, expires_at=None):
    heads = [] if head is None else [("q", SimpleNamespace(value=head.value, expires_at=expires_at))]
    values = {f"q\x01{place}": value for place, value in members.items()} | (schedule or {})
    pairs = [(key, SimpleNamespace(value=values[key])) for key in sorted(values)]
    return [reason for _, reason in checking.disagreements(heads, pairs)]


def test_places_have_their_documented_form():
    assert [layout.item_place(7), layout.entry_place((5, 31)), layout.ranked_place(1, b"a")] == [ITEM, ENTRY, RANKED]
    assert layout.ranked_place(-1, b"a" * 200) == "z400fffffffffffff" + "61" * 200
    assert str(layout.position_at(ITEM + "25")) == "7.25"
    assert layout.id_at("x" + "f" * 32) == (2**64 - 1, 2**64 - 1)
    assert [layout.collection_of(key) for key in (*BY_KEY, *BY_TIME, f"q\x01{ITEM}")] == ["q"] * 3


@pytest.mark.parametrize(
    ("head", "members", "expected"),
    [
        (Head("list", 1, low=ITEM, high=ITEM), {ITEM: 1}, []),
        (Head("list", 1, low=ITEM + "1"), {ITEM: 1}, [UNFIT]),
        (Head("list", 1, high="l4"), {ITEM: 1}, [UNFIT]),
        (Head("list"), {}, ["the collection's header records 0 members, but the actual count is 0"]),
        (Head("stream", 2, last_id=(5, 31)), {ITEM: 1, ENTRY: b""}, [UNFIT]),
        (Head("stream", 1, last_id=(5, 31)), {ENTRY: b""}, []),
        (Head("stream", 1, last_id=(5, 30)), {ENTRY: b""}, [UNFIT]),
        (Head("zset", 1), {RANKED: "a", SCORE: RANKED}, []),
        (Head("zset", 1), {RANKED: "a"}, [UNFIT]),
        (Head("zset", 1), {RANKED: "a", SCORE: "z0"}, [UNFIT]),
        (Head("zset", 1), {RANKED: "a", SCORE: RANKED, "y0": "z0"}, [UNFIT]),
    ],
)
def test_members_must_fit_their_head(head, members, expected):
    assert reasons(head, members) == expected


def test_a_head_that_expires_needs_both_pairs_of_its_schedule():
    head = Head("list", 1)
    assert reasons(head, {ITEM: 1}, BY_KEY | BY_TIME, 9) == reasons(None, {ITEM: 1}, BY_KEY | BY_TIME) == []
    for schedule, expires_at in (({}, 9), (BY_KEY, 9), (BY_TIME, None), (BY_KEY | BY_TIME, None)):
        assert reasons(head, {ITEM: 1}, schedule, expires_at) == [
            "the collection and its members have different expiry times"
        ]
