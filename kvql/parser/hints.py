"""Find the hint for a syntax error: a sentence that tells the user how to correct the statement.

Each kind of mistake has a function that recognises it. The functions for rare, specific mistakes are tried first.
A single token that is missing, extra or wrong needs no function of its own, because the module ``repair`` finds it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from typing import Final, NamedTuple

from kvql import ast
from kvql.language.names import in_quotes
from kvql.parser import clause_hints as clauses
from kvql.parser.checks import no_subquery
from kvql.parser.spelling import Proposal, close
from kvql.parser.tables import KEYWORDS, NAMES, START_STATE, TERMINALS
from kvql.parser.trace import Possible, Trace, feed, possible


class Mistake(NamedTuple):
    """A syntax error: the word or sign that the parser refused, and the parser's state at this place."""

    text: str
    start: int
    end: int
    seen: Trace
    can: Possible
    first_state: int = START_STATE
    """The state in which the parser began. It selects the rules by which the statement is read."""

    @property
    def piece(self) -> str:
        return self.text[self.start : self.end]

    @property
    def word(self) -> str:
        """The refused word in upper case. It is an empty text if a sign or a quoted text was refused."""
        piece = self.piece
        return piece.upper() if _PLAIN_WORD.fullmatch(piece) else ""

    def last(self, back: int = 1) -> tuple[str, str]:
        """Return the kind and the text of a word before the syntax error, or two empty texts if there is none.

        The word directly before the error has the number ``back`` = 1, the one before it 2, and so on.
        """
        if len(self.seen.tokens) < back:
            return "", ""
        token = self.seen.tokens[-back]
        return NAMES[token.term], self.text[token.start : token.end]

    def first(self) -> str:
        """The first word of the statement, in upper case."""
        return self.text[self.seen.tokens[0].start : self.seen.tokens[0].end].upper() if self.seen.tokens else ""

    def own_keywords(self) -> list[str]:
        """Return the keywords of the query or bracket in which the error is, without those of other queries."""
        levels: list[list[str]] = [[]]
        for token in self.seen.tokens:
            name = NAMES[token.term]
            if name == "LPAR":
                levels.append([])
            elif name == "RPAR":
                levels.pop()
            elif name in ("_UNION", "_INTERSECT", "_EXCEPT"):
                levels[-1] = []
            elif token.term in KEYWORDS:
                levels[-1].append(KEYWORDS[token.term])
        return levels[-1]

    def verb(self) -> str:
        """Return the first keyword of the query or write that contains the error, or else of the statement."""
        verbs = [word for word in self.own_keywords() if word in ("SELECT", "UPDATE", "DELETE")]
        return verbs[-1] if verbs else self.first()


_PLAIN_WORD: Final = re.compile(r"[A-Za-z_]\w*")

_ARTICLES: Final = {
    "key": "a key", "value": "a value", "pattern": "a pattern", "namespace": "a namespace", "user": "a name",
    "session": "a session number", "duration": "a duration such as 60s", "number": "a number",
    "text": "a string in single quotes", "type": "a type", "name": "a name", "expression": "an expression",
    "file": "a file name in single quotes", "json value": "a JSON value", "json member": 'a name in double quotes',
}  # fmt: skip

# ── words that other systems have ─────────────────────────────────────────────────────────────────────────────────

