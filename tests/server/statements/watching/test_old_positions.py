"""Resume a watch on a folder that has been opened more often than its MANIFEST remembers."""

import shutil

import pytest
from kvql_server.engines.disk import manifest

import kvql
from tests.servers import WAIT_S

OPENINGS = 3


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setattr(manifest, "OPENINGS_MAX", OPENINGS)
    run(tmp_path / "store", "CREATE NAMESPACE shop", "CREATE NAMESPACE other")
    return tmp_path / "store"


def run(folder, *statements):
    """Run each statement as a short command would, in an opening of its own."""
    for statement in statements:
        with kvql.connect(str(folder), autocommit=True) as connection:
            connection.execute(statement)


def current_position(folder):
    with kvql.connect(str(folder), autocommit=True) as connection, connection.watch("WATCH shop") as watch:
        return watch.position


def next_key(folder, position):
    with kvql.connect(folder) as connection, connection.watch("WATCH shop", after=position) as watch:
        return watch.next(WAIT_S).key


def put(namespace, key):
    return f"INSERT OR REPLACE INTO {namespace} VALUES ('{key}', 1)"


@pytest.mark.parametrize(
    "before",
    [
        [],
        [put("shop", "a")],
        [put("shop", "a"), put("other", "a")],
        [put("shop", "a"), put("other", "a"), "VACUUM"],
        [put("shop", "a"), "TRUNCATE shop", put("other", "a"), "VACUUM"],
        [put("shop", "a"), put("shop", "b"), "PURGE FROM shop WHERE key = 'b'"],
        ["INSERT INTO shop SELECT 'k' || n, n FROM generate_series(1, 30000) AS n", put("other", "a"), "VACUUM"],
    ],
    ids=["empty", "latest", "idle", "saved", "truncated", "purged", "bulk"],
)
@pytest.mark.parametrize("last", ["SELECT 1", "VACUUM"])
def test_a_position_survives_many_short_commands(folder, before, last):
    run(folder, *before)
    position = current_position(folder)
    run(folder, *[put("shop", f"new{number}") for number in range(OPENINGS)], last)
    assert next_key(folder, position) == "new0"


def test_a_position_survives_if_the_watch_had_not_caught_up(folder):
    position = current_position(folder)
    run(folder, put("shop", "a"), put("shop", "b"))
    with kvql.connect(folder) as connection, connection.watch("WATCH shop", after=position) as watch:
        assert watch.next(WAIT_S).key == "a"
        position = watch.position
    run(folder, *[put("shop", "c")] * OPENINGS)
    assert next_key(folder, position) == "b"


@pytest.mark.parametrize(("lost", "reused"), [("shop", "shop"), ("shop", "other"), ("other", "shop")])
def test_many_short_commands_do_not_hide_a_restore(folder, tmp_path, lost, reused):
    run(folder, put("shop", "a"))
    restored = shutil.copytree(folder, tmp_path / "restored")
    run(folder, put(lost, "lost"))
    position = current_position(folder)
    run(restored, *[put(reused, f"new{number}") for number in range(OPENINGS)], put("shop", "z"))
    with pytest.raises(kvql.Error, match="restored to an earlier state"):
        next_key(restored, position)
