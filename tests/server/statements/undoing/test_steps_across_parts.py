"""A change is reverted only once if the selected commits contain an undo and are divided by changes of definitions."""

from contextlib import closing

import pytest

from tests.server.statements.undoing.twins import Store

SETUP = """CREATE TABLE t (id int PRIMARY KEY, n int);
    INSERT INTO t VALUES (1, 0), (2, 0), (3, 0);
    CREATE TABLE diary AS SELECT 0 AS day;
    INSERT INTO MEMBERS OF main (key, key.type, member) VALUES ('s', 'SET', 'ann'), ('s', 'SET', 'bob')"""
CHANGES = [
    "UPDATE t SET id = id + 100 WHERE id = 1",
    "UPDATE t SET n = n + 5 WHERE id = 1",
    "DELETE FROM t WHERE id = 1",
    "INSERT INTO t VALUES (4, 0)",
    "DELETE FROM MEMBERS OF main WHERE key = 's' AND member = 'ann'",
]


def data(store: Store) -> list[tuple]:
    return store("SELECT * FROM t ORDER BY id") + store("SELECT member FROM MEMBERS OF main ORDER BY member")


@pytest.mark.parametrize("clause", ["", "ON CONFLICT MERGE"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_newer_part_leaves_the_changes_of_an_older_part_alone(change: str, clause: str) -> None:
    with closing(Store(None, SETUP)) as store:
        before = data(store)
        first = store.revision + 1
        store.happen("UPDATE t SET n = 7 WHERE id = 3")
        store.happen(f"RESTORE REVISION {first}")
        store.happen(change)
        store.happen("UPDATE diary SET day = 1")
        gaps = [store.revision]
        store.happen("CREATE TABLE other (id int)")
        for day in (2, 3):
            store.happen("UPDATE diary SET day = day + 1")
            gaps.append(store.revision)
            store.happen(f"UPDATE t SET n = {day} WHERE id = 2")
            store.happen(f"INSERT INTO MEMBERS OF main (key, member) VALUES ('s', 'guest{day}')")

        store(f"RESTORE REVISION {first} TO {store.revision} WHERE revision NOT IN {tuple(gaps)} {clause}")

        assert data(store) == before
        assert store("SELECT day FROM diary") == [(3,)]
