"""Make the commits of a user with ``max_unreviewed_rows`` wait for that user's earlier large commits.

Each commit charges the user's ledger at the last moment (``review_budget``). A large commit takes so long to send that
the user's other sessions would otherwise always get there first. The queue only provides fairness: the ledger's guard
keeps the count exact, so a commit may skip the wait.
"""

from __future__ import annotations

import asyncio
from itertools import count
from typing import Final

from kvql_server.engines import peers
from kvql_server.request.context import Call
from kvql_server.system.user_limits import Account

_POLL_S: Final = 0.01
_NUMBERS: Final = count()


class Place:
    """The place of one attempt to commit. A statement that is repeated after a conflict takes a new one."""

    def __init__(self, account: Account, *, is_large: bool) -> None:
        self._large_commits = account.large_commits
        self._number = next(_NUMBERS)
        if is_large:
            self._large_commits.add(self._number)

    async def wait(self, call: Call) -> None:
        """Wait until all earlier large commits have left the queue."""
        if peers.of(call.engine) is not None:
            return  # this engine gives precedence to a commit that keeps losing
        while min(self._large_commits, default=self._number) < self._number:
            call.work.check()
            await asyncio.sleep(_POLL_S)

    def leave(self) -> None:
        self._large_commits.discard(self._number)
