"""Each command needs the right that ``kvql.protocol.commands`` says, by each method and for each kind of grant.

The cases are generated from the descriptor of the service and the table of commands. ``examples.expected`` computes the
right answers without the server's code.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any, NamedTuple

import pytest
from google.protobuf.message_factory import GetMessageClass
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import Catalog
from kvql_server.engines.base import SYSTEM_NAMESPACE, Engine
from kvql_server.executor import Lane
from kvql_server.frontends.shared import text_statements
from kvql_server.transaction import Transaction

from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from tests.repetitions import enough
from tests.rights.examples import COMMAND_OF, EVERYBODY, EXAMPLES, GIVEN, RANKS, STATES, Given, expected
from tests.rights.people import add_user
from tests.rights.ways import MODES, WAYS, Client, first, outcome
from tests.server.here import Here, serving

REQUESTS = {name: compile_statement(parse(example)[0]) for name, example in EXAMPLES.items()}
CALLS = {
    "Hello": "", "Login": "28P01", "Refresh": "28000", "Logout": "28000", "Session": "28000", "Execute": "28000",
    "Select": "28000", "Watch": "28000",
}  # fmt: skip
"""The error of each method of the service for an empty request without a token."""
Answers = dict[tuple[str, str, str], tuple[str, str]]
"""The answers that an administrator gets, by state, statement and way."""
ABOUT_RIGHTS = ("42501", "3F000", "28000")
NOT_HERE = ("0A000", "25001")
"""The errors of statements that a method or a transaction refuses for everybody, perhaps before it checks rights."""


def test_each_statement_has_a_policy_and_an_example() -> None:
    assert set(EXAMPLES) == set(COMMAND_OF)
    assert {name for name, known in COMMANDS.items() if not known.statements} == {"text", "writing_select"}
    assert {known.right for known in COMMANDS.values()} == {"", *RANKS}
    assert {name for name, command in COMMAND_OF.items() if not COMMANDS[command].right} == set(EVERYBODY)


class Pairs(NamedTuple):
    """All users, grants and namespaces, and the pairs of shop. ``restore`` undoes later changes."""

    engine: Engine
    storages: tuple[str, ...]
    pairs: dict[tuple[str, str], Any]

    @classmethod
    async def of(cls, engine: Engine, storages: tuple[str, ...] = ()) -> Pairs:
        transaction, pairs = Transaction(engine, "", tracked=False), dict[tuple[str, str], Any]()
        if not storages:
            shop = await Catalog().namespace(transaction, "shop")
            storages = (SYSTEM_NAMESPACE, "shop" if shop is None else shop.storage_of("shop"))
        for name in storages:
            async for page in transaction.scan(name):
                pairs.update({(name, key): (entry.value, entry.expires_at) for key, entry in page})
        transaction.close()
        return cls(engine, storages, pairs)

    async def restore(self) -> None:
        now = (await Pairs.of(self.engine, self.storages)).pairs
        if now == self.pairs:
            return
        transaction = Transaction(self.engine, "", tracked=False)
        for namespace, key in now.keys() - self.pairs.keys():
            transaction.delete(namespace, key)
        for (namespace, key), (value, expires_at) in self.pairs.items():
            if now.get((namespace, key)) != (value, expires_at):
                transaction.put(namespace, key, value, expires_at)
        await transaction.commit_own_records()


class World:
    """A service with the users root, boss, ann, bob and zoe, and the namespace shop in one of its states."""

    def __init__(self, here: Here, empty: Pairs, root: Client, ann: Client) -> None:
        self._here = here
        self._empty = empty
        self.root, self.ann = root, ann
        self.pairs = empty

    @classmethod
    async def of(cls, here: Here) -> World:
        for name, *perms in (("root", "ADMIN"), ("boss",), ("ann",), ("bob",), ("zoe",)):
            add_user(here.engine, name, *perms)
        root, ann = await Client.of(here, "root"), await Client.of(here, "ann")
        world = cls(here, await Pairs.of(here.engine), root, ann)
        await world.run("root", "CREATE ROLE staff; CREATE ROLE crew; ALTER USER zoe SET (max_unreviewed_rows = 9)")
        world._empty = await Pairs.of(here.engine)
        return world

    async def run(self, user: str, statements: str) -> Result:
        """Run statements without a connection, and return the result of the last one."""
        executor, lane, result = self._here.service.executor, Lane("shop"), Result()
        for one in text_statements.requests(pb.Request(text=pb.TextCommand(text=statements))):
            result = await text_statements.carry_out(executor, one, lane, Principal(user), executor.work())
        return result

    async def build(self, given: Given, state: str) -> None:
        """Create the namespace, grant the rights, and bring the namespace into the state."""
        await self._empty.restore()
        await self.run("ann" if state == "of ann" else "boss", "CREATE NAMESPACE shop; PUT a1 1, b1 1")
        for statement in given.grants:
            await self.run("root", statement)
        for line in STATES[state]:
            await self.run(*line.split(": "))
        self.pairs = await Pairs.of(self._here.engine)

    async def send(self, who: Client, way: str, statement: str) -> tuple[str, str]:
        """Return the answer to an example, and undo what it has changed."""
        request = pb.Request(namespace="shop")
        request.MergeFrom(REQUESTS[statement])
        answer = await who.send(way, request, EXAMPLES[statement])
        await self.pairs.restore()
        return answer


@pytest.fixture(scope="module")
def answers() -> Answers:
    """All tests share these answers."""
    return {}


def ways(statement: str, given: Given, state: str) -> Sequence[str]:
    """Return all ways to send a statement if ann has no right at all. The other cases share those that can succeed."""
    if given == GIVEN["nothing"] and state == "of another user":
        return WAYS
    known = COMMANDS[COMMAND_OF[statement]]
    possible = {**dict.fromkeys(MODES, bool(known.explain)), "select": known.query, "watch": statement == "Watch"}
    found = [way for way in WAYS if possible.get(way, True)]
    step = min(enough(6, soak=3), len(found))
    return found[([*STATES].index(state) + [*GIVEN.values()].index(given)) % step :: step]


async def wrong_answers(world: World, given: Given, state: str, answers: Answers) -> list[str]:
    """Send each example by each way as ann. Return the answers that are not as expected."""
    await world.build(given, state)
    wrong = []
    for statement in EXAMPLES:
        if statement == "RotateKey" and given.rank == RANKS["ADMINISTRATOR"]:
            continue  # it would end the test's own tokens
        for way in ways(statement, given, state):
            if (state, statement, way) not in answers:
                asked = "CreateRole" if statement == "RotateKey" else statement
                answers[state, statement, way] = await world.send(world.root, way, asked)
            usual = answers[state, statement, way][0]
            wanted = expected(statement, given, state)
            got, message = await world.send(world.ann, way, statement)
            if got != (usual if wanted is None else wanted) and not (got == usual and usual in NOT_HERE):
                wrong.append(f"{statement} by {way}: {got} {message}, not {wanted or usual or 'success'}")
            # the example of RESTORE REVISION names no commit; test_undo.py checks its access
            if COMMANDS[COMMAND_OF[statement]].explain and got not in NOT_HERE and statement != "RestoreRevision":
                rows = (await world.run("root", f"CHECK ACCESS AS ann {EXAMPLES[statement]}")).rows
                allowed, *_, why = min(rows)  # TAKE has a row for WRITE and one for READ; a refusal comes first
                if allowed == (got in ABOUT_RIGHTS):
                    wrong.append(f"CHECK ACCESS AS ann {EXAMPLES[statement]}: {allowed}, {why}, and it gives {got}")
    return wrong


@pytest.mark.guarantee("privileges")
@pytest.mark.long
@pytest.mark.parametrize("given", GIVEN)
async def test_rights(given: str, answers: Answers) -> None:
    async with serving() as here:
        world = await World.of(here)
        for state in STATES:
            wrong = await wrong_answers(world, GIVEN[given], state, answers)
            assert not wrong, f"the namespace is {state}\n" + "\n".join(wrong)
    if given == "nothing":  # an example that fails for everybody would test no right
        valid = {statement for (_, statement, _), (sqlstate, _) in answers.items() if not sqlstate}
        # there is no such session, savepoint, revision, materialized view or queue, and this engine cannot erase
        invalid = {"CancelSession", "Release", "RestoreRevision", "RefreshView", "Take", "PurgeRows"}
        assert set(EXAMPLES) - valid == invalid


async def nothing() -> AsyncIterator[pb.ClientBatch]:
    """Send no message, and leave the stream open."""
    await asyncio.Event().wait()
    yield pb.ClientBatch()


async def test_no_call_works_without_a_login() -> None:
    methods = pb.DESCRIPTOR.services_by_name["Kvql"].methods_by_name
    assert set(CALLS) == set(methods)
    async with serving() as here:
        for name, needed in CALLS.items():
            request = GetMessageClass(methods[name].input_type)()
            call = getattr(here.stub, name)
            # gRPC's client can fail in another way if it sends a message while the server refuses the call
            call = call(nothing()) if methods[name].client_streaming else call(request)
            sqlstate, _ = await (first(call) if methods[name].server_streaming else outcome(call))
            assert sqlstate == needed, name
