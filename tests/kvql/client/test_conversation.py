"""After a failure in the client, later statements of the same lane are not sent. Tested without a network."""

from __future__ import annotations

import asyncio

import pytest

from kvql import errors
from kvql.errors import Error
from kvql.transport.exchange import SessionExchange
from kvql.transport.failures import REQUEST_BYTES_MAX
from kvql.transport.request_batching import Conversation
from kvql.v1 import kvql_pb2 as pb


def put(key: str, *, stop: bool = True, lane: int = 1) -> pb.Request:
    request = pb.Request(lane=lane, on_error=pb.ON_ERROR_STOP if stop else pb.ON_ERROR_CONTINUE)
    request.write.keys.append(key)
    request.write.values.types = b"\x00"
    return request


def failure(exchange: SessionExchange) -> Error:
    with pytest.raises(Error) as caught:
        asyncio.run(exchange.result())
    return caught.value


def sent(conversation: Conversation) -> list[str]:
    batch = conversation.batch()
    return [] if batch is None else [request.write.keys[0] for request in batch.requests]


def begin() -> pb.Request:
    return pb.Request(lane=1, transaction=pb.TransactionCommand(action=pb.TransactionCommand.BEGIN))


def in_transaction() -> Conversation:
    conversation = Conversation()
    request = conversation.add(begin()).request
    conversation.batch()
    conversation.receive(pb.ServerBatch(responses=[pb.Response(id=request.id, last=True, done=pb.Done())]))
    return conversation


def test_statements_after_a_cancelled_unsent_one_are_not_executed() -> None:
    conversation = Conversation()
    first, second = conversation.add(put("a")), conversation.add(put("b"))
    conversation.cancel_all()
    third = conversation.add(put("c"))
    other = conversation.add(put("d", lane=2))
    assert [failure(e).skipped for e in (first, second, third)] == [False, False, True]
    assert failure(first).sqlstate == errors.CANCELLED
    assert sent(conversation) == ["d"]
    assert not other.ended
    conversation.error_seen(1)
    assert not conversation.add(put("e")).ended


def test_statements_after_one_too_long_to_send_are_not_executed() -> None:
    conversation = Conversation()
    long, later = conversation.add(put("k" * REQUEST_BYTES_MAX)), conversation.add(put("b"))
    assert (failure(long).sqlstate, failure(later).skipped) == (errors.LIMIT, True)
    assert sent(conversation) == []


def test_clients_that_continue_after_errors_are_not_stopped() -> None:
    conversation = Conversation()
    cancelled = conversation.add(put("a", stop=False))
    conversation.cancel_all()
    conversation.add(put("b", stop=False))
    assert failure(cancelled).sqlstate == errors.CANCELLED
    assert sent(conversation) == ["b"]


def test_nothing_is_executed_without_its_lost_transaction() -> None:
    """A script that goes on after errors may send more before it sees that the connection broke."""
    conversation = in_transaction()
    first = conversation.add(put("a", stop=False))
    assert sent(conversation) == ["a"]
    waiting = conversation.add(put("b", stop=False))
    conversation.broken(errors.error(errors.CONNECTION_LOST, "the connection was lost"))
    later = conversation.add(put("c", stop=False))
    assert sent(conversation) == []
    assert [failure(e).sqlstate for e in (first, waiting, later)] == [errors.CONNECTION_LOST] * 3
    conversation.add(put("d", stop=False))
    assert sent(conversation) == ["d"], "the caller knows now that the transaction was lost"


@pytest.mark.parametrize("is_sent", [False, True])
def test_the_next_transaction_is_not_lost_with_one_that_is_being_rolled_back(is_sent: bool) -> None:
    """The client has given a transaction up, and the connection breaks before its ROLLBACK is answered."""
    conversation = in_transaction()
    inside = conversation.add(put("a", stop=False))
    conversation.end_lane(1)
    following = conversation.add(begin())
    if is_sent:
        conversation.batch()
    conversation.broken(errors.error(errors.SHUTTING_DOWN, "the server is shutting down"))
    assert not following.ended and [*conversation.batch().requests] == [following.request]
    assert failure(inside).sqlstate == errors.CONNECTION_LOST


def test_the_next_server_executes_nothing_of_a_transaction_that_a_shutdown_has_ended() -> None:
    conversation = in_transaction()
    first = conversation.add(put("a", stop=False))
    conversation.batch()
    refusal = pb.Response(id=first.request.id, last=True, error=pb.Error(sqlstate=errors.SHUTTING_DOWN))
    conversation.receive(pb.ServerBatch(responses=[refusal]))
    later = conversation.add(put("b", stop=False))
    assert later.ended and [failure(e).sqlstate for e in (first, later)] == [errors.CONNECTION_LOST] * 2
    assert not conversation.add(begin()).ended, "the caller knows now that the transaction was lost"
