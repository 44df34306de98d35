"""Find frequent mistakes of style in comments, docstrings, documents and commit subjects (``make check``).

This finds only sentences that match a regular expression in ``HABITS``, and commit subjects that are too long.
"""

from __future__ import annotations

import ast
import io
import re
import subprocess
import sys
import tokenize
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

FOLDERS: Final = ("kvql", "server", "shell", "tools", "bench", "examples", "tests")
GENERATED: Final = ("_gen", "_sync", "v1")
SUBJECT_MAX: Final = 72
HABITS: Final = (
    (
        re.compile(r"(?:^|(?<=[.:;!?] ))(?:Who|Whoever|What|Of(?! this| these)) [^.?!]*(?:[.!]|$)"),
        "begin with the subject",
    ),
    (re.compile(r"(?<![Tt]here )\b(?:is|are) none\b"), 'say what it is, or "not"'),
    (re.compile(r"\b(?:is|are) told\b"), "say who reports, prints or receives it"),
)


class Finding(NamedTuple):
    """A sentence that should be rewritten."""

    path: str
    line: int
    text: str
    advice: str


def paragraphs_of_code(source: str) -> Iterator[tuple[int, str]]:
    """Yield the docstrings, and the comments that follow each other as one text, with the line where each begins."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str):
            yield node.lineno, node.value.value
    begin, lines, last = 0, list[str](), -1
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        if token.type != tokenize.COMMENT or "──" in token.string:
            continue
        if token.start[0] != last + 1:
            if lines:
                yield begin, "\n".join(lines)
            begin, lines = token.start[0], []
        lines.append(token.string.lstrip("# "))
        last = token.start[0]
    if lines:
        yield begin, "\n".join(lines)


def paragraphs_of_page(text: str) -> Iterator[tuple[int, str]]:
    """Yield the paragraphs of a Markdown page, without headings and examples."""
    inside = False
    begin, lines = 0, list[str]()
    for number, line in enumerate([*text.split("\n"), ""], 1):
        if line.lstrip().startswith("```"):
            inside = not inside
        if inside or not line.strip() or line.startswith(("#", "```", "|", "- ", "* ")):
            if lines:
                yield begin, "\n".join(lines)
            lines = []
        if inside or not line.strip() or line.startswith(("#", "```")):
            continue
        begin = begin if lines else number
        lines.append(line.lstrip("-*| "))
    if lines:
        yield begin, "\n".join(lines)


def habits(path: str, paragraphs: Iterator[tuple[int, str]]) -> Iterator[Finding]:
    """Yield each sentence in the paragraphs of a file that matches a pattern in ``HABITS``."""
    for line, paragraph in paragraphs:
        for part in re.split(r"\n\s*\n", paragraph):
            text = " ".join(part.split())
            for pattern, advice in HABITS:
                for found in pattern.finditer(text):
                    if not text[found.end() :].startswith("?"):
                        yield Finding(path, line, found[0][:100], advice)


def long_subjects(folder: Path) -> Iterator[Finding]:
    """Yield the subjects that are too long, of the commits that can still be changed: those that are not pushed."""
    command = ["git", "-C", str(folder), "log", "--no-merges", "--format=%s", "@{upstream}..HEAD"]
    # without an upstream branch or a repository, git fails and prints no subject
    for subject in subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines():
        if len(subject) > SUBJECT_MAX:
            yield Finding("commit", 0, subject, f"at most {SUBJECT_MAX} characters")


def main(folder: Path) -> int:
    """Print all findings; return 1 if there are any."""
    findings = list(long_subjects(folder))
    for name in FOLDERS:
        for path in sorted((folder / name).rglob("*.py")):
            if not set(GENERATED) & set(path.relative_to(folder).parts):
                findings += habits(str(path.relative_to(folder)), paragraphs_of_code(path.read_text("utf-8")))
    for path in [*sorted(folder.glob("*.md")), *sorted((folder / "docs").rglob("*.md"))]:
        findings += habits(str(path.relative_to(folder)), paragraphs_of_page(path.read_text("utf-8")))
    for finding in findings:
        print(f"{finding.path}:{finding.line}: {finding.text!r}: {finding.advice}", file=sys.stderr)
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(Path(__file__).parent.parent))
