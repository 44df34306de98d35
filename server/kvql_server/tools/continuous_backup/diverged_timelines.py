"""Detect the diverged timelines (*lines*) of a backup that two stores have written to, and choose one for a restore.

Up to 0.10, a restored store could replace a silent one. If the replaced store returned, it wrote a *side line*: a whole
backup of its own below the URL. The points of the main line list the replaced stores. No new side lines are written,
but existing ones can be restored. ``--take-over`` closes them all with one new point.
"""

from __future__ import annotations

from contextlib import suppress

from msgspec.structs import replace

from kvql.values import from_micros, timestamp_text
from kvql_server.tools.continuous_backup import heartbeat
from kvql_server.tools.continuous_backup.choosing import Chooser, Moment
from kvql_server.tools.continuous_backup.errors import NoBucket, NoPlace, Refused
from kvql_server.tools.continuous_backup.points import Point, Points, Replaced
from kvql_server.tools.continuous_backup.storage_interface import PIECES, POINTS, SIGNS, TEMPORARY


def replaced_after(last: Point | None, now: int, *, forces: bool) -> tuple[Replaced, ...]:
    """Return the entries for the point that follows ``last``."""
    if last is None:
        return ()
    if forces:
        return tuple(replace(one, closed_at=one.closed_at or now) for one in last.replaced)
    return last.replaced


def remove_closed(main: Points, newest: Point, keep_s: float, now_s: float) -> float | None:
    """Remove the side lines that were closed a period ago. Return the time at which the next one ends."""
    ends = []
    for entry in [one for one in newest.replaced if one.closed_at]:
        end_s = entry.closed_at / 1_000_000 + keep_s
        if keep_s and end_s > now_s:
            ends.append(end_s)
            continue
        far = main.side_line(entry).far
        with suppress(NoPlace):
            for folder in (POINTS, PIECES, SIGNS, TEMPORARY):
                far.delete(one.name for one in far.listed(folder))
    return min(ends, default=None)


def select(main: Points, store: str | None, moment: Moment) -> Chooser:
    """Return the points that have the state of a store at a moment. Without a store, only one may claim the backup."""
    whole = Chooser(main)
    if store is None:
        _refuse_rivals(main, whole.newest)
        store = whole.newest.store
    chosen = whole.of_store(store)
    for entry in reversed(whole.newest.replaced):
        if entry.store != store:
            continue
        side = _side(main, entry)
        if side is None:
            if chosen is not None and moment.time is not None and entry.until < moment.time <= entry.closed_at:
                return chosen.since_return(store, entry.number) or chosen  # only its history has this time
            continue
        is_back = chosen is not None and chosen.last_number > entry.number
        if is_back and moment.is_after(side.newest.revision, entry.closed_at):
            break
        if moment.is_after(entry.revision, entry.until):
            return side
        chosen = whole.until(entry.number) or side
    if chosen is None:
        raise Refused(
            f"{main.url} has no restore point for store {store}; the latest one belongs to store {whole.newest.store}"
        )
    return chosen


def _side(main: Points, entry: Replaced) -> Chooser | None:
    try:
        return Chooser(main.side_line(entry))
    except NoBucket:
        raise
    except NoPlace:
        return None


def _refuse_rivals(main: Points, newest: Point) -> None:
    rivals = []
    for entry in [one for one in newest.replaced if not one.closed_at]:
        if (side := _side(main, entry)) is not None:
            rivals.append(_choice(side.newest, "the original store, which is back online"))
        elif main.side_line(entry).far.exists(heartbeat.NAME):
            rivals.append(_choice(entry, "the original store, which is back online but has no new restore point yet"))
    if rivals:
        choices = "".join([*rivals, _choice(newest, "the restored store")])
        raise Refused(
            f"more than one store writes to {main.url}; choose one:\n{choices}to resolve this, "
            "run kvql-server backup once with --take-over on the store that you want to keep"
        )


def _choice(last: Point | Replaced, role: str) -> str:
    return f"  --store {last.store}  {role}: revision {last.revision}, {timestamp_text(from_micros(last.until))}\n"
