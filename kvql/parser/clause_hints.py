"""Find the hint for a syntax error in the clauses of a statement, for the module ``hints``."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from kvql.language.names import OTHER_JOINS
from kvql.parser.spelling import Proposal

if TYPE_CHECKING:
    from kvql.parser.hints import Mistake

_CLAUSES: Final = ("FROM", "JOIN", "WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET")
JOIN_WORDS: Final = ("JOIN", "INNER", "LEFT", "RIGHT", "FULL", "CROSS", "NATURAL", "USING")


def moment(m: Mistake) -> str | None:
    """Explain how to write an earlier time, as in ``AS OF yesterday`` or ``AS OF 5m``."""
    if m.last()[0] != "_OF" or "REVISION" not in m.can.keywords or m.piece.isdigit() or not m.piece:
        return None
    known = re.fullmatch(r"\d.*|today|yesterday", m.piece.strip("'"), re.IGNORECASE)
    return f"use AS OF TIMESTAMP '{known[0] if known else '1 hour ago'}'"


def alias_after_moment(m: Mistake) -> str | None:
    """Explain where the alias belongs in ``FROM t AS OF REVISION 2 AS old``."""
    if m.last(3)[0] != "_OF" or m.last(2)[1].upper() not in ("REVISION", "TIMESTAMP") or m.first() == "RESTORE":
        return None
    alias = re.match(r"(?i)(?:AS\s+)?(\w+)\s*(?:[,;)]|$|\b(?:WHERE|JOIN|ON|USING)\b)", m.text[m.start :])
    return alias and f"the alias must come before AS OF: {alias[1]} AS OF …"


def parameter_after_in(m: Mistake) -> str | None:
    """Explain how to search a list that is a parameter, as in ``a IN :names``."""
    if m.last()[0] != "_IN" or "ARRAY" not in m.can.keywords or not re.fullmatch(r":\w+|\?\d*", m.piece):
        return None
    comparison = "<> ALL" if m.last(2)[1].upper() == "NOT" else "= ANY"
    return f"to pass a list as a parameter, use {comparison} ({m.piece})"


def percent_placeholder(m: Mistake) -> str | None:
    """Explain how to write the placeholders ``%s`` and ``%(name)s`` of drivers such as psycopg."""
    found = re.match(r"%(?:\((\w+)\))?s\b", m.text[m.start :])
    if found is None:
        return None
    placeholder = f":{found[1]}" if found[1] else "?"
    return f"for a parameter, use {placeholder} instead of {found[0]}"


def other_join(m: Mistake) -> str | None:
    """Explain how to write a join that KVQL doesn't have, such as ANTI JOIN."""
    return OTHER_JOINS.get(m.word) if re.match(r"(?i)\w+\s+JOIN\b", m.text[m.start :]) else None


def replaced_table(m: Mistake) -> str | None:
    """Explain what to write instead of DuckDB's CREATE OR REPLACE TABLE."""
    if m.word == "TABLE" and m.own_keywords()[:3] == ["CREATE", "OR", "REPLACE"]:
        return "to replace a table, drop it first with DROP TABLE IF EXISTS"
    return None


def integer_division(m: Mistake) -> str | None:
    """Explain what to write instead of DuckDB's ``a // b``."""
    if m.piece == "/" and m.last()[1] == "/" and m.seen.tokens[-1].end == m.start:
        return "for integer division, use div(a, b); for a comment, use --"
    return None


_PIVOTS: Final = {
    "PIVOT": "PIVOT is not supported; write one aggregate for each column, as in sum(n) FILTER (WHERE year = 2025)",
    "UNPIVOT": "UNPIVOT is not supported; write one SELECT for each column, and combine them with UNION ALL",
}


def pivot(m: Mistake) -> str | None:
    """Explain what to write instead of PIVOT and UNPIVOT, which KVQL reads as the name of a table or as an alias."""
    if not m.seen.tokens:
        return _PIVOTS.get(m.word)
    if m.piece.startswith("'") and m.last(2)[1] == "(":  # FROM (PIVOT 'file' …)
        return _PIVOTS.get(m.last()[1].upper())
    # The parser fails on the second word inside the parentheses of PIVOT (SELECT a …) and PIVOT (sum(a) …).
    if m.last(2)[1] == "(" and (m.last()[1].upper() == "SELECT" or m.piece == "(" or m.word == "FOR"):
        return _PIVOTS.get(m.last(3)[1].upper())
    return None


