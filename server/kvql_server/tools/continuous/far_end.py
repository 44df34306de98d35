"""Call the far end of a backup with a time limit, and repeat calls that fail.

Each call runs in a thread of its own, because neither obstore nor a frozen network disk returns for a signal.
"""

from __future__ import annotations

import os
import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Any, Final, TypeVar

from kvql_server.system.backup_options import Address, FolderAddress
from kvql_server.tools.continuous import objects
from kvql_server.tools.continuous.errors import Away, Denied, Refused
from kvql_server.tools.continuous.in_folder import InFolder
from kvql_server.tools.continuous.objects import TEMPORARY, Listed, Objects

T = TypeVar("T")

PAUSES_S: tuple[float, ...] = (0.05, 0.1, 0.2, 0.4, 0.8, 1, 1, 1, 1)
"""The pauses between the attempts of one call. No attempt begins later than ``LIMIT_S`` after the first."""
_GRACE: Final = 1.1
"""The limit here is a little longer than that of obstore, which also ends the request."""
_CALLS_MAX: Final = 8
_DELETED_AT_ONCE: Final = 1000


def objects_at(address: Address) -> Objects:
    if isinstance(address, FolderAddress):
        return InFolder(address)
    from kvql_server.tools.continuous.in_s3 import InS3  # obstore is optional

    return InS3(address)


class FarEnd:
    """The place of a backup. Any thread may use it. All methods raise ``Away``."""

    def __init__(self, name: str, place: Objects) -> None:
        self.name = name
        self._place = place
        self._calls = threading.Semaphore(_CALLS_MAX)
        """Bounds the threads that a frozen far end holds."""

    def _limited(self, call: Callable[[], T]) -> T:
        outcome: queue.SimpleQueue[tuple[Any, BaseException | None]] = queue.SimpleQueue()

        def run() -> None:
            try:
                outcome.put((call(), None))
            except BaseException as e:  # noqa: BLE001 - the caller raises it again
                outcome.put((None, e))
            finally:
                self._calls.release()

        if self._calls.acquire(blocking=False):
            threading.Thread(target=run, name="kvql-far-end", daemon=True).start()
            with suppress(queue.Empty):
                result: T
                result, error = outcome.get(timeout=objects.LIMIT_S * _GRACE)
                if error is not None:
                    raise error
                return result
        raise Away(f"{self.name} has not answered for {objects.LIMIT_S:g} seconds")

    def _call(self, function: Callable[..., T], *arguments: object) -> T:
        call = partial(function, *arguments)
        ends_s = time.monotonic() + objects.LIMIT_S
        for pause_s in PAUSES_S:
            try:
                return self._limited(call)
            except Away as e:
                if isinstance(e, Denied) or time.monotonic() > ends_s:
                    raise
            time.sleep(pause_s)
        return self._limited(call)

    def prepare(self, device: int | None) -> int | None:
        return self._call(self._place.prepare, device)

    def put(self, name: str, data: bytes) -> None:
        self._call(self._place.put, name, data)

    def create(self, name: str, data: bytes) -> bool:
        """Write an object unless there is another one of this name. Return whether it has this content now."""
        # an earlier attempt may have arrived without an answer
        return self._call(self._place.create, name, data) or self.get(name) == data

    def get(self, name: str) -> bytes | None:
        return self._call(self._place.get, name)

    def exists(self, name: str) -> bool:
        return self._call(self._place.exists, name)

    def listed(self, folder: str, after: str = "") -> Iterator[Listed]:
        """Yield the objects of a folder in the order of their names. Only one page is in memory."""
        has_more = True
        while has_more:
            page, has_more = self._call(self._place.page, folder, after)
            if not page:
                return
            yield from page
            after = page[-1].name

    def delete(self, names: Iterable[str]) -> None:
        left = iter(names)
        while some := list(islice(left, _DELETED_AT_ONCE)):
            self._call(self._place.delete, some)

    def discard(self, name: str) -> None:
        """Try once to remove a temporary object. Otherwise it ends by its age."""
        with suppress(Away):
            self._limited(partial(self._place.delete, [name]))

    def check_creation(self, content: Callable[[str], bytes]) -> None:
        """Raise ``Refused`` if the far end overwrites objects that it should only create, as some providers do.
        ``content`` returns the bytes for a name."""
        name = f"{TEMPORARY}/probe-{os.urandom(8).hex()}"
        self._call(self._place.create, name, content(name))
        overwrites = self._call(self._place.create, name, content(name))
        self.discard(name)
        if overwrites:
            raise Refused(
                f"{self.name} ignores conditional writes (If-None-Match), so two writers could destroy the backup; use "
                "another provider"
            )
