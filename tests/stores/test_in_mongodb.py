"""Stores that earlier commits wrote to MongoDB still open. ``in_mongodb.py`` creates them."""

from __future__ import annotations

import pymongo
import pytest
from kvql_server.engines import formats

import kvql
from tests.servers import Server
from tests.stores.in_mongodb import restore
from tests.stores.make import HERE, content

STORES = sorted(HERE.glob("mongodb-*.jsonl"))


def test_a_store_of_the_present_format_is_kept():
    assert HERE / f"mongodb-{formats.MONGODB - 1}.jsonl" in STORES


@pytest.mark.long
@pytest.mark.parametrize("kept", STORES, ids=lambda path: path.stem)
def test_pairs_history_users_and_indexes_are_there(kept, mongodb, tmp_path):
    """The server was killed before it had applied its last commit, which adds Cy."""
    expected = restore(kept, mongodb.url(kept.stem))
    server = Server(tmp_path, arguments=("--engine", mongodb.url(kept.stem)))
    server.prepare()
    (server.data / "users.json").unlink()  # the users must come from the store
    server.start()
    try:
        with server.connect("people") as admin, server.connect("shop", user="user") as user:
            assert content(admin) == expected
            for age, name in ((41, "Ann"), (7, "Cy")):
                assert ("read", "index people (age)") in admin.execute(f"EXPLAIN SELECT name WHERE age = {age}")
                assert admin.execute(f"SELECT name WHERE age = {age}").fetchall() == [(name,)]
                with pytest.raises(kvql.IntegrityError):
                    admin.execute("INSERT INTO people (name) VALUES (?)", [name])
            user.execute("UPDATE box007 8")
            assert user.get("box007") == 8
            if kept.stem == "mongodb-7":  # written by 0.7.0
                [(update, *_)] = user.execute("SHOW HISTORY OF values1 WHERE comment = 'why'")
                user.execute(f"RESTORE REVISION {update}")
                [(text,)] = user.execute("SELECT value FROM values1 WHERE key = 'text'")
                assert text.startswith("two words")
            with pytest.raises(kvql.Error, match="does not exist"):
                user.execute("SELECT value FROM admins")
    finally:
        server.stop()
    assert "upgraded the store" in server.logs[0].read_text()
    with pymongo.MongoClient(mongodb.url(kept.stem)) as client:
        assert client.get_database().store.find_one()["format"] == formats.MONGODB
