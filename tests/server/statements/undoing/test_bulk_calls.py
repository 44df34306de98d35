"""An undo that covers only part of a bulk call is refused, and its hint undoes exactly that call."""

import asyncio

import pytest

import kvql
import kvql.aio
from kvql.errors import Reason

ROWS = 2500


def with_rows(con):
    con.execute("CREATE TABLE t (id int PRIMARY KEY, n int)")
    con.execute("INSERT INTO t SELECT i, 1 FROM generate_series(1, 100) AS i")
    con.execute("INSERT INTO main SELECT 'p' || i, 1 FROM generate_series(1, 100) AS i")
    return con


@pytest.fixture(
    params=[
        "memory",
        pytest.param("hashtable", marks=pytest.mark.long),
        pytest.param("mongodb", marks=pytest.mark.long),
    ]
)
def con(request, tmp_path, server_of):
    if request.param == "memory":
        made = kvql.connect(":memory:", autocommit=True, files=tmp_path)
    else:
        server = server_of(request.param)
        server.drop_namespaces()
        made = server.connect("main", files=tmp_path)
    with made:
        made.execute("PUT first 1")
        yield with_rows(made)


def state(con):
    return con.execute("SELECT * FROM t ORDER BY id").fetchall(), con.execute("SELECT key, value FROM main").fetchall()


def partial_calls(con, statement):
    """Run an undo. If it is refused for covering part of a call, return the statement that it suggests."""
    before = state(con)
    try:
        con.execute(statement)
    except kvql.Error as error:
        assert error.reason == Reason.PARTIAL_CALL
        assert state(con) == before
        return [error.facts["suggestion"]]
    return []


def import_rows(con, folder):
    (folder / "rows.csv").write_text("id,n\n" + "".join(f"{i},0\n" for i in range(1000, 1000 + 3 * ROWS)))
    con.execute("IMPORT FROM 'rows.csv' INTO t")


CALLS = {
    "upserts": lambda con, _: con.executemany("UPSERT ? ?", [(f"p{i}", 0) for i in range(50)]),
    "puts": lambda con, _: con.executemany("PUT ? ?", [(f"new{i}", 0) for i in range(50)]),
    "pair updates": lambda con, _: con.executemany("UPDATE ? ?", [(f"p{i}", 0) for i in range(1, 50)]),
    "generator": lambda con, _: con.executemany("UPSERT ? ?", ((f"p{i}", 0) for i in range(50))),
    "inserts": lambda con, _: con.executemany("INSERT INTO t VALUES (?, 0)", [[i] for i in range(200, 260)]),
    "updates": lambda con, _: con.executemany("UPDATE t SET n = 0 WHERE id = ?", [[i] for i in range(1, 90)]),
    "deletes": lambda con, _: con.executemany("DELETE FROM t WHERE id = ?", [[i] for i in range(1, 90)]),
    "pushes": lambda con, _: con.executemany("PUSH ? 1", [[f"list{i}"] for i in range(50)]),
    "batches": lambda con, _: con.execute("UPDATE t SET n = 0 BATCHES OF 30"),
    "import": import_rows,
}


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("end", [min, max])
@pytest.mark.parametrize("name", CALLS)
def test_the_hint_undoes_the_whole_call_and_nothing_else(con, tmp_path, name, end):
    # the session's previous and next calls have the same form, and must stay
    con.executemany("UPSERT ? ?", [("good1", 1), ("good2", 1)])
    expected = state(con)
    before = con.last_revision
    CALLS[name](con, tmp_path)
    revisions = [row[0] for row in con.execute("SHOW HISTORY WHERE revision > ?", [before])]
    con.executemany("UPSERT ? ?", [("good1", 2), ("good2", 2)])
    selected = con.execute("SHOW HISTORY WHERE same_call(?)", [end(revisions)])
    assert [row[0] for row in selected] == revisions
    assert len(revisions) > 1

    [hint] = partial_calls(con, f"RESTORE REVISION {end(revisions)}")
    assert partial_calls(con, hint) == []
    rows, pairs = expected
    assert state(con) == (rows, [(key, 2 if key.startswith("good") else value) for key, value in pairs])


