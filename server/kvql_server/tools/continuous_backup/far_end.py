"""Call a backup's remote storage (the *far end*) with an inactivity timeout, and retry calls that fail.

Each call runs in a thread of its own, because neither obstore nor a frozen network disk returns for a signal.
"""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import chain, islice, repeat
from typing import Final, Generic, NamedTuple, TypeVar

from kvql_server.system.backup_options import Address, FolderAddress
from kvql_server.tools.continuous_backup import storage_interface
from kvql_server.tools.continuous_backup.errors import Away, Busy, Denied, Refused, StillListed
from kvql_server.tools.continuous_backup.in_folder import InFolder
from kvql_server.tools.continuous_backup.storage_interface import TEMPORARY, Listed, Objects

T = TypeVar("T")

PAUSES_S: tuple[float, ...] = (0.05, 0.1, 0.2, 0.4, 0.8, 1, 1, 1, 1)
"""The pauses between the attempts of one call. No attempt begins later than ``LIMIT_S`` after the first."""
PATIENCE_S = 600.0
"""How long a restore from S3 goes on after these attempts."""
PATIENT_PAUSE_S = 3.0
_GRACE: Final = 1.1
"""The limit here is a little longer than that of obstore, which also ends the request."""
_SPARE_CALLS: Final = 6
_PAGE_BYTES: Final = 400_000
_DELETED_AT_ONCE: Final = 1000


def objects_at(address: Address) -> Objects:
    if isinstance(address, FolderAddress):
        return InFolder(address)
    from kvql_server.tools.continuous_backup.in_s3 import InS3  # obstore is optional

    return InS3(address)


class Manner(NamedTuple):
    """How to call a far end. The default suits a writer, which soon makes a new attempt anyway."""

    readers: int = 1
    """The number of objects that are read at a time."""
    patience_s: float = 0
    warn: Callable[[str], None] | None = None


class _Task(Generic[T]):
    """Runs a function in a thread. Unlike those of ``concurrent.futures``, it does not delay the end of the process."""

    _result: T

    def __init__(self, function: Callable[[], T]) -> None:
        self.done = threading.Event()
        self._error: BaseException | None = None
        threading.Thread(target=self._run, args=(function,), name="kvql-far-end", daemon=True).start()

    def _run(self, function: Callable[[], T]) -> None:
        try:
            self._result = function()
        except BaseException as e:  # noqa: BLE001 - the caller raises it again
            self._error = e
        self.done.set()

    def result(self) -> T:
        self.done.wait()
        if self._error is not None:
            raise self._error
        return self._result


class FarEnd:
    """The place of a backup. Any thread may use it. All methods raise ``Away``."""

    def __init__(self, name: str, place: Objects, manner: Manner | None = None) -> None:
        self.name = name
        self._place = place
        self._manner = manner or Manner()
        self._calls = threading.Semaphore(2 * self._manner.readers + _SPARE_CALLS)
        """Bounds the threads that a frozen far end holds. Each reader may need a second one for ``_answers``."""
        self._has_answered = False
        self._has_warned = False

    def below(self, folder: str) -> FarEnd:
        far = FarEnd(f"{self.name}/{folder}", self._place.below(folder), self._manner)
        far._has_answered = self._has_answered
        return far

    def _silent(self) -> Away:
        return Away(f"{self.name} did not respond within {storage_interface.LIMIT_S:g} seconds")

    def _start(self, call: Callable[[], T]) -> _Task[T]:
        def run() -> T:
            try:
                return call()
            finally:
                self._calls.release()

        if not self._calls.acquire(blocking=False):
            raise self._silent()
        return _Task(run)

    def _limited(self, call: Callable[[], T], size: int = 0) -> T:
        """Make a call that moves up to ``size`` bytes. Its progress is not visible, so a short call beside it shows
        whether the link is slow or dead."""
        half_s = storage_interface.LIMIT_S * _GRACE / 2
        ends_s = time.monotonic() + half_s + size / storage_interface.RATE_MIN
        task = self._start(call)
        while not task.done.wait(half_s):
            checked_s = time.monotonic()
            if checked_s < ends_s and self._answers(half_s):
                continue
            if not task.done.wait(max(0, checked_s + half_s - time.monotonic())):
                raise self._silent()
        return task.result()

    def _answers(self, within_s: float) -> bool:
        with suppress(Away):
            probe = self._start(partial(self._place.is_visible, f"{TEMPORARY}/probe"))
            if probe.done.wait(within_s):
                with suppress(Busy, Denied):  # these are answers, too
                    probe.result()
                return True
        return False

    def _call(self, function: Callable[..., T], *arguments: object, size: int = 0, is_read: bool = False) -> T:
        pauses = chain(PAUSES_S, repeat(None))
        began_s = time.monotonic()
        while True:
            try:
                result = self._limited(partial(function, *arguments), size)
            except Denied:
                raise
            except Away as e:
                self._has_answered |= isinstance(e, Busy)
                spent_s = time.monotonic() - began_s
                pause_s = next(pauses)
                if pause_s is None or spent_s > storage_interface.LIMIT_S:
                    # an address that has never answered is probably mistyped
                    if not (is_read and self._has_answered and spent_s < self._manner.patience_s):
                        raise
                    self._warn(e)
                    pause_s = PATIENT_PAUSE_S
                time.sleep(pause_s)
            else:
                self._has_answered = True
                return result

    def _warn(self, error: Away) -> None:
        if self._manner.warn is not None and not self._has_warned:
            self._has_warned = True
            self._manner.warn(f"{error}; retrying for up to {self._manner.patience_s:g} seconds")

    def prepare(self, device: int | None) -> int | None:
        return self._call(self._place.prepare, device)

    def put(self, name: str, data: bytes) -> None:
        self._call(self._place.put, name, data, size=len(data))

    def create(self, name: str, data: bytes) -> bool:
        """Write an object unless there is another one of this name. Return whether it has this content now."""
        # an earlier attempt may have arrived without an answer
        return self._call(self._place.create, name, data) or self.get(name) == data

    def get(self, name: str) -> bytes | None:
        """Return None if the object is missing. If it is still listed, give it a few seconds to return."""
        for pause_s in PAUSES_S:
            with suppress(StillListed):
                return self._call(self._place.get, name, size=storage_interface.TRANSFER_BYTES_MAX, is_read=True)
            time.sleep(pause_s)
        return None

    def get_all(self, wanted: Iterable[tuple[str, int]]) -> Iterator[bytes | None]:
        """Yield objects in the order of these names and sizes, and read the next ones meanwhile."""
        ahead: deque[tuple[_Task[bytes | None], int]] = deque()
        for name, size in wanted:
            room = storage_interface.TRANSFER_BYTES_MAX - size
            while ahead and (len(ahead) >= self._manner.readers or sum(taken for _, taken in ahead) > room):
                yield ahead.popleft()[0].result()
            ahead.append((_Task(partial(self.get, name)), size))
        while ahead:
            yield ahead.popleft()[0].result()

    def exists(self, name: str) -> bool:
        return self._call(self._place.exists, name, is_read=True)

    def is_visible(self, name: str) -> bool:
        return self._call(self._place.is_visible, name, is_read=True)

    def page(self, folder: str, after: str) -> tuple[list[Listed], bool]:
        return self._call(self._place.page, folder, after, size=_PAGE_BYTES, is_read=True)

    def listed(self, folder: str, after: str = "") -> Iterator[Listed]:
        """Yield the objects of a folder in the order of their names. Only one page is in memory."""
        has_more = True
        while has_more:
            page, has_more = self.page(folder, after)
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
