"""Separate differences of wording from those of results, and look the latter up in ``accepted.toml``."""

import difflib
import re
import tomllib
from collections.abc import Sequence
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

_ADVICE = re.compile(r"^(?:(?:HINT|NOTICE|WARNING|DETAIL|LINE \d+)\b.*| *\^+)(?:\n|\Z)", re.MULTILINE)
_ERROR = re.compile(r"^(ERROR \w{5}).*", re.MULTILINE)
_FAILS = re.compile(r"# fails(?! with )")
"""Marks a statement that must raise. The manual's examples use "fails with" to describe what could happen."""
_NEVER_RAISED = frozenset({"DoubtWarning", "RollbackWarning", "SlipWarning"})
"""``-W error`` does not raise these classes, so a new warning of theirs is no break."""


class Difference(NamedTuple):
    file: str
    program: str
    """A statement, a command, or the name of a test."""
    shown: str


def without_advice(output):
    """Keep of an error only its code, and drop notices and hints."""
    return _ERROR.sub(r"\1", _ADVICE.sub("", output))


def meaning(statement, output):
    """Return the lines of a statement's output without their wording: rows, codes, and the numbers of messages."""
    lines = []
    for line in without_advice(output).strip("\n").split("\n"):
        if line.startswith("ERROR "):
            lines.append(line)
        elif statement.upper().startswith("EXPLAIN"):  # a plan is for people, and may improve
            continue
        elif line.startswith(" "):
            lines.append("|".join(cell.strip() for cell in line.split("|")))
        elif numbers := re.findall(r"\d[\d,]*", line):
            lines.append(" ".join(numbers))
    return lines


class Step(NamedTuple):
    """A statement or a command, and what it gave under one release."""

    text: str
    result: str = ""
    printed: str = ""
    """The output of a statement for people. Its wording may change."""
    error: str = ""
    """The class and the code of an exception."""
    message: str = ""
    warnings: Sequence[str] = ()

    def outcome(self, ignored=()):
        lines = [*self.result.splitlines(), *meaning(self.text, self.printed)]
        if self.error:
            lines.append(f"raises {self.error}")
        return lines + [f"warns {name}" for name in self.warnings if name not in ignored]


def between_runs(file, released, today):
    """Yield the steps of a program whose outcomes differ, and those that did not do their job under the release."""
    for before, now in zip_longest(released, today, fillvalue=Step("a step that did not run", result="nothing")):
        text = " ".join(before.text.split())
        # a mistake in a program would be the same under both releases, and so check nothing
        if bool(before.error) != bool(_FAILS.search(before.text)):
            yield Difference(file, text, f"`# fails` does not fit the release: {before.error} {before.message}")
        new_advice = _NEVER_RAISED.difference(before.warnings)
        lines = list(difflib.unified_diff(before.outcome(), now.outcome(new_advice), "released", "today", lineterm=""))
        if lines:
            yield Difference(file, text, "\n".join([*lines, now.message]).strip())


def accepted():
    return tomllib.loads(Path(__file__).with_name("accepted.toml").read_text(encoding="utf-8")).get("difference", [])


def corrections(upgrading):
    """Return the corrected results of a release's upgrade notes."""
    return upgrading.partition("\n## Corrected results\n")[2].partition("\n## ")[0]


def covers(entry, difference):
    # the cases of a test share an entry
    names = difference.program, difference.program.partition("[")[0]
    return entry["file"] == difference.file and entry["program"] in names and entry["shows"] in difference.shown


def complaints(differences, entries, upgrading, *, is_whole):
    """Return a text for each difference without an entry, and for each entry without a reason or a difference."""
    found = []
    for difference in differences:
        if not any(covers(entry, difference) for entry in entries):
            found.append(f"{difference.file}: {difference.program}\n{difference.shown}")
    for entry in entries:
        name = f"accepted.toml: {entry['file']}: {entry['program']}"
        is_test = entry["file"].startswith("tests/kvql/")
        if "corrected" in entry:
            if not entry["corrected"] or entry["corrected"] not in corrections(upgrading):
                found.append(f"{name}\nthe corrected results in the upgrade notes lack {entry['corrected']!r}")
        elif not (is_test and (entry.get("wording") or entry.get("private") or entry.get("warned"))):
            found.append(f"{name}\nthe entry needs a reason")
        if is_whole and not any(covers(entry, difference) for difference in differences):
            found.append(f"{name}\nthis difference does not occur; remove the entry")
    return found
