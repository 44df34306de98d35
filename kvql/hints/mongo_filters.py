"""Translate MongoDB's filters into conditions.

A filter also looks into arrays, and the translator cannot know which fields are arrays. ``@>`` and JSON paths look into
them in the same way. With ``=`` and ``<>``, ``{tags: {$ne: "admin"}}`` would match the admins.

Unlike in MongoDB, a translated numeric range doesn't search inside a top-level array.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Any, Final

from kvql.hints.reading import Regex
from kvql.hints.writing import Untranslatable, at_path, bounded, constant, has_key, json_text
from kvql.values import quote

COMPARISONS: Final = {"$eq": "=", "$gt": ">", "$gte": ">=", "$lt": "<", "$lte": "<="}
_OPPOSITES: Final = {"$ne": "$eq", "$nin": "$in"}


def members(value: Any) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise Untranslatable
    return value


def steps(name: str) -> list[Any]:
    """Return the path for a dotted name."""
    path: list[Any] = []
    for part in name.split(".") if name else ():
        if part == "$[]":
            path.append(...)
        elif part.startswith("$"):
            raise Untranslatable(part)
        else:
            path.append(int(part) if path and part.isdecimal() else part)
    return path


def key_of(value: Any) -> str:
    if type(value) not in (str, int):
        raise Untranslatable("this _id", "keys are strings")
    return str(value)


def conditions(document: Any, base: str = "value", *, is_negated: bool = False) -> list[str]:
    """Return the conditions that must all hold for the document ``base``."""
    found = []
    for name, wanted in members(document).items():
        if name in ("$and", "$or", "$nor") and isinstance(wanted, list) and wanted:
            terms = [_all(conditions(one, base, is_negated=is_negated or name == "$nor")) for one in wanted]
            either = _all(terms) if name == "$and" else _any(terms)
            found.append(_not(either) if name == "$nor" else either)
        else:
            found += _Field(name, base, is_negated).tests(wanted)
    return found


def item_condition(wanted: Any, item: str) -> str:
    """Return the condition of $elemMatch or $pull for the item of an array."""
    if isinstance(wanted, dict) and not _has_operators(wanted):
        return _all(conditions(wanted, item))
    return _all(_Field("", item, False).tests(wanted))


def _has_operators(wanted: Any) -> bool:
    return isinstance(wanted, dict) and any(name[:1] == "$" and name not in ("$and", "$or") for name in wanted)


def _all(terms: list[str]) -> str:
    return bounded(" AND ".join(terms)) or "TRUE"


def _any(terms: list[str]) -> str:
    return terms[0] if len(terms) == 1 else f"({' OR '.join(terms) or 'FALSE'})"


def _not(term: str) -> str:
    return f"({term}) IS NOT TRUE"


class _Field:
    def __init__(self, name: str, base: str, is_negated: bool) -> None:
        self._name = name
        self._base = base
        self._is_negated = is_negated
        self._path = steps(name)
        self._is_key = name == "_id" and base == "value"
        self._text = "key" if self._is_key else at_path(self._path, base)
        self._is_nested = len(self._path) > 1

    def tests(self, wanted: Any) -> list[str]:
        if not _has_operators(wanted):
            return [self._test("$eq", wanted)]
        wanted = dict(wanted)
        if isinstance(wanted.get("$regex"), str):
            wanted["$regex"] = Regex(wanted["$regex"], str(wanted.pop("$options", "")))
        return [self._test(operator, operand) for operator, operand in wanted.items()]

    def _test(self, operator: str, operand: Any) -> str:
        if operator == "$not" or operator in _OPPOSITES:
            opposite = operand if operator == "$not" else {_OPPOSITES[operator]: operand}
            return _not(_all(_Field(self._name, self._base, True).tests(opposite)))
        match operator, operand:
            case "$eq" | "$regex", Regex(pattern, "" | "i" as flags):
                if self._is_key:
                    return f"key {'~*' if flags else '~'} {quote(pattern)}"
                flag = ' flag "i"' if flags else ""
                return self._finds(f" ? (@ like_regex {json_text(pattern)}{flag})")
            case "$in", list() if self._is_key and operand:
                return has_key(*map(key_of, operand))
            case "$in" | "$all", list():
                terms = [self._test("$eq", one) for one in operand]
                return _all(terms) if operator == "$all" and terms else _any(terms)
            case "$exists", int() if self._is_nested:
                return self._finds("") if operand else _not(self._finds(""))
            case "$exists", int():
                return f"{self._text} IS NOT MISSING" if operand else f"{self._text} IS MISSING"
            case "$eq", None if self._is_nested:
                return _any([_not(self._finds("")), self._finds(" ? (@ == null)")])
            case "$eq", None:
                return f"{self._text} IS NULL"
            case _, str() | int() | Decimal() if operator in COMPARISONS:
                return self._compared(COMPARISONS[operator], operand)
        return self._of_whole(operator, operand)

    def _of_whole(self, operator: str, operand: Any) -> str:
        """Test an array or object as a whole. This misses those inside other arrays, so its negation is refused."""
        if self._is_negated and self._is_nested:
            raise Untranslatable(f"the negation of {operator} on a nested field")
        match operator, operand:
            case "$eq", list() | dict():
                equal = f"{self._text} = {constant(operand)}"
                return _any([equal, f"{constant(operand)} = ANY({self._text})"])
            case "$size", int():
                return f"cardinality({self._text}) = {constant(operand)}"
            case "$type", "string" | "number" | "array" | "object" if not self._is_negated:
                return f"jsonb_typeof({self._text}) = {quote(operand)}"
            case "$elemMatch", dict():
                item = "elem" if self._base == "value" else f"{self._base}_elem"
                return f"EXISTS (SELECT 1 FROM unnest({self._text}) AS {item} WHERE {item_condition(operand, item)})"
        raise Untranslatable(f"this use of {operator}")

    def _compared(self, sign: str, operand: Any) -> str:
        if self._is_key:
            if sign != "=" and not isinstance(operand, str):
                raise Untranslatable("a range of numbers for _id", "keys are strings")
            return f"key {sign} {quote(key_of(operand))}"
        if sign == "=" and len(self._path) == 1:
            return f"{self._text} @> {quote(json_text(operand))}"
        # a plain comparison is easier to read, but matches no array
        if not self._path or not (self._is_nested or self._is_negated or isinstance(operand, str)):
            return f"{self._text} {sign} {constant(operand)}"
        return self._finds(f" ? (@ {'==' if sign == '=' else sign} {json_text(operand)})")

    def _finds(self, test: str) -> str:
        path = "$"
        for step in self._path:
            if isinstance(step, str):
                path += f".{step if step.isascii() and step.isidentifier() else json_text(step)}"
            else:
                path += f"[{json_text(step)}]"
        return f"{self._base} @? {quote(path + test)}"
