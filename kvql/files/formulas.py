"""Keep a spreadsheet from running a text of a CSV file as a formula.

EXPORT puts an apostrophe before such a text, and before a text that already looks escaped. IMPORT removes exactly this
apostrophe, so every text comes back as it was. A text such as ``-12.5`` or ``+49 170 1234567`` can't call anything, so
it isn't escaped. Exports of 0.10 have an apostrophe there too, which IMPORT still removes.

The signs are those of OWASP's page "CSV Injection".
"""

from __future__ import annotations

import re
from typing import Final

from kvql.support.patterns import lazy_pattern

SIGNS: Final = "=+-@\t\r\n＝＋－＠"
_HARMLESS: Final = "0123456789 +-.,()"
_FORMULA: Final = lazy_pattern(f"'*[{re.escape(SIGNS)}]")


def is_formula(text: str) -> bool:
    """Return whether a text needs an apostrophe."""
    return _FORMULA.match(text) is not None and bool(text.strip(_HARMLESS))


def unescaped(cell: str) -> str:
    return cell[1:] if cell[:1] == "'" and _FORMULA.match(cell) else cell


def is_text_formula(cell: str) -> bool:
    """Return whether a cell is like ``="00601"``, with which programs keep a spreadsheet from reading a number."""
    return cell[:2] == '="' and len(cell) > 2 and cell[-1] == '"' and '"' not in cell[2:-1].replace('""', "")


def plain(cell: str) -> str:
    """Return the text that a spreadsheet shows for a cell."""
    return cell[2:-1].replace('""', '"') if is_text_formula(cell) else unescaped(cell)
