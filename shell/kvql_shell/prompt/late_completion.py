"""Open the completion menu when names arrive late from a distant server.

The completer waits only briefly for names, so that keywords appear at once and Enter is never held up. If names were
missing, completion starts again when they arrive, unless the user has moved on in the meantime.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from concurrent.futures import Future
from typing import Any, Final

from prompt_toolkit.application import get_app
from prompt_toolkit.completion import CompleteEvent, Completer, Completion, ThreadedCompleter
from prompt_toolkit.document import Document

POLL_S: Final = 0.02


class LateCompleter(ThreadedCompleter):
    """Runs a completer in a thread, and runs it again when the names that it missed have arrived.

    ``take_missed`` returns the requests to the server that the completer has stopped waiting for since the last call.
    """

    def __init__(self, completer: Completer, take_missed: Callable[[], list[Future[Any]]]) -> None:
        super().__init__(completer)
        self._take_missed = take_missed
        self._retry: asyncio.Task[None] | None = None

    async def get_completions_async(
        self, document: Document, complete_event: CompleteEvent
    ) -> AsyncGenerator[Completion, None]:
        if self._retry is not None and not self._retry.done():
            self._retry.cancel()
        found = [completion async for completion in super().get_completions_async(document, complete_event)]
        if missed := self._take_missed():
            retry = _complete_again(missed, document, complete_event, had_menu=bool(found))
            self._retry = get_app().create_background_task(retry)
        for completion in found:
            yield completion


async def _complete_again(
    missed: list[Future[Any]], document: Document, event: CompleteEvent, *, had_menu: bool
) -> None:
    # poll, because a request can outlive the event loop, which ends with each entry
    while True:
        await asyncio.sleep(POLL_S)
        if all(request.done() for request in missed):
            break
    buffer = get_app().current_buffer
    menu = buffer.complete_state
    was_closed = had_menu and menu is None
    is_choosing = menu is not None and menu.complete_index is not None
    if buffer.document != document or was_closed or is_choosing:
        return
    buffer.complete_state = None
    buffer.start_completion(insert_common_part=event.completion_requested, complete_event=event)
