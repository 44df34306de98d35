"""Respell the clauses of PartiQL, SQL++, SQLite and MySQL, so that the parser reads them.

Such a text has no syntax tree yet. So the rules work on the text, in which a number stands for each quoted part: no
rule can change the user's data. ``sql_trees`` then translates the functions.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from kvql import ast
from kvql.hints import sql_trees
from kvql.hints.reading import literal
from kvql.hints.writing import NEW_KEY, Advice, Untranslatable, bounded, has_key, json_text, key_word, matches_glob
from kvql.node import changed
from kvql.parser import parse
from kvql.printer import unparse, words
from kvql.values import quote

MISREAD: Final = re.compile(r"(?i)\b(?:raw|element)$|\$[.\[]")
"""Matches the name of an absent field that was meant as a keyword or a JSON path."""
_START: Final = re.compile(r"(?i)\s*(?:(?:EXPLAIN|DRY RUN) +)?(?:SELECT|UPDATE|DELETE|INSERT|UPSERT|REPLACE|WITH)\b")
_HIDDEN: Final = re.compile(
    r"""(?s)\b[eE]'(?:[^'\\]|\\.|'')*'|'(?:[^']|'')*'|"(?:[^"\\]|\\.|"")*"|`[^`]*`|--[^\n]*|/\*.*?\*/"""
)
_TEXT: Final = r"'\d+'"
_PATH: Final = rf"(?<![\w.'])(?:\w+|{_TEXT})(?:\.\w+|\.{_TEXT}|\[[^\[\]]*\])*(?!\w)"
_BODY: Final = r"((?:(?!\b(?:SATISFIES|CASE|END)\b).)+?)"
_RULES: Final = (
    (r"(?<![=!<>])==(?!=)", "="),
    (r"((?:\b(?:SELECT|WHERE|AND|OR|BY|SET) )|[,(] ?)\$?\.(?=[a-z_])", r"\1"),
    (r"(?<=\w)\[\](?=\.)", "[*]"),
    (r"\b([a-z_]\w*)\.(\d+)\b", r"\1[\2]"),
    (
        r"\bSELECT (DISTINCT )?(?:RAW|ELEMENT|VALUE) (?!(?:FROM|AS|WHERE|IS|IN|NOT|LIKE|AND|OR)\b)(?=[\w{])",
        r"SELECT \1",
    ),
    (r"^SELECT TOP (\d+) ((?:(?!\bUNION\b).)+)$", r"SELECT \2 LIMIT \1"),
    (r"\bLIMIT (\d+) ?, ?(\d+)", r"LIMIT \2 OFFSET \1"),
    (r"\bIS NOT VALUED\b", "IS NULL"),
    (r"\bIS VALUED\b", "IS NOT NULL"),
    (r" NOT (?:REGEXP|RLIKE) ", " !~ "),
    (r" (?:REGEXP|RLIKE) ", " ~ "),
    (r"( SATISFIES (?:(?!\b(?:END|ORDER|GROUP|LIMIT|RETURNING)\b).)+)$", r"\1 END"),
    (r" MEMBER OF ?\(", " = ANY("),
    (rf"(?!(?:NOT|WHERE|AND|OR)\b)({_PATH}) CONTAINS ({_TEXT}|[\d.]+)", r"contains(\1, \2)"),
    (
        rf"\b(?:ANY|SOME) (\w+) IN ({_PATH}) SATISFIES {_BODY} END\b",
        r"EXISTS (SELECT 1 FROM unnest(\2) AS \1 WHERE \3)",
    ),
    (
        rf"\bEVERY (\w+) IN ({_PATH}) SATISFIES {_BODY} END\b",
        r"(cardinality(\2) = (SELECT count(*) FROM unnest(\2) AS \1 WHERE \3))",
    ),
    (rf"\bARRAY {_BODY} FOR (\w+) IN ({_PATH}) WHEN {_BODY} END\b", r"ARRAY(SELECT \1 FROM unnest(\3) AS \2 WHERE \4)"),
    (rf"\bARRAY {_BODY} FOR (\w+) IN ({_PATH}) END\b", r"ARRAY(SELECT \1 FROM unnest(\3) AS \2)"),
    (
        rf"\bFIRST {_BODY} FOR (\w+) IN ({_PATH}) WHEN {_BODY} END\b",
        r"(SELECT \1 FROM unnest(\3) AS \2 WHERE \4 LIMIT 1)",
    ),
    (rf" LEFT (?:OUTER )?UNNEST ({_PATH}) (?:AS )?(\w+)", r" LEFT JOIN unnest(\1) AS \2 ON TRUE"),
    (rf",? (?:INNER )?UNNEST ({_PATH})", r", unnest(\1)"),
    (r"^(UPDATE .+) UNSET ", r"\1 REMOVE "),
    (r"^(UPDATE .*?\bSET .+?) SET ", r"\1, "),
    (r"^(UPDATE .*?\bREMOVE [^=]+?) REMOVE ", r"\1, "),
    (r"^(UPDATE \S+) (REMOVE [^=]+) (SET .+?)( WHERE .+)$", r"\1 \3 \2\4"),
    (rf"(\bSET |, ?)({_PATH}) ?([-+*])= ?({_TEXT}|[\w.]+)(?=,| WHERE\b|$)", r"\1\2 = \2 \3 \4"),
    (r"^(UPDATE .+ RETURNING) (?:ALL|MODIFIED) OLD \*", r"\1 key, old.value"),
    (r"\bRETURNING (?:ALL|MODIFIED) (?:OLD|NEW) \*", "RETURNING *"),
    (r"^(?:UPSERT|REPLACE) INTO\b", "INSERT OR REPLACE INTO"),
    (r"^INSERT IGNORE\b", "INSERT OR IGNORE"),
    (r"\), ?VALUES ?\(", "), ("),
    (r"(\bON DUPLICATE KEY UPDATE .*)\bVALUES ?\((\w+)\)", r"\1excluded.\2"),
    (r"\bON DUPLICATE KEY UPDATE\b", "ON CONFLICT DO UPDATE SET"),
    (r"^DELETE \* FROM (\w+ WHERE)\b", r"DELETE FROM \1"),
)
_REPEATS_MAX: Final = 8
_KEY_FIELDS: Final = ("key", "_id", "id", "pk")


