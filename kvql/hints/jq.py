"""Translate the filters of jq, alone or after ``GET k |``.

Without a key, the input is each document of the namespace, or their array if the filter begins with ``.[]`` or ``map``.
jq changes no file, so an edit becomes a DRY RUN.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import count
from typing import Final

from kvql.hints.reading import NAME, QUOTED, Scanner, command_words, literal, unquoted
from kvql.hints.writing import (
    IS_DOCUMENT,
    Advice,
    Query,
    Untranslatable,
    at_path,
    bounded,
    constant,
    has_key,
    json_text,
    key_word,
    update,
)

_ASCENDING: Final = " NULLS FIRST"
"""In jq, null sorts before all other values."""
_OF_KEY: Final = re.compile(rf"(?is)GET +({QUOTED}|[^\s|,]+)(?: *\| *| +(?=\.))(.+)")
_PROGRAM: Final = re.compile(r"(?s)jq +(?:-[rcSM]+ +)*(?:'([^']*)'|([^\s']+))(?: +(\S+))?")
_START: Final = re.compile(
    r"\.(?![/0-9]|(?:tables|schema|help|quit|exit|mode|dump|read|import|open|headers)\b)|[\[(]\s*\.|\{\s*\w+\s*(?:[,}]|:\s*\(?\.)"
    r"|(?:select|del|\w+_by)\(\s*[.(]|select\(has\(|(?:map|has|with_entries)\(|to_entries|length$"
)
_UNDER_KEY: Final = re.compile(rf"(?:del\(|[\[(])? *(?P<step>\.(?:(?P<name>{NAME})|\[?(?P<quoted>{QUOTED})\]?))\.")
_ON_ARRAY: Final = re.compile(r"\.\[-?[0-9:]*\]|map\(|\w+_by\(|length$")
_BLIND_EDIT: Final = re.compile(r"del\([\w.]+\)|[\w.]+ *= *[^=.|]+(?:\||$)")
_FUNCTIONS: Final = {
    "length": "CASE jsonb_typeof({0}) WHEN 'string' THEN length({0}) ELSE coalesce(json_length({0}), 0) END",
    "keys": "ARRAY(SELECT k FROM unnest(json_keys({0})) AS k ORDER BY k)",
    "keys_unsorted": "json_keys({0})",
    "to_entries": """ARRAY(SELECT {{"key": (e.key), "value": (e.value)}} FROM jsonb_each({0}) AS e)""",
    "type": "jsonb_typeof({0})",
    "not": "({0} IS NOT TRUE)",
    "first": "{0}[0]",
    "last": "{0}[-1]",
    "ascii_upcase": "upper({0})",
    "ascii_downcase": "lower({0})",
    "tostring": "CAST({0} AS text)",
    "tonumber": "CAST({0} AS numeric)",
    "floor": "floor({0})",
    "round": "round({0})",
    "has(": "jsonb_exists({0}, {1})",
    "join(": "array_to_string({0}, {1})",
    "split(": "string_to_array({0}, {1})",
    "test(": "({0} ~ {1})",
    "startswith(": "starts_with({0}, {1})",
    "endswith(": "(right({0}, length({1})) = {1})",
}
_AGGREGATES: Final = {"add": "sum({})", "min": "min({})", "max": "max({})", "length": "count(*)"}
_ARRAY_STAGE: Final = r"(?:map|sort_by|min_by|max_by|group_by|any|all)\(|(?:add|min|max|sort|unique)\b"
_LEVELS: Final = (r"//(?!=)", r"or\b", r"and\b", r"[=!<>]=|[<>]", r"[-+](?!=)", r"[*/%](?![=/])")
"""The binary operators, from the weakest to the strongest."""
_SIGNS: Final = {"==": "=", "!=": "IS DISTINCT FROM", "/": "* 1.0 /"}


class _Condition(str):
    """An expression that is known to be a truth value."""

    __slots__ = ()


class _Position(str):
    """An expression that is a number or NULL."""

    __slots__ = ()


def translate(text: str, namespace: str) -> Advice | None:
    text = text.strip()
    key = None
    if found := _OF_KEY.fullmatch(text):
        key = command_words(found[1])[0]
        text = found[2]
    if program := _PROGRAM.fullmatch(text):
        text = (program[1] or program[2] or ".").strip()
        if program[3] and "." not in program[3] and program[3] != namespace:  # the name of a file is not a key
            key = command_words(program[3])[0]
    elif key is None and not _START.match(text):
        return None
    advice = _filter(text, namespace, key)
    return _with_first_name_as_key(advice, text, namespace) if key is None else advice


def _with_first_name_as_key(advice: Advice, text: str, namespace: str) -> Advice:
    """Add the other reading of ``.ann.age``: the namespace is one object, and ``ann`` is a key in it.

    Only the data could decide between the two, and a hint reads none."""
    found = _UNDER_KEY.match(text)
    if found is None:
        return advice
    key = found["name"] or unquoted(found["quoted"])
    start = rf"({QUOTED})|(?<![\w\])]){re.escape(found['step'])}(?=\.)"
    try:
        other = _filter(re.sub(start, lambda one: one[1] or "", text), namespace, key)
    except Untranslatable:
        return advice
    remark = f"if {key_word(key)} is a key, use {other.statement}; if it is a field, {advice.remark}"
    return advice._replace(remark=remark.rstrip())


def _filter(text: str, namespace: str, key: str | None) -> Advice:
    scanner = Scanner(text)
    query = Query([namespace], [IS_DOCUMENT if key is None else has_key(key)])
    stream = _Stream(scanner, query, "value", count(1))
    try:
        if key is None and scanner.take(r"\[\s*\.\[\]\s*\|?"):
            stream.collect("]")
        elif key is None:
            stream.is_array = bool(_ON_ARRAY.match(text))
        if not stream.is_array or not text.startswith("[") or scanner.take(r"\|"):
            stream.read()
        scanner.finish()
        return stream.advice()
    except Untranslatable as e:
        if e.hint:
            raise
        raise Untranslatable("this jq filter", "see help json for how to work with documents") from None


def _truth(value: str) -> str:
    if isinstance(value, _Position):
        return f"{value} IS NOT NULL"
    return value if isinstance(value, _Condition) else f"coalesce(to_jsonb({value})::text, 'false') <> 'false'"


def _binary(left: str, sign: str, right: str) -> str:
    if sign == "//":
        return f"coalesce({left}, {right})"
    if sign in ("and", "or"):
        return _Condition(f"({_truth(left)} {sign.upper()} {_truth(right)})")
    if sign == "==" and right == "null":
        return _Condition(f"({left} IS NULL)")
    if sign == "+" and right.startswith("["):
        return f"array_cat({left}, {right})"
    if sign == "-" and right.startswith("["):
        for item in literal(right):
            left = f"array_remove({left}, {constant(item)})"
        return left
    if sign == "*" and right.startswith("{"):
        return f"json_patch({left}, {right})"
    if sign == "+" and (right.startswith(("'", "{")) or left.startswith("'") or " || " in left):
        sign = "||"
    text = bounded(f"({left} {_SIGNS.get(sign, sign)} {right})")
    return _Condition(text) if sign[0] in "=!<>" else text


class _Stream:
    """Reads a pipe of filters. The stream of values is the expression ``value`` for each row of ``query``."""

    def __init__(self, scanner: Scanner, query: Query, value: str, numbers: Iterator[int]) -> None:
        self._scanner = scanner
        self._query = query
        self._numbers = numbers
        self.value = value
        self.is_array = False
        """Whether the next filter gets all rows as one array."""
        self._is_total = False
        self._loops: list[tuple[str, str, int]] = []
        """For each ``[]``: the alias, the array, and the number of conditions before it."""
        self._assignments: list[str] = []
        self._removals: list[str] = []
        self._others: list[str] = []
        """The outputs after a comma."""

    def advice(self) -> Advice:
        query = self._query
        if not (self._assignments or self._removals):
            query.items = ", ".join([self.value, *self._others])
            return Advice(str(query))
        if len(query.sources) > 1 or query.is_cut or self._others:
            raise Untranslatable
        statement = update(query.sources[0], self._assignments, self._removals, query.conditions)
        return Advice(f"DRY RUN {statement}", "to preview the change (remove DRY RUN to apply it),")

    def read(self) -> None:
        while True:
            # a later filter would see the changed document, but the clauses of UPDATE see the old one
            reads_edit = (self._assignments or self._removals) and not _BLIND_EDIT.match(self._scanner.rest)
            if reads_edit or self._is_total or self._others:
                raise Untranslatable
            if self.is_array:
                self._array_stage()
            else:
                self._stage()
            if not self._scanner.take(r"\|(?!=)"):
                return

    def collect(self, closing: str) -> None:
        """Read the filter for each item of an array, up to its bracket."""
        self.is_array = False
        self.read()
        self._scanner.need(re.escape(closing))
        self.is_array = True

    def _stage(self) -> None:
        scanner = self._scanner
        if scanner.take(r"select\("):
            test = self._nested(self.value, ")")
            if self._query.is_cut or self._query.groups:
                raise Untranslatable
            self._query.conditions.append(test.exists())
        elif scanner.take(r"del\("):
            for target, loop in scanner.items(self._target, ")"):
                self._removals.append(target + loop)
        elif re.match(r"""(?:\.[\w.\[\]"-]*|\(\..*\)[\w.]*) *[-+*/|]?=(?!=)""", scanner.rest):
            self._assign()
        else:
            values = [self._expression()]
            while scanner.take(r",(?=\s*[.(])"):
                values.append(self._expression())
            self.value, *self._others = values

    def _array_stage(self) -> None:
        scanner = self._scanner
        query = self._query
        if scanner.take(r"\.\[\]"):
            self.is_array = False
            self.value = self._steps(self.value)
            return
        name = scanner.need(rf"{_ARRAY_STAGE}|(?:length|reverse|first)\b|\.\[(?:0?:)?[0-9]+\]")
        if name == "map(":
            self.collect(")")
        elif query.is_cut or query.groups:
            raise Untranslatable
        elif name in _AGGREGATES:
            self._total(_AGGREGATES[name].format(self.value))
        elif name in ("any(", "all("):
            test = self._nested(self.value, ")").exists()
            total = f"count(*) FILTER (WHERE {test}) {'> 0' if name == 'any(' else '= count(*)'}"
            self._total(_Condition(total))
        elif name == "group_by(":
            query.groups = self._nested(self.value, ")").scalar()
            query.order = query.groups + _ASCENDING
            self.value = f"(array_agg({self.value}))"
        elif name.endswith("_by("):
            direction = " DESC NULLS LAST" if name == "max_by(" else _ASCENDING
            query.order = self._nested(self.value, ")").scalar() + direction
            if name != "sort_by(":
                self._pick(0)
        elif name in ("sort", "unique"):
            query.order = self.value + _ASCENDING
            query.groups = self.value if name == "unique" else ""
        elif name == "reverse":
            query.order = query.order.removesuffix(_ASCENDING) + " DESC NULLS LAST"
        elif ":" in name:
            query.limit = int(name[:-1].partition(":")[2])
        else:
            self._pick(0 if name == "first" else int(name[2:-1]))

    def _total(self, value: str) -> None:
        self.value = value
        self.is_array = False
        self._is_total = True
        self._query.order = ""

    def _pick(self, position: int) -> None:
        self._query.limit = 1
        self._query.offset = position
        self.is_array = False
        self.value = self._steps(self.value)

    # ── subqueries ────────────────────────────────────────────────────────────────────────────────────────────────

    def _inner(self, value: str) -> _Stream:
        return _Stream(self._scanner, Query([]), value, self._numbers)

    def _nested(self, value: str, closing: str) -> _Stream:
        inner = self._inner(value)
        inner.read()
        self._scanner.need(re.escape(closing))
        if inner._assignments or inner._removals or (inner._others and closing != "]"):
            raise Untranslatable
        return inner

    def scalar(self) -> str:
        """Return the one value of the stream as an expression."""
        query = self._query
        if self._assignments or self._removals:
            raise Untranslatable
        if not (query.sources or query.conditions):
            return self.value
        query.items = self.value
        if self.is_array:
            return f"ARRAY({query})"
        if not self._is_total and query.limit != 1:
            raise Untranslatable
        return type(self.value)(f"({query})")

    def exists(self) -> str:
        """Return the condition that a value of the stream is true."""
        if not self._query.sources:
            return _truth(self.scalar())
        self._query.conditions.append(_truth(self.value))
        self._query.items = "1"
        return f"EXISTS ({self._query})"

    def _each(self, array: str) -> str:
        if self._query.is_cut or self._query.groups:
            raise Untranslatable
        alias = f"x{next(self._numbers)}"
        self._query.sources.append(f"unnest({array}) AS {alias}")
        self._loops.append((alias, array, len(self._query.conditions)))
        return alias

    # ── edits ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _target(self) -> tuple[str, str]:
        """Read a path to change. Return it with its FOR clause."""
        scanner = self._scanner
        if scanner.take(r"\("):
            inner = self._nested(self.value, ")")
            inner.value = inner._steps(inner.value)
        else:
            inner = self._inner(self.value)
            inner.value = inner._term()
            while scanner.take(r"\|(?!=)"):
                inner._stage()
        tests = " AND ".join(inner._query.conditions)
        match inner._loops:
            case [] if not tests:
                return inner.value, ""
            case [(alias, array, 0)]:
                return inner.value, f" FOR {alias} IN {array}{tests and f' WHEN {tests}'} END"
        raise Untranslatable

    def _assign(self) -> None:
        target, loop = self._target()
        sign = self._scanner.need(r"[-+*/|]?=")[:-1]
        inner = self._inner(target if sign == "|" else self.value)
        inner.value = inner._expression()
        value = inner.scalar()
        if sign == "+" and value[0].isdigit():
            value = f"coalesce({target}, 0) + {value}"
        elif sign:
            if not (loop or (sign == "+" and value[0] == "[")):  # an absent field would become null
                self._query.conditions.append(f"{target} IS NOT NULL")
            value = value if sign == "|" else _binary(target, sign, value)
        self._assignments.append(f"{target} = {value}{loop}")

    # ── expressions ───────────────────────────────────────────────────────────────────────────────────────────────

    def _expression(self, level: int = 0) -> str:
        if level == len(_LEVELS):
            return bounded(self._term())
        left = self._expression(level + 1)
        while sign := self._scanner.take(_LEVELS[level]):
            left = _binary(left, sign, self._expression(level + 1))
        return left

    def _term(self) -> str:
        scanner = self._scanner
        if scanner.rest.startswith("."):
            return self.value if scanner.take(r'\.(?![\w"\[.])') else self._steps(self.value)
        if scanner.take(r"\("):
            return self._steps(self._nested(self.value, ")").scalar())
        if scanner.take(r"\{"):
            return "{" + ", ".join(scanner.items(self._member, "}")) + "}"
        if scanner.take(r"\[(?=\s*[.(])"):
            inner = self._nested(self.value, "]")
            if not (inner._query.sources or inner._query.conditions):
                return f"jsonb_build_array({', '.join([inner.value, *inner._others])})"
            if inner._others:
                raise Untranslatable
            inner.is_array = True
            return inner.scalar()
        if scanner.take(r"if\b"):
            test = self._nested(self.value, "then").exists()
            then = self._nested(self.value, "else").scalar()
            return f"CASE WHEN {test} THEN {then} ELSE {self._nested(self.value, 'end').scalar()} END"
        if scanner.take(r"-(?=\.)"):
            return f"(-{self._term()})"
        if re.match(_ARRAY_STAGE, scanner.rest):
            inner = self._inner(self.value)
            inner.value = inner._each(self.value)
            inner.is_array = True
            inner._array_stage()
            return inner.scalar()
        if name := scanner.take(rf"(?!(?:true|false|null)\b){NAME}\(?"):
            return self._call(name)
        return constant(scanner.literal())

    def _call(self, name: str) -> str:
        if name not in _FUNCTIONS and name not in ("contains(", "index("):
            raise Untranslatable(f"jq's {name.rstrip('(')}", "see help json for how to work with documents")
        argument = self._nested(self.value, ")").scalar() if name.endswith("(") else ""
        if name == "contains(":
            is_text = argument.startswith("'")
            return _Condition(f"(strpos({self.value}, {argument}) > 0)" if is_text else f"({self.value} @> {argument})")
        if name == "length" and re.fullmatch(r"(?:ARRAY|\(array_agg|json_keys)\(.*\)", self.value):
            return f"json_length({self.value})"
        if name == "index(":
            return _Position(f"index_of({self.value}, {argument})")
        operand = _as_json_array(self.value) if name in ("first", "last") else self.value
        text = _FUNCTIONS[name].format(f"({_truth(operand)})" if name == "not" else operand, argument)
        return _Condition(text) if name in ("not", "has(", "test(", "startswith(", "endswith(") else self._steps(text)

    def _member(self) -> str:
        name = self._scanner.name()
        value = self._expression() if self._scanner.take(":") else at_path([name], self.value)
        return f"{json_text(name)}: ({value})"

    def _steps(self, value: str) -> str:
        scanner = self._scanner
        while step := scanner.take(rf"\.(?:{NAME}|{QUOTED})|\.?\[(?:{QUOTED}|(?:-?[0-9]+)?(?::(?:-?[0-9]+)?)?)\]"):
            inner = step.lstrip(".[").removesuffix("]")
            if inner.startswith(("'", '"')):
                value = at_path([unquoted(inner)], value)
            elif not inner:
                value = self._each(value)
            elif ":" in inner:
                first, _, end = inner.partition(":")
                value = f"slice({value}, {first or 0}{end and f', {end}'})"
            elif step.endswith("]"):
                value = at_path([int(inner)], _as_json_array(value))
            else:
                value = at_path([inner], value)
            scanner.take(r"\?")
        return value


def _as_json_array(value: str) -> str:
    """Convert an SQL array, which counts from 1, to a JSON array, which counts from 0 as in jq."""
    is_sql_array = re.fullmatch(r"(?:ARRAY|\(array_agg|string_to_array)\(.*\)", value)
    return f"to_jsonb({value})" if is_sql_array else value