_NEIGHBOURS: Final[dict[str, tuple[str, ...]]] = {
    "SET": ("PUT", "UPSERT"), "ADD": ("PUT",), "CREATE": ("PUT",), "STORE": ("PUT",), "REPLACE": ("UPSERT",),
    "MERGE": ("UPSERT",), "DEL": ("DELETE",), "REMOVE": ("DELETE",), "UNSET": ("DELETE",), "RM": ("DELETE",),
    "UNLINK": ("DELETE",), "READ": ("GET",), "FETCH": ("GET",), "MGET": ("GET",), "MSET": ("PUT", "UPSERT"),
    "INCR": ("UPSERT",),
    "EXISTS": ("HAS",), "CONTAINS": ("HAS",), "LIST": ("SHOW",), "SCAN": ("SHOW",), "KEYS": ("SHOW",),
    "DBSIZE": ("COUNT",), "TABLES": ("NAMESPACES",), "DATABASES": ("NAMESPACES",), "SCHEMAS": ("NAMESPACES",),
    "BUCKETS": ("NAMESPACES",), "DATABASE": ("NAMESPACE",), "SCHEMA": ("NAMESPACE",), "BUCKET": ("NAMESPACE",),
    "KEYSPACE": ("NAMESPACE",), "VALUES": ("DATA",), "PAIRS": ("DATA",), "START": ("BEGIN",), "MULTI": ("BEGIN",),
    "EXEC": ("COMMIT",), "DISCARD": ("ROLLBACK",), "ABORT": ("ROLLBACK",), "DESC": ("DESCRIBE",),
    "SUBSCRIBE": ("WATCH",), "GROUP": ("ROLE",), "PRIVILEGES": ("GRANTS",), "PERMISSIONS": ("GRANTS",),
    "RIGHTS": ("GRANTS",), "GROUPS": ("ROLES",), "PROCESSLIST": ("SESSIONS",), "CONNECTIONS": ("SESSIONS",),
    "KILL": ("CANCEL",), "MINUS": ("EXCEPT",),
    "CONNECT": ("USE",), "FLUSHDB": ("TRUNCATE",), "TOP": ("LIMIT",),
    "FIND": ("GET", "SELECT"), "LOAD": ("IMPORT",), "SAVE": ("EXPORT",),
}  # fmt: skip

_TASKS: Final = {
    "DIFF": "use SHOW DIFF FROM a TO b, or \\diff 30m in the shell",
    "UNDO": "undo only works at the interactive prompt; elsewhere, use RESTORE REVISION n",
    "EDIT": "in the shell, use \\edit KEY",
    "CLEAR": "to clear the screen in the shell, press Ctrl-L",
    "MKDIR": "prefixes don't have to be created; just write a key such as config/app/port",
    "PATCH": 'use UPDATE k (json_patch(value, {"a": 1}))',
}

_OPERATORS: Final = {
    "<=>": "use IS NOT DISTINCT FROM", "!": "use NOT",
    "`": 'quote a name as "name"',
    "\\": "backslash escapes are only recognized in e'…' strings",
    # word processors and web pages make these from straight quotes
    **dict.fromkeys("‘’“”„", "use straight quotes: 'a' for a string, \"a\" for a name"),
}  # fmt: skip
_TWO_SIGNS: Final = {("=", "="): "=", ("=", ">"): ">=", ("=", "<"): "<=", ("<=", ">"): "IS NOT DISTINCT FROM"}


def refused_by_name(mistake: Mistake) -> tuple[str, str | None] | None:
    """Return the message and hint of error 0A000 for SQL that a statement does not support, such as JOIN in WATCH."""
    first = mistake.first()
    if first == "WATCH" and mistake.word in clauses.JOIN_WORDS:
        return "WATCH with several namespaces is not supported", "start one WATCH for each namespace"
    if clauses.unread_select(mistake):
        kind = {"PUT": ast.Put, "UPSERT": ast.Upsert, "UPDATE": ast.UpdateKey}.get(first)
        if kind is not None and "_SET" not in [NAMES[token.term] for token in mistake.seen.tokens]:
            return no_subquery(kind)
    if mistake.word == "INTO" and mistake.verb() == "SELECT":
        return "SELECT INTO is not supported", "use CREATE TABLE t AS SELECT …"
    text, start = mistake.text, mistake.seen.tokens[0].start if mistake.seen.tokens else mistake.start
    terms = [NAMES[token.term] for token in mistake.seen.tokens[:5]]
    if terms[:2] == ["_CREATE", "_TYPE"] and terms[2:] and "_ENUM" not in terms:
        return "CREATE TYPE is not supported, except for enums", "use CREATE TYPE t AS ENUM ('a', 'b')"
    if first in ("CREATE", "ALTER", "DROP") and mistake.word == "DATABASE" and len(terms) == 1:
        return f"{first} DATABASE is not supported", "a store is a single database; use a SCHEMA or a NAMESPACE"
    if re.compile(r'(?i)ALTER\s+(?:ROLE|USER)\s+\S+\s+SET\s+"?search_path\b').match(text, start):
        return "ALTER ROLE … SET search_path is not supported", "connect with options=-csearch_path=…"
    found = re.compile(_LACKING).match(text, start)
    if found is None and first in ("CREATE", "ALTER"):
        clause = re.compile(_LACKING_CLAUSE).match
        found = clause(text, mistake.start) or clause(text, mistake.seen.tokens[-1].start)
        kinds = [NAMES[token.term] for token in mistake.seen.tokens]
        if "_USING" not in kinds and (
            lacking := re.compile(r"\bEXCLUDE\s+USING\b").search(text, start, mistake.end + 9)
        ):
            found = lacking
    return found and (f"{' '.join(found[0].upper().split())} is not supported", None)