def test_separate_calls_and_whole_calls_are_not_refused(con):
    for key in ("p1", "p2", "p3"):
        con.execute("UPSERT ? 0", [key])
    assert partial_calls(con, f"RESTORE REVISION {con.last_revision - 1}") == []
    for rows in ([["p4"]], iter([["p5"]])):
        con.executemany("UPSERT ? 0", rows)
        assert partial_calls(con, f"RESTORE REVISION {con.last_revision}") == []
    with con.transaction():
        con.executemany("UPSERT ? 0", [["p6"], ["p7"]])
    assert partial_calls(con, f"RESTORE REVISION {con.last_revision}") == []
    before = con.last_revision
    con.executemany("UPSERT ? 0", [["p8"], ["p9"], ["p10"]])
    assert partial_calls(con, f"RESTORE REVISION {before + 1} TO {con.last_revision}") == []


def test_the_refusal_ends_with_the_last_commit_of_the_call(con):
    con.executemany("UPSERT ? 0", [["p1"], ["p2"], ["p3"]])
    last, middle, first = [row[0] for row in con.execute("SHOW HISTORY LIMIT 3")]
    statement = f"DRY RUN RESTORE REVISION WHERE revision IN ({first}, {last}) COUNTERS (main.value) ON CONFLICT MERGE"
    assert partial_calls(con, statement) == [
        f"RESTORE REVISION WHERE (revision IN ({first}, {last})) OR same_call({first}) "
        "COUNTERS (main.value) ON CONFLICT MERGE"
    ]
    assert partial_calls(con, f"RESTORE REVISION {first} TO {middle}")
    assert partial_calls(con, f"RESTORE REVISION {first} TO {middle} WITH (FORCE)") == []
    assert con.execute("SELECT key FROM main WHERE value = 0").fetchall() == [("p3",)]
    assert partial_calls(con, f"RESTORE REVISION {last}") == []


def test_a_write_by_the_generator_is_not_part_of_the_call():
    with kvql.connect(":memory:", autocommit=True) as con:

        def rows():
            for number in range(3):
                con.execute("UPSERT progress ?", [number])
                yield [f"p{number}"]

        con.executemany("UPSERT ? 0", rows())
        con.execute("RESTORE REVISION WHERE same_call(?)", [con.last_revision])
        assert con.execute("SELECT key, value FROM main").fetchall() == [("progress", 2)]


def test_the_dict_undoes_a_whole_update(tmp_path):
    with kvql.open(tmp_path) as store:
        store.update({f"p{i}": 1 for i in range(ROWS)})
        store.update({f"p{i}": 0 for i in range(ROWS)})
    with kvql.open(tmp_path) as store:
        revision = store.history("p7")[-1].revision
        assert store.undo(revision) == ROWS
        assert set(store.values()) == {1}


def test_an_update_with_a_rejected_pair_is_still_one_call():
    with kvql.open(":memory:") as store:
        with pytest.raises(kvql.Error):
            store.update({"too long" * 100 if i == 20 else f"p{i}": i for i in range(40)})
        assert store.undo(where="same_call(?)", parameters=[store.history("p7")[-1].revision]) == 39


async def test_tasks_of_one_session_make_separate_calls(tmp_path):
    (tmp_path / "rows.csv").write_text("key,n\n" + "".join(f"i{i},0\n" for i in range(3 * ROWS)))
    async with kvql.aio.connect(":memory:", files=tmp_path) as con:
        await con.execute("PUT first 1")
        many = [con.executemany("UPSERT ? 0", [[f"{name}{i}"] for i in range(ROWS)]) for name in "ab"]
        await asyncio.gather(*many, con.execute("IMPORT FROM 'rows.csv'"))
        for key in ("a7", "i7"):
            [[revision]] = await (await con.execute("SELECT key.revision FROM main WHERE key = ?", [key])).fetchall()
            await con.execute("RESTORE REVISION WHERE same_call(?)", [revision])
        left = await con.execute("SELECT left(key, 1), count(*) FROM main GROUP BY 1 ORDER BY 1")
        assert await left.fetchall() == [("b", ROWS), ("f", 1)]


def test_same_call_checks_its_argument():
    with with_rows(kvql.connect(":memory:", autocommit=True)) as con:
        assert [row[0] for row in con.execute("SHOW HISTORY WHERE same_call(2)")] == [2]
        assert con.execute("SHOW HISTORY WHERE same_call(-1) OR same_call(999)").fetchall() == []
        with pytest.raises(kvql.Error, match="constant integer"):
            con.execute("SHOW HISTORY WHERE same_call(revision)")
        with pytest.raises(kvql.Error, match="only in the WHERE clause"):
            con.execute("SELECT same_call(1)")
