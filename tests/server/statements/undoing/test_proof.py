"""Each pair that differs from the twin after an undo is named, or lies in a table that a named commit wrote."""

from __future__ import annotations

import re
from contextlib import closing

import pytest

from kvql.errors import Error
from tests.repetitions import enough
from tests.server.statements.undoing.mishaps import INDEPENDENT, SUBJECTS, Mishap

MERGE = "ON CONFLICT MERGE"
OTHER_CLAUSES = ["", "ON CONFLICT KEEP LATER", "ON CONFLICT DO NOTHING", "ON CONFLICT DO UPDATE"]


def undo(mishap, clause):
    """Return the pairs that differ from the twin afterwards, and the notices."""
    try:
        notices = mishap.store.first.result(f"{mishap.undo} {clause}").notices
    except Error as e:
        assert e.sqlstate == "55000" and clause != MERGE, (e, mishap.story)
        notices = mishap.store.first.result(e.facts["suggestion"]).notices
    pairs = mishap.pairs(mishap.store)
    right = mishap.pairs(mishap.twin)
    return {place for place in pairs | right if pairs.get(place) != right.get(place)}, notices


def written_by_readers(mishap, notices):
    """Return the pairs that the commits have written which the hints of the notices list."""
    found = set()
    for hint in {notice.hint for notice in notices if "later commit" in notice.message}:
        for revision, *_ in mishap.store(hint):
            for table in mishap.tables:
                keys = mishap.store(f"SELECT key FROM HISTORY OF {table} WHERE key.revision = {revision}")
                found |= {(table, f"key {key}" if table == "main" else f"(id)=({int(key)})") for (key,) in keys}
    return found


def check_named(subject, seed):
    """Return whether the undo was exact."""
    clause = MERGE if seed % 2 else OTHER_CLAUSES[seed // 2 % 4]
    with closing(Mishap(SUBJECTS[subject], seed)) as mishap:
        wrong, notices = undo(mishap, clause)
        text = "\n".join([notice.message for notice in mishap.notices + notices])
        silent = {place for place in wrong if " ".join(place) not in text}
        if subject.startswith("transactions"):  # here the very pair must have been written by a named commit
            silent -= written_by_readers(mishap, mishap.notices + notices)
            assert not silent, (subject, seed, mishap.story[1:], clause, silent, text)
        for revisions in re.findall(r"later commit.*: revisions? (\d+(?:, \d+)*)", text) if silent else ():
            for _, _, _, changes, *_ in mishap.store(f"SHOW HISTORY WHERE revision IN ({revisions})"):
                silent = {place for place in silent if place[0] not in changes.load()}
        assert not silent, (subject, seed, mishap.story[1:], clause, silent, text)
        return not wrong


def check_quiet(subject, seed):
    with closing(Mishap(INDEPENDENT[subject], seed)) as mishap:
        wrong, notices = undo(mishap, MERGE)
        doubts = [notice.message for notice in notices if notice.sqlstate != "00000"]
        assert not wrong and not doubts, (subject, seed, mishap.story[1:], wrong, doubts)


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("subject", SUBJECTS)
def test_no_pair_stays_wrong_in_silence(subject):
    for seed in range(enough(24, soak=400)):
        check_named(subject, seed)


@pytest.mark.parametrize("subject", INDEPENDENT)
def test_independent_work_is_merged_without_a_doubt(subject):
    for seed in range(enough(10, soak=200)):
        check_quiet(subject, seed)


@pytest.mark.long
def test_most_accidents_in_arrays_end_exact():
    results = [check_named("arrays", seed) for seed in range(101, 201, 2)]
    assert sum(results) >= 0.8 * len(results)


@pytest.mark.parametrize("score", ["score + 30", "coalesce(score, 0) + 30"])
def test_a_wrong_member_that_an_update_has_added_to_is_named(score):
    subject = SUBJECTS["scores"]._replace(
        mistakes=["INSERT INTO MEMBERS OF main (key, member, score) VALUES ('k1', 'm3', 1)"],
        work=[f"UPDATE MEMBERS OF main SET score = {score} WHERE key = 'k1' AND member = 'm3'"],
    )
    with closing(Mishap(subject, 0)) as mishap:
        _, notices = undo(mishap, MERGE)
    assert [one.sqlstate for one in notices if "member m3" in one.message] == ["01K03"]
