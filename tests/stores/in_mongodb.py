"""Keep a store as the code of this checkout writes it to MongoDB.

    python -m tests.stores.in_mongodb 1

writes ``tests/stores/mongodb-1.jsonl``: a line for each index and each document, in MongoDB's Extended JSON, and for
each row that the store must show. Run it before you change the format. ``test_in_mongodb.py`` opens each one.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from typing import Any

import pymongo
from bson import json_util

from tests.server.engines.mongodb.mongodb import running
from tests.servers import Server, wait_until
from tests.stores.make import HERE, _fill, content

INDEXED = "CREATE UNIQUE INDEX by_name ON people (name); CREATE INDEX by_age ON people (age)"


def main(name: str) -> None:
    with (
        tempfile.TemporaryDirectory() as made,
        running(Path(made) / "mongodb", routers=0) as mongodb,
        pymongo.MongoClient(mongodb.url("kept")) as client,
    ):
        database, server = client.kept, Server(Path(made), arguments=("--engine", mongodb.url("kept"))).start()
        try:
            _fill(server)
            with server.connect("people") as admin:
                admin.executescript(INDEXED)
                wait_until(lambda: database.store.find_one()["slot"] > 0 and not database.log.find_one({"todo": True}))
                admin.execute("INSERT INTO people (name, age) VALUES ('Cy', 7)")
                server.kill()
            assert database.log.find_one({"todo": True}), "the last commit was applied too early; run this again"
        finally:
            server.stop()
        lines: list[Any] = []
        for collection in sorted(database.list_collection_names()):
            lines += [["index", collection, index] for index in database[collection].list_indexes()]
            lines += [["document", collection, document] for document in database[collection].find(sort=[("_id", 1)])]
        try:
            with server.start().connect() as admin:
                lines += [["row", *row] for row in content(admin)]
        finally:
            server.stop()
    (HERE / f"mongodb-{name}.jsonl").write_text("".join(f"{json_util.dumps(line)}\n" for line in lines))


def restore(kept: Path, url: str) -> list[Any]:
    """Put a kept store into the database of ``url``, and return the rows that it must show."""
    lines = [json_util.loads(line) for line in kept.read_text().splitlines()]
    with pymongo.MongoClient(url) as client:
        database = client.get_database()
        for kind, collection, *rest in lines:
            if kind == "index":
                database.command("createIndexes", collection, indexes=rest)
            elif kind == "document":
                database[collection].with_options(write_concern=pymongo.WriteConcern(1)).insert_one(*rest)
    return [row for kind, *row in lines if kind == "row"]


if __name__ == "__main__":
    main(sys.argv[1])
