"""Define the functions and operators of PostgreSQL's extension ``pg_trgm``, which measure how similar texts are.

A *trigram* is three successive characters of a word in lower case, with two spaces before the word and one after it.
All results equal PostgreSQL's, so a trigram beyond ASCII is a hash of three bytes, as it is there.
"""

from __future__ import annotations

import re
import struct
import unicodedata
from collections.abc import Callable, Iterator
from functools import cache, lru_cache, partial
from typing import Final

from kvql import errors
from kvql.language.dialects import POSTGRES
from kvql.language.functions import Volatility
from kvql.values import Json
from kvql.values.sql_types import named
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.like import lower
from kvql_server.sql.expressions.library.signatures import FLOAT, TEXT, Signature
from kvql_server.sql.functions.session import set_config
from kvql_server.sql.session_settings import settings_of

_LENGTH_MAX: Final = 1 << 20
_STEPS_MAX: Final = 1 << 22
"""The limit for the work of one search for the most similar part of a text. It takes about a second."""
_KEPT_MAX: Final = 200
_THRESHOLD: Final = "pg_trgm.similarity_threshold"
_ASCII_WORD: Final = re.compile(r"[a-z0-9]+")
_real: Final = types.of(named("real"), Rules(POSTGRES)).cast
_help: Final = partial(Help, "similar texts")

# ── trigrams ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _is_in_word(character: str) -> bool:
    """Follow the C library, which counts the vowel signs of Indian and other scripts as letters, but no accents."""
    category = unicodedata.category(character)
    if category == "Mn":
        return "\u0590" <= character < "\u1ab0" and unicodedata.combining(character) not in (7, 9, 107, 122, 220, 230)
    return category[0] == "L" or category in ("Nd", "Nl", "Mc")


def _words(text: str) -> list[str]:
    if len(text) > _LENGTH_MAX:
        raise errors.error(
            errors.LIMIT, f"string is too long for trigram matching (the limit is {_LENGTH_MAX:,} characters)"
        )
    if text.isascii():
        return _ASCII_WORD.findall(text.lower())
    gaps = {ord(one): " " for one in set(text) if not _is_in_word(one)}
    return lower(text.translate(gaps)).split()


@cache
def _crc_table() -> list[int]:
    table = []
    for entry in range(256):
        for _ in range(8):
            entry = entry >> 1 ^ (0xEDB88320 if entry & 1 else 0)
        table.append(entry)
    return table


def _hashed(trigram: str) -> str:
    """Return three bytes of PostgreSQL's old CRC, which shifts to the left with the table for shifts to the right."""
    table = _crc_table()
    crc = 0xFFFFFFFF
    for byte in trigram.encode():
        crc = table[crc >> 24 ^ byte] ^ (crc << 8 & 0xFFFFFFFF)
    return (crc ^ 0xFFFFFFFF).to_bytes(4, "little")[:3].decode("latin-1")


def _of_word(word: str) -> list[str]:
    padded = f"  {word} "
    trigrams = [padded[at : at + 3] for at in range(len(word) + 1)]
    if word.isascii():
        return trigrams
    return [one if one.isascii() else _hashed(one) for one in trigrams]


def _computed_set(text: str) -> frozenset[str]:
    return frozenset([one for word in set(_words(text)) for one in _of_word(word)])


_kept_set: Final = lru_cache(maxsize=4)(_computed_set)
"""One operand is usually the same for all rows."""


def _set_of(text: str) -> frozenset[str]:
    return _kept_set(text) if len(text) <= _KEPT_MAX else _computed_set(text)


def show_trigrams(text: str) -> Json:
    def signed(trigram: str) -> list[int]:
        return [ord(one) ^ 0x80 for one in trigram]

    def shown(trigram: str) -> str:
        return trigram if re.fullmatch("[A-Za-z0-9 ]+", trigram) else "0x" + trigram.encode("latin-1").hex()

    return Json.dump([shown(one) for one in sorted(_set_of(text), key=signed)])


# ── similarity ────────────────────────────────────────────────────────────────────────────────────────────────────


def similarity(one: str, other: str) -> float:
    """Return the share of all trigrams that both texts have."""
    own, others = _set_of(one), _set_of(other)
    shared = len(own & others)
    return shared / (len(own) + len(others) - shared) if shared else 0.0


def word_similarity(part: str, text: str, *, is_strict: bool = False) -> float:
    """Return the greatest similarity between ``part`` and a series of trigrams of ``text``. If ``is_strict``, the
    series consists of whole words."""
    wanted = _set_of(part)
    series: list[str] = []
    starts = set[int]()
    for word in _words(text):
        starts.add(len(series))
        series += _of_word(word)
    return max(_best_parts(wanted, series, starts if is_strict else None), default=0.0)


def _best_parts(wanted: frozenset[str], series: list[str], starts: set[int] | None) -> Iterator[float]:
    """Yield the similarity of the best part that ends at each possible place. As in PostgreSQL, the start of the part
    never moves back. ``starts`` has the places at which words begin, if only these count."""
    low = 0
    if starts is None:  # the part begins at the first shared trigram
        low = next((at for at, one in enumerate(series) if one in wanted), len(series))
    last: dict[str, int] = {}  # the different trigrams of the part, each with its last place
    shared = steps = 0
    for high in range(low, len(series)):
        trigram = series[high]
        if trigram in wanted and trigram not in last:
            shared += 1
        last[trigram] = high
        is_end = trigram in wanted if starts is None else high + 1 in starts or high + 1 == len(series)
        if not is_end or not shared:
            continue
        steps += high - low
        if steps > _STEPS_MAX:
            raise errors.error(
                errors.LIMIT, "the strings are too long for word_similarity", hint="use similarity() instead"
            )
        best, start = _best_start(wanted, series, starts, last, range(low, high + 1), shared)
        for at in range(low, start):
            if last[series[at]] == at:
                del last[series[at]]
                shared -= series[at] in wanted
        low = start
        yield best


