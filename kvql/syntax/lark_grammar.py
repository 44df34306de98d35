"""Offer the grammar to programs that use Lark. KVQL's own parser follows Lark's tables, and never imports it."""

from __future__ import annotations

from importlib.resources import files
from typing import Any
from unittest.mock import patch

from kvql.support.packages import needed_for

with needed_for("kvql.grammar()"):
    from lark import Lark


def grammar(start: str = "script", **options: Any) -> Lark:
    """Return KVQL's grammar as a new LALR parser of Lark. Compiling it takes seconds; ``cache=True`` keeps the result.

    ``start`` names a rule, such as ``script``, ``statement`` or ``expr``. ``options`` go to ``lark.Lark``. The parser
    returns Lark's trees, not those of ``kvql.ast``, and does not check what a grammar cannot express, such as dates.
    """
    text = files("kvql._gen").joinpath("kvql.lark").read_text(encoding="utf-8")
    # with interegular installed, Lark would search for colliding terminals, which takes longer than the rest
    with patch("lark.lexer.has_interegular", False):
        return Lark(text, start=start, **{"parser": "lalr", "lexer": "contextual", **options})
