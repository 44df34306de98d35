"""Names of columns and metadata, and functions that shorten or compare names for error messages."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from kvql.support.patterns import lazy_pattern

KEY: Final = "key"
VALUE: Final = "value"
NAME_LENGTH_MAX: Final = 64
"""The limit for the characters in the name of a table, a column or another object of the catalog."""
_OWN_NAME: Final = r"\w(?:[\w $-]{0,62}[\w$])?"
TABLE_NAME: Final = rf"{_OWN_NAME}(?:\.{_OWN_NAME})?"
"""The pattern for the name of a table, view or sequence, with its schema."""
QUOTED_NAME: Final = lazy_pattern(r'"(?:[^"]|"")*"')
"""Matches an identifier in double quotes."""
_DATA_ENDINGS: Final = ("csv", "tsv", "txt", "json", "jsonl", "ndjson", "geojson", "parquet", "xlsx", "xls", "ods")
MEMBER: Final = "member"
SCORE: Final = "score"
OF_MEMBERS: Final = (KEY, MEMBER, SCORE, VALUE)
"""The columns of ``MEMBERS OF``."""
QUEUE_COLUMNS: Final = ("id", "job", "due", "tries", "max_tries")
"""A table with these columns is a queue."""
RESERVED: Final = frozenset({KEY, VALUE})
"""The column names ``key`` and ``value``, which never mean a field of a JSON value. Without quotes this is also true
for ``Key`` or ``VALUE``. In double quotes, only the lower-case names are reserved: ``"Value"`` is a field."""
METADATA: Final = (
    "type",
    "version",
    "revision",
    "created_at",
    "updated_at",
    "updated_by",
    "comment",
    "expires_at",
    "ttl",
    "size",
)
"""The metadata that the server keeps for each pair. Statements write it after ``key``, such as ``key.ttl``."""
SESSION_NAMES: Final = {
    "current_user": "", "current_role": "", "session_user": "", "current_schema": "public", "current_catalog": "kvql",
}  # fmt: skip
"""The names for facts about the session, each with its value. An empty one stands for the name of the user."""
USER: Final = "user"
"""Without quotes, this name means ``current_user`` where no source has such a column."""
OTHER_JOINS: Final = {
    "ANTI": "instead of a ANTI JOIN b ON …, write a WHERE NOT EXISTS (SELECT 1 FROM b WHERE …)",
    "SEMI": "instead of a SEMI JOIN b ON …, write a WHERE EXISTS (SELECT 1 FROM b WHERE …)",
    "ASOF": "instead of a ASOF JOIN b ON a.t >= b.t, write "
    "a, LATERAL (SELECT * FROM b WHERE a.t >= b.t ORDER BY b.t DESC LIMIT 1) AS b",
}
"""The words that start a join in DuckDB but are ordinary names in KVQL, each with a hint."""
CLOCKS: Final = frozenset(
    {"current_timestamp", "localtimestamp", "current_date", "current_time", "localtime", *SESSION_NAMES}
)
"""The names that mean the time of the statement or a fact about the session, unless a pair has a field of that name."""
NORMAL_FORMS: Final = ("NFC", "NFD", "NFKC", "NFKD")
"""Unicode's normal forms. The function ``normalize`` takes them without quotes."""
EVENT: Final = "event"
"""The column ``key.event``, which exists only in the history of a namespace. It says how the pair was changed."""
RESERVED_NAMES: Final = frozenset(
    {"IF", "WHERE", "FROM", "WITH", "TO", "HISTORY", "READ", "WRITE", "ADMIN", "SET", "TIMESTAMP", "ONLY"}
)
RESERVED_COLUMNS: Final = frozenset(
    {
        "ALL", "CASE", "CAST", "DISTINCT", "DOUBLE", "FALSE", "INTERVAL", "NOT", "NULL", "SELECT", "TIMESTAMP", "TRUE",
        "WHEN",
    }
)  # fmt: skip
CLAUSE_WORDS: Final = frozenset(
    {
        "AS", "COMMENT", "CROSS", "EXCEPT", "FETCH", "FOR", "FROM", "FULL", "GROUP", "HAVING", "INNER",
        "INTERSECT", "INTO", "JOIN", "LEFT", "LIMIT", "NATURAL", "OFFSET", "ON", "ORDER", "QUALIFY", "RETURNING",
        "RIGHT", "SET", "TO", "TTL", "UNION", "USING", "WHERE", "WINDOW", "WITH",
    }
)  # fmt: skip
"""Before these words, ``remove`` and ``of`` can be names: see ``_REMOVE`` and ``_MEMBERS`` in the grammar."""
_KEYWORDS: Final = (
    RESERVED_NAMES - {"READ", "WRITE", "ADMIN"}  # these only need quotes as the role in GRANT role TO user
    | RESERVED_COLUMNS
    | CLAUSE_WORDS
    | {"ARRAY", "AUTHORIZATION", "CONCURRENTLY", "DEFAULT", "EXISTS", "LATERAL", "NAMESPACE", "OF", "RECURSIVE"}
    | {"REMOVE", "TABLESAMPLE", "VALUES"}
)
"""The words that can't be an unquoted name in at least one place."""
_SIMPLE_NAME: Final = lazy_pattern(r"[^\W\d]\w*")