def nested_loop(m: Mistake) -> str | None:
    """Explain that an assignment has only one FOR."""
    if m.word != "FOR" or "END" not in m.can.keywords or "FOR" not in m.own_keywords():
        return None
    return "an assignment can have only one FOR clause; for nested arrays, use FOR p IN items[*].parts[*]"


def _in_diff(m: Mistake) -> str | None:
    """Explain a clause that this form of SHOW DIFF doesn't have, or has in another place."""
    keywords = m.own_keywords()
    if m.word == "VERBOSE":
        return "put VERBOSE immediately after SHOW DIFF"
    if m.word == "WHERE" and "FROM" in keywords:
        return "to filter keys, use SHOW DIFF FROM … LIKE 'app/%'"
    if m.word == "WHERE" and {"REVISION", "LIMIT"} <= set(keywords):
        return "WHERE must come before LIMIT"
    if m.word in ("WHERE", "LIKE") and "FROM" not in keywords:
        return "to filter rows, use SELECT * FROM (SHOW DIFF …) WHERE key LIKE 'app/%'"
    return None


def order_of_clauses(m: Mistake) -> str | None:
    if "DIFF" in m.own_keywords() and (hint := _in_diff(m)):
        return hint
    if m.word in ("FROM", "REVISION", "TRANSACTION", "VERBOSE", "OF") and m.last(2)[1].upper() == "SHOW":
        report = m.last()[1].upper()
        if report in ("DIFF", "HISTORY") and m.last(3)[1].upper() in ("FROM", "JOIN"):
            return f"put the SHOW statement in parentheses: FROM (SHOW {report} …)"
    if m.word == "WHERE" and m.first() in ("SHOW", "EXPORT") and {"LIMIT", "FORMAT"} & set(m.can.keywords):
        return "WHERE must come before TO" if m.first() == "EXPORT" else "to filter, use SELECT * FROM … WHERE …"
    if m.word in ("COUNTERS", "WHERE") and {"RESTORE", "CONFLICT"} <= set(m.own_keywords()):
        return f"{m.word} must come before ON CONFLICT"
    if m.word == "AS" and re.match(r"AS\s+OF\b", m.text[m.start :], re.IGNORECASE):
        return None if "HISTORY" in m.own_keywords() else _earlier_state(m)
    if m.word not in _CLAUSES or m.verb() not in ("SELECT", "UPDATE", "DELETE"):
        return None
    later, seen = _CLAUSES[_CLAUSES.index(m.word) + 1 :], m.own_keywords()
    for name in seen:
        if name in later:
            return f"{m.word} must come before {name}"
        if m.word == "JOIN" and name in ("REVISION", "TIMESTAMP"):
            return "AS OF must come after the last JOIN"
    return f"{m.word} can only be specified once" if m.word in seen and m.word != "JOIN" else None


_AS_OF: Final = re.compile(
    r"AS\s+OF\s+(?:(REVISION|TIMESTAMP)\s+)?(?!REVISION|TIMESTAMP)('(?:[^']|'')*'|[^\s;']+)", re.IGNORECASE
)


def _earlier_state(m: Mistake) -> str:
    """Explain how to read an earlier state, after an AS OF in the wrong place or in a statement without that clause."""
    first, keywords = m.first(), m.own_keywords()
    if "SELECT" in keywords and "FROM" in keywords:
        return "AS OF must come after the table or namespace, before WHERE"
    if "SELECT" in keywords:
        return "add FROM ns before AS OF"
    if first not in ("GET", "HAS", "COUNT", "SHOW"):
        return "AS OF can only be used with SELECT and RESTORE"
    kind, time = found.groups() if (found := _AS_OF.match(m.text, m.start)) else (None, "'1 hour ago'")
    time = time if time[0] in "':?" or time.isdigit() else f"'{time}'"
    as_of = f"AS OF {(kind or ('REVISION' if time.isdigit() else 'TIMESTAMP')).upper()} {time}"
    words = [m.text[token.start : token.end] for token in m.seen.tokens[1:]]
    if first in ("COUNT", "SHOW"):
        namespace = next((name for word, name in pairwise(words) if word.upper() == "FROM"), "ns")
        return Proposal.use(f"SELECT {'count(*)' if first == 'COUNT' else '*'} FROM {namespace} {as_of}")
    keys = [word if word[0] in "':?" else f"'{word}'" for word in words if word != ","]
    where = f"key = {keys[0]}" if len(keys) == 1 else f"key IN ({', '.join(keys)})"
    return Proposal.use(f"SELECT * FROM ns {as_of} WHERE {where}")


