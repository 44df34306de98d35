"""Rules of CONTRIBUTING.md for source files that no linter checks."""

from __future__ import annotations

import re
import tokenize
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
FOLDERS = ("kvql", "server", "shell", "tests", "bench", "tools", "examples")
GENERATED = ("kvql/v1/", "kvql/_gen/", "kvql/_sync/")

# ruff accepts a reason after a dash, mypy needs it in a separate comment
_IGNORE = re.compile(r"#\s*(?:type:\s*ignore|noqa)\b", re.IGNORECASE)
_WITH_REASON = re.compile(r"#\s*(?:type: ignore\[[\w, -]+\]  # \w.+|noqa: [A-Z0-9, ]+ - \w.+)")


def by_hand() -> list[Path]:
    """Return all Python files that are not generated."""
    files = [path for folder in FOLDERS for path in sorted((ROOT / folder).rglob("*.py"))]
    found = [path for path in files if not path.relative_to(ROOT).as_posix().startswith(GENERATED)]
    assert len(found) > 200, "the folders have moved"
    return found


def without_reason(path: Path) -> list[str]:
    """Return the positions of ``noqa`` and ``type: ignore`` comments without a reason."""
    if all(_WITH_REASON.search(line) for line in path.read_text("utf-8").splitlines() if _IGNORE.search(line)):
        return []  # tokenizing all files would take seconds
    with tokenize.open(path) as file:
        comments = [t for t in tokenize.generate_tokens(file.readline) if t.type == tokenize.COMMENT]
    return [
        f"{path}:{c.start[0]}: {c.string}"
        for c in comments
        if _IGNORE.search(c.string) and not _WITH_REASON.search(c.string)
    ]


def test_every_ignore_says_why() -> None:
    assert [position for path in by_hand() for position in without_reason(path)] == []


def test_an_ignore_without_a_reason_is_found(tmp_path: Path) -> None:
    path = tmp_path / "example.py"
    wrong = ["a = 1  # type: ignore", "b = 1  # type: ignore[misc]", "c = 1  # noqa", "d = 1  # noqa: F401"]
    right = ["e = 1  # type: ignore[misc]  # it has no types", "f = 1  # noqa: F401 - a fixture", 'g = "# noqa"']
    path.write_text("\n".join([*wrong, *right]) + "\n")
    assert len(without_reason(path)) == len(wrong)


# Elapsed time depends on other programs, so no test may compare it. Waiting with a timeout is allowed.
_CLOCKS = re.compile(
    r"\b(?:perf_counter|monotonic)(?:_ns)?\(\)\s*-|-\s*(?:time\.)?(?:perf_counter|monotonic)(?:_ns)?\(\)"
)


def on_elapsed_time(path: Path) -> list[str]:
    """Return the lines of a test that measure elapsed time. ``time.process_time`` is allowed instead."""
    lines = path.read_text("utf-8").splitlines()
    return [f"{path}:{number}: {line.strip()}" for number, line in enumerate(lines, 1) if _CLOCKS.search(line)]


def test_no_test_measures_elapsed_time() -> None:
    tests = [path for path in by_hand() if path.name.startswith("test_") or path.name == "busy.py"]
    assert [position for path in tests for position in on_elapsed_time(path)] == []


def test_a_test_that_measures_elapsed_time_is_found(tmp_path: Path) -> None:
    path = tmp_path / "test_example.py"
    now = "monotonic()"
    path.write_text(f"assert time.{now} - start < 1\nends = time.{now} + 5\nspent = start - {now}\n")
    assert len(on_elapsed_time(path)) == 2


_FIXED_SLEEP = re.compile(r"^ +.*\b(?:time|asyncio)\.sleep\((?:0\.[1-9]|[1-9])(?!.*# the pause itself is under test)")


def fixed_sleeps(path: Path) -> list[str]:
    """Return the lines of a test that sleep for 0.1 s or more. Shorter pauses belong to loops that poll."""
    lines = path.read_text("utf-8").splitlines()
    return [f"{path}:{number}: {line.strip()}" for number, line in enumerate(lines, 1) if _FIXED_SLEEP.search(line)]


def test_no_test_sleeps_for_a_fixed_time() -> None:
    assert [position for path in by_hand() if path.name.startswith("test_") for position in fixed_sleeps(path)] == []


def test_a_fixed_sleep_is_found(tmp_path: Path) -> None:
    path = tmp_path / "test_example.py"
    path.write_text("".join(f"    time.sleep({seconds})\n" for seconds in (0.01, 0.3, 2)))
    assert len(fixed_sleeps(path)) == 2
