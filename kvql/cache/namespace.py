"""Create the namespace of a cache, and create it again when it or its folder is lost. Nothing here deletes files."""

from __future__ import annotations

import math
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from kvql import ast, errors
from kvql.cache.records import Records
from kvql.cache.statements import run
from kvql.dbapi import Connection
from kvql.language.names import in_quotes
from kvql.mapping.backend import Backend
from kvql.mapping.values import MISSING
from kvql.support.imports import load
from kvql.support.warning import emit
from kvql.values import literal
from kvql.values.limits import LARGE_VALUE_BYTES_MAX

if TYPE_CHECKING:
    from kvql.transport.own_writes import OwnWrites
    from kvql.transport.wire import WireTransport

MAX_BYTES: Final = 1 << 30
SEPARATE_NAMESPACE: Final = 'namespace="cache" (in Django, add "namespace": "django" to OPTIONS)'
"""What the hints suggest. Django needs a different name, because its ``clear`` deletes the whole namespace."""
PAUSE_S = 1.0
"""After a failure that lasts, memoized functions leave the store alone for so long."""
_OUTAGE_S: Final = 600.0
"""Failures with shorter gaps share one warning."""
_TIMEOUT_MIN_S: Final = 1.0
_LOST: Final = ("08", "28", "57P", "58", errors.OUTCOME_UNKNOWN, errors.NO_SUCH_NAMESPACE)


def is_loss(error: errors.Error) -> bool:
    """Return whether an error concerns the whole cache, and not one statement or pair."""
    return error.sqlstate.startswith(_LOST)


