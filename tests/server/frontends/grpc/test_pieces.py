"""A large message is parsed in pieces, between which other requests run. The result is the same as that of protobuf."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from google.protobuf.message import DecodeError
from kvql_server.frontends.grpc import large_messages

from kvql.errors import Error
from kvql.protocol.codec import encode_values
from kvql.v1 import kvql_pb2 as pb
from tests.fuzz import wire
from tests.repetitions import enough
from tests.server.support import Wire, get, put, refused
from tests.servers import Server


def merged(data: bytes) -> pb.ClientBatch:
    batch = pb.ClientBatch()
    for _ in large_messages.merge(batch, data):
        pass
    return batch


def joined(data: bytes) -> pb.ClientBatch:
    """Return all requests of a session's message in one batch again."""
    batch = pb.ClientBatch()
    for one in large_messages.batches(data):
        if one is not None:
            batch.MergeFrom(one)
    return batch


def answer(parse: Callable[[bytes], pb.ClientBatch], data: bytes) -> bytes | None:
    """Return the parsed message, encoded again. Return None if the data is invalid."""
    try:
        return parse(data).SerializeToString(deterministic=True)
    except DecodeError:
        return None
    except Error as e:
        assert e.sqlstate == "22023"
        return None


@pytest.fixture
def _small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_messages, "AT_ONCE_BYTES", 0)
    monkeypatch.setattr(large_messages, "PIECE_BYTES", 8)
    monkeypatch.setattr(large_messages, "_TINY_BYTES", 0)


@pytest.mark.usefixtures("_small_pieces")
@pytest.mark.parametrize("seed", range(enough(2, soak=4)))
def test_pieces_give_the_same_message(seed: int) -> None:
    rng = random.Random(seed)
    damaged = 0
    for _ in range(40):
        data = wire.message(pb.ClientBatch, rng, 5).SerializeToString()
        expected = answer(pb.ClientBatch.FromString, data)
        assert expected is not None
        assert answer(merged, data) == answer(joined, data) == expected
        wrong = bytearray(data[: rng.randrange(len(data) + 1)])
        for _ in range(rng.randrange(3) if wrong else 0):
            wrong[rng.randrange(len(wrong))] = rng.randrange(256)
        expected = answer(pb.ClientBatch.FromString, bytes(wrong))
        damaged += expected is None
        if expected is None:
            assert answer(merged, bytes(wrong)) is None
            assert answer(joined, bytes(wrong)) is None
    assert damaged > 5


TINY: dict[str, Callable[[int], pb.ClientBatch]] = {
    "keys": lambda n: pb.ClientBatch(requests=[pb.Request(write=pb.WriteCommand(keys=[""] * n))]),
    "values": lambda n: pb.ClientBatch(requests=[pb.Request(text=pb.TextCommand(parameters=encode_values([1] * n)))]),
    "steps": lambda n: pb.ClientBatch(
        requests=[pb.Request(select=pb.SelectCommand(where=pb.Expression(steps=[pb.Step()] * n)))]
    ),
    "joins": lambda n: pb.ClientBatch(
        requests=[
            pb.Request(
                assertion=pb.AssertCommand(subqueries=[pb.SelectCommand(joins=[pb.Join()] * 1_000)] * (n // 1_000))
            )
        ]
    ),
    "cancel": lambda n: pb.ClientBatch(cancel=[1] * n),
}
"""Messages with very many tiny parts."""


@pytest.mark.long
@pytest.mark.parametrize("build", TINY.values(), ids=TINY)
def test_a_message_of_many_tiny_parts(build: Callable[[int], pb.ClientBatch]) -> None:
    few = build(100_000).SerializeToString()
    assert joined(few) == pb.ClientBatch.FromString(few)
    assert sum(1 for _ in large_messages.batches(few)) >= 20, "others can run between two pieces"
    with pytest.raises(Error, match=r"too many keys, values and other fields \(the limit is 500,000\)"):
        joined(build(large_messages.FIELDS_MAX + 10_000).SerializeToString())


def test_a_session_gets_all_answers_to_a_large_message(server: Server) -> None:
    wire = Wire(server)
    session = wire.session()
    pairs = [(f"k{n}", "x" * 100) for n in range(2_000)]
    last = 2_000
    session.send(
        put(pairs, "large", id=1),
        *[get(f"k{n % 2_000}", namespace="large", id=n) for n in range(2, last)],
        put([("end", 1)], "large", id=last),
    )
    assert not any(answer.HasField("error") for answer in session.finish())
    assert session.order() == list(range(1, last + 1))
    assert session.rows_of(2) == [("k2", "x" * 100)]
    assert wire.rows(get(*[key for key, _ in pairs] * 10, namespace="large")) == pairs * 10
    wire.close()


def test_a_request_of_too_many_parts_ends_its_call(server: Server) -> None:
    wire = Wire(server)
    keys = ["a"] * 600_000
    assert wire.refusal(get(*keys)).sqlstate == "54001"
    session = wire.session()
    session.send(get(*keys))
    assert refused(lambda: next(session._call)).sqlstate == "54001"
    session.close()
    wire.close()