def _best_start(
    wanted: frozenset[str], series: list[str], starts: set[int] | None, last: dict[str, int], part: range, shared: int
) -> tuple[float, int]:
    """Return the greatest similarity that a later start gives a part, and this start."""
    best, start = 0.0, part.start
    count = len(last)
    for at in part:
        if starts is None or at in starts:
            found = shared / (len(wanted) + count - shared)
            if found > best:
                best, start = found, at
        if last[series[at]] == at:
            count -= 1
            shared -= series[at] in wanted
    return best, start


# ── records ───────────────────────────────────────────────────────────────────────────────────────────────────────

_Measure = Callable[[str, str], float]
_SINGLE: Final = struct.Struct("f")


def _rounded(number: float) -> float:
    """Return the nearest number of 32 bits, with all its digits."""
    return float(_SINGLE.unpack(_SINGLE.pack(number))[0])


def _swapped(measure: _Measure) -> _Measure:
    return lambda text, part: measure(part, text)


def _define_number(name: str, measure: _Measure, entry: Help, aliases: tuple[str, ...] = ()) -> None:
    signature = Signature([TEXT, TEXT], "real", lambda one, other: _real(measure(one, other)))
    define(name, [signature], entry, aliases=aliases, is_slow=True)


def _define_distance(name: str, sign: str, measure: _Measure, text: str) -> None:
    entry = _help(f"{name}(a, b)", text, [f"'word' {sign} 'two words'"])
    _define_number(name, lambda one, other: 1 - _rounded(measure(one, other)), entry, (sign,))


@lru_cache(maxsize=16)
def _define_test(name: str, sign: str, measure: _Measure, setting: str, text: str) -> None:
    def passes(call: Call, one: str, other: str) -> bool:
        return _rounded(measure(one, other)) >= float(settings_of(call).values[setting])

    define(
        name,
        [Signature([TEXT, TEXT], "boolean", passes)],
        _help(f"{name}(a, b)", text, [f"'word' {sign} 'two words'"]),
        aliases=[sign] if sign != "%" else [],  # this sign has a step of its own, which the builder turns into a call
        takes_call=True,
        volatility=Volatility.STABLE,
        is_slow=True,
    )


def _define_for_words(name: str, measure: _Measure, signs: str, text: str) -> None:
    """Define a function and its four operators."""
    test, swapped_test, distance, swapped_distance = signs.split()
    setting = f"pg_trgm.{name}_threshold"
    _define_number(name, measure, _help(f"{name}(a, b)", text, [f"{name}('word', 'two words')"]))
    _define_test(
        f"{name}_op", test, measure, setting, f"Returns true if `{name}` is at least `{setting}`, like `a {test} b`."
    )
    _define_test(
        f"{name}_commutator_op",
        swapped_test,
        _swapped(measure),
        setting,
        f"Equivalent to `{name}_op(b, a)` and to `a {swapped_test} b`.",
    )
    _define_distance(f"{name}_dist_op", distance, measure, f"Returns 1 minus `{name}`, like `a {distance} b`.")
    _define_distance(
        f"{name}_dist_commutator_op",
        swapped_distance,
        _swapped(measure),
        f"Returns 1 minus `{name}(b, a)`, like `a {swapped_distance} b`.",
    )


define(
    "show_trgm",
    [Signature([TEXT], "text[]", show_trigrams)],
    _help(
        "show_trgm(text)",
        "Returns the trigrams of a string. Trigrams with non-ASCII characters are shown as hashes.",
        ["show_trgm('Cat')"],
    ),
    is_slow=True,
)
_define_number(
    "similarity",
    similarity,
    _help(
        "similarity(a, b)",
        "Returns the number of shared trigrams, divided by the total number of distinct trigrams.",
        ["similarity('word', 'two words')"],
    ),
)
_define_test(
    "similarity_op",
    "%",
    similarity,
    _THRESHOLD,
    f"Returns true if `similarity` is at least `{_THRESHOLD}`, like `a % b`.",
)
_define_distance("similarity_dist", "<->", similarity, "Returns 1 minus `similarity`, like `a <-> b`.")
_define_for_words(
    "word_similarity",
    word_similarity,
    "<% %> <<-> <->>",
    "Returns the greatest similarity between `a` and any run of consecutive trigrams in `b`.",
)
_define_for_words(
    "strict_word_similarity",
    partial(word_similarity, is_strict=True),
    "<<% %>> <<<-> <->>>",
    "Works like `word_similarity`, but compares `a` only with consecutive whole words in `b`.",
)


def show_limit(call: Call) -> float:
    return float(_real(float(settings_of(call).values[_THRESHOLD])))


def set_limit(call: Call, limit: float) -> float:
    set_config(call, _THRESHOLD, repr(_real(limit)), False)
    return show_limit(call)


define(
    "show_limit",
    [Signature([], "real", show_limit)],
    _help("show_limit()", f"Returns the `{_THRESHOLD}` setting.", ["show_limit()"]),
    takes_call=True,
    volatility=Volatility.STABLE,
)
define(
    "set_limit",
    [Signature([FLOAT._replace(sql="float4")], "real", set_limit)],
    _help(
        "set_limit(x)",
        "Sets `pg_trgm.similarity_threshold`, which `a % b` uses. This function works only on the PostgreSQL port.",
    ),
    takes_call=True,
    volatility=Volatility.VOLATILE,
)
