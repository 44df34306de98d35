"""Keep the list of a store's history files (*volumes*), and open them. If a file is gone, a read takes the list from
MANIFEST again.

Every program on a folder loads this module, so it loads the code for volumes only when it needs it.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from kvql_server.engines import base
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import History
from kvql_server.engines.hashtable.history_archive import MAGIC
from kvql_server.engines.hashtable.lsm.file import Damaged

if TYPE_CHECKING:
    from kvql_server.engines.erasures import Erasures
    from kvql_server.engines.hashtable.history_archive.conversion import OldHistory
    from kvql_server.engines.hashtable.history_archive.searching import Volumes
    from kvql_server.engines.hashtable.history_archive.volume import Volume
    from kvql_server.engines.hashtable.lsm.stack import Stack

T = TypeVar("T")

_DIRECTORIES: Final = 512
"""The number of volumes whose directories stay in memory. One needs at most about 30 KB."""


class Archive:
    """The volumes of a store. Any thread may read them."""

    def __init__(self, files: Reader, folder: str) -> None:
        self.files = files
        self.folder = folder
        self.histories: dict[str, History] = {}
        """The histories of the newest MANIFEST that is known, without the volumes that were given up since."""
        self.old: OldHistory | None = None
        """The history in the layers, if the store is not converted yet."""
        self.erasures: Sequence[Erasures] = ()
        """The states that PURGE has erased since the last save. The volumes still have them, but no read shows them."""
        self._manifest: manifest.Manifest | None = None
        self._volumes: dict[manifest.Volume, Volume] = {}
        self._probed: set[str] = set()
        self._lock = threading.Lock()

    def follow(self, found: manifest.Manifest, stack: Stack | None = None) -> dict[str, History]:
        """Use a newer MANIFEST, and return the histories. A store that is not converted needs its layers."""
        with self._lock:
            known = self._manifest
            if known is not None and (found is known or found.store != known.store or found.revision < known.revision):
                return self.histories
            self._manifest = found
            if found.history is not None or not found.layers:
                self.old = None
                histories = {history.namespace: history for history in found.history or ()}
                for name in histories.keys() & self.histories.keys():
                    histories[name] = histories[name].after(self.histories[name].floor, self.histories[name].floor_time)
                self.histories = histories
            elif stack is not None and (self.old is None or self.old.stack is not stack):
                from kvql_server.engines.hashtable.history_archive.conversion import OldHistory

                self.old = OldHistory(stack)
                self.histories = self.old.floors()
            self.erasures = [one for one in self.erasures if one.revision > found.revision]
            return self.histories

    def hide(self, erasures: Erasures) -> None:
        with self._lock:
            if self._manifest is None or erasures.revision > self._manifest.revision:
                self.erasures = [*self.erasures, erasures]

    def of(self, namespace: str) -> History:
        return self.histories.get(namespace) or History(namespace)

    def give_up(self, file: str) -> None:
        """Let the histories begin after their volumes in a file."""
        with self._lock:
            self.histories = {name: history.without(file) for name, history in self.histories.items()}

    def probe(self, namespace: str) -> None:
        """Look once for files that another process has given up, and not removed from MANIFEST."""
        for listed in () if namespace in self._probed else self.of(namespace).volumes:
            with suppress(OSError), closing(self.files.open(os.path.join(self.folder, listed.file))) as file:
                if file.size() == len(MAGIC):
                    self.give_up(listed.file)
                elif file.size() == len(MAGIC) + listed.length:  # those that are not shared go first, from the oldest
                    break
        self._probed.add(namespace)

    def has_floor(self, namespace: str, ended: int) -> bool:
        """Return whether a history begins at its listed floor, if the commits up to the time ``ended`` have ended."""
        volumes = self.of(namespace).volumes
        return self.old is None and (not volumes or (volumes[0].first_time > ended and namespace in self._probed))

    def volume(self, history: History, listed: manifest.Volume) -> Volume:
        volume = self._volumes.get(listed)
        if volume is None:
            from kvql_server.engines.hashtable.history_archive.volume import Volume

            if len(self._volumes) >= _DIRECTORIES:
                self._volumes = {}
            volume = self._volumes[listed] = Volume.open(self.files, self.folder, history, listed)
        return volume

    def read(self, namespace: str, function: Callable[[Volumes], T]) -> T:
        """Call a function with the volumes of a namespace, until they stay the same during the call."""
        from kvql_server.engines.hashtable.history_archive.searching import Volumes
        from kvql_server.engines.hashtable.history_archive.volume import GivenUp

        self.probe(namespace)
        hidden = [one for one in self.erasures if one.storage == namespace]  # a save may end before the read does
        while (old := self.old) is None:
            history = self.of(namespace)
            try:
                return function(Volumes(history, partial(self.volume, history), hidden))
            except GivenUp as e:
                self.give_up(e.listed.file)
            except FileNotFoundError as e:
                try:
                    self.follow(manifest.read(self.files, self.folder))
                except OSError as failure:
                    raise base.DiskFailed(f"cannot read the history in {self.folder}: {failure.strerror}") from None
                if self.of(namespace) == history:
                    raise Damaged(e.filename, 0, "the file is listed in MANIFEST but is missing") from None
        history, volumes = old.in_memory(namespace)
        return function(Volumes(history, volumes.__getitem__, hidden))
