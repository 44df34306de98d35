"""Translate MongoDB's pipelines into a query. ``find`` is a pipeline, too."""

from __future__ import annotations

from typing import Any, Final

from kvql.hints.mongo_filters import conditions, item_condition, members, steps
from kvql.hints.writing import Query, Untranslatable, at_path, constant
from kvql.printer import words

_FUNCTIONS: Final = {"$size": "json_length", "$toUpper": "upper", "$toLower": "lower", "$ifNull": "coalesce"}
_OPERATORS: Final = {"$add": " + ", "$subtract": " - ", "$multiply": " * ", "$divide": " * 1.0 / ", "$concat": " || "}
_AGGREGATES: Final = {
    "$sum": "sum({})",
    "$avg": "avg({})",
    "$min": "min({})",
    "$max": "max({})",
    "$push": "array_agg({})",
    "$addToSet": "array_agg(DISTINCT {})",
}


class Pipeline:
    """Adds stages to one SELECT, as long as its clauses run in the order of the stages."""

    def __init__(self, namespace: str) -> None:
        self.query = Query([namespace])
        self._unwound: dict[str, str] = {}
        """The alias of the items of each array."""
        self._columns: dict[str, str] | None = None
        """The expression for each name that $group or $project has made."""

    def add(self, stage: str, operand: Any) -> None:
        query = self.query
        is_plain = query.items == "*" and not query.is_cut
        match stage, operand:
            case "$match", dict() if is_plain:
                query.conditions += self._conditions(operand)
            case "$match", dict() if query.groups and not query.is_cut and " HAVING " not in query.groups:
                tests = [item_condition(wanted, self.field(name)) for name, wanted in operand.items()]
                query.groups += " HAVING " + " AND ".join(tests)
            case "$unwind", str() if is_plain:
                alias = f"elem{len(self._unwound) or ''}"
                query.sources.append(f"unnest({self._expression(operand)}) AS {alias}")
                self._unwound[operand[1:]] = alias
            case "$group", {"_id": by, **totals} if is_plain:
                self._group(by, {str(name): total for name, total in totals.items()})
            case "$sortByCount", str():
                self.add("$group", {"_id": operand, "count": {"$sum": 1}})
                self.add("$sort", {"count": -1})
            case "$project", dict():
                self._project(operand)
            case "$sort", dict() if not query.is_cut and all(way in (1, -1) for way in operand.values()):
                ways = {1: " NULLS FIRST", -1: " DESC NULLS LAST"}
                query.order = ", ".join(self.field(name) + ways[way] for name, way in operand.items())
            case "$skip", int() if not query.is_cut:
                query.offset = operand
            case "$limit", int() if query.limit is None:
                query.limit = abs(operand) or None
            case "$count", str() if is_plain:
                query.order = ""
                self._show({operand: "count(*)"})
            case _:
                raise Untranslatable(f"this use of {stage}", "use SELECT with JOIN, GROUP BY or a subquery")

    def field(self, name: str) -> str:
        if self._columns is not None:
            if name not in self._columns:
                raise Untranslatable(f"the field {name} after $group or $project")
            return self._columns[name]
        base, rest = self._source_of(name)
        return "key" if name == "_id" else at_path(steps(rest), base)

    def _source_of(self, name: str) -> tuple[str, str]:
        for array, alias in reversed(self._unwound.items()):
            if f"{name}.".startswith(f"{array}."):
                return alias, name[len(array) + 1 :]
        return "value", name

    def _conditions(self, document: dict[str, Any]) -> list[str]:
        found = []
        for name, wanted in document.items():
            if self._unwound and name.startswith("$"):
                raise Untranslatable(f"{name} after $unwind")
            base, rest = self._source_of(name)
            found += conditions({rest: wanted}, base)
        return found

    def _expression(self, value: Any) -> str:
        if isinstance(value, str) and value.startswith("$"):
            return self.field(value[1:])
        if not isinstance(value, dict):
            return constant(value)
        name, operand = only_member(value)
        operands = [self._expression(one) for one in (operand if isinstance(operand, list) else [operand])]
        if name in _OPERATORS:
            return f"({_OPERATORS[name].join(operands)})"
        if name in _FUNCTIONS:
            return f"{_FUNCTIONS[name]}({', '.join(operands)})"
        raise Untranslatable(f"this use of {name}")

    def _group(self, by: Any, totals: dict[str, Any]) -> None:
        is_compound = isinstance(by, dict) and not any(name.startswith("$") for name in by)
        keys = by if is_compound else {"_id": by}
        columns = {name: self._expression(one) for name, one in keys.items() if isinstance(one, str | dict)}
        self.query.groups = ", ".join(columns.values())
        self.query.order = ""
        for name, total in totals.items():
            function, operand = only_member(total)
            if total in ({"$sum": 1}, {"$count": {}}):
                columns[name] = "count(*)"
            elif function in _AGGREGATES:
                columns[name] = _AGGREGATES[function].format(self._expression(operand))
            else:
                raise Untranslatable(function)
        self._show(columns)

    def _project(self, wanted: dict[str, Any]) -> None:
        if any(one != 0 for one in wanted.values()):
            if self._columns is None or "_id" in self._columns:
                wanted = {"_id": 1} | wanted
            shown = {name: one for name, one in wanted.items() if one != 0}
            self._show({name: self._kept(name) if one == 1 else self._expression(one) for name, one in shown.items()})
        elif self._columns is not None:
            self._show({name: one for name, one in self._columns.items() if name not in wanted})
        elif wanted:
            value = "value" + "".join(f" #- {constant(steps(name))}" for name in wanted if name != "_id")
            self.query.items = value if "_id" in wanted else f"key, {value}"

    def _kept(self, name: str) -> str:
        """Return a field of a projection. Its parent can be an object or an array of them."""
        parent, _, last = name.rpartition(".")
        if not parent or self._columns is not None or self._unwound:
            return self.field(name)
        return f"coalesce({self.field(name)}, {self.field(f'{parent}.$[].{last}')})"

    def _show(self, columns: dict[str, str]) -> None:
        self._columns = columns
        items = [one if one in (name, "key") else f"{one} AS {words.name(name)}" for name, one in columns.items()]
        self.query.items = ", ".join(items)


def only_member(value: Any) -> tuple[str, Any]:
    if len(members(value)) != 1:
        raise Untranslatable
    return next(iter(members(value).items()))
