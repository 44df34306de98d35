"""The blocking client's event loop logs errors of callbacks and tasks, except for two harmless ones of gRPC."""

from __future__ import annotations

import asyncio
import errno
import logging

import pytest

from kvql.client.event_loop import Loop


@pytest.mark.parametrize(
    ("error", "logged"),
    [
        (OSError(errno.EBADF, "bad file descriptor"), False),
        (BlockingIOError(errno.EAGAIN, "resource temporarily unavailable"), False),
        (OSError(errno.EIO, "input/output error"), True),
        (ValueError("a mistake"), True),
    ],
)
def test_errors_of_callbacks(error: Exception, logged: bool, caplog: pytest.LogCaptureFixture) -> None:
    drive = Loop()

    def fails() -> None:
        raise error

    with caplog.at_level(logging.ERROR, "asyncio"):
        drive.call_soon(fails)
        drive(asyncio.sleep(0.01))
    drive.end()
    assert [record.exc_info[1] for record in caplog.records if record.exc_info] == [error] * logged


def test_errors_of_tasks_are_always_logged(caplog: pytest.LogCaptureFixture) -> None:
    drive = Loop()

    async def fails() -> None:
        raise OSError(errno.EBADF, "bad file descriptor")

    async def makes() -> None:
        task = asyncio.ensure_future(fails())
        await asyncio.sleep(0.01)
        del task
        await asyncio.sleep(0)

    with caplog.at_level(logging.ERROR, "asyncio"):
        drive(makes())
    drive.end()
    assert len(caplog.records) == 1
