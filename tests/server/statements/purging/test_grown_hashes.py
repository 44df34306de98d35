"""PURGE of a hash that has grown from a document into a collection."""

from __future__ import annotations

import pytest
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import listen
from kvql_server.system.clock import ManualClock

from tests.folders import as_server
from tests.server.collections.rig import Rig
from tests.server.frontends.redis.wire import Door
from tests.server.here import serving
from tests.server.statements.purging.stores import holders

GROW = "HSET h notes " + "x" * 9000
BY_FIELD = "email = 'ann@example.org'"


@pytest.fixture
async def purge(tmp_path):
    """Return a function that runs commands after Ann's HSET, and then a PURGE."""
    async with serving("admin", engine=as_server(tmp_path)) as here:
        door = Door(here, RedisServer(here.service, listen("127.0.0.1", 0), None, 10))
        rig = Rig(here.engine, ManualClock())
        rig.executor = here.service.executor
        await rig.executor.start()
        await rig.run("CREATE NAMESPACE main WITH (max_hash_bytes = 8000)")
        wire = await door.log_in("admin")

        async def run(commands, condition):
            for command in ["HSET h email ann@example.org", *commands]:
                if command == "undo":
                    await rig.run(f"RESTORE REVISION {rig.revision}")
                else:
                    assert not isinstance(await wire(*command.split()), str)
            result = await rig.run(f"PURGE FROM main WHERE {condition}")
            return result.row_count, "; ".join(notice.message for notice in result.notices)

        yield run
        door.close()
        door.server.close()


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize(
    ("commands", "condition"),
    [
        ([GROW, "DEL h"], BY_FIELD),
        ([GROW, "RENAME h g", "HSET g a 1", "DEL g"], BY_FIELD),
        ([GROW, "DEL h", "undo", "DEL h"], BY_FIELD),
        ([GROW, "undo"], BY_FIELD),
        (["EXPIRE h 1000", GROW, "DEL h"], BY_FIELD),
        ([GROW, "RENAME h g"], "key = 'g'"),
        ([GROW], "key.type = 'HASH'"),
    ],
)
async def test_both_forms_are_erased(purge, tmp_path, commands, condition):
    count, _ = await purge(commands, condition)
    assert not holders(tmp_path, "ann@example.org")
    assert count == 1


@pytest.mark.parametrize(
    ("commands", "notice"),
    [
        ([GROW], "large hashes are not purged"),
        (["MULTI", "DEL h", GROW, "EXEC", "DEL h"], "of the purged data: key h"),
        ([GROW.replace("HSET h", "HSET g"), "RENAME g h", "DEL h"], "did not search"),
        (["DEL h", GROW, "DEL h"], "did not search"),
    ],
)
async def test_a_present_or_other_hash_stays(purge, tmp_path, commands, notice):
    _, notices = await purge(commands, f"key.type <> 'HASH' AND {BY_FIELD}")
    assert notice in notices
    assert holders(tmp_path, "x" * 9000)


@pytest.mark.parametrize(
    ("commands", "is_doubtful"),
    [
        (["MULTI", "DEL h", GROW, "EXEC"], True),
        (["MULTI", "DEL h", "RPUSH h a", "HSET other a 1", "EXEC"], True),
        ([GROW.replace("HSET h", "HSET g"), "RENAME g h"], False),
        (["SET h text", "MULTI", "DEL h", GROW, "EXEC"], True),
    ],
)
async def test_a_value_that_a_collection_has_replaced_stays(purge, tmp_path, commands, is_doubtful):
    _, notices = await purge(commands, "key.type IN ('HASH', 'LIST')")
    assert ("of the purged data: key h" in notices) == is_doubtful
    assert holders(tmp_path, "ann@example.org")