def translate(text: str, namespace: str) -> Advice | None:
    if not _START.match(text):
        return None
    respelling = _Respelling(text, namespace)
    respelt = respelling.result()
    statement, *others = parse(respelt)
    if others:
        return None
    rewriter = sql_trees.Rewriter(respelt)
    statement = rewriter.statement(statement)
    if respelling.keys:
        statement = _only_for(statement, respelling.keys)
    return Advice(unparse(statement), respelling.remark or rewriter.remark)


def _only_for(statement: ast.Statement, keys: list[str]) -> ast.Statement:
    if not isinstance(statement, ast.Select | ast.Update | ast.Delete):
        raise Untranslatable
    test = sql_trees.expression(has_key(*keys))
    narrowed: ast.Statement = changed(statement, where=ast.And((test, statement.where)) if statement.where else test)
    return narrowed


class _Respelling:
    def __init__(self, text: str, namespace: str) -> None:
        self._namespace = namespace
        self._hidden: list[str] = []
        self.keys: list[str] = []
        """The keys to which the statement must be limited."""
        self.remark = ""
        if "'" in _HIDDEN.sub("", text):
            raise Untranslatable
        self._text = " ".join(_HIDDEN.sub(lambda found: self._hide(found[0]), text).split())

    def result(self) -> str:
        self._apply(r"<<([^<>]*)>>", r"[\1]")
        self._apply(r"\bIN ?\[([^\[\]]+)\]", r"IN (\1)")
        self._hide_json()
        self._apply(rf"^((?:(?!\b(?:JOIN|UNION)\b|\( ?SELECT).)+?) USE KEYS ({_TEXT})", self._use_keys)
        self._apply(rf"^UPDATE ({_TEXT}|\w*[:/][\w:/-]+) (?=SET|REMOVE|UNSET)", self._update_of_key)
        self._apply(rf"^UPDATE (?!SET )({_TEXT}|[\w:/-]+) (?=([a-z_][\w.]*) ?=)", self._update_of_key)
        self._apply(rf"^(\w+ INTO \S+) (?:VALUES? ?)?({_TEXT})$", self._document)
        self._apply(rf"(?!NOT\b)({_PATH}) GLOB ({_TEXT})", self._glob)
        self._apply(r"^DELETE (?=WHERE )", lambda _: f"DELETE FROM {self._namespace} ")
        self._apply(r"^UPDATE (?=SET .+ WHERE )", lambda _: f"UPDATE {self._namespace} ")
        self._apply(rf"\bJSON_TABLE ?\(([^,]+), ?({_TEXT}) COLUMNS ?\(((?:[^()]|\([\d, ]+\))+)\) ?\)", self._json_table)
        for pattern, replacement in _RULES:
            self._apply(pattern, replacement)
        return self._shown(self._text)

    def _apply(self, pattern: str, replacement: str | Callable[[re.Match[str]], str]) -> None:
        for _ in range(_REPEATS_MAX):
            before = self._text
            self._text = bounded(re.sub(pattern, replacement, before, flags=re.IGNORECASE))
            if self._text == before:
                return

    def _hide(self, piece: str) -> str:
        if piece.startswith(("--", "/*")):
            return " "
        self._hidden.append(words.column([piece[1:-1]]) if piece[0] == "`" else piece)
        return f"'{len(self._hidden) - 1}'"

    def _shown(self, text: str) -> str:
        return re.sub(_TEXT, lambda found: self._hidden[int(found[0][1:-1])], text)

    def _value(self, text: str) -> object:
        return literal(self._as_json(text))

    def _as_json(self, text: str) -> str:
        """Show the hidden parts, with SQL's texts in JSON's spelling. In SQL, a backslash escapes nothing."""

        def spelt(found: re.Match[str]) -> str:
            piece = self._shown(found[0])
            return json_text(piece[1:-1].replace("''", "'")) if piece[0] == "'" else piece

        return re.sub(_TEXT, spelt, text)

    def _hide_json(self) -> None:
        """Turn objects and arrays into KVQL's, from the inside out."""
        self._apply(r"\{[^{}\[\]]*\}|(?<![\w\])'])(?<!ARRAY )\[[^{}\[\]]*\]", self._json)

    def _json(self, found: re.Match[str]) -> str:
        try:
            return self._hide(json_text(self._value(found[0])))
        except Untranslatable:
            # a member that is a path needs parentheses
            return re.sub(rf"({_TEXT}) ?: ?([a-zA-Z_][\w.]*)(?= ?[,}}])", self._computed_member, found[0])

    def _computed_member(self, found: re.Match[str]) -> str:
        return f"{self._hide(self._as_json(found[1]))}: ({found[2]})"

    def _use_keys(self, found: re.Match[str]) -> str:
        value = self._value(found[2])
        keys = value if isinstance(value, list) else [value]
        if self.keys or not keys or not all(isinstance(key, str) for key in keys):
            raise Untranslatable
        self.keys = list(map(str, keys))
        # without WHERE, the alias of a write needs AS
        return re.sub(r"(?i)^((?:UPDATE|DELETE FROM) \S+) (\w+)$", r"\1 AS \2", found[1])

    def _update_of_key(self, found: re.Match[str]) -> str:
        if found[1] == self._namespace:
            return found[0]
        if self.keys or self._shown(found[1])[0] in '":' or " WHERE " in self._text.upper():
            return found[0]
        self.keys = [str(self._value(found[1])) if found[1][0] == "'" else found[1]]
        self.remark = f"if {key_word(self.keys[0])} is a key,"
        lacks_set = found.lastindex == 2
        return f"UPDATE {self._namespace} {'SET ' if lacks_set else ''}"

    def _document(self, found: re.Match[str]) -> str:
        document = self._value(found[2])
        if not isinstance(document, dict):
            raise Untranslatable
        names = [name for wanted in _KEY_FIELDS for name in document if name.lower() == wanted]
        key = NEW_KEY
        self.remark = "to store it under a new key,"
        if names and isinstance(document[names[0]], str | int):
            key = quote(str(document[names[0]]))
            self.remark = f"to take the key from the field {names[0]},"
            document.pop("key", None)
        return f"{found[1]} VALUES ({self._hide(key)}, {self._hide(json_text(document))})"

    def _glob(self, found: re.Match[str]) -> str:
        pattern = str(self._value(found[2])).replace("\\", "\\\\")
        return found[1] + " " + self._hide(matches_glob(pattern, ""))

    def _json_table(self, found: re.Match[str]) -> str:
        columns = []
        for column in re.sub(r"\([\d, ]+\)", "", found[3]).split(","):
            parts = re.fullmatch(rf"(?i) ?(\w+) \w+ PATH ({_TEXT}) ?", column)
            if parts is None:
                raise Untranslatable("this JSON_TABLE", "use unnest(array) after FROM")
            columns.append(f"json_extract(elem, {parts[2]}) AS {parts[1]}")
        return f"LATERAL (SELECT {', '.join(columns)} FROM unnest(jsonb_path_query_array({found[1]}, {found[2]})) elem)"
