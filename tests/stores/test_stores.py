"""Stores from earlier commits still open, contain every pair and accept their users. ``make.py`` creates them."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

import kvql
from tests.servers import Server, wait_until
from tests.stores.make import HERE, content

STORES = sorted(path.parent for path in HERE.glob("*/expected.json"))


@pytest.mark.parametrize("kind", ["store", "backup"])
@pytest.mark.parametrize("made", STORES, ids=lambda path: path.name)
def test_every_pair_is_there(made: Path, kind: str, tmp_path: Path) -> None:
    folder = shutil.copytree(made / kind, tmp_path / "store")
    expected = json.loads((made / "expected.json").read_text(encoding="utf-8"))
    for _ in range(2):  # the second time, open the store that this release wrote
        with kvql.connect(str(folder), autocommit=True) as connection:
            assert content(connection) == expected


def test_constraints_sequences_and_views_still_work(tmp_path: Path) -> None:
    with kvql.connect(shutil.copytree(HERE / "format-9" / "store", tmp_path / "store"), autocommit=True) as connection:
        assert connection.execute("INSERT INTO task_lists (name) VALUES ('work') RETURNING id").fetchall() == [(3,)]
        assert connection.execute("SELECT * FROM roots").fetchall() == [("home",), ("work",)]
        for row in ("1, 'new', NULL", "9, 'home', NULL", "9, '', NULL", "9, 'new', 8"):
            with pytest.raises(kvql.IntegrityError):
                connection.execute(f"INSERT INTO task_lists VALUES ({row})")


def test_a_commit_from_before_the_history_of_definitions_is_undone(tmp_path: Path) -> None:
    with kvql.connect(shutil.copytree(HERE / "format-10" / "store", tmp_path / "store"), autocommit=True) as connection:
        for revision, value in ((9, 6), (8, -5)):
            notices = connection.execute(f"RESTORE REVISION {revision}").notices
            assert any("did not record schema changes" in one.message for one in notices)
            assert connection.execute("SELECT value FROM values1 WHERE key = 'int'").fetchall() == [(value,)]
            connection.execute("VACUUM")
        with pytest.raises(kvql.Error, match="an older KVQL release changed the schema") as refused:
            connection.execute("RESTORE REVISION 7 TO 20")
        assert refused.value.sqlstate == "72000"
        assert "RESTORE FROM name AS OF REVISION 6" in str(refused.value.hint)
        connection.execute("RESTORE FROM values1 AS OF REVISION 6")
        assert connection.execute("SELECT value FROM values1 WHERE key = 'yes'").fetchall() == [(True,)]


@pytest.mark.parametrize("kind", ["store", "backup"])
def test_origins_and_erased_changes_are_there(kind: str, tmp_path: Path) -> None:
    folder = shutil.copytree(HERE / "format-12" / kind, tmp_path / "store")
    assert not any(b"Forgotten" in path.read_bytes() for path in folder.iterdir())
    with kvql.connect(folder, autocommit=True) as connection:
        [commit] = connection.execute("SHOW HISTORY VERBOSE OF guests WHERE updated > 0").fetchall()
        assert (commit[3], commit[6]) == ({"guests": {"updated": 1, "erased": 1}}, "keeper")
        query = "SELECT name, plan FROM HISTORY OF guests"
        assert connection.execute(query).fetchall() == [("Bob", "paid"), ("Bob", "free")]
        assert connection.execute("SELECT nextval('tickets')").fetchall() == [(40,)]


@pytest.mark.long
@pytest.mark.parametrize("made", STORES, ids=lambda path: path.name)
def test_users_log_in(made: Path, tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.prepare()
    shutil.copytree(made / "store", server.data, dirs_exist_ok=True)
    shutil.copy(made / "users.json", server.data)
    server.start()
    try:
        with server.connect("shop", user="user") as user, server.connect() as admin:
            wait_until(lambda: not list(server.data.glob("checkpoint-*")))
            assert user.execute("GET box007").fetchall() == [("box007", 7)]
            assert admin.execute("SELECT value FROM admins").fetchall() == [(1,)]
            with pytest.raises(kvql.Error, match="does not exist"):
                user.execute("SELECT value FROM admins")
    finally:
        server.stop()
    with kvql.connect(str(server.data), autocommit=True) as connection:
        assert content(connection) == json.loads((made / "expected.json").read_text(encoding="utf-8"))


@pytest.mark.guarantee("erasure")
@pytest.mark.long
def test_commits_without_facts_are_undone_and_erased(tmp_path: Path) -> None:
    folder = shutil.copytree(HERE / "without-facts" / "store", tmp_path / "store")
    with kvql.connect(folder, autocommit=True) as connection:
        [(accident, *_)] = connection.execute("SHOW HISTORY WHERE comment = 'accident'")
        connection.execute(f"RESTORE REVISION {accident} ON CONFLICT MERGE")
        assert connection.execute("SELECT bal FROM accounts").fetchall() == [(105,), (100,), (100,)]
        assert not connection.execute("PURGE FROM people WHERE name IN ('A', 'B')").notices
        content = b"".join(path.read_bytes() for path in folder.iterdir())
        assert [key for key in (b"ann-old", b"bob-old", b"cy-old") if key in content] == [b"cy-old"]
        [doubt] = connection.execute("PURGE FROM people WHERE name = 'C'").notices
        assert "may be earlier versions" in doubt.message


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
def test_commits_without_reads_have_read_everything(tmp_path: Path) -> None:
    folder = shutil.copytree(HERE / "format-13" / "store", tmp_path / "store")
    with kvql.connect(folder, autocommit=True) as connection:
        [(update, *_)] = connection.execute("SHOW HISTORY OF guests WHERE updated > 0")
        [(earlier, *_)] = connection.execute("SHOW HISTORY OF values1 WHERE comment = 'why'")
        [doubt] = [
            one for one in connection.execute(f"RESTORE REVISION {earlier}").notices if "have read" in one.message
        ]
        assert str(earlier + 1) in doubt.message
        connection.execute(f"RESTORE REVISION {update}")
        assert connection.execute("SELECT name, plan FROM guests").fetchall() == [("Bob", "paid")]
        connection.execute("PURGE FROM guests WHERE id = 2")
        assert not connection.execute("SELECT * FROM HISTORY OF guests").fetchall()


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
@pytest.mark.parametrize("kind", ["store", "backup"])
def test_commits_without_read_digests_are_undone_and_purged(kind: str, tmp_path: Path) -> None:
    folder = shutil.copytree(HERE / "format-14" / kind, tmp_path / "store")
    with kvql.connect(folder, autocommit=True) as connection:
        [(update, *_)] = connection.execute("SHOW HISTORY OF guests WHERE updated > 0")
        connection.execute(f"RESTORE REVISION {update}")
        assert connection.execute("SELECT name, plan FROM guests").fetchall() == [("Bob", "paid")]
        assert any(b"Bob" in path.read_bytes() for path in folder.iterdir())
        connection.execute("PURGE FROM guests WHERE id = 2")
        connection.execute("PURGE FROM people WHERE name = 'Bob'")
        assert not connection.execute("SELECT * FROM HISTORY OF guests").fetchall()
        assert not any(b"Bob" in path.read_bytes() for path in folder.iterdir())