_LACKING: Final = r"""(?ix)(?:
    (?:CREATE(?:\s+OR\s+REPLACE)?|ALTER|DROP|COMMENT\s+ON)\s+
    (?: (?:(?:CONSTRAINT|EVENT)\s+)?TRIGGER | FUNCTION | PROCEDURE | AGGREGATE | DOMAIN | EXTENSION | RULE
      | (?:VIRTUAL|FOREIGN)\s+TABLE | TEMP(?:ORARY)?\s+TRIGGER
      | COLLATION | POLICY
      | PUBLICATION | SUBSCRIPTION | STATISTICS | OPERATOR | CAST | TABLESPACE | TEXT\s+SEARCH | DEFAULT\s+PRIVILEGES )
    | DO(?=\s*[$']|\s+LANGUAGE\s) | CALL | CHECKPOINT
    | REINDEX | CLUSTER | (?:COMMIT|ROLLBACK)\s+(?:PREPARED|AND\s+CHAIN) | PREPARE\s+TRANSACTION
)\b"""
"""Matches the first words of the statements of other systems that KVQL lacks."""
_LACKING_CLAUSE: Final = r"""(?ix)(?:
    PARTITION\s+(?:BY|OF) | (?:AT|DE)TACH\s+PARTITION | INHERITS
    | TABLESPACE
    | (?:ENABLE|DISABLE|FORCE)\s+(?:TRIGGER|ROW\s+LEVEL\s+SECURITY)
)\b"""


# ── hints for refused text ─────────────── ────────────────────────────────────────────────────────────────────────


def misread(text: str, seen: Trace) -> Trace:
    """Return the trace up to a word that was read as an alias without AS, but probably was not meant as one.

    In ``FROM shop WHRE a = 1``, the parser refuses only the word after WHRE. In ``FROM WHERE a = 1``, it refuses the =.
    """
    is_set = len(seen.tokens) == 1 and NAMES[seen.tokens[0].term] == "_SET"
    if is_set and seen.before == [START_STATE] and seen.at < len(text):
        # SET k v is far more likely than a mistake in SET CONSTRAINTS
        return seen._replace(tokens=[], stack=seen.before, at=seen.tokens[0].start, term=seen.tokens[0].term)
    if seen.complete or len(seen.tokens) < 2:
        return seen
    kinds = [NAMES[token.term] for token in seen.tokens[-2:]]
    if kinds[1] not in ("ALIAS", "LABEL") and not (
        kinds == ["NAME", "_KEY"] and feed(seen.before, NAMES.index("LABEL"))
    ):
        return seen
    *tokens, last = seen.tokens
    before = [START_STATE]
    for token in tokens[:-1]:
        before = feed(before, token.term) or before
    missing = text[tokens[-1].start : tokens[-1].end].upper() in _CONNECTING
    word = text[last.start : last.end].upper()
    begins = word in _first_words() and "\n" in text[tokens[-1].end : last.start]
    in_text = kinds[0] == "STRING" and tokens[-1].end == last.start  # as in 'O'Brien'
    if not (missing or begins or in_text or word == "MINUS" or close(word, possible(seen.before).keywords)):
        return seen
    return seen._replace(tokens=tokens, stack=seen.before, before=before, at=last.start, term=last.term)


_HINT_MAX: Final = 250
"""The maximum length of a hint. A hint that repeats a very long word of the statement would not help."""


def near(mistake: Mistake) -> str | None:
    """Return the hint for a syntax error at a word or sign, or None if there is no hint."""
    for rule in _RULES:
        hint = rule(mistake)
        if hint is not None:
            return hint if len(hint) <= _HINT_MAX else None
    return None


