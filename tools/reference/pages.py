"""Write the pages of the statements, the index, and the page that describes the boxes of the diagrams."""

from __future__ import annotations

import re
import textwrap
from typing import Final

from tools.reference import diagrams, examples, syntax
from tools.reference.statements import ANCHOR, Page, Statement, read_toml

HEAD: Final = "<!-- Made by tools/make_reference.py: never edited, run `make reference`. -->\n\n"
_FORM_WIDTH: Final = 88
_NOTE: Final = "<!-- `make reference` writes each statement, from its anchor to its diagram. -->\n\n"
_STATEMENT: Final = re.compile(
    ANCHOR.pattern + r"(?:\n## [^\n]*\n\n```kvql.*?^\[!\[Diagram[^\n]*\n)?", re.MULTILINE | re.DOTALL
)


def anchor(text: str) -> str:
    """Return the name by which links refer to a section. It is made from the title."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")


def paragraph(text: str) -> str:
    return textwrap.fill(text, 118, break_long_words=False, break_on_hyphens=False) + "\n"


def section(name: str, title: str, *blocks: str) -> str:
    """Return the Markdown text of a section. Links can refer to it as ``#name``."""
    return "\n".join([f'<a id="{name}"></a>\n', f"## {title}\n", *blocks])


# ── statements ────────────────────────────────────────────────────────────────────────────────────────────────────


def statements(page: Page) -> dict[str, str]:
    """Return a page with the sections of its statements written anew, and their diagrams, by file name."""
    sections = {s.rule: _statement(s) for s in page.statements}
    text = _STATEMENT.sub(lambda found: sections[found[1]], page.text.removeprefix(_NOTE))
    files = {page.file: _NOTE + text if sections else text}
    for s in page.statements:
        files[f"diagrams/{s.rule}.svg"] = diagrams.svg(syntax.of_rule(s.rule), s.title)
    return files


def _form(text: str) -> str:
    """Break a long form before its optional clauses, so that it fits the page."""
    first, *clauses = re.split(r" (?=\[+[A-Z]|\| [A-Z])", text)
    lines = [first]
    for clause in clauses:
        if len(lines[-1]) + len(clause) < _FORM_WIDTH:
            lines[-1] += f" {clause}"
        else:
            lines.append(f"    {clause}")
    return "\n".join(lines)


def _statement(statement: Statement) -> str:
    example = examples.run(statement)
    label = "kvql parse" if not example.ran else "kvql-session"
    setup = f" setup={statement.rule}" if example.ran and example.setup else ""
    blocks = [
        f"```{label}{setup}\n{example.text}\n```\n",
        paragraph(statement.text),
        "```text\n" + "\n".join(map(_form, statement.forms)) + "\n```\n",
        f"[![Diagram](diagrams/{statement.rule}.svg)](parts.md)\n",
    ]
    return section(statement.rule, statement.title, *blocks)


# ── parts ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def parts() -> dict[str, str]:
    """Return the page that describes the boxes of the diagrams, and its own diagrams, by file name."""
    entries = read_toml("parts.toml")["part"]
    files: dict[str, str] = {}
    sections = []
    for part in entries:
        blocks = [f"See [the details]({part['see']}).\n" if "see" in part else paragraph(part["text"])]
        if rule := part.get("rule"):
            blocks.append(f"![Diagram](diagrams/{rule}.svg)\n")
            files[f"diagrams/{rule}.svg"] = diagrams.svg(syntax.of_rule(rule), part["name"])
        sections.append("\n".join([f"## {part['name']}\n", *blocks]))
    files["parts.md"] = (
        HEAD
        + "# Parts of statements\n\nThis page explains the boxes in the syntax diagrams. Type the green words and"
        + " symbols exactly as shown. Keywords can be in upper or lower case.\n\n"
        + "\n".join(sections)
    )
    return files


# ── the index ─────────────────────────────────────────────────────────────────────────────────────────────────────


def index(pages: list[Page]) -> str:
    return (
        HEAD
        + "# The KVQL language\n\n"
        + paragraph(
            "KVQL follows PostgreSQL, except where these pages say otherwise. A five-character code such as 22023 "
            "identifies [an error](errors.md). In syntax summaries, `[…]` marks an optional part, `|` separates "
            "alternatives, and `…` marks repetition. `ns` stands for a namespace, `k` for a key, and `e` for an "
            "expression. The formal grammar is in [kvql.lark](../../grammar/kvql.lark). For more examples, type "
            "`help` in the shell."
        )
        + "\n"
        + "".join(map(_entry, pages))
        + "- [Functions and operators](functions.md)\n- [Types and columns](types.md)\n"
        + "- [Parts of statements](parts.md)\n- [Errors](errors.md)\n"
    )


def _entry(page: Page) -> str:
    title = re.findall(r"^# (.*)", page.text, re.MULTILINE)[0]
    links = ", ".join(f"[{s.title}]({page.file}#{s.rule})" for s in page.statements)
    return f"- [{title}]({page.file})" + (f": {links}\n" if links else "\n")
