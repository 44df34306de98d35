"""Separate differences of wording from those of results, and look the latter up in ``accepted.toml``."""

import difflib
import re
import tomllib
from pathlib import Path
from typing import NamedTuple

_ADVICE = re.compile(r"^(?:(?:HINT|NOTICE|WARNING|DETAIL|LINE \d+)\b.*| *\^+)(?:\n|\Z)", re.MULTILINE)
_ERROR = re.compile(r"^(ERROR \w{5}).*", re.MULTILINE)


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


def statements_of(transcript, statements):
    """Split a transcript into the outputs of these statements."""
    outputs = []
    rest = transcript
    for statement in reversed(statements):
        before, found, output = ("\n" + rest).rpartition("\n> " + statement.replace("\n", "\n  "))
        assert found, f"the transcript lacks the statement {statement!r}"
        outputs.append(output.removeprefix(";").removeprefix("\n"))
        rest = before
    return outputs[::-1]


def between_outputs(file, program, released, today):
    lines = difflib.unified_diff(released.splitlines(), today.splitlines(), "released", "today", lineterm="")
    return Difference(file, " ".join(program.split()), "\n".join(lines))


def between_transcripts(file, released, blocks):
    """Yield the statements whose output differs in more than its wording."""
    for block, output in zip(blocks, statements_of(released, [block.statement for block in blocks]), strict=True):
        if meaning(block.statement, output) != meaning(block.statement, block.shown()):
            yield between_outputs(file, block.statement, output, block.shown())


def accepted():
    return tomllib.loads(Path(__file__).with_name("accepted.toml").read_text(encoding="utf-8")).get("difference", [])


def corrections(upgrading):
    """Return the corrected results of a release's page in ``docs/upgrading``."""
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
        is_test = entry["file"].endswith(".py")
        if "corrected" in entry:
            if not entry["corrected"] or entry["corrected"] not in corrections(upgrading):
                found.append(f"{name}\nthe newest corrected results in docs/upgrading lack {entry['corrected']!r}")
        elif not (is_test and (entry.get("wording") or entry.get("private"))):
            found.append(f"{name}\nthe entry needs a reason")
        if is_whole and not any(covers(entry, difference) for difference in differences):
            found.append(f"{name}\nthis difference does not occur; remove the entry")
    return found
