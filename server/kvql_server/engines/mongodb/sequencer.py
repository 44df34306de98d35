"""Put groups into the log. Any server can do this, but to compete for slots wastes calls. So each server sends its
groups to the one that wrote the newest record, the *sequencer*. If that one is silent, a server appends them itself.

Nobody is elected, and there is no lease: two sequencers are slower than one, but both are right.

A group that is refused again and again *insists*: the sequencer then refuses younger groups that would write what it
needs. This is kept in the sequencer's memory, because only progress depends on it.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from bisect import bisect_left, insort
from collections.abc import Sequence
from itertools import islice
from typing import Final, NamedTuple

import msgspec

from kvql_server.engines import base
from kvql_server.engines.mongodb import database
from kvql_server.engines.mongodb.database import Gathered
from kvql_server.engines.mongodb.log import Log
from kvql_server.engines.mongodb.recent_log_cache import Logged, weight
from kvql_server.engines.mongodb.records import EMPTY, NEVER, RECORD_BYTES, Group, Record, Span, encode
from kvql_server.engines.peers import Send

_LOG: Final = logging.getLogger("kvql.server")
ANSWER_S: Final = 2.0
"""After so many seconds without an answer, a sequencer counts as silent, and is avoided for ``_AVOIDED_S``."""
_AVOIDED_S: Final = 10.0
CLAIM_S: Final = 2.0
"""A claim ends after so many seconds, unless it is renewed."""
_ANSWER_BYTES: Final = 2 << 20


class Proposal(msgspec.Struct, array_like=True):
    """A request to the sequencer. It is valid if no record after ``slot`` has written what it reads or writes."""

    slot: int
    group: Group | None = None
    read: list[str] = []
    spans: list[Span] = []
    time: int = 0
    until: int = NEVER
    """It is not valid in a record with this time or a later one."""
    claimant: str = ""
    """If this is set, the proposal replaces the claim of this name by all that it reads and writes."""
    is_doubtful: bool = False
    """Whether a silent sequencer may have a copy. Then a refusal must be recorded, so that the copy cannot land."""
    horizon: int = 0
    swept: int = 0
    erased: int = 0
    max_keys: dict[str, int] = {}
    """It is not valid if it would take one of these storages above so many pairs."""


class _Message(msgspec.Struct, array_like=True):
    to: str
    slot: int
    proposals: list[Proposal]


class _Answer(msgspec.Struct, array_like=True):
    """The proposals are in the log up to ``slot``, or refused. ``records`` saves the sender a read of the log."""

    slot: int
    time: int
    records: list[Record]


class _Claim(NamedTuple):
    ends_s: float
    places: frozenset[str]
    spans: list[Span]


_as_message: Final = msgspec.msgpack.Decoder(_Message).decode
_as_answer: Final = msgspec.msgpack.Decoder(_Answer | None).decode


def _meets(written: Sequence[str], spans: Sequence[Span]) -> bool:
    """Return whether one of these sorted places is in one of the ranges."""
    return any((at := bisect_left(written, low)) < len(written) and written[at] < high for low, high in spans)


class Sequencer:
    def __init__(self, log: Log) -> None:
        self._log, self._window = log, log.window
        self.id = secrets.token_hex(8)
        self.name = ""
        """This server as records name it. It is empty in a program that others cannot reach."""
        self.send: Send | None = None
        self.ordering: Gathered[list[Proposal], None] = Gathered(self._order)
        self.sending: Gathered[Proposal, bool] = Gathered(self._deliver, at_once=2)
        self._claims: dict[str, _Claim] = {}
        """The oldest comes first."""
        self._landed: dict[str, Logged | None] = {}
        self._avoided = "", 0.0
        log.listeners.append(self._note)

    @property
    def leads(self) -> bool:
        return self._window.head.by == self.name

    # ── the sender ────────────────────────────────────────────────────────────────────────────────────────────

    def _note(self, record: Record, groups: list[Logged]) -> None:
        for one in groups if self._landed else ():
            if self._landed.get(one.group.id, one) is None:
                self._landed[one.group.id] = one

    async def submit(self, proposal: Proposal) -> Logged | None:
        """Return the group as it is in the log, or None if it was refused and can never land."""
        assert proposal.group is not None
        name, ends_s = proposal.group.id, time.monotonic() + database.PATIENCE_S
        self._landed[name] = None
        try:
            while True:
                is_decided = await self.sending.ask(proposal)
                if (landed := self._landed[name]) is not None:
                    return landed if landed.group.body else None
                if is_decided and not proposal.is_doubtful:
                    return None
                proposal = msgspec.structs.replace(proposal, is_doubtful=True)
                if time.monotonic() > ends_s:
                    raise base.Unreachable("no server is currently able to write to the commit log")
        except (base.Unreachable, base.Closed) as e:
            if (landed := self._landed[name]) is not None:
                return landed if landed.group.body else None
            if isinstance(e, base.Refused) and e.has_written_nothing and not proposal.is_doubtful:
                raise
            raise base.OutcomeUnknown(str(e)) from e
        finally:
            del self._landed[name]

    async def _deliver(self, proposals: list[Proposal]) -> bool:
        """Pass proposals to the sequencer. Return whether it has decided, and the window shows its decision."""
        await self._log.check()  # the proposals have the time of this server
        by, slot = self._window.head.by, self._window.head.slot
        if (
            self.send is None
            or by in ("", self.name)
            or (by == self._avoided[0] and time.monotonic() < self._avoided[1])
        ):
            await self.ordering.ask(proposals)
            return True
        try:
            async with asyncio.timeout(ANSWER_S):
                answer = _as_answer(await self.send(by.partition(" ")[2], encode(_Message(by, slot, proposals))))
            if answer is None:
                raise ConnectionError("a different server is now using that address")
        except OSError as e:
            if by != self._avoided[0]:
                _LOG.warning("the sequencer at %s is not responding: %s", by.partition(" ")[2], str(e) or "timed out")
            self._avoided = by, time.monotonic() + _AVOIDED_S
            return False
        self._log.clock.advance_to(answer.time)
        self._log.take(answer.records)
        await self._log.reach(slot=answer.slot)
        return True

    # ── the sequencer ─────────────────────────────────────────────────────────────────────────────────────────

    async def answer(self, data: bytes) -> bytes:
        message, window = _as_message(data), self._window
        if message.to != self.name:
            return encode(None)
        await self._log.reach(slot=message.slot)
        if self.leads:  # otherwise all are refused, and the records show the sender where to go
            await self.ordering.ask(message.proposals)
        await self._log.check()  # the answer has the time of this server
        missing, size = [], 0
        for record in (
            islice(window.records, message.slot - window.floor.slot, None) if message.slot >= window.floor.slot else ()
        ):
            if (size := size + weight(record)) > _ANSWER_BYTES:
                break
            missing.append(record)
        return encode(_Answer(window.head.slot, self._log.clock.now(), missing))

    async def _order(self, asked: list[list[Proposal]]) -> None:
        """Append one record. If another server takes its slot, give way: sequencers that try again never agree."""
        proposals, head = [proposal for some in asked for proposal in some], self._window.head
        now = max(head.time, self._log.clock.now(), *[proposal.time for proposal in proposals])
        self._log.clock.advance_to(now)
        self._claims = {name: claim for name, claim in self._claims.items() if claim.ends_s > time.monotonic()}
        groups, written, size = list[Group](), list[str](), 0
        for proposal in proposals:
            self._claim(proposal)
            if (group := proposal.group) is None:
                continue
            more = len(encode(group))
            fits = size + more <= RECORD_BYTES and self._has_room(proposal, [*groups, group])
            if fits and now < proposal.until and self._is_valid(proposal, group, written):
                self._claims.pop(proposal.claimant, None)
                groups.append(group)
                written += group.written
                written.sort()
                size += more
            elif proposal.is_doubtful:
                groups.append(Group(group.id, 0, [f"\0{group.id}"]))
                insort(written, f"\0{group.id}")
        horizon = max(head.horizon, *[proposal.horizon for proposal in proposals])
        swept = max(head.swept, *[proposal.swept for proposal in proposals])
        erased = max(head.erased, *[proposal.erased for proposal in proposals])
        if groups or (horizon, swept, erased) != (head.horizon, head.swept, head.erased):
            last = head.last + sum([group.commits for group in groups])
            by = self.name or head.by
            await self._log.append(Record(head.slot + 1, last, now, by, horizon, swept, groups, erased))

    def _claim(self, proposal: Proposal) -> None:
        if proposal.claimant and (proposal.group or proposal.spans):
            places = frozenset((*proposal.read, *(proposal.group.written if proposal.group else ())))
            self._claims[proposal.claimant] = _Claim(time.monotonic() + CLAIM_S, places, proposal.spans)
        else:
            self._claims.pop(proposal.claimant, None)

    def _has_room(self, proposal: Proposal, groups: list[Group]) -> bool:
        """Return whether a record with these groups would keep to the ``max_keys`` of a proposal."""
        for storage, max_keys in proposal.max_keys.items():
            added = sum([group.sizes.get(storage, EMPTY)[0] for group in groups])
            if self._window.sizes.get(storage, EMPTY)[0] + added > max_keys:
                return False
        return True

    def _is_valid(self, proposal: Proposal, group: Group, written: list[str]) -> bool:
        """``written`` has the sorted places of the groups before it in the same record."""
        window, slot = self._window, proposal.slot
        if slot < window.floor.slot:
            return False
        used = {*proposal.read, *group.written}
        if not used.isdisjoint(written) or any(
            window.touched[place].slot > slot for place in window.touched.keys() & used
        ):
            return False
        if any(
            _meets(some, proposal.spans) for some in (written, *[one.group.written for one in window.after_slot(slot)])
        ):
            return False
        for name, claim in self._claims.items():
            if name in (proposal.claimant, group.id.partition(".")[0]):
                break
            if not claim.places.isdisjoint(group.written) or _meets(group.written, claim.spans):
                return False
        return True