def at_end(mistake: Mistake) -> str | None:
    """Return the hint for a statement that ends too early, such as ``PUT a`` without a value."""
    known = _rights(mistake) or clauses.alias_of_write(mistake) or one_token(mistake)
    if known is not None:
        return known if len(known) <= _HINT_MAX else None
    depth: list[str] = []
    for token in mistake.seen.tokens:
        mark = mistake.text[token.start : token.end]
        if mark in _BRACKETS:
            depth.append(_BRACKETS[mark])
        elif mark in (")", "]", "}") and depth:
            depth.pop()
    missing = _missing(mistake)
    if missing is not None and not (mistake.can.notions and mistake.last()[0] in ("_FROM", "_WHERE")):
        return missing
    if depth and _mark(depth[-1]) in mistake.can.others:
        return f"expected {depth[-1]}"
    if mistake.last()[0] == "_SET":
        return "expected a column"
    return expected(mistake.can)


_BRACKETS: Final = {"(": ")", "[": "]", "{": "}"}
_MARKS: Final = {"(": "LPAR", ")": "RPAR", "[": "LSQB", "]": "RSQB", "{": "LBRACE", "}": "RBRACE", ",": "COMMA"}


def _mark(mark: str) -> int:
    return NAMES.index(_MARKS[mark])


@cache
def _first_words() -> frozenset[str]:
    """Return the keywords that can begin a statement."""
    return frozenset(possible([START_STATE]).keywords)


def _next_statement(m: Mistake) -> str | None:
    """Explain that a ``;`` is missing between two lines, such as ``PUT b 2`` and ``PUT c 3``."""
    if not m.can.end or not m.seen.tokens or "\n" not in m.text[m.seen.tokens[-1].end : m.start]:
        return None
    return f"add ; before {m.word} to end the previous statement" if m.word in _first_words() else None


def _command(m: Mistake) -> str | None:
    """Explain that a script cannot contain commands of the prompt, such as ``\\i stock.kvql``."""
    if m.piece[0] == "\\" and (m.can.end or not m.seen.tokens):
        return "backslash commands only work at the interactive prompt"
    return None


def _clause_first(m: Mistake) -> str | None:
    """Explain that ``WHERE n > 1`` is only a part of a statement."""
    if m.seen.tokens or m.word not in (_CONNECTING - {"SET", "END"}) | {"INTO"}:
        return None
    return f"a statement cannot start with {m.word}"


def _list_of_keys(m: Mistake) -> str | None:
    """Explain that parentheses don't make a list in a short form, as in ``GET (a, b)``."""
    kinds = [NAMES[token.term] for token in m.seen.tokens]
    if m.piece != "," or kinds[1:2] != ["LPAR"] or kinds.count("LPAR") != 1 or "RPAR" in kinds:
        return None
    first = m.first()
    if first in ("GET", "HAS", "DELETE"):
        return f"list the keys without parentheses, as in {first} a, b"
    if first in ("PUT", "UPSERT", "UPDATE"):
        return f"write the key and the value without parentheses or a comma, as in {first} apples 5"
    return None


def _short_form(m: Mistake) -> str | None:
    # imported only here, because the editor loads this module for its colours
    from kvql.parser import short_form_hints as rules

    return rules.hash_comment(m) or rules.concatenation(m) or rules.existence_condition(m)


def _short_form_words(m: Mistake) -> str | None:
    """Explain which characters need quotes in a key or a value of PUT, GET and similar statements."""
    piece = m.piece
    following = m.text[m.end : m.end + 1]
    if m.can.notions and m.can.notions[0] in ("key", "value", "pattern"):
        if piece[0] in ":?":
            return "put a word that starts with : or ? in single quotes"
        if "--" in piece or "/*" in piece:
            return f"put a word that contains -- or /* in single quotes: '{piece}'"
        if piece[0] == '"':
            return "double quotes are for column names; use single quotes for a string"
        if following and following in "'\"([{":
            return f"an unquoted word cannot contain {following}; put it in single quotes"
    if piece[0] == '"' and "text" in m.can.notions:
        return "double quotes are for column names; use single quotes for a string"
    return None


