"""The tests of this folder find faults that are planted in the checks of rights, one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import pytest
from hypothesis import HealthCheck, Phase, given, settings

from tests.rights import test_same_names, test_taken_away
from tests.rights.examples import GIVEN
from tests.rights.test_hidden_pairs import CASES, WATCHES, compare, compare_events
from tests.rights.test_privileges import World, wrong_answers
from tests.server.engines.mutants import Mutant, planted
from tests.server.here import serving


def generated(rights: str) -> None:
    """Send all examples as a user with these rights."""

    async def run() -> None:
        async with serving() as here:
            world = await World.of(here)
            assert not await wrong_answers(world, GIVEN[rights], "of another user", {})

    asyncio.run(run())


quick = settings(
    max_examples=300, deadline=None, database=None, derandomize=True, report_multiple_bugs=False,
    phases=[Phase.generate], suppress_health_check=list(HealthCheck),
)  # fmt: skip
random_statements = quick(given(**CASES)(lambda grants, steps, back: compare(grants, steps, back)))
random_watches = quick(
    given(**CASES, text=WATCHES)(lambda grants, steps, back, text: compare_events(grants, steps, back, text))
)


def same_names() -> None:
    for store in test_same_names.filled():
        test_same_names.test_a_later_user_has_nothing_of_the_earlier_one(store)


def commit() -> None:
    for store in test_taken_away.filled():
        test_taken_away.test_a_commit(store, "the right")


class Fault(NamedTuple):
    what: str
    module: str
    function: str
    old: str
    new: str
    judge: Callable[[], None]


FAULTS: Final = (
    Fault(
        "a later user of the same name has the old one's rights", "catalog.auth", "Subject.grants_on",
        "(g.to, g.id) in self.names", "g.to in dict(self.names)", same_names,
    ),
    Fault(
        "DESCRIBE checks no right", "statements.admin.describing", "describe",
        "await call.access.existing(transaction, call.principal, name)",
        "await call.access.catalog.namespace(transaction, name)", partial(generated, "nothing"),
    ),
    Fault(
        "TRUNCATE needs only WRITE", "statements.admin.truncating", "truncate",
        "names[0], ADMIN", "names[0]", partial(generated, "write"),
    ),
    Fault(
        "a commit does not look at grants", "transaction.read_set", "Guards.pages",
        "for (storage, key), revision in page",
        "for (storage, key), revision in page if storage != SYSTEM_NAMESPACE", commit,
    ),
    Fault(
        "a prefix does not apply to COUNT", "transaction.reading", "Reading.count",
        "self.names.reach(namespace) is not None", "False", random_statements,
    ),
    Fault(
        "a prefix does not apply to AS OF", "sql.history.as_of", "AsOf.__init__",
        "Visible(snapshot, reach)", "Visible(snapshot, None)", random_statements,
    ),
    Fault(
        "a prefix does not apply to the events of a watch", "statements.watching.events", "rows",
        "if keys is not None:", "if False:", random_watches,
    ),
    Fault(
        "a prefix does not apply to many PUTs in a message", "statements.write.pair_validation", "Admission.takes_all",
        " and self.reach is None", "", random_statements,
    ),
)  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.what)
def test_the_fault_is_found(fault: Fault) -> None:
    mutant = Mutant(fault.what, f".{fault.module}", fault.function, fault.old, fault.new)
    with planted(mutant), pytest.raises((AssertionError, pytest.fail.Exception)):
        fault.judge()
