"""Translate the calls of mongosh. A collection is a namespace, and ``_id`` is the key."""

from __future__ import annotations

import re
from typing import Any, Final

from kvql import ast
from kvql.hints.mongo_filters import conditions, item_condition, key_of, members, steps
from kvql.hints.mongo_pipelines import Pipeline, only_member
from kvql.hints.reading import NAME, Scanner
from kvql.hints.writing import IS_DOCUMENT, NEW_KEY, Advice, Untranslatable, at_path, bounded, constant, update, where
from kvql.printer import words
from kvql.values import quote

_Calls = dict[str, list[Any]]
_NEW_VALUES: Final = {
    "$set": "{1}",
    "$inc": "coalesce({0}, 0) + {1}",
    "$mul": "coalesce({0}, 0) * {1}",
    "$min": "least({0}, {1})",
    "$max": "greatest({0}, {1})",
    "$currentDate": "now()",
}


def translate(text: str, namespace: str) -> Advice | None:
    scanner = Scanner(text)
    if not scanner.take(r"db\."):
        return None
    if scanner.take(r"(?:getCollectionNames|stats)\(\)$"):
        return Advice("SHOW NAMESPACES")
    try:
        call = scanner.take(r"(?:get|create)Collection\(")
        collection = words.namespace(ast.Name(scanner.name()))
        if call:
            scanner.need(r"\)")
        if call.startswith("create"):
            scanner.finish()
            return Advice(f"CREATE NAMESPACE {collection}")
        remark = "for documents in which exactly one item matches," if re.search(r"""\.\$[."']""", text) else ""
        return Advice(_statement(collection, _calls(scanner)), remark)
    except Untranslatable as e:
        if e.hint:
            raise
        raise Untranslatable("this mongosh call", "use SELECT, INSERT, UPDATE or DELETE") from None


def _calls(scanner: Scanner) -> _Calls:
    calls: _Calls = {}
    while scanner.rest or not calls:
        name = scanner.need(rf"\.{NAME}\(")[1:-1]
        if name in calls:
            raise Untranslatable
        calls[name] = scanner.items(scanner.literal, ")")
    return calls


def _statement(namespace: str, calls: _Calls) -> str:
    method = next(iter(calls))
    arguments = calls.pop(method)
    calls = {name: one for name, one in calls.items() if name not in ("pretty", "toArray")}
    if method in ("count", "countDocuments", "estimatedDocumentCount") and len(arguments) < 2:
        return _find(namespace, arguments, calls | {"count": []})
    if method in ("find", "findOne") and len(arguments) < 3:
        return _find(namespace, arguments, calls if method == "find" else calls | {"limit": [1]})
    if calls:
        raise Untranslatable
    match method, arguments:
        case "aggregate", [list(stages)]:
            pipeline = Pipeline(namespace)
            for stage in stages:
                pipeline.add(*only_member(stage))
            return str(pipeline.query)
        case "distinct", [str(name), *filters] if len(filters) < 2 and re.fullmatch(r"[\w.]+", name):
            tests = conditions(filters[0]) if filters else []
            items = f"unnest(jsonb_path_query_array(value, {quote(f'$.{name}[*]')}))"
            return f"SELECT DISTINCT elem FROM {namespace}, {items} AS elem{where(tests)}"
        case "createIndex", [dict(fields), *options] if options in ([], [{"unique": True}]):
            columns = ", ".join(at_path(steps(name)) for name in fields)
            if all(way in (1, -1) for way in fields.values()):
                return f"CREATE {'UNIQUE INDEX' if options else 'INDEX'} ON {namespace} ({columns})"
        case "getIndexes" | "stats", []:
            return f"DESCRIBE {namespace}"
        case "drop", []:
            return f"DROP NAMESPACE {namespace}"
    return _write(namespace, method, arguments)