class Namespace:
    def __init__(self, backend: Backend, name: str) -> None:
        self._backend = backend
        self._plain_name = name
        self._name = in_quotes(name)
        self._silence = load("kvql.transport.silence") if backend.is_remote else None
        self.own_writes: OwnWrites | None = None
        """What this process knows about a server's revisions. This reference keeps it during an outage."""
        if backend.is_remote:
            self.own_writes = load("kvql.transport.own_writes").of(backend.access().places)
        self._paused_until_s = 0.0
        self._failed_s = -math.inf
        self.may_be_absent = backend.is_remote
        """False if ``absence`` has nothing to report. This saves each hit a call."""
        self.max_bytes = MAX_BYTES
        self.records = Records(backend, name)
        self.is_damaged = False
        """True from a failed attempt to open a damaged store until an attempt succeeds."""
        self._has_reported_damage = False
        self.may_create = True
        """False while opening a namespace that the application's other data may be meant for."""

    def open(self, max_bytes: int | None) -> None:
        """Create the namespace if it is absent. Without ``max_bytes``, an existing one keeps its limit."""
        self.max_bytes = max_bytes or self.max_bytes
        limit = literal(self.max_bytes)
        settings = self._settings()
        if not (settings or self.may_create):
            raise errors.error(
                errors.INVALID,
                f"cannot create namespace {self._plain_name} from the URL as a cache, because any other data that the "
                "application stores there could be evicted",
                hint=f'pass {SEPARATE_NAMESPACE}, or namespace="{self._plain_name}" if it is only meant for the cache',
            )
        if not settings:
            kind = "TABLE" if "_" in self._plain_name else "NAMESPACE"  # only the name of a table may contain `_`
            options = f"keys = 'text', values = 'any', evict = TRUE, max_value_bytes = {LARGE_VALUE_BYTES_MAX}"
            run(self._backend, f"CREATE {kind} IF NOT EXISTS {self._name} WITH ({options}, max_bytes = {limit})")
            settings = self._settings()
        if "evict" not in settings:
            example = "" if self._plain_name in ("cache", "django") else f", such as {SEPARATE_NAMESPACE}"
            raise errors.error(
                errors.INVALID,
                f"namespace {self._plain_name} exists, but does not have eviction enabled",
                hint=f"pass another namespace{example}, or allow its data to be evicted: "
                f"ALTER NAMESPACE {self._name} SET (max_bytes = {limit}, evict = TRUE)",
            )
        if max_bytes is None:
            self.max_bytes = int(settings.get("max_bytes", limit))
        elif settings.get("max_bytes") != limit:
            run(self._backend, f"ALTER NAMESPACE {self._name} SET (max_bytes = {limit})")

    def _settings(self) -> dict[str, str]:
        """Return no settings if the namespace does not exist."""
        try:
            rows = run(self._backend, f"DESCRIBE {self._name}")
        except errors.Error as e:
            if e.sqlstate == errors.CORRUPTED:  # DESCRIBE also reads some pairs
                return self._declared_settings()
            if e.sqlstate != errors.NO_SUCH_NAMESPACE:
                raise
            return {}
        return {name: value for kind, name, value in rows if kind == "setting"}

    def _declared_settings(self) -> dict[str, str]:
        from kvql.parser import parse

        statements = [parse(text)[0] for (text,) in run(self._backend, f"SHOW CREATE TABLE {self._name}")]
        options = [option for one in statements if isinstance(one, ast.AlterNamespace) for option in one.options]
        return {one.name.text: str(one.value.value) for one in options if isinstance(one.value, ast.Literal)}

    def read_in_time(self, connection: Connection, key: str) -> Any:
        """Return a stored value, or ``MISSING``. A server that does not answer in time counts as silent."""
        timeout_s = max(self._backend.timeout_s, _TIMEOUT_MIN_S) if self._silence is not None else None
        try:
            rows = list(connection._client.run("SELECT value WHERE key = ?", [key], timeout_s).rows)
        except errors.Error as e:
            if e.sqlstate != errors.CANCELLED or self._silence is None:
                raise
            access = cast("WireTransport", connection._client._transport)._access
            for place in access.places:  # a thread now probes each, until it answers
                self._silence.note_login(place, plain=access.plain)
            raise errors.error(errors.CONNECTION_LOST, f"the server did not respond within {timeout_s:g} s") from e
        return rows[0][0] if rows else MISSING

    def recover(self, error: errors.Error) -> bool:
        """Return True if the cache was lost, and works again. The thread must hold no connection."""
        cannot_open = error.sqlstate == errors.CORRUPTED and not self._backend.has_idle_connections
        if not (is_loss(error) or cannot_open):
            return False
        self.records = Records(self._backend, self._plain_name)  # the next answer may come from another store
        began_s = time.monotonic()
        # a connection to a server comes back by itself
        if error.sqlstate == errors.NO_SUCH_NAMESPACE or self._backend.target.kind == "folder":
            with suppress(errors.DatabaseError):
                if error.sqlstate != errors.NO_SUCH_NAMESPACE:
                    self._backend.close_idle_connections()  # one that is in use fails later, and leads here again
                self.open(None)
                self._paused_until_s = 0.0
                self.is_damaged = False
                self._has_reported_damage = False
                return True
        self.is_damaged = cannot_open
        self._pause(began_s)
        return False

    def open_unless_damaged(self, max_bytes: int | None) -> None:
        """Call ``open``. If the store is damaged, warn instead of raising: a cache must not stop an application."""
        began_s = time.monotonic()
        try:
            self.open(max_bytes)
        except errors.DatabaseError as e:
            if e.sqlstate != errors.CORRUPTED:
                raise
            self.is_damaged = True
            self._pause(began_s)
            self.warn(e.message)

    def _pause(self, began_s: float) -> None:
        """Leave the store alone after an attempt that has failed, for at least as long as the attempt took."""
        now_s = time.monotonic()
        self.may_be_absent = True
        self._paused_until_s = now_s + max(PAUSE_S, now_s - began_s)

    def absence(self) -> str:
        """Return the reason not to ask the store now, or an empty text."""
        if time.monotonic() < self._paused_until_s:
            return "a recent request failed"
        if self._silence is not None and all(map(self._silence.is_silent, self._backend.target.places)):
            return "the server is not responding"
        return ""

    def warning_for(self, reason: str) -> str:
        """Return the warning for a failure, or an empty text if this outage has had one."""
        last_s = self._failed_s
        now_s = self._failed_s = time.monotonic()
        # damage lasts until someone repairs it, so it is one outage however rarely the cache is used
        is_repeated = self.is_damaged and self._has_reported_damage
        self._has_reported_damage = self.is_damaged
        if is_repeated or now_s - last_s < _OUTAGE_S:
            return ""
        return f"the cache in {self._backend.target.address} has failed, so results will be recomputed: {reason}"

    def warn(self, reason: str) -> None:
        """Emit the warning for a failure, unless this outage has had one."""
        if message := self.warning_for(reason):
            emit(errors.CacheWarning(message))
