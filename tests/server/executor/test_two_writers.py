"""Two servers write to one store. The second commits between the check of a write and its commit on the first."""

import pytest
from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.engines.hashtable.memory import in_memory
from kvql_server.executor import Executor, Lane, step

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.server.engines.oracle import Oracle
from tests.server.support import command, request, write

REPEAT = {"repeat_key": b"r" * 16, "repeat_sequence": 1}
ROADS = {
    "one pair": (["a"], {}),
    "one pair with a repeat key": (["a"], REPEAT),
    "a run": (["a", "b"], {}),
    "a run with a repeat key": (["a", "b"], REPEAT),
    "a run with an idempotency key": (["a", "b"], {"idempotency_key": b"i" * 16}),
}


class Servers:
    def __init__(self, engine):
        self.engine, self.first, self.second = engine, Executor(engine), Executor(engine)
        for text in (
            "CREATE NAMESPACE t",
            "CREATE USER ann PASSWORD 'a-long-password'",
            "GRANT WRITE ON NAMESPACE t TO ann",
        ):
            self.other(command(text))
        snapshot = engine.snapshot()
        ann = step(self.first.catalog.user(snapshot, "ann"))
        self.ann = Principal("ann", generation=ann.generation, id=ann.id)
        snapshot.close()

    def other(self, sent, user=LOCAL):
        return step(self.second.execute(sent, Lane(), user, self.second.work()))

    def overtaken(self, sent, by, user=LOCAL):
        """Run ``sent`` on the first server. Just before its first commit, the second one runs ``by``."""
        engine = self.engine

        def late(name):
            def commit(*arguments):
                del engine.commit_many, engine.commit_puts
                self.other(by, user)
                return getattr(engine, name)(*arguments)

            return commit

        engine.commit_many, engine.commit_puts = late("commit_many"), late("commit_puts")
        return step(self.first.execute(sent, Lane(), self.ann, self.first.work()))

    def rows(self, text):
        return list(self.other(command(text)).rows)


@pytest.fixture(params=[in_memory, Oracle])
def servers(request):
    servers = Servers(request.param())
    # the second server runs inside the commit of the first, and so inside its group of records
    servers.engine.together = Oracle().together
    return servers


def upserts(keys, fields, value="two words"):
    sent = request("t", write=write(pb.WRITE_MODE_UPSERT, [(key, value) for key in keys]), **fields)
    sent.write.each, sent.on_error = True, pb.ON_ERROR_STOP
    return sent


@pytest.mark.parametrize("road", ROADS)
@pytest.mark.parametrize(
    ("change", "state"),
    [("REVOKE WRITE ON NAMESPACE t FROM ann", "42"), ("ALTER NAMESPACE t SET (values = 'word')", "22")],
)
def test_a_write_is_checked_again(servers, road, change, state):
    with pytest.raises(Error) as refused:
        servers.overtaken(upserts(*ROADS[road]), command(change))
    assert refused.value.sqlstate.startswith(state)
    assert servers.rows("SELECT key FROM t") == []


@pytest.mark.parametrize("road", ROADS)
def test_a_write_gets_the_newest_time_to_live(servers, road):
    servers.other(command("ALTER NAMESPACE t SET (default_ttl = '1h')"))
    servers.overtaken(upserts(*ROADS[road]), command("ALTER NAMESPACE t SET (default_ttl = '9h')"))
    assert servers.rows("SELECT key FROM t WHERE key.ttl > 8h") == [(key,) for key in ROADS[road][0]]


@pytest.mark.parametrize("road", [road for road in ROADS if ROADS[road][1]])
def test_a_request_that_both_servers_get_runs_once(servers, road):
    sent = upserts(*ROADS[road])
    result = servers.overtaken(sent, sent, servers.ann)
    assert result.completed == len(sent.write.keys)
    assert servers.rows("SELECT key.version FROM t") == [(1,)] * result.completed