def unread_select(m: Mistake) -> bool:
    """Return whether a SELECT shortly before the error was read as a field, because no query can begin there."""
    return any(kind == "NAME" and word.upper() == "SELECT" for kind, word in map(m.last, range(1, 5)))


def subquery_without_brackets(m: Mistake) -> str | None:
    """Explain ``a = SELECT …`` and ``f(SELECT …)``."""
    return "enclose the subquery in its own parentheses: (SELECT …)" if unread_select(m) else None


def nested_query(m: Mistake) -> str | None:
    """Explain a write in brackets, and ORDER BY or LIMIT before UNION."""
    if m.word in ("INSERT", "UPDATE", "DELETE") and m.last()[1] == "(" and "SELECT" in m.can.keywords:
        return "a subquery cannot modify data; use WITH name AS (… RETURNING …) instead"
    if m.word in ("UNION", "INTERSECT", "EXCEPT") and {"ORDER", "LIMIT", "OFFSET"} & set(m.own_keywords()):
        return f"put a query that has its own ORDER BY or LIMIT in parentheses: (SELECT …) {m.word} …"
    return None


def join_in_write(m: Mistake) -> str | None:
    """Explain how UPDATE and DELETE read another namespace."""
    if m.word not in JOIN_WORDS and not (m.piece == "," and m.last()[0] == "WORD"):
        return None
    if re.compile(r"(?i),\s*(?:WHERE|SET)\b").match(m.text, m.start):  # only an extra comma
        return None
    if m.verb() == "DELETE" and "FROM" in m.own_keywords():
        return "to read another table, use DELETE FROM a USING b WHERE …"
    return "to read another table, use UPDATE a SET … FROM b WHERE …" if m.verb() == "UPDATE" else None


def alias_of_write(m: Mistake) -> str | None:
    """Explain that ``DELETE FROM orders o1`` and ``UPDATE people ann SET age = 1`` lack a WHERE."""
    if m.can.end or "WHERE" not in m.can.keywords or m.word not in ("", "RETURNING", "BATCHES", "COMMENT"):
        return None
    if m.piece.startswith(("=", "<", ">", "!")):  # in DELETE FROM orders id = 1, the word is a column, not a key
        return None
    for (_, namespace), (kind, alias) in pairwise(map(m.last, range(len(m.seen.tokens), 0, -1))):
        if kind == "TARGET_ALIAS" and m.verb() == "UPDATE":
            found = _FIELD_OF_KEY.match(m.text, m.seen.tokens[0].start)
            change = f"{found[4]} = …" if found else "…"
            one = f"to change a field of one pair, use UPDATE {namespace} SET {change} WHERE key = '{alias}'"
            return f"{one}; to change all pairs, use UPDATE {namespace} AS {alias} SET …"
        if kind == "ALIAS" and m.verb() == "DELETE":
            return f"to delete one pair, use DELETE FROM {namespace} WHERE key = '{alias}'"
    return None


def open_quote(m: Mistake) -> str | None:
    """Explain that a text is not closed, as in ``IMPORT FROM 'a.csv'' INTO n``: two quotes are one inside a text."""
    if m.text[m.start : m.start + 1] != "'" or m.text.count("'", m.start) % 2 == 0:
        return None
    return "check for a missing or extra single quote; to include a quote in a string, double it"


def item_of_list(m: Mistake) -> str | None:
    """Explain how to write an item of a list, as in ``UPDATE n SET lines.3.text = 'x'``."""
    number = re.match(r"\d+", m.piece)
    if m.first() != "UPDATE" or number is None:
        return None
    # look at a few characters only, because the time for this pattern grows with the square of their number
    found = re.search(r"\bSET\b[^=]*?([\w.]+)\.\Z", m.text[max(0, m.start - 200) : m.start], re.IGNORECASE)
    return f"to change an item of a list, use {found[1]}[{number[0]}]" if found else None


_FIELD_OF_KEY: Final = re.compile(
    r"UPDATE\s+(?:(\w+)\s+)?(?!(?:SET|WHERE)\b)('(?:[^']|'')+'|[^\s'\",;()]+)\s+(SET\s+)?([A-Za-z_][\w.]*)\s*=",
    re.IGNORECASE,
)
"""Matches an UPDATE of a field with a key before it: ``UPDATE 'ann' SET age =``, ``UPDATE people ann SET age =`` and
``UPDATE ann age =``."""


