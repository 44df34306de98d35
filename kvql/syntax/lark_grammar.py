"""Offer the grammar to programs that use Lark. KVQL's own parser follows Lark's tables, and never imports it."""

from __future__ import annotations

from importlib.resources import files
from typing import Any
from unittest.mock import patch

from kvql.support.packages import needed_for

with needed_for("kvql.grammar()"):
    from lark import Lark


def grammar(start: str = "script", **options: Any) -> Lark:
    """Return a new Lark LALR parser for the KVQL grammar.

    ``start`` is the name of a rule, such as ``script``, ``statement`` or ``expr``, and ``options`` are passed to
    ``lark.Lark``. Compiling the grammar takes several seconds, so consider passing ``cache=True``.

    The parser returns Lark trees rather than ``kvql.ast`` nodes. It doesn't check anything that a grammar can't
    express, such as whether a date is valid.
    """
    text = files("kvql._gen").joinpath("kvql.lark").read_text(encoding="utf-8")
    # with interegular installed, Lark would search for colliding terminals, which takes longer than the rest
    with patch("lark.lexer.has_interegular", False):
        return Lark(text, start=start, **{"parser": "lalr", "lexer": "contextual", **options})
