"""Check that a user may make all changes of an undo. Today's rights count, whoever made the commits."""

from __future__ import annotations

from typing import NamedTuple

from kvql_server.catalog.auth import ADMIN, NAMES, WRITE, Rights, lacking, refused, rights_on
from kvql_server.model.history_horizon import before_access
from kvql_server.statements.undoing.catalog import sequences
from kvql_server.statements.undoing.catalog.catalogs import Id, Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values.trails import Trails


class Need(NamedTuple):
    """A right that the undo needs, and that the user has."""

    right: int
    relation: Relation


async def check(commits: Commits, changed: list[Id]) -> list[Need]:
    """Raise 42501 unless the user may undo the commits. ``changed`` are the definitions that go back."""
    before, after, now = commits.catalogs
    wanted = dict.fromkeys(commits.written, WRITE) | dict.fromkeys(changed, ADMIN)
    for id in changed:
        if (old := before.live.get(id)) is None:
            continue
        new = after.live.get(id)
        is_renamed = new is not None and new.name != old.name
        if is_renamed and not await commits.call.access.may_create(commits.transaction, commits.user):
            raise commits.denied(commits.call.access.creation_hint(commits.user))
        # as with ALTER TABLE, a new foreign key needs ADMIN on its parent
        kept = {(key.name, key.parent) for key in new.record.foreign_keys} if new else set()
        parents = [key.parent for key in old.record.foreign_keys if (key.name, key.parent) not in kept]
        wanted |= {before.named[name].id: ADMIN for name in parents if name in before.named}
    for sides in filter(sequences.is_changed, sequences.matched(commits.catalogs).values()):
        states = [side for side in sides if side]
        wanted |= {state.column[0]: ADMIN for state in states if state.column}
        owner = states[-1].record.owner, states[-1].record.owner_id
        if not (states[-1].column or commits.user.is_admin or owner == (commits.user.name, commits.user.id)):
            raise commits.denied("the undo would change a sequence that belongs to another user")
    needs = [Need(right, now.stored(id) or after.live.get(id) or before.live[id]) for id, right in wanted.items()]
    for need in needs:
        await _check_need(commits, need)
    return needs


async def _check_need(commits: Commits, need: Need) -> None:
    name, record, _ = relation = need.relation
    rights = await _rights(commits, relation)
    if not rights.right or rights.published > commits.before:
        raise commits.denied("the undo would change a namespace on which you have no privileges")
    if rights.right < need.right:
        raise lacking(name, record, commits.user.name, need.right)
    if (horizon := rights.horizon) is not None and horizon.latest > commits.before:
        if need.right == ADMIN:
            raise before_access(name, horizon.latest)
        async for page in Trails(commits, relation.storage).episodes():
            if (start := max([horizon.of(key) for key, _ in page], default=0)) > commits.before:
                raise before_access(name, start)
    if rights.reach is not None:
        async for page in Trails(commits, relation.storage).episodes():
            if not all(rights.reach.may_write(key) for key, _ in page):
                raise refused(
                    name, f"the undo requires the {NAMES[WRITE]} privilege on keys that your grants do not cover"
                )


async def _rights(commits: Commits, relation: Relation) -> Rights:
    """Only its owner and administrators have rights on a dropped namespace."""
    transaction, call, user = commits.transaction, commits.call, commits.user
    if relation.id not in commits.catalogs.now.live:
        return rights_on(user, relation.record) if user.is_admin or user.owns(relation.record) else Rights(0)
    await call.access.catalog.namespace(transaction, relation.name)  # the commit fails if the grants change
    return await call.access.rights(transaction, call.principal, user, relation.name, relation.record)
