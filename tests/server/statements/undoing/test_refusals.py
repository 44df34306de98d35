"""An undo touches only what the user has named, and each statement in the hint of a refusal does what it says."""

import re

import pytest

import kvql
from kvql.errors import Reason

FLAGS = {"cart": 2, "search": 1, "theme": 1}


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        made.execute("PUT cart 1, search 1, theme 1")
        made.execute("UPDATE cart 2")
        yield made


def pairs(con):
    return dict(con.execute("SELECT key, value FROM main").fetchall())


def offers(con, statement, reason):
    """Check that an undo is refused, and return the safe statement and the one that insists."""
    before = pairs(con)
    with pytest.raises(kvql.Error) as refusal:
        con.execute(statement)
    assert (refusal.value.sqlstate, refusal.value.reason) == ("55000", reason)
    assert pairs(con) == before
    return re.fullmatch("to .*?, run (.*); to .*?, run (.*)", refusal.value.hint).groups()


@pytest.mark.parametrize(
    "condition", ["key = 'cart'", "key LIKE 'ca%'", "key IN ('cart', 'other')", "upper(key) = 'CART'"]
)
def test_a_condition_on_a_key_never_reverts_other_keys(con, condition):
    only_key, whole = offers(con, f"RESTORE REVISION WHERE {condition}", Reason.OTHER_KEYS)
    con.execute("BEGIN")
    con.execute(whole)
    assert pairs(con) == {}
    con.execute("ROLLBACK")
    con.execute(only_key)
    assert pairs(con) == FLAGS | {"cart": 1}


def test_the_refusal_names_everything_that_force_would_undo(con):
    con.execute("UPDATE main SET value = 0 WHERE key <> 'theme'")
    with pytest.raises(kvql.Error) as refusal:
        con.execute("RESTORE REVISION WHERE key = 'cart'")
    assert "revision 1 also changed 2 other keys; revision 3 also changed 1 other key" in refusal.value.message
    assert "to undo all of revisions 1, 2, 3, run" in refusal.value.hint


@pytest.mark.parametrize("key", ["cart", "basket"])
def test_either_key_names_a_renamed_pair(con, key):
    rename = con.execute("RENAME KEY cart TO basket").revision
    con.execute(f"RESTORE REVISION {rename} WHERE key = '{key}'")
    assert pairs(con) == FLAGS


@pytest.mark.parametrize(
    ("write", "expected"), [("UPDATE theme 7", FLAGS | {"theme": 7}), ("PUT cart 7", FLAGS | {"cart": 7})]
)
def test_a_rename_does_not_hide_other_changes(con, write, expected):
    with con.transaction():
        con.execute("RENAME KEY cart TO basket")
        con.execute(write)
    only_pair, _ = offers(con, f"RESTORE REVISION {con.last_revision} WHERE key = 'basket'", Reason.OTHER_KEYS)
    con.execute(only_pair)
    assert pairs(con) == expected


def test_the_hint_covers_a_range_and_many_keys(con):
    con.execute("INSERT INTO main SELECT 'n' || i, i FROM generate_series(1, 30) AS i")
    expected = {key: 0 if key in FLAGS else value for key, value in pairs(con).items()}
    first = con.execute("UPDATE main SET value = value + 1").revision
    last = con.execute("UPDATE main SET value = 0").revision
    only_keys, _ = offers(con, f"RESTORE REVISION {first} TO {last} WHERE key ^= 'n'", Reason.OTHER_KEYS)
    assert "n17" not in only_keys
    con.execute(only_keys)
    assert pairs(con) == expected


def test_commits_that_changed_only_the_named_keys_are_undone(con):
    con.executemany("UPDATE ? 7", [["search"], ["theme"]])
    con.execute("RESTORE REVISION WHERE key IN ('cart', 'theme') AND updated > 0")
    assert pairs(con) == {"cart": 1, "search": 7, "theme": 1}


def test_a_definition_is_not_reverted_with_a_key(con):
    with con.transaction():
        con.execute("UPDATE cart 3")
        con.execute("CREATE TABLE t (id int PRIMARY KEY)")
    selection = f"REVISION {con.last_revision} WHERE key = 'cart'"
    offers(con, f"RESTORE {selection}", Reason.OTHER_KEYS)
    assert [row[2] for row in con.execute(f"SHOW DIFF VERBOSE {selection}")] == ["cart"]


def test_a_diff_shows_only_the_named_keys(con):
    con.execute("UPDATE search 5")
    con.execute("UPDATE main SET value = value + 10")
    for selection in ("1", "1 TO 2", ""):
        assert {row[2] for row in con.execute(f"SHOW DIFF REVISION {selection} WHERE key = 'cart'")} == {"cart"}
    assert len(con.execute("SHOW DIFF REVISION 1 WHERE key = 'cart' OR inserted = 3").fetchall()) == 3


@pytest.mark.parametrize("value", ["41", "'some text'", '{"a": 1, "b": 2}'])
def test_the_last_copy_within_a_namespace_is_kept(con, value):
    con.execute(f"PUT original {value}")
    copy = con.execute("COPY KEY original TO copy").revision
    con.execute("DELETE original")
    keeping, removing = offers(con, f"RESTORE REVISION {copy}", Reason.LAST_COPY)
    with pytest.warns(kvql.ResultWarning, match="copy of data that is not restored"):
        con.execute(keeping)
    assert "copy" in pairs(con)
    con.execute(removing)
    assert pairs(con) == FLAGS


def test_a_copy_is_removed_while_its_original_exists(con):
    copy = con.execute("COPY KEY search TO copy").revision
    con.execute("DELETE theme")  # it has the same value
    con.execute(f"RESTORE REVISION {copy}")
    assert pairs(con) == {"cart": 2, "search": 1}