def _find(namespace: str, arguments: list[Any], calls: _Calls) -> str:
    pipeline = Pipeline(namespace)
    pipeline.add("$match", arguments[0] if arguments else {})
    for name in ("sort", "skip", "limit"):  # a cursor applies them in this order, however they are written
        for operand in calls.pop(name, []):
            pipeline.add(f"${name}", operand)
    if calls.pop("count", None) is not None:
        pipeline.add("$count", "count")
    elif len(arguments) > 1:
        pipeline.add("$project", arguments[1])
    if calls:
        raise Untranslatable(f"{next(iter(calls))}()")
    return str(pipeline.query)


def _write(namespace: str, method: str, arguments: list[Any]) -> str:
    is_single = "One" in method or method == "update"
    match method, arguments:
        case "insertOne" | "insertMany" | "insert", [given]:
            documents = given if isinstance(given, list) else [given]
            return f"INSERT INTO {namespace} VALUES {', '.join(map(_row, documents))}"
        case "deleteOne" | "deleteMany" | "remove" | "findOneAndDelete", [dict(wanted)]:
            returning = " RETURNING *" if method == "findOneAndDelete" else ""
            return f"DELETE FROM {namespace}{where(_chosen(namespace, wanted, is_single))}{returning}"
        case "replaceOne", [dict(wanted), dict(document)] if not any(name[:1] == "$" for name in document):
            document.pop("_id", None)
            return update(namespace, [f"value = {constant(document)}"], [], _chosen(namespace, wanted, True))
        case "updateOne" | "updateMany" | "update" | "findOneAndUpdate", [dict(wanted), dict(changes), *rest]:
            options = dict(members(rest.pop())) if rest else {}
            if options == {"upsert": True} and not rest:
                return _upsert(namespace, wanted, changes)
            edit = _Edit(wanted, options.pop("arrayFilters", []))
            if method == "update" and options.pop("multi", False) is True:
                is_single = False
            returned = "value" if options.pop("returnDocument", "") == "after" else "old.value"
            if options or rest:
                raise Untranslatable(f"{method} with these options")
            edit.add(changes)
            tests = _chosen(namespace, wanted, is_single) + edit.conditions
            returning = f" RETURNING {returned}" if method == "findOneAndUpdate" else ""
            return update(namespace, edit.assignments, edit.removals, tests) + returning
    raise Untranslatable


def _row(document: Any) -> str:
    fields = dict(members(document))
    key = quote(key_of(fields.pop("_id"))) if "_id" in fields else NEW_KEY
    return f"({key}, {constant(fields)})"


def _chosen(namespace: str, wanted: dict[str, Any], is_single: bool) -> list[str]:
    """Return the conditions of a write. Pairs that are not documents stay as they are."""
    tests = conditions(wanted)
    if isinstance(wanted.get("_id"), str | int):
        return tests
    if not any(isinstance(one, str | int) for one in wanted.values()):
        tests.append(IS_DOCUMENT)
    return [f"key IN (SELECT key FROM {namespace}{where(tests)} LIMIT 1)"] if is_single else tests


def _upsert(namespace: str, wanted: dict[str, Any], changes: dict[str, Any]) -> str:
    if wanted.keys() != {"_id"} or not changes.keys() <= {"$set", "$inc", "$setOnInsert"}:
        raise Untranslatable("this upsert", "use INSERT … ON CONFLICT DO UPDATE with a key")
    document = dict(wanted)
    for fields in changes.values():
        for name, value in members(fields).items():
            *parents, last = name.split(".")
            inner = document
            for parent in parents:
                inner = members(inner.setdefault(parent, {}))
            inner[last] = value
    edit = _Edit(wanted, [])
    edit.add({name: fields for name, fields in changes.items() if name != "$setOnInsert"})
    action = f"UPDATE SET {', '.join(edit.assignments)}" if edit.assignments else "NOTHING"
    return f"INSERT INTO {namespace} VALUES {_row(document)} ON CONFLICT DO {action}"


