"""Create the store of a folder with the first write, so that a read of a mistyped path leaves no files.

Until then, an empty store in memory answers. The classes stand between the client and the server's package, so the
rest of the shell sees one connection.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.client.drive import step
from kvql.client.sync import Client
from kvql.errors import Error
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.transport import OnCommit
from kvql.transport.local import LocalSession, LocalStore, LocalTransport, opener
from kvql.transport.target import MEMORY, Target, has_other_files, lacks_store
from kvql.v1 import kvql_pb2 as pb

_OPEN_S: Final = 10.0
_FILLING: Final = frozenset({"write", "insert", "create_namespace", "create_user", "create_role"})
"""The commands with which users begin a new store on purpose."""
_ASIDE: Final = frozenset({"namespaces", "transaction", "use"})
"""The commands that often come before the first write. IMPORT lists the namespaces."""


def connect(target: Target, tell: Callable[[str], None], *, may_mix: bool, limits: dict[str, str] | None) -> Client:
    """Connect to a folder that has no store. ``tell`` prints a notice.

    Without ``may_mix``, a write fails if it would create the store among other files.
    """
    return Client(LocalTransport(_Store(target.place, tell, may_mix, limits), target.namespace), step)


def _reads_no_data(request: pb.Request) -> bool:
    """Return whether a request only computes an expression, as ``SELECT 1 + 2`` and most LET statements do."""
    if request.WhichOneof("command") != "select" or request.queries:
        return False
    select = request.select
    return not (select.namespace or select.from_session or select.sources)


class _Store:
    reopen = None

    def __init__(self, place: str, tell: Callable[[str], None], may_mix: bool, limits: dict[str, str] | None) -> None:
        self._place, self._tell, self._may_mix = place, tell, may_mix
        self._open = partial(opener(), read_only=False, sync="always", timeout=_OPEN_S, limits=limits)
        self._empty = self._open(MEMORY)
        self.version = self._empty.version
        self._real: LocalStore | None = None
        self._lock = threading.Lock()
        self._has_told = False

    @property
    def is_writing(self) -> bool:
        return getattr(self._real, "is_writing", False)

    @property
    def exists(self) -> bool:
        """Whether this program or another one has created the store by now."""
        return self._real is not None or not lacks_store(self._place)

    def session(self) -> LocalSession:
        return _Session(self, self._empty.session())

    def real_session(self, command: str) -> LocalSession:
        """Return a session of the store in the folder. Create the store if it does not exist."""
        with self._lock:
            if self._real is None:
                has_files = has_other_files(self._place)
                is_new = not self.exists  # asked second, because the files may be those of a store that is just made
                mixes = is_new and has_files
                if mixes and (command == "watch" or not self._may_mix):
                    message = f"{self._place} contains files but is not a store"
                    hint = "choose a new folder, or run kvql with --create to create a store alongside these files"
                    raise errors.error(errors.NO_SUCH_FILE, message, hint=hint)
                self._real = self._open(self._place)
                if mixes:
                    self._tell(f"creating a new store alongside the existing files in {self._place}")
                elif is_new and (command not in _FILLING or self._has_told):
                    self._tell(f"creating a new store in {self._place}")
            return self._real.session()

    def tell_missing(self) -> None:
        if not self._has_told:
            from kvql_shell.guesses import similar

            self._has_told = True
            self._tell(f"there is no store in {self._place}, so it is treated as empty{similar(self._place)}")

    def close(self) -> None:
        self._empty.close()
        if self._real is None:
            self.tell_missing()
        else:
            self._real.close()


class _Session:
    def __init__(self, store: _Store, empty: LocalSession) -> None:
        self._store, self._session, self._is_real = store, empty, False
        self._begun: list[pb.Request] = []
        """The requests of the open transaction, while the store in memory answers."""
        self.on_commit: OnCommit | None = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._session, name)

    def execute(self, request: pb.Request) -> list[Result]:
        if not self._is_real:
            self._choose(request)
        self._session.on_commit = self.on_commit
        return self._session.execute(request)

    def repeat(self, *arguments: Any) -> Result | None:
        return self._session.repeat(*arguments) if self._is_real else None

    def control(self, *arguments: Any) -> Result | None:
        return self._session.control(*arguments) if self._is_real else None

    def execute_group(self, requests: Sequence[pb.Request], *, waits: bool) -> list[Result | errors.Error]:
        return self._session.execute_group(requests, waits=True) if self._is_real else []

    def watch(self, request: pb.Request) -> Any:
        if not self._is_real:
            self._move("watch")  # it waits for the writes of other programs
        return self._session.watch(request)

    def _choose(self, request: pb.Request) -> None:
        command = request.WhichOneof("command") or "text"
        if not self.in_transaction:
            self._begun.clear()
        writes = command in ("text", "set_constraints") or COMMANDS[command].writes
        if (writes and request.mode not in (pb.MODE_EXPLAIN, pb.MODE_DRY_RUN)) or (
            not self._begun and self._store.exists
        ):
            self._move(command)
            return
        self._begun.append(pb.Request.FromString(request.SerializeToString()))
        if command not in _ASIDE and not _reads_no_data(request):
            self._store.tell_missing()

    def _move(self, command: str) -> None:
        """Go on in the folder, and repeat the open transaction there, which has not written yet."""
        real = self._store.real_session(command)
        for request in self._begun:
            with suppress(Error):  # it has failed before, too
                list(real.execute(request)[-1].rows)
        has_read = any(request.WhichOneof("command") not in ("transaction", "use") for request in self._begun)
        if has_read and self._has_namespaces():
            real.close()
            message = "could not serialize access: the store was created after the transaction had read it"
            raise errors.error(errors.CONFLICT, message, hint="run ROLLBACK, then retry the transaction")
        self._session.close()
        self._session, self._is_real, self._begun = real, True, []

    def _has_namespaces(self) -> bool:
        with closing(self._store.real_session("namespaces")) as session:
            request = pb.Request()
            request.namespaces.SetInParent()
            return bool(list(session.execute(request)[-1].rows))
