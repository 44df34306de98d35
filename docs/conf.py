"""Configure Sphinx for ``make docs``. The pages stay plain Markdown, so that they can also be read without the site."""

from __future__ import annotations

import re
from typing import Any

from docutils import nodes
from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx
from sphinx.transforms import SphinxTransform

import kvql

project = "KVQL"
release = kvql.__version__
extensions = ["myst_parser", "sphinx.ext.autodoc"]
exclude_patterns = ["internals/adr/template.md"]
myst_heading_anchors = 4
smartquotes = False  # they would change quotes and dashes that readers must type
highlight_language = "text"
autodoc_member_order = "bysource"
autodoc_typehints = "none"
html_theme = "furo"
html_title = f"KVQL {release}"
html_show_copyright = False
html_copy_source = False

INDEXES = {
    "index": r"\w[\w/-]*",
    "reference/index": r"[\w-]+",
    "internals/index": r"[\w/-]+",
    "internals/adr/README": r"\d[\w-]+",
}
"""The pages whose links make the menu, each with a pattern for the pages below it."""


def add_menu(app: Sphinx, page: str, source: list[str]) -> None:
    """Add a group to the menu for each section of an index."""
    if page not in INDEXES:
        return
    sections = re.split(r"^(?=## )", source[0], flags=re.MULTILINE)
    for n, section in enumerate(sections):
        if links := "\n".join(dict.fromkeys(re.findall(rf"\]\(({INDEXES[page]})\.(?:md|rst)\)", section))):
            caption = f":caption: {section.splitlines()[0].lstrip('# ')}\n" if n else ""
            sections[n] += f"\n```{{toctree}}\n:hidden:\n{caption}\n{links}\n```\n\n"
    source[0] = "".join(sections)


class Anchors(SphinxTransform):
    """Let links refer to ``<a id="…">``. MyST itself knows only the anchors of headings."""

    default_priority = 200  # before MyST resolves the links inside a page

    def apply(self, **options: Any) -> None:
        for node in self.document.findall(nodes.raw):
            for name in re.findall(r'<a id="([^"]+)"', node.astext()):
                self.document.myst_slugs[name] = (node.line, name, name)


def setup(app: Sphinx) -> None:
    app.connect("source-read", add_menu)
    app.add_transform(Anchors)
    for transcript in (
        "kvql-session",
        "kvql-server",
        "kvql-terminal",
        "kvql-prompt",
        "kvql-redis",
        "redis-cli",
        "exchange",
    ):
        app.add_lexer(transcript, TextLexer)
