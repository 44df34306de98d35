"""Read the statements from the comments of the grammar, and find the page of each."""

from __future__ import annotations

import re
import tomllib
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from kvql import ast
from tools.make_grammar import GRAMMAR, statement_docs

ROOT: Final = Path(__file__).resolve().parents[2]
FOLDER: Final = ROOT / "docs" / "reference"

ANCHOR: Final = re.compile(r'^<a id="(\w+)"></a>\n', re.MULTILINE)
"""The line that places a statement in a page. It has the name of the grammar rule."""
PAGES: Final = (
    "data",
    "short-forms",
    "queries",
    "writes",
    "collections",
    "expressions",
    "slips",
    "transactions",
    "undo",
    "namespaces",
    "tables",
    "schemas",
    "catalog",
    "users",
    "scripts",
    "differences",
)
"""The pages whose rules are written by hand, in the order of the index."""
# The syntax tree classes of statements whose grammar rule has another name than the class.
_NODES: Final[dict[str, tuple[type, ...]]] = {
    "cancel": (ast.CancelSession,),
    "create_table": (ast.CreateNamespace,),
    "create_materialized_view": (ast.CreateView,),
    "create_queue": (ast.CreateNamespace,),
    "alter_table": (ast.Alter,),
    "alter_sequence": (ast.Alter,),
    "drop_table": (ast.Drop,),
    "drop_absent": (ast.Drop,),
    "alter_schema": (ast.Alter,),
    "alter_type": (ast.Alter,),
    "drop_schema": (ast.Drop,),
    "drop_type": (ast.Drop,),
    "create_temporary": (ast.CreateNamespace,),
    "pragma": (ast.SetConstraints, ast.UseRules),
    "copy": (ast.Export,),
    "copy_from": (ast.Import,),
    "from_first": (ast.Select,),
    "summarize": (ast.Select,),
    "grant": (ast.Grant, ast.GrantRole),
    "revoke": (ast.Grant, ast.GrantRole),
}


@dataclass(frozen=True)
class Statement:
    """A statement. Its syntax (``forms``) and description (``text``) come from the comment above its grammar rule."""

    rule: str
    title: str
    forms: tuple[str, ...]
    text: str
    nodes: tuple[type, ...]


@dataclass(frozen=True)
class Page:
    """A page with rules, and the statements that it places."""

    file: str
    text: str
    statements: tuple[Statement, ...]


def read_toml(name: str) -> dict[str, Any]:
    return tomllib.loads((FOLDER / name).read_text(encoding="utf-8"))


def pages() -> list[Page]:
    """Return the pages with rules. Fail unless they place each statement of the grammar once."""
    docs = statement_docs(GRAMMAR.read_text(encoding="utf-8"))
    titles = _titles({rule: doc.forms.split("\n")[0] for rule, doc in docs.items()})
    unplaced = {r: Statement(r, titles[r], tuple(d.forms.split("\n")), d.text, _nodes_of(r)) for r, d in docs.items()}
    out = []
    for name in PAGES:
        text = (FOLDER / f"{name}.md").read_text(encoding="utf-8")
        try:
            out.append(Page(f"{name}.md", text, tuple(map(unplaced.pop, ANCHOR.findall(text)))))
        except KeyError as e:
            raise SystemExit(f"docs/reference/{name}.md places {e}, which is unknown or placed twice") from None
    if unplaced:
        lines = ", ".join(f'<a id="{rule}"></a>' for rule in unplaced)
        raise SystemExit(f"add each of these lines to a page of docs/reference: {lines}")
    return out


def _nodes_of(rule: str) -> tuple[type, ...]:
    return _NODES.get(rule) or (getattr(ast, "".join(word.capitalize() for word in rule.split("_"))),)


def _titles(forms: dict[str, str]) -> dict[str, str]:
    """Return a title for each statement: its first keywords, or ``UPDATE … SET`` if another statement has the same
    ones."""
    keywords = {rule: re.findall(r"\b(?!AS\b)[A-Z]{2,}", form) for rule, form in forms.items()}
    short = {rule: re.match(r"[A-Z]+( [A-Z]{2,}(?!\S))*", form) for rule, form in forms.items()}
    titles = {rule: match[0] for rule, match in short.items() if match}
    named_by_rule = ("create_view", "create_materialized_view", "comment_on", "set_constraints", "copy_from")
    titles |= {rule: rule.replace("_", " ").upper() for rule in named_by_rule}
    count = Counter(titles.values())
    return {
        rule: f"{title} … {keywords[rule][1]}" if count[title] > 1 and len(keywords[rule]) > 1 else title
        for rule, title in titles.items()
    }
