"""One bulk change of each kind, for the tests that need to know its result. Each succeeds after those before it."""

import random

from tests.soak import bulk_paths

ROWS = 80
SCHEMA = """
CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL, note text);
CREATE INDEX ON t (n)
"""
QUERIES = (
    "SELECT id, n, note FROM t ORDER BY id",
    "SELECT id FROM t WHERE n BETWEEN 2 AND 3 ORDER BY id",
    "SELECT count(*), sum(n)::int, max(note) FROM t",
)
"""They read the pairs, the index and the columns."""
IMPORTED = random.Random(1).sample(range(ROWS, 2 * ROWS), ROWS)


def _import(con):
    con.execute("IMPORT FROM 'rows.csv' INTO t")


def _insert_select(con):
    con.execute(f"INSERT INTO t SELECT i, i % 7, 'é' || i FROM generate_series(0, {ROWS - 1}) i")


def _executemany(con):
    con.executemany("INSERT INTO t VALUES (?, ?, 'many')", [(one, one % 5) for one in range(2 * ROWS, 3 * ROWS)])


def _update(con):
    con.execute("UPDATE t SET n = n + 1")


def _delete(con):
    con.execute("DELETE FROM t WHERE id % 2 = 0 COMMENT 'mistake'")


def _undo(con):
    con.execute("RESTORE REVISION WHERE comment = 'mistake'")


CHANGES = {
    "insert_select": _insert_select,
    "import": _import,
    "executemany": _executemany,
    "update": _update,
    "delete": _delete,
    "undo": _undo,
}


def write_file(folder):
    """Write the file for the import."""
    lines = [f'{one},{one % 7},"a, {one}"\n' for one in IMPORTED]
    (folder / "rows.csv").write_text("".join(["id,n,note\n", *lines]))


def apply(con, name):
    """Make a change with one commit, on a connection with autocommit. An import may still use several."""
    if name != "executemany":
        CHANGES[name](con)
        return
    with con.transaction():
        CHANGES[name](con)


def apply_in_bulk(con, name, folder):
    """Do the same as ``apply``, and check in the record of ``bulk_paths`` that the change has taken the bulk path."""
    used = bulk_paths.used(folder)
    apply(con, name)
    assert (bulk_paths.used(folder) - used)["bulk commits" if name == "undo" else "appended parts"], name


def state(con):
    return [con.execute(query).fetchall() for query in QUERIES]
