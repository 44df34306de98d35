"""Check the result of a merge against the history, and record a finding for each field that can't be proven right.

The merge has already chosen the values, and nothing here changes them. These functions only collect the evidence from
the pair's history. ``findings`` decides what the evidence means.
"""

from __future__ import annotations

from typing import Any

from kvql_server.engines.base import Entry
from kvql_server.model.write_metadata import Kind, Path
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Sides
from kvql_server.statements.undoing.findings import Action, Evidence
from kvql_server.statements.undoing.values import cells, counters
from kvql_server.statements.undoing.values.later import Later


async def check_field(later: Later, path: Path, action: Action, sides: Sides[Any]) -> None:
    """Judge a field that the merge has treated with ``action``."""
    name = cells.name_of(path)
    if action is Action.RESTORED and later.counters.names(path):
        action = Action.SUBTRACTED
    if action is Action.RESTORED and later.history.is_too_long:
        later.findings.add(findings.too_many_writes(name))
        return
    evidence = await _evidence(later, path, action, sides)
    is_number = action is Action.LEFT and _could_count(later, path, sides)
    later.findings.add(findings.judge(name, action, evidence, is_number=is_number))
    if action is not Action.LEFT and later.has_rounded_sum(path):
        later.findings.add(findings.rounded_sum(name))
    if action is Action.SUBTRACTED and await later.counters.was_restored(later.episode) is None:
        later.counters.is_uncertain = True
        later.findings.add(findings.restored_counter(name))


def check_field_in_text(later: Later, path: Path, field: Path) -> None:
    """Judge a field that is restored inside the JSON string at ``path``, which a later write has saved as a whole."""
    evidence = _reads(later, path)._replace(is_saved=True)
    if evidence.is_read:  # the history doesn't show which fields of the string a statement has used
        evidence = evidence._replace(is_read=None)
    later.findings.add(findings.judge(cells.name_of(field), Action.RESTORED, evidence))


async def check_new_object(later: Later, path: Path) -> None:
    """Judge an object that the episode has created, and that stays because later writes have added fields to it."""
    if not await later.would_create(path):
        later.findings.add(findings.created_by_mistake(cells.name_of(path)))


async def check_whole_pair(later: Later) -> None:
    """Judge a pair that goes back as a whole, because the episode has inserted, deleted or replaced it."""
    history = later.history
    if history.is_empty:
        return
    alterations = later.rules.values.alterations
    for step in reversed(await history.standing()):
        if step.revision > later.episode.until and not step.is_expiry and step.revision not in alterations:
            later.findings.add(findings.written_later(is_evident=history.now is not None))
            return


async def check_expiry(later: Later, now: Entry) -> None:
    """Judge a time to live that goes back. A later EXPIRE, PERSIST or UPSERT may have asked for the present one."""
    for step in await later.writes():
        await later.rules.turn()
        facts = await later.history.facts(step)
        if not facts.parts or (facts.assigns(()) and now.expires_at is None):
            later.findings.add(findings.EXPIRY_SAVED)
            return


def _could_count(later: Later, path: Path, sides: Sides[Any]) -> bool:
    """Return whether adding a field to COUNTERS would repair it. That takes a top-level number on all three sides."""
    if len(path) > 1 or later.counters.names(path) or not later.rules.values.may_count(cells.name_of(path)):
        return False
    return counters.taken_back(*sides) is not None


async def _evidence(later: Later, path: Path, action: Action, sides: Sides[Any]) -> Evidence:
    history = later.history
    if path in history.skipped:
        return _reads(later, path)
    until = later.episode.until
    effect = await history.effect(path)
    evidence = _reads(later, path)
    would_round = later.would_round(path, *sides)
    if action is Action.SUBTRACTED:
        is_computed = Kind.COMPUTED in effect.kinds and not later.counters.was_subtracted(path)
        return evidence._replace(kind=Kind.COMPUTED if is_computed or would_round else Kind.ADDED)
    kind = effect.kind_after(until)
    if kind is Kind.ADDED and would_round:
        kind = Kind.COMPUTED
    if action is Action.LEFT:
        return evidence._replace(kind=kind)
    old, written, current = sides
    last_save = await history.last_save(path, is_absent=written is None)
    is_saved = last_save > until
    if action is Action.RESTORED:
        misses_part = is_saved and not cells.is_object(written) and history.has_named_inside(path, last_save)
        return evidence._replace(kind=kind, is_saved=is_saved, misses_part=misses_part)
    is_refunded = effect.amounts.get(counters.amount(written, old), 0) > until
    return evidence._replace(
        kind=kind,
        is_saved=is_saved,
        cancels=kind is Kind.ADDED and (is_refunded or counters.amount(old, current) == 0),
        meets_null=kind is Kind.ADDED and cells.is_null(current),
        lacks_start=await _needs_start(later, path) and cells.is_null(old),
    )


async def _needs_start(later: Later, path: Path) -> bool:
    """Return whether a later addition works only if the field has a value already."""
    if not path and later.episode.before is None and await later.needs_pair():
        return True  # whatever it computes, an UPDATE would have found no pair or member
    uses = later.history.statements_after(later.episode.until)
    # an upsert supplies the first value of a whole pair itself
    return any(one.statements.needs_number and (path or one.statements.updates) for one in uses)


def _reads(later: Later, path: Path) -> Evidence:
    """Return whether the later writes to the pair have read a field, and which other fields they wrote."""
    readers = [one for one in later.history.statements_after(later.episode.until) if one.statements.paths]
    if not readers:
        return Evidence()
    aliases = later.rules.values.aliases(path)
    readers = [one for one in readers if any(map(one.statements.has_read, aliases))]
    if not readers:
        return Evidence()
    is_named = any(one.statements.names_read(alias) for one in readers for alias in aliases)
    targets = {cells.name_of(target) for one in readers for target in one.written if target and target != path}
    return Evidence(is_read=True if is_named else None, targets=sorted(targets))