_DATA: Final = frozenset({"BAREWORD", "STRING", "E_STRING", "WPARAM"})
"""The kinds of tokens that are keys and values."""


def _word_after_word(m: Mistake) -> str | None:
    """Explain a missing comma or missing quotes, as in ``GET k k2`` and ``PUT greeting hello world``."""
    first, last = m.first(), m.last()[0]
    if last not in _DATA or not _WORDLIKE.match(m.piece):
        return None
    if close(m.word, m.can.keywords):
        return None
    if first in ("PUT", "UPSERT", "UPDATE") and len(m.seen.tokens) > 2 and last == "BAREWORD":
        sum_ = _SUM.match(m.text, m.seen.tokens[-1].start)
        if sum_ is not None:
            return f"put the expression in parentheses: ({sum_[1] or 'value'} {sum_[2]} {sum_[3]})"
        return "put a key or value that contains a space or a comma in single quotes"
    if first in ("GET", "HAS", "DELETE") and m.word.upper() == "FROM":
        return f"select the namespace with USE first, then run {first} without FROM"
    if first == "RESTORE" and len(m.seen.tokens) == 2 and m.last()[1].upper() == "TABLE":
        return f"for a dropped table, use RESTORE NAMESPACE {m.piece}; for its rows, RESTORE FROM {m.piece} AS OF …"
    if first in ("GET", "HAS", "DELETE", "RESTORE") and _mark(",") in m.can.others:
        return "separate keys with a comma, or put a key with spaces in single quotes"
    return None


_SUM: Final = re.compile(r"(?:[-+]?=)?\s*(value|\d[\d.]*)?\s*([-+*/%])=?\s*(\d[\d.]*)", re.IGNORECASE)
"""Matches a calculation that was written without parentheses, such as ``value + 1``, ``= value + 1`` and ``+ 1``."""
_WORDLIKE: Final = re.compile(r"[^\s;,()\[\]{}]")


def _operators(m: Mistake) -> str | None:
    """Explain how KVQL writes an operator of another language, such as ``==`` or ``&&``."""
    piece, (_, before) = m.piece, m.last()
    if m.text.startswith("=>", m.start):
        return "use >="
    if (before, piece) in _TWO_SIGNS:
        return f"use {_TWO_SIGNS[before, piece]}"
    if piece in ("=", "<", ">", "<=", ">=", "<>", "!=") and any(
        NAMES[t.term] in ("CMP", "EQUAL") for t in m.seen.tokens
    ):
        return "comparisons cannot be chained; use a < b AND b < c"
    if piece[0] == "$":
        return f"use ?{piece[1:]}" if piece[1:].isdigit() else f"use :{piece[1:]} for a parameter"
    if piece[0] == "@" and len(piece) > 1 and "expression" in m.can.notions:
        return f"use :{piece[1:]} for a parameter"
    return _OPERATORS.get(piece)


_INTERVAL: Final = r"(?:[0-9]+(?:\.[0-9]+)?(?:ms|min|[smhdw]))+"
"""Matches ``1h30m``, ``1.5h`` and ``2w``, which are valid in an INTERVAL but not as duration literals."""


def _numbers(m: Mistake) -> str | None:
    if not re.match(r"[0-9]", m.piece):
        return None
    if {"duration", "expression"} & set(m.can.notions) and re.fullmatch(_INTERVAL, m.piece):
        return f"use INTERVAL '{m.piece}'"
    if "duration" in m.can.notions and "expression" not in m.can.notions:
        digits = re.match(r"[0-9]+", m.piece)
        return f"a duration requires a unit, as in {digits[0] if digits else 60}s"
    if "expression" in m.can.notions or "number" in m.can.notions:
        return f"trailing junk after a number: {m.piece}"
    return None


def _json(m: Mistake) -> str | None:
    notion = m.can.notions[0] if m.can.notions else ""
    if m.last()[1] == "[" and (name := re.match(r"[^\W\d]\w*(?: \w+)+(?=\])", m.text[m.start :])):
        return f'square brackets create an array; if you mean a column, use "{name[0]}"'
    if notion == "json value" and m.piece[:1].isalpha():
        return "inside JSON, put strings in double quotes, and expressions in parentheses"
    return "inside JSON, put names and strings in double quotes" if notion in ("json value", "json member") else None


