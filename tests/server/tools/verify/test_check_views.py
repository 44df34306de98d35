"""``verify`` names the stored views that this release refuses."""

import pytest
from kvql_server.catalog.records import Field
from kvql_server.statements.admin.tables import views

import kvql
from tests.server.tools.test_store_tools import run

pytestmark = pytest.mark.long

SOUND = """
    CREATE SCHEMA shop; CREATE TYPE shop.mood AS ENUM ('sad', 'glad');
    CREATE TABLE shop.t (id serial PRIMARY KEY, m shop.mood, j jsonb, at timestamptz, spare int);
    INSERT INTO shop.t (m) VALUES ('sad');
    PUT a {"n": 1, "at": "2024-01-01"};
    CREATE VIEW shop.glad AS SELECT id FROM shop.t WHERE m > 'sad';
    CREATE VIEW documents AS SELECT key, n + 1 AS n FROM main;
    CREATE VIEW past AS SELECT key FROM main AS OF REVISION 5;
    CREATE VIEW changes AS SELECT id FROM HISTORY OF shop.t;
    CREATE MATERIALIZED VIEW later AS SELECT * FROM shop.glad WITH NO DATA;
    CREATE VIEW above AS SELECT * FROM later;
    ALTER TABLE shop.t RENAME m TO mood; ALTER TABLE shop.t ADD more int DEFAULT 1;
    PRAGMA rules = postgres;
    CREATE VIEW typed AS SELECT * FROM main WHERE n > '0';
    CREATE VIEW names AS SELECT relname, current_user AS me FROM pg_class WHERE oid = 'shop.t'::regclass;
"""


def reported(folder):
    done = run("verify", folder)
    assert done.exit_code == 0, done.output
    return [line for line in done.output.splitlines() if line.startswith("VIEW")]


def test_only_the_doubtful_views_are_named(tmp_path, monkeypatch):
    async def unchecked(*_):
        return [Field("id", "integer")]

    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(SOUND + "CREATE VIEW zoned AS SELECT at AT TIME ZONE 'CET' AS at FROM shop.t")
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(views, "fields_of", unchecked)
            con.executescript(
                "PRAGMA rules = postgres; CREATE VIEW old AS SELECT id FROM shop.t WHERE j @> ANY (ARRAY[j])"
            )
        with pytest.raises(kvql.Error, match="view old has an invalid query"):
            con.execute("ALTER TABLE shop.t DROP COLUMN spare")
    old, zoned = reported(tmp_path / "store")
    assert old.startswith("VIEW old: the view's query no longer runs (ANY is supported only after")
    assert zoned.startswith("VIEW zoned: time zone 'CET' ignores daylight saving time")
