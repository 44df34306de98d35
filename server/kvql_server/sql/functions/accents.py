"""Define the two functions that remove accents.

DuckDB's ``strip_accents`` drops the combining marks of every script, and leaves letters such as ``ø`` and ``ß`` alone.
PostgreSQL's ``unaccent`` replaces those letters and typographic punctuation too, but leaves most other scripts alone.
PostgreSQL reads its replacements from a file. We derive them from the Unicode database, and list the exceptions.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from kvql import errors
from kvql.values import Type
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.lengths import check_length
from kvql_server.sql.expressions.library.signatures import TEXT, Signature

_IRREGULAR: Final = {
    entry[0]: entry[1:]
    for line in (
        "ÐD ðd ÞTH þth ßss ẞSS ıi ĸq ŉ'n ŊN ŋn ƉD ƐE ɛe ƖI ȷj ȸdb ȹqp ɄU ʉu ẜs ẝs ỺLL ỻll ỼV ỽv ЁЕ ёе",
        "¡! ¿? «<< »>> ‹< ›> ‘' ’' ‚, ‛' ′' ʹ' ʻ' ʼ' ʽ' “\" ”\" „,, ‟\" ″\" ʺ\" ⁅[ ⁆] 、, 。.",
        "\xad- ‐- ‑- ‒- –- —- ―- −- ±+/- ×* ⁎* ÷/ ⁄/ ∕/ ‖|| ©(C) ®(R) ℗(P) ℃°C ℉°F",
        "₠CE ₢Cr ₣Fr. ₤L. ₧Pts ₹Rs ₺TL",
    )
    for entry in line.split()
}
"""The replacements that don't follow from the Unicode database. Each entry is a character and its replacement."""
_UNCHANGED: Final = frozenset("ƟȠȢȣɋẛǢǣǼǽǾǿ₨≠≮≯")
"""The characters that PostgreSQL keeps, although the rules below would replace them."""
_LATIN_LETTER: Final = re.compile(r"LATIN (SMALL|CAPITAL) (?:LETTER|LIGATURE) ([A-Z]{1,2})(?: WITH .*)?")
_ACCENTS: Final = re.compile("[\u0300-\u0362\u20dd-\u20e0\u20e2-\u20e4]")


def _replace_each(text: str, replacement: Callable[[str], str]) -> str:
    replacements = {character: replacement(character) for character in set(text)}
    check_length(sum(map(len, map(replacements.__getitem__, text))))
    return "".join(map(replacements.__getitem__, text))


@lru_cache(maxsize=4096)
def _without_marks(character: str) -> str:
    parts = unicodedata.normalize("NFD", character)
    return "".join([part for part in parts if not unicodedata.category(part).startswith("M")])


def strip_accents(text: str) -> str:
    # Composing the result puts Korean syllables together again.
    return text if text.isascii() else unicodedata.normalize("NFC", _replace_each(text, _without_marks))


@lru_cache(maxsize=4096)
def _unaccented(character: str) -> str:
    if character in _IRREGULAR:
        return _IRREGULAR[character]
    if _ACCENTS.match(character):
        return ""
    decomposition = unicodedata.decomposition(character)
    is_duplicate = len(decomposition.split()) == 1  # such as the Kelvin sign, which is another code point for K
    if character in _UNCHANGED or is_duplicate or decomposition.startswith(("<super>", "<sub>", "<circle>")):
        return character
    name = unicodedata.name(character, "")
    if name.startswith(("GREEK SMALL LETTER", "GREEK CAPITAL LETTER")):
        return _without_marks(character)
    plain = _ACCENTS.sub("", unicodedata.normalize("NFKD", character)).replace("\N{FRACTION SLASH}", "/")
    if plain.isascii() and plain.strip():
        return plain
    if letter := _LATIN_LETTER.fullmatch(name):  # a stroke or a hook isn't a separate character
        return letter[2].lower() if letter[1] == "SMALL" else letter[2]
    return character


def unaccent(text: str) -> str:
    return text if text.isascii() else _replace_each(text, _unaccented)


def _unaccent_with(dictionary: str, text: str) -> str:
    if dictionary.lower().removeprefix("public.") != "unaccent":
        message = f"text search dictionary {shorten(dictionary)} does not exist"
        raise errors.error(errors.NO_SUCH_OBJECT, message, hint="the only dictionary is 'unaccent'")
    return unaccent(text)


define(
    "strip_accents",
    [Signature([TEXT], Type.TEXT, strip_accents)],
    Help(
        "texts",
        "strip_accents(text)",
        "Removes accents and other combining marks, as in DuckDB.",
        ["strip_accents('Crème, Łódź, Straße')"],
    ),
)
define(
    "unaccent",
    [Signature([TEXT], Type.TEXT, unaccent), Signature([TEXT, TEXT], Type.TEXT, _unaccent_with)],
    Help(
        "texts",
        "unaccent(text)",
        "Removes accents, as in PostgreSQL. It also replaces ligatures, letters such as `ø`, and curly quotes.",
        ["unaccent('Crème, Łódź, Straße')"],
    ),
    growth=2,
)
