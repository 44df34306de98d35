"""Record when grants and role memberships begin and end, and work out since when a user has had access.

Access can pass from one grant to another, for example from a direct grant to a role. It counts as uninterrupted as long
as the periods overlap, so ended periods are kept too. A grant or membership without a period is from a release that
didn't record them, and has no beginning.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from kvql_server.catalog.records import UNDATED, Grant, Period, User
from kvql_server.model.history_horizon import NEVER, Horizon, Start

_ENDED_MAX: Final = 100
"""How many ended periods a record keeps. Forgetting one can only shorten somebody's history."""
_Key = tuple[str, int, str]


def _key(one: Grant | Period) -> _Key:
    return one.to, one.id, one.prefix


def _all_of(periods: Sequence[Period], held: Iterable[_Key]) -> list[Period]:
    """Return the ended periods, and a running one for each grant or membership that is held."""
    running = {_key(one): one for one in periods if one.until == NEVER}
    ended = [one for one in periods if one.until != NEVER]
    return ended + [running.get(key) or Period(*key) for key in dict.fromkeys(held)]


def _updated(periods: Sequence[Period], before: Sequence[_Key], after: Sequence[_Key]) -> tuple[Period, ...]:
    known = _all_of(periods, before)
    kept = set(after)
    ended = [one for one in known if one.until != NEVER]
    ended += [replace(one, until=UNDATED) for one in known if one.until == NEVER and _key(one) not in kept]
    running = [one for one in known if one.until == NEVER and _key(one) in kept and one.since]
    begun = [Period(*key, since=UNDATED, time=UNDATED) for key in sorted(kept.difference(before))]
    return (*ended[-_ENDED_MAX:], *running, *begun)


def after_grants(periods: Sequence[Period], before: Sequence[Grant], after: Sequence[Grant]) -> tuple[Period, ...]:
    """Return the periods of a record whose grants change."""
    return _updated(periods, list(map(_key, before)), list(map(_key, after)))


def with_roles(user: User, roles: dict[str, int]) -> User:
    """Return a user with other roles, each of which is given with its id."""
    memberships = _updated(user.memberships, _keys_of(user.roles), _keys_of(roles))
    return replace(user, roles=roles, memberships=memberships)


def _keys_of(roles: Mapping[str, int]) -> list[_Key]:
    return [(name, id, "") for name, id in roles.items()]


def memberships(name: str, user: User, held: Mapping[str, int]) -> list[Period]:
    """Return the periods in which grants to a name have applied to a user. ``held`` has the roles that still exist."""
    return [Period(name, user.id), *_all_of(user.memberships, _keys_of(held))]


def through(own: Sequence[Period], grants: Sequence[Grant], periods: Sequence[Period]) -> Iterator[Period]:
    """Yield the periods in which the grants of a record have applied to a user with the memberships ``own``."""
    names = {(one.to, one.id) for one in own}
    held = [_key(grant) for grant in grants if (grant.to, grant.id) in names]
    for granted in _all_of([one for one in periods if (one.to, one.id) in names], held):
        for membership in own:
            later = granted if granted.since >= membership.since else membership
            until = min(granted.until, membership.until)
            if (membership.to, membership.id) == (granted.to, granted.id) and later.since <= until:
                yield replace(granted, since=later.since, time=later.time, until=until)


def horizon(periods: Sequence[Period], created_after: int) -> Horizon | None:
    """Return how far back the periods let a user read, or None if that is the whole history of the namespace."""
    starts = []
    newest_first = sorted(periods, key=lambda one: one.until, reverse=True)
    for prefix in sorted({one.prefix for one in periods}, key=lambda prefix: (-len(prefix), prefix)):
        start = Start(prefix, NEVER, NEVER)
        for one in newest_first:
            if prefix.startswith(one.prefix) and one.since < start.revision <= one.until:
                start = Start(prefix, one.since, one.time)
        if start.revision <= created_after + 1:  # nothing can have been removed before the first commit
            starts.append(Start(prefix, 0, 0))
        elif start.revision != NEVER:
            starts.append(start)
    return Horizon(tuple(starts)) if any(start.revision for start in starts) else None