def field_of_key(m: Mistake) -> str | None:
    """Explain how to change a field of one pair."""
    found = _FIELD_OF_KEY.match(m.text, m.seen.tokens[0].start) if m.first() == "UPDATE" else None
    if found is None or m.start >= found.end():
        return None
    namespace, key, has_set, field = found.groups()
    if not (namespace or has_set) and re.search(r"\bWHERE\b", m.text[found.end() :], re.IGNORECASE):
        return f"add SET before {field}"
    key = key if key[0] in "'?:" else f"'{key}'"
    return f"to change a field of one pair, use UPDATE {namespace or 'ns'} SET {field} = … WHERE key = {key}"


def unquoted_field(m: Mistake) -> str | None:
    """Explain that a name with a sign needs quotes, as in ``SET labels.x-y = 1``."""
    rest = re.compile(r"(?:[-/]\w+)+").match(m.text, m.start)
    name = m.last()[1]
    if rest is None or not name.isidentifier() or m.seen.tokens[-1].end != m.start:
        return None
    if m.verb() != "UPDATE" or {"SET", "REMOVE"}.isdisjoint(m.own_keywords()):
        return None
    if rest[0][0] == "/":  # such a name mostly begins with a domain, whose start the statement does not show
        return 'put a name that contains / or . in double quotes, as in labels."example.org/name"'
    return f'put a name that contains - in double quotes: "{name}{rest[0]}"'


def field_with_spaces(m: Mistake) -> str | None:
    """Explain that a name with spaces needs quotes, as in ``SET Full Name = 'Ann'``."""
    if m.verb() != "UPDATE" or m.own_keywords()[-1:] != ["SET"] or m.last(2)[1].upper() not in ("SET", ","):
        return None
    rest = re.compile(r"(\w+(?: \w+){0,5}) *=").match(m.text, m.start)
    if rest is None or not m.last()[1].isidentifier():
        return None
    name = f"{m.last()[1]} {rest[1]}"
    return None if "WHERE" in name.upper().split() else f'put a name that contains spaces in double quotes: "{name}"'


def safe_cast(m: Mistake) -> str | None:
    """Suggest TRY_CAST for BigQuery's SAFE_CAST."""
    if m.word != "AS":
        return None
    words = [m.text[token.start : token.end].upper() for token in m.seen.tokens]
    open_calls: list[str] = []
    for before, word in pairwise(["", *words]):
        if word == "(":
            open_calls.append(before)
        elif word == ")" and open_calls:
            open_calls.pop()
    return "use TRY_CAST instead of SAFE_CAST" if open_calls[-1:] == ["SAFE_CAST"] else None


_KEYS_FIRST: Final = "use WHERE key IN (SELECT key FROM … ORDER BY … LIMIT …)"
_MEMBERS_FIRST: Final = "use WHERE (key, member) IN (SELECT key, member FROM MEMBERS OF … ORDER BY … LIMIT …)"
_WRITE_OF_MEMBERS: Final = r"(?i)\b(UPDATE|DELETE\s+FROM)\s+MEMBERS\s+OF\b"
_OTHER_SYSTEMS: Final = {
    ("UPDATE", "ORDER"): _KEYS_FIRST,
    ("UPDATE", "LIMIT"): _KEYS_FIRST,
    ("DELETE", "ORDER"): _KEYS_FIRST,
    ("DELETE", "LIMIT"): _KEYS_FIRST,
    ("SHOW", "INDEXES"): "to list the indexes, use DESCRIBE ns",
}
"""Hints for clauses that other SQL systems have, by the first word of the statement and the word that is refused."""


def other_systems(m: Mistake) -> str | None:
    """Explain what to write instead of a clause that only other SQL systems have, or of ``now() - 5 minutes``."""
    number = m.last()[1]
    if number.isdigit() and re.fullmatch(r"(MILLISECOND|SECOND|MINUTE|HOUR|DAY|WEEK|MONTH|YEAR)S?", m.word):
        return f"use INTERVAL '{number} {m.piece}'"
    hint = _OTHER_SYSTEMS.get((m.verb(), m.word))
    if hint == _KEYS_FIRST and re.search(_WRITE_OF_MEMBERS, m.text[m.seen.tokens[0].start : m.start]):
        return _MEMBERS_FIRST  # a key alone would choose all members of its collection
    return hint
