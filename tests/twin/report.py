"""Print the findings of a run as scripts, and its counts."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator

from tests.twin import intended, tree
from tests.twin.compare import Verdict
from tests.twin.coverage import Coverage
from tests.twin.model import Case
from tests.twin.runner import Finding, Results
from tests.twin.vocabulary import Vocabulary


def _statements(case: Case) -> Iterator[str]:
    yield from (f"{text};" for text in case.before)
    if case.is_undone:
        yield "BEGIN;"
    for execution in range(case.executions):
        if case.is_bound:
            text, parameters = tree.render_bound(case.sql, execution)
            yield f"{text};  -- parameters: {', '.join(f'{tree.quoted(v)} {type}'.strip() for v, type in parameters)}"
        else:
            yield f"{tree.render(case.sql, execution)};"


def script(finding: Finding, *, with_history: bool = True) -> str:
    difference = finding.difference
    lines = [f"-- {difference.verdict.name} {difference.aspect}: {finding.count} times, first in scene {finding.scene}"]
    for case in [*finding.history, finding.case] if with_history else [finding.case]:
        lines += _statements(case)
    if difference.where:
        lines.append(f"-- in: {difference.where}")
    lines += [f"--   PostgreSQL: {difference.expected}", f"--   KVQL:       {difference.found}"]
    return "\n".join(line for line in lines if line != "SET TimeZone = 'UTC';")


def messages(results: Results, verdict: Verdict, most: int) -> Iterator[str]:
    """Yield the most frequent errors of one kind, each with its shortest statement."""
    findings = sorted(results.of(verdict), key=lambda one: -one.count)
    if findings:
        yield f"\n{verdict.value}, by message:"
    for one in findings[:most]:
        yield f"{one.count:>7}  {one.difference.aspect} (scene {one.scene})\n{'':>11}{str(one.case.sql)[:200]}"


def summary(results: Results) -> Iterator[str]:
    yield f"{results.statements:>7}  statements; PostgreSQL answers {results.answered}, {results.with_rows} with rows"
    for verdict in Verdict:
        line = f"{results.verdicts[verdict]:>7}  {verdict.value}"
        if verdict is Verdict.REFUSES:
            line += f" ({results.refused_share:.1%})"
        kinds = len(results.of(verdict))
        yield f"{line}, of {kinds} kinds" if kinds else line
        if verdict is Verdict.INTENDED:
            yield from (f"{count:>14}  rule {one.rule}: {one.words}" for one, count in results.intended.most_common())


def avoided() -> Iterator[str]:
    yield "\nthe generator avoids:"
    yield from (f"    {one.rule}, {one.words}: {one.avoided}" for one in intended.OMISSIONS)
    yield from (f"    {one}" for one in intended.WITHOUT_ONE_ANSWER)


def untried(coverage: Coverage, vocabulary: Vocabulary) -> Iterator[str]:
    lists = {
        "functions and operators that never ran": coverage.unused_names(vocabulary),
        **{f"functions left out ({reason})": names for reason, names in coverage.left_out(vocabulary).items()},
        "types that never occurred": coverage.unused_types(vocabulary),
        "rules for queries and writes that never occurred": coverage.unused_rules(),
    }
    for title, names in lists.items():
        yield f"\n{title}: {len(names)}"
        yield from textwrap.wrap(", ".join(names), 120, initial_indent="    ", subsequent_indent="    ")