class _Edit:
    """Collects the clauses of an UPDATE from MongoDB's update operators."""

    def __init__(self, wanted: dict[str, Any], array_filters: Any) -> None:
        if not isinstance(array_filters, list):
            raise Untranslatable
        self._wanted = wanted
        self._array_filters = {name: test for one in array_filters for name, test in members(one).items()}
        self.assignments: list[str] = []
        self.removals: list[str] = []
        self.conditions: list[str] = []

    def add(self, changes: dict[str, Any]) -> None:
        edits = [(operator, *field) for operator, fields in changes.items() for field in members(fields).items()]
        for operator, name, operand in edits:
            target, loop = self._target(name)
            match operator, operand:
                case _ if operator in _NEW_VALUES:
                    self.assignments.append(
                        f"{target} = {_NEW_VALUES[operator].format(target, constant(operand))}{loop}"
                    )
                case "$push" | "$addToSet", _:
                    self.assignments.append(f"{target} = {_extended(operator, target, operand)}{loop}")
                case "$unset", _ if target != "elem" and not re.search(r"\.\d+$", name):
                    self.removals.append(target + loop)
                case "$pop", 1 | -1:
                    self.removals.append(f"{target}[{-1 if operand == 1 else 0}]{loop}")
                case "$pull" | "$pullAll", _ if not loop:
                    test = item_condition(operand if operator == "$pull" else {"$in": operand}, "elem")
                    self.removals.append(f"elem FOR elem IN {target} WHEN {test} END")
                case "$rename", str() if operand and len(edits) == 1 and not loop:
                    self.assignments.append(f"{at_path(steps(operand))} = {target}")
                    self.removals.append(target)
                    self.conditions.append(f"{target} IS NOT MISSING")
                case _:
                    raise Untranslatable(f"this use of {operator}")

    def _target(self, name: str) -> tuple[str, str]:
        """Return the path to change, and the FOR clause for a positional operator in it."""
        if name in ("", "_id"):
            raise Untranslatable("changing _id", "use RENAME KEY")
        found = re.fullmatch(r"([^$]+)\.\$(?:\[(\w*)\])?(?:\.([^$]+))?", name)
        if found is None:
            return at_path(steps(name)), ""
        array, variable, rest = found.groups()
        loop = f" FOR elem IN {at_path(steps(array))}"
        if variable is None:
            test = _item_test(self._wanted, array)
            loop += f" WHEN {test}"
            # MongoDB changes only the first of several matching items, and FOR would change them all
            self.conditions.append(f"(SELECT count(*) FROM unnest({at_path(steps(array))}) AS elem WHERE {test}) = 1")
        elif variable:
            if any(one.startswith("$") for one in self._array_filters):
                raise Untranslatable
            loop += f" WHEN {_item_test(self._array_filters, variable)}"
        return at_path(steps(rest or ""), "elem"), f"{loop} END"


def _item_test(filters: dict[str, Any], prefix: str) -> str:
    own = {name[len(prefix) + 1 :]: test for name, test in filters.items() if f"{name}.".startswith(f"{prefix}.")}
    if not own:
        raise Untranslatable
    match own:
        case {"": {"$elemMatch": wanted}}:
            return item_condition(wanted, "elem")
    return " AND ".join(conditions(own, "elem"))


def _extended(operator: str, array: str, operand: Any) -> str:
    items = [operand]
    if isinstance(operand, dict) and any(name.startswith("$") for name in operand):
        if operand.keys() != {"$each"} or not isinstance(operand["$each"], list):
            raise Untranslatable(f"{operator} with these modifiers")
        items = operand["$each"]
    if operator == "$push":
        return f"array_cat({array}, {constant(items)})"
    made = array
    for item, alone in {constant(one): constant([one]) for one in items}.items():
        made = bounded(f"array_cat({made}, CASE WHEN {item} IN {array} THEN [] ELSE {alone} END)")
    return made
