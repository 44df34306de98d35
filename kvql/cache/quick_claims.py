"""Claims for a folder with ``sync="interval"``, whose user has asked for cheap writes.

The two commits of a claim cost more than a quick function. So its claim is at first only in the memory of this process,
and is written if it lasts until a renewal. Until then, another process may compute the same result.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from kvql import errors
from kvql.cache import claims
from kvql.cache.claims import Claim, Claims
from kvql.cache.statements import Statement, run
from kvql.hosts import process
from kvql.mapping.backend import Backend

QUICK_S = 0.001
QUICK_CALLS: Final = 10
"""A function is quick if so many calls in a row have each taken less than ``QUICK_S``."""


@dataclass
class _Taken:
    token: str
    renewed_s: float
    is_written: bool


_taken: Final[dict[tuple[object, ...], _Taken]] = {}
process.in_child(_taken.clear)


class QuickClaims(Claims):
    def __init__(self, backend: Backend, namespace: str) -> None:
        super().__init__(backend, namespace)
        self._location = backend.location

    def try_take(self, claim: Claim) -> bool:
        own = _Taken(claim.token, time.monotonic(), is_written=not claim.is_quick)
        if _taken.setdefault(self._place(claim), own) is not own:
            return False
        is_taken = super().try_take(claim) if own.is_written else self._is_open(claim)
        if not is_taken:
            self._forget(claim)
        return is_taken

    def _is_open(self, claim: Claim) -> bool:
        """Return whether nobody has written the claim or the result."""
        if super().holder(claim):
            return False
        with suppress(errors.DatabaseError):
            return not run(self._backend, "HAS ?", [claim.result_key])[0][1]
        return True

    def holder(self, claim: Claim) -> str:
        taken = _taken.get(self._place(claim))
        if taken is not None and time.monotonic() - taken.renewed_s > claims.LEASE.total_seconds():
            _taken.pop(self._place(claim), None)  # an interrupt has prevented its release
            taken = None
        return super().holder(claim) or (taken.token if taken is not None else "")

    def release_statements(self, claim: Claim) -> list[Statement]:
        own = self._own(claim)
        return super().release_statements(claim) if own is None or own.is_written else []

    def release(self, claim: Claim, *, is_deleted: bool = False) -> None:
        super().release(claim, is_deleted=is_deleted)
        self._forget(claim)

    def _renew(self, claims: Sequence[Claim]) -> None:
        for claim in claims:
            if (own := self._own(claim)) is not None:
                own.renewed_s = time.monotonic()
                if not own.is_written:
                    own.is_written = True
                    super().try_take(claim)
        super()._renew(claims)

    def _place(self, claim: Claim) -> tuple[object, ...]:
        return self._location, self._namespace, claim.key

    def _own(self, claim: Claim) -> _Taken | None:
        taken = _taken.get(self._place(claim))
        return taken if taken is not None and taken.token == claim.token else None

    def _forget(self, claim: Claim) -> None:
        if self._own(claim) is not None:
            _taken.pop(self._place(claim), None)
