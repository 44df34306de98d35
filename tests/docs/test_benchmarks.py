"""docs/reference/benchmarks.md, its charts and the table in README are made from the recorded figures."""

from __future__ import annotations

import ast
import re
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench import charts, page, record
from bench.measure import compare, mean_of

RUN = record.Run("2026-01-02", "abc1234", "2 × a processor", "Python 3.11.7")
ROUNDS = [{"kvql": 10.0, "a": 40.0}, {"kvql": 20.0, "a": 30.0}, {"kvql": 40.0, "a": 20.0}]
FIGURE = compare("work", "ms", ROUNDS, more_is_better=False)
RESULT = record.Result(RUN, "over TLS.", 0.0, [FIGURE])


def test_the_files_are_those_of_the_recorded_figures() -> None:
    made = page.files(record.load())
    outdated = [path.name for path, text in made.items() if path.read_text(encoding="utf-8") != text]
    assert not outdated, "run: python -m bench.page"
    assert set((record.ROOT / "docs" / "charts").iterdir()) <= made.keys()


def test_a_row_has_the_quotient_of_its_medians_and_the_spread_of_its_rounds() -> None:
    rate = compare("work", "/s", ROUNDS, more_is_better=True)
    single = compare("work", "ms", ROUNDS[:1], more_is_better=False)
    rows = [page.Row("work", figure, "a", "A", "") for figure in (FIGURE, rate, single)]
    assert page.table(rows).splitlines()[2:] == [
        "| work | 20 ms | A | 30 ms | 1.5× | 0.5× to 4× |",
        "| work | 20 /s | A | 30 /s | 0.67× | 0.25× to 2× |",
        "| work | 10 ms | A | 40 ms | 4× | – |",
    ]


def test_a_mean_has_the_spread_of_its_parts() -> None:
    mean = mean_of("mean", [compare("part", "ms", [one], more_is_better=False) for one in (ROUNDS[0], ROUNDS[2])])
    assert mean.value == pytest.approx(20)
    assert mean.ratio("a") == pytest.approx(2**0.5)
    assert mean.spreads == {"a": [0.5, 4]}


def test_numbers_have_no_exponent() -> None:
    numbers = [record.number(n) for n in (0, 0.000012345, 0.5, 100, 2.054e7)]
    assert numbers == ["0", "0.0000123", "0.5", "100", "20,500,000"]


def test_one_commit_is_claimed_only_if_all_figures_have_it() -> None:
    assert page.origin({"a": RESULT, "b": RESULT}).startswith("All figures were measured at commit abc1234.\n")
    mixed = page.origin({"a": RESULT, "b": replace(RESULT, run=replace(RUN, commit="def5678"))})
    assert "- at commit abc1234: `a`\n- at commit def5678: `b`" in mixed
    assert mixed.count(RUN.machine) == 1


@pytest.mark.parametrize(
    ("packager", "options", "expected"),
    [
        ("| packaged by us | ", "'--enable-optimizations' '--with-lto'", "packaged by us, GCC 12, with PGO, with LTO"),
        ("", "'--enable-shared'", "GCC 12, without PGO, without LTO"),
        ("", None, "GCC 12"),
    ],
)
def test_the_python_build_is_named(monkeypatch, packager, options, expected):
    monkeypatch.setattr(record, "sys", SimpleNamespace(version=f"3.11.7 {packager}(main) [GCC 12]"))
    monkeypatch.setattr("platform.python_compiler", lambda: "GCC 12")
    monkeypatch.setattr("sysconfig.get_config_var", {"CONFIG_ARGS": options}.get)
    assert record.python_build().endswith(f" ({expected})")


def test_half_and_double_the_speed_have_equally_long_bars() -> None:
    picture = charts.draw("<title>", [charts.Bar("a", 0.5, "", []), charts.Bar("b", 2, "", [])])
    lengths = [int(end) - int(start) for start, end in re.findall(r'd="M(\d+) \d+H(\d+)"', picture)]
    assert lengths[1] == -lengths[0] > 0
    assert "&lt;title&gt;" in picture


@pytest.mark.parametrize("name", ["load", "new"])
def test_a_run_replaces_only_its_own_result(name: str, tmp_path: Path) -> None:
    path = Path(shutil.copy(record.FIGURES, tmp_path))
    record.save(name, RESULT, path)
    assert record.load(path) == record.load() | {name: RESULT}


def test_each_benchmark_of_the_page_and_of_the_figures_can_be_run() -> None:
    # an import of the module would load all peers
    module = ast.parse((record.ROOT / "bench" / "__main__.py").read_text(encoding="utf-8"))
    (table,) = [node.value for node in module.body if isinstance(node, ast.AnnAssign) and node.target.id == "ROWS"]
    assert {*page.benchmarks_of(page.PLAN["section"]), *record.load()} <= {key.value for key in table.keys}


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_a_rewritten_page_does_not_make_the_next_run_dirty(tmp_path: Path) -> None:
    written = tmp_path / "docs" / "reference" / "benchmarks.md"
    code = tmp_path / "code.py"
    written.parent.mkdir(parents=True)
    written.touch()
    code.touch()
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
    for command in (["init"], ["add", "."], ["commit", "-m", "begin"]):
        subprocess.run([*git, *command], cwd=tmp_path, check=True, capture_output=True)
    written.write_text("new figures", encoding="utf-8")
    commit = record.revision(tmp_path)
    assert re.fullmatch("[0-9a-f]+", commit)
    code.write_text("faster = True", encoding="utf-8")
    assert record.revision(tmp_path) == f"{commit}-dirty"