def _quotes(m: Mistake) -> str | None:
    """Explain that a quote inside a text must be written twice: ``'O''Brien'`` instead of ``'O'Brien'``."""
    kind, before = m.last()
    touching = bool(m.seen.tokens) and m.seen.tokens[-1].end == m.start
    if kind == "STRING" and touching and _PLAIN_WORD.match(m.piece):
        return "to include a quote in a string, double it: '" + before[1:-1] + "''" + m.piece.rstrip("'") + "'"
    return None


def _keyword_as_key(m: Mistake) -> str | None:
    """Explain that a key needs quotes if it is also a keyword, such as ``from`` in ``DELETE from, b``."""
    tokens = m.seen.tokens
    if m.first() not in ("DELETE", "RESTORE") or len(tokens) < 2:
        return None
    after_as = len(tokens) == 3 and m.word == "OF" and m.last()[1].upper() == "AS"
    if NAMES[tokens[1].term] not in ("_FROM", "_NAMESPACE") or not (after_as or (len(tokens) == 2 and m.piece == ",")):
        return None
    key = m.text[tokens[1].start : tokens[1].end]
    return f"a key called {key} must be in single quotes: '{key}'"


def _missing(m: Mistake) -> str | None:
    """Explain what is missing before a keyword, such as the namespace before WHERE in ``SELECT key FROM WHERE``."""
    kind, before = m.last()
    word = before.upper()
    if kind not in ("NAME", "WORD", "BAREWORD", "HISTORY") or word not in m.can.keywords:
        return None
    if word not in _CONNECTING:
        return None
    wanted = possible(m.seen.before).notions
    if not wanted:
        return None
    if wanted[0] in ("key", "value"):
        return f"a key or value is missing before {word} (to use it as data, put it in single quotes: '{before}')"
    return f'{_ARTICLES[wanted[0]]} is missing before {word} (to use it as a name, put it in double quotes: "{before}")'


_CONNECTING: Final = frozenset(
    [
        "FROM", "WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "OFFSET", "AND", "OR", "IS", "IN", "LIKE", "ILIKE",
        "BETWEEN", "AS", "TTL", "COMMENT", "RETURNING", "ON", "TO", "WITH", "SET", "VALUES", "ESCAPE", "THEN", "ELSE",
        "END", "WHEN",
    ]
)  # fmt: skip


def one_token(m: Mistake) -> str | None:
    """Suggest inserting, deleting or replacing one token, if the statement then parses."""
    # imported only here, because the editor loads this module for its colours
    from kvql.parser import repair

    guess = None if _json(m) else _did_you_mean(m)
    found = repair.find(m, _spelling(m) if guess else None)
    if found is None:
        return None
    hint = guess if guess and found.is_spelling else found.hint
    kind, word = m.last()
    if kind == "BAREWORD" and word.isalpha() and found.inserted == ",":
        hint += "; or put a key or value with spaces in single quotes"
    return Proposal.of(hint, found.statement)


def _spelling(m: Mistake) -> str | None:
    """Return the keyword that the refused word most likely stands for."""
    known = [word for word in _NEIGHBOURS.get(m.word, ()) if word in m.can.keywords]
    begun = [word for word in m.can.keywords if word.startswith(m.word)]
    return next(iter(known or begun), None) or close(m.word, m.can.keywords)


def _did_you_mean(m: Mistake) -> str | None:
    if not m.word or (m.first() in _STARTERS and "PUT" in m.can.keywords and m.word in _first_words()):
        return None
    if m.word in _TASKS and not m.seen.tokens:
        return _TASKS[m.word]
    known = [w for w in _NEIGHBOURS.get(m.word, ()) if w in m.can.keywords]
    if known and not (m.first() in _STARTERS and m.word in KEYWORDS.values()):
        return f"did you mean {' or '.join(known)}?"
    if len(m.word) > 1 and m.last()[0] not in _DATA:
        begun = [k for k in m.can.keywords if k.startswith(m.word)]
        if 0 < len(begun) <= 2:
            return f"did you mean {' or '.join(begun)}?"
    near_by = close(m.word, m.can.keywords)
    return f"did you mean {near_by}?" if near_by else None


