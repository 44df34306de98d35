"""The steps of one call of a memoized function: read, and after a miss take a claim or wait, then store.

On a server, each step is one round trip. No step sleeps or runs the function, so threads and tasks use the same ones.
A failure of the store is a miss, except in a transaction, which cannot go on after it.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from types import MappingProxyType
from typing import Any, Final

from kvql import errors
from kvql.cache import quick_claims, results, waiting
from kvql.cache.claims import Claim
from kvql.cache.function import Function, NeedsRecord
from kvql.cache.namespace import is_loss
from kvql.cache.records import Records
from kvql.cache.statements import Statement, has_everywhere, run_together
from kvql.mapping.values import MISSING

_COMPUTING: Final[ContextVar[Mapping[str, str]]] = ContextVar("kvql_computing", default=MappingProxyType({}))
"""The keys that the callers of the running code have claimed, with their tokens."""


class Call:
    claim: Claim | None = None
    """The claim, while this call may have it."""
    _wait: waiting.Wait | None = None
    _is_abandoned = False
    _began_s = 0.0

    def __init__(self, function: Function, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> None:
        self._function = function
        self._args = args
        self._kwargs = kwargs
        # each hit uses these; Python is slower at an attribute that the class has, too
        self.result: Any = MISSING
        captures = function.captures
        self._captured = captures.suffix(function.text_of_captured) if captures.variables else ""
        self._key = ""
        """Empty if the call runs without the cache."""
        self._records: Records | None = None
        """The records from which the key was made."""

    @property
    def is_answered(self) -> bool:
        return self.result is not MISSING

    def prepare(self) -> None:
        """Make the key if that needs no I/O. A task does so before other tasks can change the arguments."""
        with suppress(NeedsRecord):
            records = self._function.home.records
            self._key = self._function.key(self._args, self._kwargs, self._captured, may_ask=False)
            self._records = records

    def find(self, may_repeat: bool = True) -> bool:
        """Read the result, and return whether there is one."""
        function = self._function
        home = function.home
        if home.may_be_absent and (absence := home.absence()):
            function.backend.check_open()
            function.warn_of_failure(absence)
            self._key = ""
            return False
        try:
            if self._records is not home.records:
                self._records = home.records
                self._key = ""
                self._key = function.key(self._args, self._kwargs, self._captured)
            if not function.is_checked:
                function.check()
            self.result = function.read(self._key)
        except errors.DatabaseError as e:
            self._fail(e)
            return may_repeat and not self._key and self.find(may_repeat=False)
        return self.result is not MISSING

    def _fail(self, error: errors.Error) -> None:
        if self._function.backend.holds_connection:
            raise error
        home = self._function.home
        self._function.warn_of_failure(error.message)
        if self._records is home.records:  # otherwise somebody has done it since
            home.recover(error)
        if self._records is not home.records:
            self._key = ""

    # ── waiting ───────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def may_wait(self) -> bool:
        if self._key in ("", self._function.refused_key) or self._key in _COMPUTING.get():
            return False
        # a transaction would not see the result of another caller
        return self._function.wait_s > 0 and not self._function.backend.holds_connection

    def claim_or_pause(self) -> float:
        """Return the seconds until the next attempt, or 0 if the call is answered or must compute."""
        claim = Claim.on(self._key, is_quick=self._function.quick_calls >= quick_claims.QUICK_CALLS)
        if self._wait is None:
            if self._try_take(claim):
                return 0
            self._wait = waiting.Wait(time.monotonic(), self._function.wait_s)
        # only reads, so that waiting callers do not queue up to write; a holder stores before it releases
        holder = self._function.claims.holder(claim)
        try:
            if self._function.backend.run_outside(has_everywhere, self._key):  # HAS does not count as a miss
                self.result = self._function.read(self._key)
                return 0
        except errors.DatabaseError as e:
            self._fail(e)
            return 0
        if not holder and self._try_take(claim):
            return 0
        return self._pause(self._wait, claim, holder)

    def _try_take(self, claim: Claim) -> bool:
        self.claim = claim  # before the write, which Ctrl-C may follow at once
        is_taken = self._function.claims.try_take(claim)
        if not is_taken:
            self.claim = None
        elif self._is_abandoned:  # the task was cancelled, and its release may have come too early
            self._function.claims.release(claim)
        return is_taken

    def _pause(self, wait: waiting.Wait, claim: Claim, holder: str) -> float:
        now_s = time.monotonic()
        held = _COMPUTING.get().values()
        if holder and held and wait.is_check_due(now_s) and self._function.claims.is_deadlocked(claim, holder, held):
            return 0
        if wait.is_long(now_s):
            name = self._function.keys.name
            message = f"a call to {name} has waited {waiting.WARN_S:g} s for another caller to compute the result"
            self._function.warn("waiting", f"{message}; to limit the wait, use memoize(wait=seconds)")
        return wait.pause(now_s, holder)

    @contextmanager
    def computing(self) -> Iterator[None]:
        if self.claim is None:
            yield
            return
        before = _COMPUTING.get()
        try:
            _COMPUTING.set({**before, self._key: self.claim.token})
            with self._function.claims.renewed(self.claim):
                self._began_s = time.monotonic()
                yield
        finally:
            _COMPUTING.set(before)

    def abandon(self) -> bool:
        """End the call, although a step may still run in a thread. Return whether ``release`` has work to do."""
        self._is_abandoned = True
        return self.claim is not None

    def release(self) -> None:
        if (claim := self.claim) is not None and not self._function.home.absence():
            self._function.claims.release(claim)

    # ── storing ───────────────────────────────────────────────────────────────────────────────────────────────────

    def keep(self, result: Any) -> None:
        """Store a result if that is possible."""
        self.result = result
        function = self._function
        is_quick = time.monotonic() - self._began_s < quick_claims.QUICK_S
        function.quick_calls = function.quick_calls + 1 if is_quick else 0
        if (
            not self._key or self._records is not self._function.home.records
        ):  # in a new store, the key may be another's
            return
        if function.captures.variables and function.captured_suffix() != self._captured:
            return  # the data changed during the call, so the result may belong to either state
        try:
            self._store(results.encode(function.coding, result))
        except results.Refused as refusal:
            function.refused_key = self._key
            function.warn("refusal", f"a result of {function.keys.name} was not cached: {refusal}")
        else:
            if self._key == function.refused_key:
                function.refused_key = ""

    def _store(self, value: Any) -> None:
        backend = self._function.backend
        claims = self._function.claims
        ttl = self._function.ttl
        upsert: Statement = ("UPSERT ? ?", [self._key, value])
        if ttl is not None:
            upsert = ("UPSERT ? ? TTL ?", [self._key, value, ttl])
        try:
            if backend.holds_connection:
                with backend.transaction() as connection:  # the savepoint keeps a refusal from aborting the transaction
                    connection.execute(*upsert)
            else:
                release = [] if self.claim is None else claims.release_statements(self.claim)
                backend.run_outside(run_together, [upsert, *release])
                if self.claim is not None:
                    claims.release(self.claim, is_deleted=True)
                    self.claim = None
        except errors.DatabaseError as e:
            if e.sqlstate == errors.CONFLICT and backend.holds_connection:
                raise  # the caller must repeat its transaction
            if e.statement:  # only the release has failed
                return
            is_failure = is_loss(e) or e.sqlstate in (errors.CORRUPTED, errors.DISK_FULL)
            if backend.holds_connection or not is_failure:
                raise results.Refused.by_store(e) from e
            self._fail(e)
