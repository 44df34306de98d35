"""The error of a conflict names a row by its primary key."""

import pytest

import kvql


@pytest.mark.parametrize(
    ("kind", "value", "columns", "title"),
    [
        ("bigint", 1, "id", "(id)=(1)"),
        ("smallint", -1, "id", "(id)=(-1)"),
        ("integer", 0, "id", "(id)=(0)"),
        ("text", "007", "id", "(id)=(007)"),
        ("text", "", "id", "(id)=()"),
        ("text", "a:5%", "line, id", "(line, id)=(2, a:5%)"),
    ],
)
def test_the_title_of_a_row(tmp_path, kind, value, columns, title):
    with kvql.connect(tmp_path, autocommit=True) as ann, kvql.connect(tmp_path) as bob:
        ann.execute(f"CREATE TABLE t (id {kind}, line int, n int, PRIMARY KEY ({columns}))")
        ann.execute("CREATE TABLE other (id int PRIMARY KEY)")
        ann.execute("INSERT INTO t VALUES (?, 2, 0)", [value])
        bob.execute("SELECT n FROM t WHERE id = ? AND line = 2", [value]).fetchall()
        ann.execute("UPDATE t SET n = 1")
        bob.execute("INSERT INTO other VALUES (1)")
        with pytest.raises(kvql.Error) as failure:
            bob.commit()
    assert failure.value.message == f"could not serialize access: row {title} in table t changed concurrently"
