"""Send generated cases down the roads, and shrink those that differ."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import groupby, pairwise
from random import Random
from typing import NamedTuple

from tests.twin import shrink
from tests.twin.roads import comparing, generating
from tests.twin.roads.cases import Case
from tests.twin.roads.comparing import Difference
from tests.twin.roads.roads import Road

_ATTEMPTS = 60


class Finding(NamedTuple):
    name: str
    case: Case
    difference: Difference

    def __str__(self) -> str:
        return f"-- {self.name}\n{self.case}\n-- {self.difference}"


def search(seed: int, roads: Sequence[Road], taken: Counter) -> Iterator[Finding]:
    """Send a case down each of the roads. The generators take turns from seed to seed. ``taken`` counts the proofs of
    the roads, and their statements."""
    for kind in dict.fromkeys(map(_kind_of_cases, roads)):
        is_postgres, forms, own = kind
        generators = generating.GENERATORS[is_postgres]
        generate = generators[seed % len(generators)] if own is None else own
        if generate is generating.of_documents and len(forms) == 1:
            continue  # these roads are for writes, and it makes mostly queries
        random = Random(f"{seed} {is_postgres} {forms}")
        case = generate(random, forms) if own is None else own(random, forms, is_postgres=is_postgres)
        fitting = [one for one in roads if _kind_of_cases(one) == kind]
        seen = {general: comparing.carry_out(case, general, taken) for general in {one.general for one in fitting}}
        for road in fitting:
            expected = seen[road.general]
            taken["statements"] += len(case.statements)
            taken["statements with errors"] += sum(bool(one.get("error")) for one in expected.outcomes)
            found = comparing.compare(case, road, expected, taken)
            if found is not None:
                yield Finding(f"seed {seed}, {generate.__name__}, road {road.name!r}", case, found)


def _kind_of_cases(road: Road):
    return road.is_postgres, road.forms, road.generate


def shrunk(finding: Finding) -> Finding:
    """Remove statements, and then the parts of one that the twin has made."""

    def still_differs(case: Case) -> bool:
        nonlocal finding
        if _has_end_without_begin(case):  # a shared connection refuses that, which would hide the real difference
            return False
        found = comparing.compare(case, finding.difference.road)
        if found is not None:
            finding = finding._replace(case=case, difference=found)
        return found is not None

    if (at := finding.difference.at) is not None:
        still_differs(replace(finding.case, statements=finding.case.statements[: at + 1]))
        still_differs(replace(finding.case, statements=finding.case.statements[max(at - generating.TIMES, 0) : at + 1]))
    for part in ("statements", "indexes", "setup"):
        _remove(lambda: finding.case, part, still_differs)
    before = finding.case
    origin = next((one.origin for one in reversed(before.statements) if one.origin), None)
    if origin is not None:
        shrink.statement(origin, lambda smaller: still_differs(_with(before, origin, smaller)), _ATTEMPTS)
    return finding


def _has_end_without_begin(case: Case) -> bool:
    marks = [one.text for one in case.statements if one.text in ("BEGIN", "COMMIT", "ROLLBACK")]
    return any("BEGIN" not in both for both in pairwise(["", *marks]))


def _remove(current: Callable[[], Case], part: str, still_differs: Callable[[Case], bool]) -> None:
    size, attempts = len(getattr(current(), part)), _ATTEMPTS
    while size := size // 2:
        for end in range(len(getattr(current(), part)), 0, -size):
            items = getattr(current(), part)
            if (attempts := attempts - 1) < 0:
                return
            still_differs(replace(current(), **{part: items[: max(end - size, 0)] + items[end:]}))


def _with(case: Case, origin, smaller) -> Case:
    """Replace the executions of a statement."""
    statements, new = [], generating.sent_of(smaller, is_postgres=case.is_postgres)
    for is_old, some in groupby(case.statements, lambda one: one.origin is origin):
        statements += new if is_old else some
    return replace(case, statements=tuple(statements))
