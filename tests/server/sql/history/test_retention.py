"""How long a store keeps its history: the defaults, the setting ``history``, and the reports of its real reach."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

import kvql
from tests.folders import add_layer
from tests.server.timed import TimedStore
from tests.servers import Server

DAY_S = 86_400
VARIABLE = "KVQL_SERVER_HISTORY"
OLD_STORE = Path(__file__).parents[3] / "stores" / "format-10" / "store"


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[TimedStore]:
    store = TimedStore("hashtable", tmp_path, keeps_week=True)
    yield store
    store.close()


def period_s(connection: kvql.Connection) -> int:
    return next(row[3] for row in connection.execute("SHOW STATUS") if row[0] == "history_default_seconds")


def in_files(store: TimedStore, text: str) -> bool:
    store.engine.checkpoint()
    return any(text.encode() in path.read_bytes() for path in (store.folder / "store").iterdir())


@pytest.mark.guarantee("retention")
def test_a_new_folder_keeps_seven_days(folder: TimedStore) -> None:
    folder("PUT k 'the old value'")
    before = folder.revision
    folder("UPDATE k 'new'")
    folder.clock.advance(7 * DAY_S - 60)
    assert in_files(folder, "the old value")
    folder.reopen()
    assert folder("SELECT value FROM main AS OF REVISION ?", [before]) == [("the old value",)]
    folder.clock.advance(60)
    assert folder.first.refusal("SELECT value FROM main AS OF REVISION ?", [before]).sqlstate == "72000"
    assert not in_files(folder, "the old value")


def test_other_stores_keep_an_hour(tmp_path: Path) -> None:
    shutil.copytree(OLD_STORE, tmp_path / "old")
    for target in (":memory:", tmp_path / "old", tmp_path / "old"):
        with kvql.connect(str(target), autocommit=True) as connection:
            connection.execute("VACUUM")
            assert period_s(connection) == 3600


def test_the_setting_stays_in_the_store_and_reaches_other_programs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kvql.connect(str(tmp_path)).close()
    with kvql.connect(str(tmp_path), autocommit=True, read_only=True) as other:
        assert period_s(other) == 7 * DAY_S
        monkeypatch.setenv(VARIABLE, "30d")
        with kvql.connect(str(tmp_path), autocommit=True) as connection:
            assert period_s(connection) == period_s(other) == 30 * DAY_S
    monkeypatch.delenv(VARIABLE)
    with kvql.connect(str(tmp_path), autocommit=True) as connection:
        assert period_s(connection) == 30 * DAY_S


def test_a_namespace_overrides_the_setting(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with kvql.connect(str(tmp_path), autocommit=True) as connection:
        connection.executescript("CREATE NAMESPACE own WITH (history = '1h'); CREATE NAMESPACE plain")
    monkeypatch.setenv(VARIABLE, "0s")
    with kvql.connect(str(tmp_path), autocommit=True) as connection:
        for name, states in (("own", 2), ("plain", 1)):
            connection.executescript(f"USE {name}; PUT k 1; UPDATE k 2")
            assert connection.execute(f"SELECT count(*) FROM HISTORY OF {name}").fetchone()[0] == states


@pytest.mark.parametrize("text", ["7", "a week", "-1h", "99999999d"])
def test_an_invalid_setting_is_refused(text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(VARIABLE, text)
    with pytest.raises(kvql.Error, match="setting history must be a duration"):
        kvql.connect(str(tmp_path))


@pytest.mark.parametrize(
    ("engine", "options", "is_doubted"),
    [
        ("memory", "history = '30d'", True),
        ("memory", "history = '2h'", False),
        ("memory", "history = '1d', history_bytes = 1000000000", False),
        ("hashtable", "history = '30d'", False),
    ],
)
def test_a_long_history_in_memory_gets_a_notice(engine: str, options: str, is_doubted: bool, tmp_path: Path) -> None:
    store = TimedStore(engine, tmp_path)
    for statement in ("CREATE NAMESPACE a WITH", "CREATE TABLE t (n int) WITH", "ALTER NAMESPACE a SET"):
        notices = store.first.result(f"{statement} ({options})").notices
        assert ["may be shorter than 30 days" in notice.message for notice in notices] == [True] * is_doubted
    store.close()


@pytest.mark.guarantee("retention")
def test_a_shortened_history_is_reported(folder: TimedStore, caplog: pytest.LogCaptureFixture) -> None:
    def figures() -> tuple[int, int]:
        found = {row[0]: row[3] for row in folder("SHOW STATUS")}
        return found["history_reach_seconds"], found["history_shortened"]

    folder("CREATE NAMESPACE busy WITH (history_bytes = 1100000); USE busy")
    assert figures() == (7 * DAY_S, 0) and folder("DESCRIBE busy")[-1][1] == "oldest"
    for n in range(8):
        folder("UPSERT k ?", [str(n) * 300_000])
        folder.clock.advance(60)
    add_layer(folder.engine)
    reach_s, shortened = figures()
    assert shortened == 1 and 120 <= reach_s <= 240
    assert folder("DESCRIBE busy")[-1] == ("history", "reach", f"only {reach_s // 60} minutes instead of 7 days")
    assert "the history of namespace busy" in caplog.text


def test_definitions_have_a_history_until_they_are_purged(folder: TimedStore) -> None:
    for name in ("kept", "purged"):
        folder(f"CREATE TABLE {name} (id serial PRIMARY KEY REFERENCES kept, secret_of_{name} text)")
        add_layer(folder.engine)
        folder(f"ALTER TABLE {name} DROP COLUMN secret_of_{name}")
    folder.clock.advance(6 * DAY_S)
    assert in_files(folder, "secret_of_purged")
    folder.reopen()
    folder("DROP NAMESPACE purged PURGE")
    assert in_files(folder, "secret_of_kept") and not in_files(folder, "secret_of_purged")
    assert not in_files(folder, "purged_id_seq")
    assert "CREATE TABLE kept" in str(folder("SHOW HISTORY OF kept")[-1])


@pytest.mark.long
def test_a_server_streams_large_commits_from_its_files(tmp_path: Path) -> None:
    keys, server = sorted(f"k{n}" for n in range(5000)), Server(tmp_path).start()
    try:
        with server.connect() as connection:
            connection.execute("CREATE NAMESPACE big")
            asked = f"WATCH big FROM REVISION {connection.last_revision}"
            connection.executescript("""
                INSERT INTO big SELECT 'k' || i, 1 FROM generate_series(0, 4999) i;
                UPDATE big SET value = 2 WHERE true; TRUNCATE big; INSERT INTO big VALUES ('last', 3); VACUUM""")
        server.stop()
        server.start()
        events, position = [], None
        with server.connect() as connection:
            for count in (7000, 8001):  # the second watch begins inside a commit
                with connection.watch(asked, after=position, timeout=30) as watch:
                    events += [(event.key, event.value) for event in islice(watch, count)]
                    position = watch.position
        assert events[:10_000] == [(key, value) for value in (1, 2) for key in keys]
        assert [key for key, _ in events[10_000:]] == [*keys, "last"]
    finally:
        server.stop()
