"""The report of an undo leaves out the later commits that are already undone, and only those."""

import tracemalloc
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store

SETUP = """CREATE TABLE t (id int PRIMARY KEY, price int); INSERT INTO t VALUES (1, 7), (2, 8);
    CREATE TABLE u (id int PRIMARY KEY, total int); INSERT INTO u VALUES (1, 0), (2, 0)"""
MISTAKE = 5
READER = 6
UNDO = f"RESTORE REVISION {READER}"


@pytest.fixture
def store() -> Iterator[Store]:
    with closing(Store(script=SETUP)) as made:
        made.happen("UPDATE t SET price = 70")
        made.happen("UPDATE u SET total = price FROM t WHERE t.id = u.id")
        assert made.revision == READER
        yield made


@pytest.mark.parametrize(
    "statement",
    [
        f"RESTORE REVISION {MISTAKE}",
        f"DRY RUN RESTORE REVISION {MISTAKE}",
        f"RESTORE REVISION WHERE revision = {MISTAKE}",
    ],
)
@pytest.mark.parametrize("script", [UNDO, f"{UNDO}; RESTORE REVISION 7; RESTORE REVISION 8", f"BEGIN; {UNDO}"])
def test_an_undone_reader_is_not_reported(store: Store, script: str, statement: str) -> None:
    store(script)
    messages = [notice.message for notice in store.first.result(statement).notices]
    assert not [message for message in messages if not message.startswith("this undoes")]


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(f"{UNDO}; RESTORE REVISION 7", id="redone"),
        pytest.param(f"{UNDO}; BEGIN; RESTORE REVISION 7", id="redone in this transaction"),
        pytest.param(f"{UNDO}; RESTORE FROM u AS OF REVISION {READER}", id="restored"),
        pytest.param(f"UPDATE u SET total = 1 WHERE id = 1; {UNDO} ON CONFLICT DO NOTHING", id="partly undone"),
    ],
)
def test_a_reader_that_is_in_effect_is_reported(store: Store, script: str) -> None:
    store(script)
    notices = store.first.result(f"RESTORE REVISION {MISTAKE}").notices
    assert any(one.message.startswith("computed") and one.message.endswith(f"revision {READER}") for one in notices)


def test_the_memory_for_a_long_record_does_not_grow_with_the_number_of_tables(store: Store) -> None:
    def peak_of_undo() -> int:
        undo = store.happen("; ".join(["UPDATE u SET total = total + 1 WHERE id = 1"] * 600))
        tracemalloc.start()
        try:
            store(undo)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    few = peak_of_undo()
    store("; ".join([f"CREATE TABLE other{number} (id int PRIMARY KEY)" for number in range(50)]))
    assert peak_of_undo() - few < 1_000_000


def test_the_hint_lists_only_the_readers_that_are_in_effect(store: Store) -> None:
    store.happen("INSERT INTO t SELECT 3, max(total) FROM u")
    indirect = store.revision
    store(UNDO)
    notice, *_ = store.first.result(f"RESTORE REVISION {MISTAKE}").notices
    assert [row[0] for row in store(notice.hint)] == [indirect]
    assert [row[0] for row in store(f"SHOW HISTORY WHERE affected_by({MISTAKE})")] == [indirect, READER]
