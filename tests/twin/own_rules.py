"""Compare statements on tables under KVQL's own rules with PostgreSQL: ``python -m tests.twin --own``.

The scenes are the usual ones, without the statements in ``AVOIDED``. The PostgreSQL port declares and loads the tables,
and Python's client sends the statements.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from tests.twin import intended, scenes, tree
from tests.twin.compare import Difference
from tests.twin.model import Case
from tests.twin.runner import Runner
from tests.twin.sides import Answer, Outcome, Ports, Python, Side
from tests.twin.tree import Constant, Sql
from tests.twin.vocabulary import Vocabulary

_KINDS: Final = ("expressions", "queries", "pairs", "writes", "constraints")
_OTHER_TYPES: Final = ("json", "jsonb", "float4", "bpchar", "cidr")
_LOW_SUBSCRIPT: Final = re.compile(r"\[\W*(0|-\d)")
_OTHER_NAMES: Final = re.compile(r'\b(?:key|value)\b|"madeAt"|"T"')


class Avoided(NamedTuple):
    subject: str
    """The row of ``docs/reference/differences.md``."""
    applies: Callable[[Sql], object]
    """Tests one part of a statement."""


def _labelled(pattern: str) -> Callable[[Sql], object]:
    return lambda node: re.match(pattern, node.label)


def _typed(*types: str) -> Callable[[Sql], object]:
    return lambda node: node.type.removesuffix("[]") in types


def _hides_outer_column(node: Sql) -> bool:
    """Return whether WHERE in a subquery has a bare name that is also one of its aliases."""
    if not node.label.endswith(("query", "query)", "EXISTS")):
        return False
    for clauses in tree.walk(node):
        where = next((one for one in clauses.parts if isinstance(one, Sql) and one.label == "WHERE"), None)
        if where and isinstance(clauses.parts[0], Sql) and _uses_alias(where, clauses.parts[0]):
            return True
    return False


def _uses_alias(clause: Sql, select_list: Sql) -> bool:
    aliases = {item.parts[-1].split()[-1] for item in select_list.parts if len(item.parts) > 1}
    return any(_is_column(one) and str(one) in aliases for one in tree.walk(clause))


def _is_column(node: Sql) -> bool:
    return bool(node.type) and len(node.parts) == 1 and isinstance(node.parts[0], str)


def _has_low_subscript(node: Sql) -> bool:
    return (
        re.match(r"subscript|SET .*\[item\]", node.label) is not None and _LOW_SUBSCRIPT.search(str(node)) is not None
    )


def _inverts_bits(node: Sql) -> bool:
    return node.label.startswith("precedence") and "~ " in str(node)


def _stores_nan(node: Sql) -> bool:
    """Return whether a write contains NaN, or a variance of infinity, which is NaN too."""
    pattern = r"NaN|(var|stddev)\w*\([^()]*Infinity"
    return node.label.startswith(("INSERT", "UPDATE", "MERGE")) and re.search(pattern, str(node)) is not None


AVOIDED: Final = (
    Avoided("results of the types `char(n)`, `cidr` and `jsonb`", _typed("json", "jsonb", "bpchar", "cidr")),
    Avoided("`real`", _typed("float4")),
    Avoided("`a[0]` on an SQL array", _has_low_subscript),
    Avoided("column aliases", _hides_outer_column),
    Avoided("`INTERVAL '…'`", _labelled(r"INTERVAL")),
    Avoided("`to_char`, `to_number` and `to_date`", _labelled(r"to_(char|number|date)\(")),
    Avoided("whole rows", _labelled(r"row of a source|ROW$|row\(|unnamed columns: (s|count)")),
    Avoided("NaN", _stores_nan),
    Avoided("precedence of `~`", _inverts_bits),
)
ADAPTED: Final = ("case of names",)
"""The rows for which ``_adapted`` spells a statement so that it has one meaning."""
NEVER_GENERATED: Final = {
    "SELECT without FROM": "only constants are selected so",
    "times": "the scenes use UTC, and give a timestamp no offset",
    "`\\b` in a regular expression": "no pattern has it",
}
"""The rows that these scenes cannot show, each with the reason."""


def _takes_64_bits(case: Case, difference: Difference) -> bool:
    is_narrow = re.search(r"^(smallint|integer) out of range", difference.expected.message)
    return is_narrow is not None and not difference.found.error and not case.changes


ENTRIES: Final = (*intended.ENTRIES, intended.Entry("differences", "A computed integer has 64 bits", _takes_64_bits))


def scene(vocabulary: Vocabulary, seed: int, number: int, focus: Sequence[str] = ()) -> scenes.Scene:
    # no column gets a type that would rule out most statements on its table
    types = [one for one in vocabulary.types if one not in _OTHER_TYPES]
    usual = scenes.scene(replace(vocabulary, types=types), seed, number, focus or _KINDS, 2 * scenes.CASES)
    _zone, *setup = usual.setup
    setup = [one for one in setup if one.sql.label != "CREATE VIEW" or not _is_avoided(one)]
    cases = [one for one in usual.cases if one.item is None and not _is_avoided(one)]
    return usual._replace(setup=[*map(_adapted, setup)], cases=[*map(_adapted, cases)])


def _is_avoided(case: Case) -> bool:
    return any(one.applies(node) for node in tree.walk(case.sql) for one in AVOIDED)


def _adapted(case: Case) -> Case:
    """Replace the names of the pair and those with capitals, so that both sets of rules give them one meaning."""
    done: dict[Sql, Sql] = {}

    def visit(part: Any) -> Any:
        if isinstance(part, str):
            return _OTHER_NAMES.sub(lambda name: name[0].strip('"').lower() + "2", part).removeprefix("ONLY ")
        if isinstance(part, Constant):
            return part
        if part not in done:
            done[part] = replace(part, parts=tuple(map(visit, part.parts)), label=visit(part.label))
        return done[part]

    return replace(case, sql=visit(case.sql))


class _Crossed(Python):
    def __init__(self, ports: Ports) -> None:
        super().__init__(ports.python.connection)
        self._port = ports.port

    def ask(self, text: str, parameters: list[tuple[Any, str]] | None = None) -> Answer:
        for one in text.split("; ") if parameters is None else [text]:
            answer = super().ask(one, parameters)
            if answer.error:
                break
        return answer

    def run(self, case: Case) -> Outcome:
        return self._port.run(case) if case.kind == "setup" else super().run(case)

    def clear(self) -> None:
        self._port.clear()


def runner(theirs: Side, ports: Ports, mirror: Side | None) -> Runner:
    return Runner(theirs, _Crossed(ports), mirror, entries=ENTRIES, generate=scene)
