"""Check that every rule of the language has a golden script. ``--list`` prints the scripts of each rule.

A rule is a passage of docs/reference, with examples or sentences, that ends with ``<!-- rules 4.12 4.13 -->``. It
begins after the heading or the comment before it. A script names its rules at the top (``--! rule 4.12 4.13``).
A rule that no script can show, such as one about times, names a test instead:
``<!-- rules 4.12 4.13=tests/kvql/test_dbapi.py::test_name -->``. The test must exist.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from tests.golden import harness  # noqa: E402 - needs the path from above

_END_OF_PASSAGE: Final = re.compile(r"^#+ .*|^<!-- rules\s([^>]*)-->", re.MULTILINE)


class Rule(NamedTuple):
    """A rule. ``test`` is the (path, function) of a test that replaces a script."""

    id: str
    text: str
    test: tuple[str, str] | None


def reference() -> str:
    """Return the text of all pages of the reference."""
    return "\n".join(page.read_text(encoding="utf-8") for page in sorted(ROOT.glob("docs/reference/*.md")))


def read(page: str) -> list[Rule]:
    """Return the rules in the text of ``docs/reference``."""
    out = []
    start = 0
    for found in _END_OF_PASSAGE.finditer(page):
        passage = page[start : found.start()].strip()
        start = found.end()
        for entry in (found[1] or "").split():
            number, _, named_test = entry.partition("=")
            path, _, function = named_test.partition("::")
            out.append(Rule(number, passage, (path, function) if named_test else None))
    return out


def shown(folder: Path) -> dict[str, list[str]]:
    """Return, for each rule of the language, the golden scripts that name it."""
    out: dict[str, list[str]] = {}
    for path in sorted(folder.glob("*/*.kvql")):
        for rule in harness.read(path).rules:
            out.setdefault(rule, []).append(f"{path.parent.name}/{path.stem}")
    return out


def problems(rules: list[Rule], scripts: dict[str, list[str]], root: Path = ROOT) -> Iterator[str]:
    """Yield a message for each rule without a script or test, and for each other mistake."""
    known = [rule.id for rule in rules]
    for rule in rules:
        has = scripts.get(rule.id, [])
        if known.count(rule.id) > 1:
            yield f"rule {rule.id} stands twice"
        if not rule.text:
            yield f"rule {rule.id} has neither an example nor a sentence"
        elif rule.test is not None and not _exists(root, *rule.test):
            yield f"rule {rule.id} names {'::'.join(rule.test)}, which does not exist"
        elif not (rule.test or has):
            yield f"rule {rule.id} has no golden script"
    for unknown in sorted(scripts.keys() - set(known)):
        yield f"{', '.join(scripts[unknown])} names rule {unknown}, which docs/reference does not have"


def _exists(root: Path, path: str, name: str) -> bool:
    file = root / path
    text = file.read_text(encoding="utf-8") if file.is_file() else ""
    return re.search(rf"^\s*(?:async )?def {name}\(", text, re.MULTILINE) is not None


def main() -> None:
    rules, scripts = read(reference()), shown(ROOT / "tests" / "golden")
    if sys.argv[1:] == ["--list"]:
        for rule in rules:
            where = "::".join(rule.test) if rule.test else ""
            print(f"{rule.id}\t{', '.join(filter(None, [*scripts.get(rule.id, []), where])) or '-'}")
    wrong = list(problems(rules, scripts))
    if wrong:
        sys.exit("\n".join(wrong))
    print(f"all {len(rules)} rules of the language have golden scripts or tests")


if __name__ == "__main__":
    main()
