"""The rule for reconnecting, on plain values."""

from types import SimpleNamespace

import pytest
from kvql_server.frontends.grpc.status import status_of

from kvql import errors
from kvql.transport import core, repeats
from kvql.transport.reconnecting import RENEWALS_MAX, Reconnector, Wait, next_move, remedy_for
from kvql.transport.request_batching import Conversation
from kvql.transport.status import connection_lost, error_of
from kvql.v1 import kvql_pb2 as pb

LOST = errors.CONNECTION_LOST


@pytest.mark.parametrize(
    ("sqlstate", "connection", "answer", "events"),
    [
        (LOST, "LEAVE", "LEAVE", "LEAVE"),
        (errors.CANNOT_CONNECT, "LEAVE", "LEAVE", "LEAVE"),
        (errors.OUTCOME_UNKNOWN, "LEAVE", "LEAVE", "LEAVE"),
        (errors.SHUTTING_DOWN, "LEAVE", "REPEAT", "LEAVE"),
        (errors.UNAVAILABLE, "LEAVE", "NONE", "LEAVE"),
        (errors.TOKEN_INVALID, "LEAVE", "LOG_IN", "LOG_IN"),
        (errors.CANCELLED, "LEAVE", "NONE", "REPEAT"),
        (errors.LIMIT, "NONE", "NONE", "REPEAT"),
        (errors.LOGIN_FAILED, "NONE", "NONE", "NONE"),
        (errors.COMPACTED, "LEAVE", "NONE", "NONE"),
        (errors.INTERNAL, "LEAVE", "NONE", "NONE"),
    ],
)
def test_remedies(sqlstate, connection, answer, events):
    assert [remedy_for(sqlstate, wait).name for wait in Wait] == [connection, answer, events]


def test_patience_counts_from_the_first_failure_after_a_success():
    reconnector = Reconnector(Wait.EVENTS)
    assert [reconnector.failed(LOST, now, 30).tries_again for now in (0, 29, 30, 500)] == [True, True, False, False]
    reconnector.succeeded()
    assert not reconnector.has_given_up(900, 30)
    assert [reconnector.failed(LOST, now, 30).tries_again for now in (900, 929, 930)] == [True, True, False]


def test_only_a_sudden_failure_needs_no_pause():
    reconnector = Reconnector(Wait.EVENTS)
    first, second, late = (reconnector.failed(LOST, now).pause_s for now in (0, 0.1, 100))
    assert first == 0 < second < late <= 0.5
    reconnector.succeeded()
    assert reconnector.failed(LOST, 100.1).pause_s > 0


def test_a_request_that_is_lost_twice_logs_in():
    reconnector = Reconnector(Wait.ANSWER)
    assert [reconnector.failed(LOST, now).logs_in for now in (0, 1)] == [False, True]


@pytest.mark.parametrize(
    ("command", "survived"),
    [({"get": pb.GetCommand(keys=["a"])}, RENEWALS_MAX + 1), ({"pop": pb.PopCommand(key="a", wait_ms=10**9)}, 50)],
)
def test_only_a_wait_outlasts_any_number_of_restarts(monkeypatch, command, survived):
    conversation = Conversation()
    conversation.repeats.on = True
    exchange = conversation.add(pb.Request(**command))
    times = iter(range(1, 10_000, 34))
    monkeypatch.setattr(repeats, "time", SimpleNamespace(monotonic=lambda: next(times)))
    ended = []
    for _ in range(50):
        conversation.batch()
        conversation.broken(connection_lost("db1"))
        ended.append(exchange.ended)
    assert ended.count(False) == survived


@pytest.mark.parametrize(
    ("code", "details", "metadata", "sqlstate"),
    [
        ("INTERNAL", "Received RST_STREAM with error code 2", (), LOST),
        ("UNKNOWN", "Stream removed (Socket closed)", (), LOST),
        ("UNKNOWN", "Unexpected <class 'KeyError'>", (), errors.INTERNAL),
        ("INTERNAL", "a fault", status_of(errors.error(errors.INTERNAL, "a fault")).metadata, errors.INTERNAL),
    ],
)
def test_a_reset_is_not_a_fault_of_the_server(code, details, metadata, sqlstate):
    aio = core.grpc.aio
    status = aio.AioRpcError(core.grpc.StatusCode[code], aio.Metadata(), aio.Metadata(*metadata), details)
    assert error_of(status, "db1").sqlstate == sqlstate


@pytest.mark.parametrize(
    ("away_s", "since_probe_s", "is_home_serving", "is_movable", "move"),
    [
        (0.5, 0.5, False, False, "STAY"),
        (1, 1, False, True, "PROBE"),
        (100, 5, False, True, "STAY"),
        (86_400, 30, False, False, "PROBE"),
        (2, 0.1, True, False, "STAY"),
        (2, 1, True, False, "PROBE"),
        (2, 1, True, True, "RETURN"),
    ],
)
def test_returning_to_the_home_server(away_s, since_probe_s, is_home_serving, is_movable, move):
    found = next_move(
        away_s=away_s, since_probe_s=since_probe_s, is_home_serving=is_home_serving, is_movable=is_movable
    )
    assert found.name == move
