"""Parse text into a syntax tree, and answer questions about text for editors and error messages.

The stages below turn a text into a tree. Start reading at ``scripts``, and follow it into ``lalr_parser``.

1. ``grammar/kvql.lark`` defines the language. ``tools/make_grammar.py`` lets Lark check it and compute the LALR tables,
   and writes them to ``kvql/_gen/tables.py``. At run time neither Lark nor the grammar file is needed. The tests
   compare this parser with Lark's, token for token.
2. ``tables`` prepares these tables for the parser. For each state of the parser, it makes a regular expression that
   finds only the words that the grammar accepts there. So in ``GET select``, the second word is a key, not a keyword.
3. ``scripts`` splits a text or a stream into statements. There are two fast ways to read many similar statements:
   ``bulk_put_parser`` reads a series of ``PUT k v;`` as a list of keys and a list of values, and ``shapes`` reads
   statements that differ from an earlier one only in their constants.
4. ``lalr_parser`` parses all other statements. For each grammar rule, it calls a function of ``build``.
5. ``build`` contains these functions. They make the nodes of the syntax tree and check numbers and escapes.
6. ``checks`` checks what a grammar cannot express: length, depth, and where a subquery is allowed. With
   ``misreadings``, it also refuses text that would be misread, such as an option that would be taken for a comment.

If a statement has a syntax error, ``trace`` parses it again, and records the words before the error. From this record,
``syntax_errors`` and ``hints`` make the error message, with the help of ``repair`` and ``open_quotes``. ``assist`` uses
it for colours and completion in editors.

The package ``dumps`` reads the dumps of PostgreSQL and SQLite.

Positions count characters (code points). ``parse`` counts them from the start of the whole text, and ``parse_script``
from the start of each statement. An error contains the text in which its position counts (``Error.source``).
"""

from typing import TYPE_CHECKING, Any

from kvql.parser.bulk_put_parser import Columns
from kvql.parser.scripts import Parsed, parse, parse_script, read_columns, read_statements, statements
from kvql.support.imports import load

if TYPE_CHECKING:
    from kvql.parser.assist import Expected, Token, expected, is_complete, open_quote, tokens

__all__ = [
    "Columns",
    "Expected",
    "Parsed",
    "Token",
    "expected",
    "is_complete",
    "open_quote",
    "parse",
    "parse_script",
    "read_columns",
    "read_statements",
    "statements",
    "tokens",
]


def __getattr__(name: str) -> Any:
    """Import the names that few programs need."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(load("kvql.parser.assist"), name)
