"""One function in one cache: the keys of its calls, its stored results, and its warnings."""

from __future__ import annotations

from collections.abc import Awaitable, Mapping
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.cache import results
from kvql.cache.captures import Captures, in_steps
from kvql.cache.keys import CallKeys
from kvql.cache.naming import Identity, Rule, named, refuse_unknown_objects
from kvql.cache.texts import Shape, Shows
from kvql.cache.traits import Traits
from kvql.mapping.coding import Coding, Outdated
from kvql.mapping.store import Store
from kvql.mapping.values import MISSING, unchanged
from kvql.support.warning import emit
from kvql.values import Json

if TYPE_CHECKING:
    from kvql.cache.store import Cache


class NeedsRecord(Exception):
    """A key cannot be made without asking the store."""


class Function:
    """It can be pickled, because joblib sends the functions of a script with all that they have captured."""

    def __init__(
        self,
        cache: Cache[Any, Any],
        identity: Identity,
        keys: CallKeys,
        coding: Coding,
        ttl: timedelta | None,
        wait_s: float,
        captures: Captures,
    ) -> None:
        self._attach(cache)
        self.keys = keys
        self.coding = coding
        self.ttl = ttl
        self.wait_s = wait_s
        self.refused_key = ""
        """The key of the last result that was not stored. Waiting for it would only put the callers in a row."""
        self.warnings: list[tuple[str, str]] = []
        """Subjects and messages. The caller emits them, because a helper thread does not have its line."""
        self.is_checked = False
        self.quick_calls = 0
        self._identity = identity
        self.captures = captures
        self._may_be_first = identity.rule is Rule.FIRST_HAS_NO_SUFFIX
        self._subjects: set[str] = set()
        self._has_own_type = coding.encoding != cache._value_encoding
        self._is_remote = self.backend.is_remote

    def _attach(self, cache: Cache[Any, Any]) -> None:
        self.cache = cache
        self.backend, self.home, self.claims = cache._kvql_parts()

    def __getstate__(self) -> dict[str, Any]:
        """Leave out the parts of the cache. Its copy creates new ones."""
        return {name: value for name, value in vars(self).items() if name not in ("backend", "home", "claims")}

    def __setstate__(self, state: dict[str, Any]) -> None:
        for name, value in state.items():
            setattr(self, name, value)
        self._attach(self.cache)

    # ── keys ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def key(self, args: tuple[Any, ...], kwargs: Mapping[str, Any], captured: str, may_ask: bool = True) -> str:
        """Return a call's key, given its ``captured_suffix``. Raise ``NeedsRecord`` unless it may ask the store."""
        identity = self._identity
        is_first = self._may_be_first and (
            self.home.records.known.get(identity.record) == identity.text  # this saves each hit a call
            or self._is_first(identity.record, identity.text, may_ask)
        )
        shows: Shows = self._shows if may_ask else partial(self._shows, may_ask=False)
        suffix = "" if is_first else identity.suffix
        key = self.keys.of(args, kwargs, shows, suffix + captured)
        if self.keys.doubt:
            self.warn("arguments", self.keys.doubt)
        return key

    def captured_suffix(self) -> str:
        """Return a suffix for the captured data that has changed since the function was decorated."""
        return self.captures.suffix(self.text_of_captured)

    def running(self) -> AbstractContextManager[None]:
        """Return the ``with`` block in which the function's own code runs."""
        return self.captures.running(self.text_of_captured)

    async def in_steps(self, work: Awaitable[Any]) -> Any:
        """Await the function's coroutine, and notice what other tasks change while it waits."""
        has_own_state = any(variable.writes for variable in self.captures.variables)
        return await (in_steps(work, self.running) if has_own_state else work)

    def text_of_captured(self, value: object) -> str:
        traits = Traits(lambda: value, cache=self.cache)
        if not self.keys.is_chosen:
            refuse_unknown_objects(traits.unknown, self.keys.name)
        return named("", traits, self.coding, None).version

    def cache_key(self, /, *args: Any, **kwargs: Any) -> str:
        """Return the key of a call."""
        try:
            return self.keys.for_deleting(self.key(args, kwargs, self.captured_suffix()))
        except errors.Error:
            if self.backend.holds_connection:
                raise
        # the store is closed or away, so assume that the names have had no other meaning
        has_suffix = not self._may_be_first
        suffix = (self._identity.suffix if has_suffix else "") + self.captured_suffix()
        return self.keys.for_deleting(self.keys.of(args, kwargs, None, suffix))

    def register(self) -> None:
        """Write the record ahead of the first call. In a transaction, that write could cause a conflict."""
        identity = self._identity
        if self._may_be_first and not (self.backend.holds_connection or self.home.absence()):
            with suppress(errors.Error):  # the first call tries again, and warns
                self._is_first(identity.record, identity.text, may_ask=True)

    def _shows(self, shape: Shape, may_ask: bool = True) -> bool:
        if self._identity.rule is Rule.NONE or shape.is_made_up:
            return True
        scope = self._identity.record if self._may_be_first else "named functions"
        return not self._is_first(f"class:{shape.name} in {scope}", f"[{shape.text}]", may_ask)

    def _is_first(self, name: str, text: str, may_ask: bool) -> bool:
        records = self.home.records
        first = records.known.get(name)
        if first is None:
            if not may_ask:
                raise NeedsRecord
            prefix = f"{self.keys.name}(" if name == self._identity.record else ""
            first = records.first(name, text, prefix)
        return first == text

    # ── results ───────────────────────────────────────────────────────────────────────────────────────────────────

    def read(self, key: str) -> Any:
        """Return the stored result, or ``MISSING``. Raise the errors of the store."""
        cache = self.cache
        # ``_stored`` has no time limit, and converts the documents that a type needs as they are written
        if self._has_own_type or (self._is_remote and not self.backend.holds_connection):
            stored = self.backend.run(self.home.read_in_time, key, writes=False)
            if type(stored) is Json and not self.coding.encoding:
                stored = stored.to_python()
        else:
            stored = Store._stored(cache, key)
        if stored is MISSING or (self.coding.decode is unchanged and type(stored) is not Decimal):
            return stored
        try:
            return results.with_large_int(self.coding, self.coding.decode(stored))
        except Outdated:  # its class has changed, and the defaults of new fields aren't what the function returns
            return MISSING
        except Exception as e:  # noqa: BLE001 - a decoder can raise anything, and the warning reports it
            reason = results.reason_of(e)
            self.warn(
                "decoding", f"a cached result of {self.keys.name} cannot be read and will be recomputed: {reason}"
            )
            return MISSING

    # ── warnings ──────────────────────────────────────────────────────────────────────────────────────────────────

    def check(self) -> None:
        """Warn if this function's earlier results are stored under other keys, so that they can't be used."""
        identity = self._identity
        records = self.home.records
        name = self.keys.name
        if self._may_be_first and records.has_unshared_results(identity.record, f"{name}("):
            message = f"memoize cannot record the code of {name}, so other users' results and invalidations don't apply"
            self.warn("identity", f"{message}; pass name=, or ask for the READ privilege on {records.table}")
        elif identity.capture is not None and records.is_new_capture(identity.capture):
            message = f"the data that {name} or its decorators have captured differs from the previous run"
            remedy = "if that data is a decorator's clock, as in a rate limiter, pass name= to memoize"
            self.warn("capture", f"{message}, so the results of that run aren't used; {remedy}")
        self.is_checked = True

    def warn(self, subject: str, message: str) -> None:
        """Keep a warning for ``emit``, once for each subject."""
        if subject not in self._subjects:
            self._subjects.add(subject)
            self.warnings.append((subject, message))

    def warn_of_failure(self, reason: str) -> None:
        if message := self.home.warning_for(reason):
            self.warnings.append(("failure", message))

    def emit(self) -> None:
        with suppress(IndexError):  # another thread has taken the last one
            while self.warnings:
                subject, message = self.warnings.pop(0)
                category = errors.ResultWarning if subject == "capture" else errors.CacheWarning
                emit(category(message))