def _rights(m: Mistake) -> str | None:
    """Return the correct form of a statement about users and rights, or None if it is not known."""
    if m.first() not in _ABOUT_RIGHTS and m.word != "SET":
        return None
    # imported only for errors in statements about rights, so that KVQL starts faster
    from kvql.parser.rights_hints import correction

    return correction(m.text[m.seen.tokens[0].start if m.seen.tokens else m.start :])


_ABOUT_RIGHTS: Final = frozenset({"GRANT", "REVOKE", "CREATE", "ALTER", "DROP", "SHOW", "CHECK"})


_STARTERS: Final = {
    "EXPLAIN": "EXPLAIN must be followed by a statement that reads or writes data",
    "DRY": "DRY RUN must be followed by a statement that writes data",
    "CHECK": "CHECK ACCESS must be followed by a statement that reads or writes data",
}  # fmt: skip


def _start(m: Mistake) -> str | None:
    """Explain which keywords can begin a statement, or can follow EXPLAIN, DRY RUN and CHECK ACCESS."""
    if not m.seen.tokens:
        return "a statement must start with a keyword such as GET, PUT, SHOW or SELECT"
    if "PUT" in m.can.keywords:
        return _STARTERS.get(m.first())
    return None


def _quoted_name(m: Mistake) -> str | None:
    """Explain how to write a name that stands in single quotes, as in ``SELECT total AS 'sum'``."""
    if any(NAMES[term] in ("ALIAS", "LABEL") for term in m.can.others):
        return None
    any_name = m.can.notions[:1] == ["name"] or NAMES.index("QNAME") in m.can.others
    if m.piece[0] != "'" or not (any_name or m.can.notions[:1] == ["namespace"]):
        return None
    name = m.piece[1:-1]
    if _PLAIN_WORD.fullmatch(name):
        return f"use the name without quotes: {name}"
    unescaped = name.replace("''", "'")
    return f"put the name in double quotes: {in_quotes(unescaped)}" if any_name else None


def _unquoted_text(m: Mistake) -> str | None:
    if "text" in m.can.notions and m.first() in ("COPY", "EXPORT", "IMPORT"):
        # in quotes, these words would be the names of files
        if m.piece.upper() == "STDOUT":
            return "to print the rows, run a SELECT with kvql --format csv"
        if m.piece.upper() == "STDIN":
            return "to read standard input, use FROM '-'"
    if m.can.notions == ["text"] or ("text" in m.can.notions and m.word):
        return "put strings in single quotes"
    if m.piece[0] == ":" and m.last(2)[1] == "=" and m.seen.tokens[-1].end == m.start:
        return f"put the string in single quotes: '{m.last()[1]}{m.piece}'"
    return None


def _general(m: Mistake) -> str | None:
    if "PRIMARY KEY" in m.can.keywords and "DEFAULT" in m.can.keywords and not m.can.notions:
        return "expected NOT NULL, DEFAULT, a constraint or a comma"
    return expected(m.can) or (
        "this closing parenthesis has no matching opening parenthesis" if m.piece == ")" and m.can.end else None
    )


def expected(can: Possible) -> str | None:
    """List the words that the grammar accepts next, such as "expected ON or ,". Return None if there are too many."""
    if "ARRAY" in can.keywords and "CASE" not in can.keywords and "INTERVAL" in can.keywords:  # only after IN
        return "expected ( or an array"
    words = [_ARTICLES[n] for n in can.notions]
    if not (set(can.notions) & {"expression", "key", "value"}):
        needs_join = "WHERE" not in can.keywords
        words += [word for word in can.keywords if word not in _RARE or (word == "JOIN" and needs_join)]
    marks = [t for t in can.others if NAMES[t] not in _INFIX or (NAMES[t] == "STAR" and can.notions)]
    if any(NAMES[t] in ("ALIAS", "LABEL") for t in can.others):
        # after a namespace, these would begin its alias, the arguments of a function, or another source
        rare = ("QNAME", "LPAR", "COMMA") if "JOIN" in can.keywords or "ON" in can.keywords else ("QNAME",)
        marks = [t for t in marks if NAMES[t] not in rare]
    words += map(_mark_text, marks)
    if can.end and words:
        words += ["; or the end of the statement"]
    words = list(dict.fromkeys(words))
    if not words:
        return "expected the end of the statement" if can.end else None
    if len(words) > _WORDS_MAX and "SESSIONS" not in words:  # after SHOW, users want the whole list
        if not can.notions:
            return None
        words = [_ARTICLES[n] for n in can.notions]
    *most, last = words
    if not most:
        return f"expected {last}"
    return f"expected {', '.join(most)}{', ' if last.startswith(';') else ' or '}{last}"