def cut_name(name: str) -> str:
    """Return the first 63 bytes of a name, which are all that PostgreSQL keeps. A character stays whole."""
    return name.encode()[:63].decode(errors="ignore")


def in_quotes(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def part(name: str) -> str:
    """Return the name of a JSON field as a part of a column name, in double quotes if it needs them.

    It needs them if it would mean something else without them: ``"Value"`` is a field, but ``Value`` is the whole
    value.
    """
    disguised = name not in RESERVED and name.lower() in RESERVED
    return in_quotes(name) if disguised or name[:1] == '"' else name


def exact(part: str) -> str:
    """Return one part of a column name, such as ``city`` in ``address.city``, without its double quotes."""
    return part[1:-1].replace('""', '"') if part[:1] == '"' else part


def quoted(name: str) -> str:
    """Quote a name for display, unless it is a simple word. To put a name into a statement, use ``sql_name``."""
    return name if name.isascii() and name.isidentifier() else in_quotes(name)


def sql_name(name: str) -> str:
    """Quote the name of a user, role, schema, column or alias for use anywhere in a statement, such as one in a hint.

    Only a simple lowercase word that isn't a keyword is left as it is. Uppercase letters need quotes because the
    PostgreSQL port would fold them.
    """
    return name if _is_simple(name) and name.upper() not in _KEYWORDS else in_quotes(name)


def sql_table(name: str) -> str:
    """Do the same for the name of a table, view, sequence or type, which may begin with its schema."""
    parts = name.split(".")
    if len(parts) > 2 or not all(parts) or is_data_file(name):
        return in_quotes(name)
    return ".".join(map(sql_name, parts))


def sql_path(parts: Sequence[str]) -> str:
    """Do the same for the parts of an ``ast.Column`` that follow a table's name, where keywords need no quotes."""
    return ".".join([one if _is_simple(one) or one.lower() in RESERVED else in_quotes(exact(one)) for one in parts])


def _is_simple(name: str) -> bool:
    return _SIMPLE_NAME.fullmatch(name) is not None and name == name.lower()


def joined(parts: Sequence[str]) -> str:
    """Join the parts of a column name with dots. Quote parts that contain a dot."""
    return ".".join([p if p[:1] == '"' or "." not in p else f'"{p}"' for p in parts])


def is_metadata(parts: Sequence[str]) -> bool:
    """Return whether the parts of a column name mean metadata of a pair, such as ``key.ttl`` or ``OLD.key.ttl``."""
    return (
        len(parts) in (2, 3)
        and parts[-2].lower() == KEY
        and parts[0].lower() != VALUE
        and parts[-1].lower() in (*METADATA, EVENT)
    )


_SHOWN_MAX: Final = 130
"""The maximum number of characters of a name in an error message. It leaves room for two namespace names."""
_SHORT_WORD_MAX: Final = 5
_LISTED_MAX: Final = 30


def short(name: str) -> str:
    """Return ``name`` for an error message. If it is very long, cut it and add "…"."""
    return name if len(name) <= _SHOWN_MAX else name[: _SHOWN_MAX - 1] + "…"


def listed(names: Sequence[str]) -> str:
    """Join names with commas for a hint. If there are more than 30, list the first 30 and add "…"."""
    return ", ".join([*names[:_LISTED_MAX], *(["…"] if len(names) > _LISTED_MAX else [])])


def nearest(name: str, known: Sequence[str]) -> str | None:
    """Return the known name that is most similar to the misspelled ``name``, or None if none is similar."""
    from difflib import get_close_matches

    lower = {k.lower(): k for k in reversed(known)}
    found = get_close_matches(name.lower()[:100], list(lower), 1, 0.6)
    return lower[found[0]] if found else None


def is_slip(name: str, known: str) -> bool:
    """Return whether ``name`` is probably ``known`` with one typing error: a letter that was inserted, left out or
    changed, or two letters in the wrong order.

    This is much faster than ``nearest``. Names that differ in a digit, such as ``line1`` and ``line2``, are not errors.
    """
    if abs(len(name) - len(known)) > 1 or len(known) < 3 or (name[0] != known[0] and name[-1] != known[-1]):
        return False
    same = 0
    for typed, meant in zip(name, known, strict=False):
        if typed != meant:
            break
        same += 1
    typed, meant = name[same:], known[same:]
    if typed[:1].isdigit() or meant[:1].isdigit():
        return False
    is_one_letter = typed[1:] in (meant, meant[1:]) or typed == meant[1:]
    return is_one_letter or (typed[1::-1] == meant[:2] and typed[2:] == meant[2:])


def likely_meant(name: str, known: Iterable[str]) -> str | None:
    """Return the existing name of which the new ``name`` is probably a misspelling, or None.

    This is stricter than ``nearest``, because the new name may well be intended. Names that form a series, such as
    ``logs_2026`` and ``logs_2027``, or ``orders_eu`` and ``orders_us``, are no misspellings.
    """
    typed = name.lower()
    candidates = {
        one.lower(): one
        for one in known
        if one != name and abs(len(one) - len(name)) <= 2 and not _are_series(name, one)
    }
    if typed in candidates:
        return candidates[typed]
    for lower, one in candidates.items():
        if is_slip(typed, lower):
            return one
    # a long name may have two errors, unless only its ending differs, as in customers and customersold
    long = [one for one in candidates if one[0] == typed[0] and len(one) >= 7 and not typed.startswith(one[:-2])]
    if not long:
        return None
    from difflib import get_close_matches

    return next((candidates[one] for one in get_close_matches(typed, long, 1, 0.85)), None)


def is_clear_slip(name: str, known: str) -> bool:
    """Return whether ``name`` is so surely a typing error for ``known`` that it shouldn't be accepted as a new name.

    Many slips give another ordinary name, and those don't count: a different first or last letter (``hosts`` and
    ``posts``, ``cars`` and ``cards``), an extra letter that isn't doubled (``contacts`` and ``contracts``), or a
    changed letter in a short word (``roles`` and ``rules``).
    """
    typed = name.lower()
    meant = known.lower()
    if not is_slip(typed, meant):
        return False
    if sorted(typed) == sorted(meant):  # two letters were swapped, or only the case differs
        return True
    if len(typed) > len(meant):
        return any(typed == meant[: at + 1] + meant[at:] for at in range(len(meant)))
    typed_stem = typed.removesuffix("s")
    meant_stem = meant.removesuffix("s")
    if typed_stem == meant_stem or typed[0] != meant[0] or typed_stem[-1:] != meant_stem[-1:]:
        return False
    return len(typed) < len(meant) or len(meant) > _SHORT_WORD_MAX


def _are_series(one: str, other: str) -> bool:
    """Return whether two names differ in a number, or only in a short word such as a region or a month."""
    if re.findall(r"\d+", one) != re.findall(r"\d+", other):
        return True
    words, others = (re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[^\WA-Z\d_]+|\d+", name) for name in (one, other))
    if len(words) != len(others) or len(words) < 2:
        return False
    different = [max(len(a), len(b)) for a, b in zip(words, others, strict=True) if a.lower() != b.lower()]
    return bool(different) and max(different) <= 3


def new_namespace_notice(name: str, meant: str) -> tuple[str, str]:
    """Return the message and the hint for a write that creates the namespace ``name``, which resembles ``meant``."""
    return f"namespace {name} did not exist, so this statement creates it", f"did you mean {meant}?"


def counted(number: int, noun: str) -> str:
    """Return a number with its noun in the singular or plural, such as ``1 pair`` or ``2,000 pairs``."""
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"


def is_data_file(name: str) -> bool:
    """Return whether a name ends as those of data files do, such as ``sales.csv`` or ``log.jsonl.gz``."""
    stem, _, ending = name.lower().rpartition(".")
    if ending in ("gz", "bz2", "xz", "zip"):
        stem, _, ending = stem.rpartition(".")
    return bool(stem) and ending in _DATA_ENDINGS


def prefix_pattern(prefix: str) -> str:
    """Return the LIKE pattern for the keys that start with ``prefix``."""
    return prefix.replace("\\", "\\\\").replace("%", "\\%").replace("_", "\\_") + "%"


def resembles_summary(value: object) -> bool:
    """Return whether decoded JSON has the form of a collection's summary. Only ``key.type`` can tell for certain."""
    if type(value) is not dict or "collection" not in value or value.keys() - {"last_id"} != {"collection", "size"}:
        return False
    return value["collection"] in ("list", "set", "zset", "hash", "stream")
