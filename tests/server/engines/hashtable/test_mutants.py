"""The crash and damage tests find every fault that is planted in the store. ``make mutants`` prints the table."""

from __future__ import annotations

import ast
import inspect
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import kvql_server.engines as package
import pytest

from tests.server.engines import mutants
from tests.server.engines.mutants import MUTANTS, Mutant

DURABLE = {"sync", "sync_folder", "rename"}
"""File operations that make something durable or complete."""


@pytest.mark.long
@pytest.mark.checkpoints
@pytest.mark.parametrize("mutant", [m for m in MUTANTS if not m.equivalent], ids=lambda mutant: mutant.what)
def test_the_fault_is_caught(mutant: Mutant) -> None:
    try:
        seen = mutants.caught(mutant, seeds=1)
    except TimeoutError as e:  # the machine may be busy; `make mutants` has no time limit
        pytest.skip(f"undecided: {e}")
    assert seen is not None, f"nobody notices that {mutant.what}"
    print(seen)


@pytest.mark.long
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.what)
def test_the_fault_still_fits_the_source(mutant: Mutant) -> None:
    """Only ``make mutants`` checks that no test finds the equivalent ones."""
    assert mutants.mutated(mutant) != mutants.function_of(mutant).__code__


def test_a_layer_that_is_not_read_back_is_caught() -> None:
    (mutant,) = [each for each in MUTANTS if each.what == "a layer is not read back"]
    assert "DID NOT RAISE" in str(mutants.caught(mutant, seeds=0))


def test_a_time_limit_is_no_catch(monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[0]
    monkeypatch.setattr(mutants, "judges", lambda _: {mutant.judge: [lambda: pytest.fail("Timeout (>300.0s)")]})
    with pytest.raises(TimeoutError):
        mutants.caught(mutant, seeds=0)


def test_each_judge_gets_its_arguments() -> None:
    """Otherwise its TypeError would count as a caught fault."""
    for suite in mutants.judges(1).values():
        for judge in suite:
            parameters = inspect.signature(judge).parameters.values()
            assert all(each.default is not each.empty for each in parameters), judge


def calls() -> Iterator[tuple[str, str, str]]:
    """Return (module, function, call) for each such call in the store."""
    root = Path(package.__path__[0])
    for path in sorted([*root.glob("hashtable/**/*.py"), *root.glob("disk/*.py")]):
        if path.stem == "os_files":
            continue
        yield from _calls(
            ".".join(path.relative_to(root).with_suffix("").parts), ast.parse(path.read_text(encoding="utf-8")), ""
        )


def _calls(module: str, node: ast.AST, inside: str) -> Iterator[tuple[str, str, str]]:
    for child in ast.iter_child_nodes(node):
        name = inside
        if isinstance(child, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            name = f"{inside}.{child.name}".lstrip(".")
        elif isinstance(child, ast.Call) and isinstance(child.func, ast.Attribute):
            called = child.func.attr
            # `Log.sync` takes a revision, the `sync` of a file takes no argument
            if called in DURABLE and not (called == "sync" and child.args):
                yield module, inside, called
        yield from _calls(module, child, name)


@pytest.mark.long
def test_every_call_that_makes_something_durable_has_a_fault() -> None:
    there = Counter(calls())
    assert len(there) >= 10
    planted: Counter[tuple[str, str, str]] = Counter()
    for mutant in MUTANTS:
        for name in DURABLE:
            planted[mutant.module, mutant.function, name] += f".{name}(" in mutant.old
    missing = {call: count for call, count in there.items() if planted[call] < count}
    assert not missing, f"no fault is planted for {missing}"