_WORDS_MAX: Final = 9
_RARE: Final = frozenset(
    {
        "AT TIME ZONE", "CHARACTER VARYING", "CROSS", "EXCEPT", "FETCH", "FULL", "INNER", "INTERSECT", "JOIN",
        "LATERAL", "LEFT", "NATURAL", "RIGHT", "UNION", "WINDOW", "WITH TIME ZONE", "WITHOUT TIME ZONE",
        "FOR", "SIMILAR TO", "OVERRIDING", "UNLOGGED", "WORK", "STRICT", "INCLUDE", "CREATE", "MEMBERS", "TRY_CAST",
    }
)  # fmt: skip
"""The keywords that a hint such as "expected …" leaves out, to stay short."""
_INFIX: Final = frozenset(
    {
        "ALIAS",
        "LABEL",
        "TARGET_ALIAS",
        "POWER",
        "_ARROW",
        "TYPED_STRING",
        "_EMPTY_BRACKETS",
        "_MEMBER_STEP",
        "_DOT_STAR",
        "CAST_OP",
        "CONCAT",
        "MUL_OP",
        "ADD_OP",
        "CMP",
        "EQUAL",
        "MATCH_OP",
        "STAR",
        "DOT",
        "LSQB",
    }
)
"""The operators that can follow any expression, and the short name of a namespace. A hint such as "expected …" leaves
them out, to stay short."""


_MARK_WORDS: Final = (
    {"COMMA": "a comma", "NAME": "a name", "QNAME": "a name"}
    | dict.fromkeys(("WORD", "QUALIFIED", "QUALIFIED_TYPE", "BRACKETED", "_SCHEMA"), "a name")
    | dict.fromkeys(("ATOM_SIGNS", "STRING", "E_STRING", "PARAM"), "a value")
    | {"OPERATOR_SIGNS": "an operator", "INT": "a number"}
)


def _mark_text(term: int) -> str:
    if NAMES[term] in _MARK_WORDS:
        return _MARK_WORDS[NAMES[term]]
    pattern = TERMINALS[term][1]
    return re.sub(r"\\(.)", r"\1", pattern)


def _final_members(m: Mistake) -> str | None:
    is_at_it = m.text.startswith(".*", m.start) or m.text.startswith(".*", m.start - 1)
    is_after_it = m.last()[0] == "_DOT_STAR" and m.piece.upper() in ("AS", "IS", "=", "<>", "::", "||", "@>")
    if (is_at_it or is_after_it) and m.verb() in ("SELECT", "UPDATE"):
        return "for the values of an object, put the path in parentheses, as in (ports.*)"
    return None


_RULES: Final[tuple[Callable[[Mistake], str | None], ...]] = (
    _final_members,
    _short_form,
    clauses.percent_placeholder,
    clauses.other_join,
    clauses.replaced_table,
    clauses.integer_division,
    clauses.pivot,
    _next_statement,
    _command,
    _clause_first,
    _list_of_keys,
    _keyword_as_key,
    _rights,
    clauses.open_quote,
    _quoted_name,
    _unquoted_text,
    clauses.subquery_without_brackets,
    _short_form_words,
    _numbers,
    _quotes,
    clauses.item_of_list,
    clauses.field_of_key,
    clauses.unquoted_field,
    clauses.field_with_spaces,
    clauses.safe_cast,
    clauses.alias_of_write,
    clauses.order_of_clauses,
    clauses.nested_query,
    clauses.join_in_write,
    clauses.other_systems,
    clauses.moment,
    clauses.alias_after_moment,
    clauses.parameter_after_in,
    clauses.nested_loop,
    one_token,
    _operators,
    _missing,
    _json,
    _did_you_mean,
    _word_after_word,
    _start,
    _general,
)
