"""Compare the rights after random sequences of statements with a model.

Users grant and revoke rights, and create, drop, restore and rename namespaces. Users and roles are dropped, and others
get their names. After each statement, every user counts the pairs of every namespace.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from kvql_server.catalog import passwords
from kvql_server.catalog.auth import Principal
from kvql_server.catalog.records import Catalog
from kvql_server.executor import step
from kvql_server.transaction import Transaction

from kvql.errors import Error
from tests.repetitions import enough
from tests.rights.examples import HASH, RANKS
from tests.rights.people import add_user
from tests.server.timed import TimedStore

KEYS: Final = ("a1", "a2", "b1")
PEOPLE: Final = ("ann", "bob")
ROLES: Final = ("staff", "crew")
NAMES: Final = ("one", "two")


class Failed(Exception):
    """The statement fails with this SQLSTATE."""


@dataclass(eq=False)
class Holder:
    """A user or a role. Another one of the same name is another object."""

    ranks: set[int] = field(default_factory=set)
    """The rights on all namespaces; ``ADMIN`` for administrators."""
    roles: set[Holder] = field(default_factory=set)


@dataclass(eq=False)
class Space:
    owner: Holder
    grants: set[tuple[Holder, int, str]] = field(default_factory=set)


class Model:
    def __init__(self) -> None:
        self.holders = {"root": Holder({RANKS["ADMIN"]}), **{name: Holder() for name in (*PEOPLE, *ROLES)}}
        self.spaces: dict[str, Space] = {}
        self.dropped: list[tuple[str, Space]] = []

    def rank(self, who: Holder, space: Space, key: str | None = None) -> int:
        """Return the right of a user on a key; without a key, the highest right on any."""
        if who is space.owner or self.is_admin(who):
            return RANKS["ADMIN"]
        held = {who, *(role for role in who.roles if role in self.holders.values())}
        ranks = [rank for holder, rank, prefix in space.grants if holder in held and (key or prefix).startswith(prefix)]
        return max([0, *ranks, *(rank for holder in held for rank in holder.ranks)])

    def is_admin(self, who: Holder) -> bool:
        roles = [role for role in who.roles if role in self.holders.values()]
        return any(RANKS["ADMIN"] in holder.ranks for holder in (who, *roles))

    def listed(self, who: Holder) -> set[tuple[str, str, str, str | None]]:
        """Return the rows of SHOW GRANTS: all for administrators, for others their own and those that they manage."""
        rows, rights = set(), {rank: right for right, rank in RANKS.items()}
        for name, holder in self.holders.items():
            own = self.is_admin(who) or holder is who or holder in who.roles
            rows |= {("*", name, rights[rank], None) for rank in holder.ranks if own}
            for space_name, space in self.spaces.items():
                if own or self.rank(who, space) == RANKS["ADMIN"]:
                    found = [(rank, prefix) for holds, rank, prefix in space.grants if holds is holder]
                    rows |= {
                        (space_name, name, rights[rank], f"{prefix}%" if prefix else None) for rank, prefix in found
                    }
        return rows

    def needs(self, who: Holder, name: str, rank: int) -> Space:
        space = self.spaces.get(name)
        if space is None or not self.rank(who, space):
            raise Failed("3F000")
        if self.rank(who, space) < rank:
            raise Failed("42501")
        return space

    def needs_admin(self, who: Holder) -> None:
        if not self.is_admin(who):
            raise Failed("42501")

    # ── statements ────────────────────────────────────────────────────────────────────────────────────────────

    def create(self, who: Holder, name: str) -> None:
        if name in self.spaces:
            raise Failed("42P06" if self.rank(who, self.spaces[name]) else "42501")
        self.spaces[name] = Space(who)

    def drop(self, who: Holder, name: str) -> None:
        self.needs(who, name, RANKS["ADMIN"])
        self.dropped.append((name, self.spaces.pop(name)))

    def restore(self, who: Holder, name: str, new: str) -> None:
        own = [one for one in self.dropped if one[0] == name and (one[1].owner is who or self.is_admin(who))]
        if not own:
            raise Failed("3F000")
        if new in self.spaces:
            raise Failed("42P06" if self.rank(who, self.spaces[new]) else "42501")
        self.dropped.remove(own[-1])
        space = self.spaces[new] = own[-1][1]
        if space.owner not in self.holders.values():
            space.owner = who

    def give(self, who: Holder, name: str, to: str) -> None:
        self.needs(who, name, RANKS["ADMIN"])
        self.needs_admin(who)
        self.spaces[name].owner = self.holders[to]

    def grant(self, who: Holder, name: str, right: str, prefix: str, to: str) -> None:
        self.needs(who, name, RANKS["ADMIN"]).grants.add((self.holders[to], RANKS[right], prefix))

    def revoke(self, who: Holder, name: str, right: str, prefix: str, to: str) -> None:
        space, holder = self.needs(who, name, RANKS["ADMIN"]), self.holders[to]
        space.grants -= {one for one in space.grants if one[:2] == (holder, RANKS[right]) and prefix in ("", one[2])}

    def grant_everywhere(self, who: Holder, right: str, to: str) -> None:
        self.needs_admin(who)
        self.holders[to].ranks.add(RANKS[right])

    def revoke_everywhere(self, who: Holder, right: str, to: str) -> None:
        self.needs_admin(who)
        self.holders[to].ranks.discard(RANKS[right])

    def join(self, who: Holder, role: str, to: str) -> None:
        self.needs_admin(who)
        self.holders[to].roles.add(self.holders[role])

    def leave(self, who: Holder, role: str, to: str) -> None:
        self.needs_admin(who)
        self.holders[to].roles.discard(self.holders[role])

    def replace(self, who: Holder, name: str) -> None:
        """Drop a user or a role, and create another one of the same name."""
        if any(space.owner is self.holders[name] for space in self.spaces.values()):
            raise Failed("2BP01")
        self.holders[name] = Holder()


ACTORS = st.sampled_from(("root", "root", "root", *PEOPLE))
SPACES, ANYBODY, USERS, GROUPS = map(st.sampled_from, (NAMES, (*PEOPLE, *ROLES), PEOPLE, ROLES))
RIGHTS = st.sampled_from((("READ", ""), ("WRITE", ""), ("ADMIN", ""), ("READ", "a"), ("WRITE", "a"), ("READ", "b")))


def _where(prefix: str) -> str:
    return f" WHERE KEY LIKE '{prefix}%'" if prefix else ""


GRANTS = st.builds(
    lambda n, r, u: (f"GRANT {r[0]} ON NAMESPACE {n}{_where(r[1])} TO {u}", "grant", n, *r, u),
    SPACES, RIGHTS, ANYBODY,
)  # fmt: skip
REPLACED = st.one_of(
    st.builds(lambda r: (f"DROP ROLE {r}; CREATE ROLE {r}", "replace", r), GROUPS),
    st.builds(lambda u: (f"DROP USER {u}; CREATE USER {u} PASSWORD 'word'", "replace", u), USERS),
)
STEPS = st.one_of(
    GRANTS,
    GRANTS,
    GRANTS,
    REPLACED,
    REPLACED,
    st.builds(lambda n: (f"CREATE NAMESPACE {n}", "create", n), SPACES),
    st.builds(lambda n: (f"DROP NAMESPACE {n}", "drop", n), SPACES),
    st.builds(lambda n, m: (f"RESTORE NAMESPACE {n} AS {m}", "restore", n, m), SPACES, SPACES),
    st.builds(lambda n, u: (f"ALTER NAMESPACE {n} OWNER TO {u}", "give", n, u), SPACES, USERS),
    st.builds(
        lambda n, r, u: (f"REVOKE {r[0]} ON NAMESPACE {n}{_where(r[1])} FROM {u}", "revoke", n, *r, u),
        SPACES, RIGHTS, ANYBODY,
    ),
    st.builds(
        lambda r, u: (f"GRANT {r} ON NAMESPACE * TO {u}", "grant_everywhere", r, u),
        st.sampled_from([*RANKS][:3]), ANYBODY,
    ),
    st.builds(
        lambda r, u: (f"REVOKE {r} ON NAMESPACE * FROM {u}", "revoke_everywhere", r, u),
        st.sampled_from([*RANKS][:3]), ANYBODY,
    ),
    st.builds(lambda r, u: (f"GRANT {r} TO {u}", "join", r, u), GROUPS, USERS),
    st.builds(lambda r, u: (f"REVOKE {r} FROM {u}", "leave", r, u), GROUPS, USERS),
)  # fmt: skip


class World:
    """A store and the model of its rights."""

    def __init__(self) -> None:
        self.store, self.model = TimedStore("memory", Path()), Model()
        add_user(self.store.engine, "root", "ADMIN")
        for name in PEOPLE:
            add_user(self.store.engine, name)
        self.store("; ".join(f"CREATE ROLE {name}" for name in ROLES))
        for name in NAMES:
            self.step("root", f"CREATE NAMESPACE {name}", "create", name)

    def run(self, user: str, text: str) -> Any:
        """Run statements as a user who has just logged in. Return the rows, or the SQLSTATE of the error."""
        transaction = Transaction(self.store.engine, "", tracked=False)
        record = step(Catalog().user(transaction, user))
        transaction.close()
        assert record is not None
        principal = Principal(user, generation=record.generation, id=record.id)
        try:
            return self.store.session(principal, "")(text)
        except Error as e:
            return e.sqlstate

    def step(self, actor: str, text: str, act: str, *operands: str) -> None:
        if act == "replace":
            actor = "root"  # nobody who replaces a user or a role can lose the right to do it in the middle
        try:
            getattr(self.model, act)(self.model.holders[actor], *operands)
            expected: Any = []
        except Failed as e:
            expected = str(e)
        assert self.run(actor, text) == expected, f"{actor}: {text}"
        if expected == [] and act == "create":
            self.store(f"USE {operands[0]}; " + "; ".join(f"PUT {key} 1" for key in KEYS))

    def check(self) -> None:
        for user in ("root", *PEOPLE):
            who = self.model.holders[user]
            assert set(self.run(user, "SHOW GRANTS")) == self.model.listed(who), f"SHOW GRANTS as {user}"
            shown = [name for name, *_ in self.run(user, "SHOW NAMESPACES")]
            assert shown == sorted(name for name, space in self.model.spaces.items() if self.model.rank(who, space))
            for name in NAMES:
                space = self.model.spaces.get(name)
                visible = [key for key in KEYS if space is not None and self.model.rank(who, space, key)]
                expected = [(len(visible),)] if space is not None and self.model.rank(who, space) else "3F000"
                assert self.run(user, f"COUNT FROM {name}") == expected, f"{user} counts {name}"
                for key in KEYS:
                    writes = space is not None and self.model.rank(who, space, key) >= RANKS["WRITE"]
                    if space is not None:
                        assert (self.run(user, f"USE {name}; UPSERT {key} 2") == []) == writes, f"{user} writes {key}"


SEQUENCES = st.lists(st.tuples(ACTORS, STEPS), min_size=5, max_size=25)


def follow(steps: list[tuple[str, tuple[str, ...]]]) -> None:
    """Run the statements. Raise an AssertionError if an answer or the rights after it differ from the model."""
    with pytest.MonkeyPatch.context() as patch:
        # to compute the hash of a password takes as long as a thousand statements
        patch.setattr(passwords, "hash_password", lambda password: HASH)
        world = World()
        for actor, (text, act, *operands) in steps:
            world.step(actor, text, act, *operands)
            world.check()


test_rights_follow_the_model = pytest.mark.long(
    settings(max_examples=enough(15, soak=60), deadline=None, suppress_health_check=list(HealthCheck))(
        given(steps=SEQUENCES)(follow)
    )
)
