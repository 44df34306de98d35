"""Let one caller compute a missing result, while the others wait.

A *claim* is a pair with a short time to live, which a thread renews while the function runs. So the claim of a killed
process ends by itself. Claims are in the namespace ``NAME_claims``, where they are neither evicted nor counted; a user
who may not write there puts them into the cache. A lost claim only makes a second caller compute.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Final, NamedTuple

from kvql import errors
from kvql.cache.statements import Statement, run, run_together
from kvql.cache.texts import digest
from kvql.hosts import process
from kvql.language.names import in_quotes
from kvql.mapping.backend import Backend

LEASE = timedelta(seconds=4)
RENEW_S = 1.0
_RENEWED_AT_ONCE: Final = 200


class Claim(NamedTuple):
    key: str
    token: str
    result_key: str
    is_quick: bool

    @classmethod
    def on(cls, key: str, *, is_quick: bool = False) -> Claim:
        return cls(f"claim:{digest(key)}", os.urandom(12).hex(), key, is_quick)


class Claims:
    """The claims of one cache."""

    def __init__(self, backend: Backend, namespace: str) -> None:
        self._backend = backend
        self._namespace = namespace
        self._name = ""
        """The namespace of the claims in quotes, from the first miss on."""
        self._begin()

    def _begin(self) -> None:
        self._lock = threading.RLock()  # a signal handler may call a memoized function
        self._closed = threading.Event()
        self._held: set[Claim] = set()
        self._thread: threading.Thread | None = None
        self._generation = process.current()

    def try_take(self, claim: Claim) -> bool:
        """Return False if another caller has the claim, or has just stored the result.

        If claims cannot be written, nobody waits."""
        try:
            name = self._name = self._name or self._choose_namespace()
            insert = f"INSERT INTO {name} (key, value, key.ttl) VALUES (?, ?, ?) ON CONFLICT DO NOTHING"
            statements: list[Statement] = [(insert, [claim.key, claim.token, LEASE]), ("HAS ?", [claim.result_key])]
            inserted, found = self._backend.run_outside(run_together, statements)
        except errors.DatabaseError:
            self._name = ""  # it may have been dropped
            return True
        [(_, has_result)] = found.rows
        if inserted.row_count and has_result:
            self.release(claim)
        return bool(inserted.row_count) and not has_result

    def holder(self, claim: Claim) -> str:
        """Return the token of the caller that has the claim, or an empty text."""
        if name := self._name:
            with suppress(errors.DatabaseError):  # ``try_take`` deals with it
                for (token,) in run(self._backend, f"SELECT value FROM {name} WHERE key = ?", [claim.key]):
                    return str(token)
        return ""

    def is_deadlocked(self, claim: Claim, holder: str, held: Collection[str]) -> bool:
        """Publish that the claims with the tokens ``held`` wait for ``holder``. Return whether it waits for them.

        Call this again within each lease."""
        insert = f"INSERT INTO {self._name} (key, value, key.ttl) VALUES (?, ?, ?) ON CONFLICT DO NOTHING"
        try:
            run(self._backend, insert, [f"claim:wait:{claim.token}:{holder}", " ".join([holder, *held]), LEASE])
            rows = run(self._backend, f"SELECT value FROM {self._name} WHERE key LIKE 'claim:wait:%'")
        except errors.DatabaseError:
            return False
        waits = [text.split() for (text,) in rows]
        reached: set[str] = set()
        further = {holder}
        while further:
            reached |= further
            further = {awaited for awaited, *waiting in waits if further.intersection(waiting)} - reached
        return not reached.isdisjoint(held)

    def release_statements(self, claim: Claim) -> list[Statement]:
        name = self._name
        return [(f"DELETE FROM {name} WHERE key = ? AND value = ?", [claim.key, claim.token])] if name else []

    def release(self, claim: Claim, *, is_deleted: bool = False) -> None:
        """``is_deleted`` means that the caller has run ``release_statements``."""
        if is_deleted:
            return
        with suppress(errors.Error):  # it expires
            for statement in self.release_statements(claim):
                run(self._backend, *statement)

    @contextmanager
    def renewed(self, claim: Claim) -> Iterator[None]:
        """Keep a claim from expiring. This does not wait for the store."""
        if self._generation != process.current():
            self._begin()
        try:
            with self._lock:
                self._held.add(claim)
                if self._thread is None and process.may_have_threads():
                    self._start_thread()
            yield
        finally:
            self._held.discard(claim)

    def close(self) -> None:
        if self._generation == process.current():
            self._closed.set()
            if (thread := self._thread) is not None:
                thread.join(RENEW_S)

    def _start_thread(self) -> None:
        thread = threading.Thread(target=self._keep_renewing, name="kvql-claims", daemon=True)
        with suppress(RuntimeError):  # Python is exiting, or has too many threads
            thread.start()
            self._thread = thread

    def _keep_renewing(self) -> None:
        while not self._closed.wait(RENEW_S):
            with self._lock:
                held = list(self._held)
                if not held:
                    self._thread = None
                    return
            for at in range(0, len(held), _RENEWED_AT_ONCE):
                with suppress(errors.Error):  # the next round may succeed
                    self._renew(held[at : at + _RENEWED_AT_ONCE])

    def _renew(self, claims: Sequence[Claim]) -> None:
        keys, tokens, *_ = zip(*claims, strict=True)
        holes = ", ".join("?" * len(claims))
        if name := self._name:
            statement = f"UPDATE {name} SET key.ttl = ? WHERE key IN ({holes}) AND value IN ({holes})"
            run(self._backend, statement, [LEASE, *keys, *tokens])

    def _choose_namespace(self) -> str:
        name = in_quotes(f"{self._namespace}_claims")
        try:
            run(self._backend, f"CREATE TABLE IF NOT EXISTS {name} WITH (keys = 'text', history = '0s')")
            run(self._backend, f"DELETE FROM {name} WHERE key = 'claim:'")  # this tests the right to write
        except (errors.ProgrammingError, errors.DataError):
            return in_quotes(self._namespace)
        return name
