"""Short jobs share a thread, and every job that lasts gets one of its own."""

import threading
from unittest.mock import Mock

import pytest

import kvql
from kvql.hosts import process
from kvql.mapping.queues import standby
from kvql.mapping.queues.threads import Keeper
from tests.servers import WAIT_S


@pytest.fixture
def mail():
    with kvql.open(":memory:") as store:
        mail = store.queue("mail", lease=3600)
        for number in range(5):
            mail.push(number)
        yield mail


@pytest.fixture
def wake(monkeypatch):
    """A function that wakes the threads on standby. It returns their number, and the keepers that they have run."""
    older = set(threading.enumerate())
    awake = threading.Event()
    served = set()
    monkeypatch.setattr(standby, "_pause", lambda _: awake.wait(WAIT_S))
    monkeypatch.setattr(Keeper, "_run", lambda keeper: served.add(keeper))

    def wake():
        threads = [thread for thread in set(threading.enumerate()) - older if thread.name == "kvql-lease"]
        awake.set()
        for thread in threads:
            thread.join(WAIT_S)
        awake.clear()
        return len(threads), served

    yield wake
    awake.set()


def test_one_thread_serves_the_last_of_several_jobs(mail, wake):
    for _ in range(4):
        with mail.take():
            pass
    with mail.take() as job:
        assert wake() == (1, {job._keeper})


def test_nested_jobs_get_a_thread_each(mail, wake):
    with mail.take() as outer, mail.take() as inner:
        assert wake() == (2, {outer._keeper, inner._keeper})


def test_a_thread_that_has_ended_is_replaced(mail, wake):
    with mail.take():
        pass
    assert wake() == (1, set())
    with mail.take() as job:
        assert wake() == (1, {job._keeper})


def test_a_forked_child_does_not_rely_on_the_thread_of_its_parent(wake, monkeypatch):
    inherited = standby.run_within(60, wake, list)
    assert inherited.withdraw(list)
    child = process.current() + 1
    monkeypatch.setattr(standby, "process", Mock(current=lambda: child))
    assert standby.run_within(60, wake, list) is not inherited
