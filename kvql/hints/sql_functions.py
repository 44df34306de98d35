"""Translate the calls of functions that SQLite, MySQL, PartiQL and SQL++ have.

MySQL's ``json_contains(tags, '"dev"')`` gets no hint. It is valid KVQL, but searches for a string with the quotes in
it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql import ast
from kvql.hints.reading import json_path, literal
from kvql.hints.writing import Path, Untranslatable, at_path, bounded, constant
from kvql.printer import unparse
from kvql.values import Json

_RENAMED: Final = {
    other: name
    for name, others in {
        "coalesce": "nvl if_not_exists ifmissing ifmissingornull",
        "starts_with": "begins_with startswith",
        "array_cat": "array_concat",
        "array_agg": "json_group_array json_arrayagg",
        "jsonb_object_agg": "json_group_object json_objectagg",
        "jsonb_build_array": "json_array",
        "json_patch": "json_merge_patch",
        "json_keys": "object_names object_keys keys",
        "json_length": "object_length array_count array_size",
        "jsonb_pretty": "json_pretty",
        "to_jsonb": "json_quote",
        "regexp_like": "regexp_contains",
    }.items()
    for other in others.split()
}
_TEMPLATES: Final = {
    (name, count): template
    for (names, count), template in {
        ("attribute_exists is_defined", 1): "{0} IS NOT MISSING",
        ("attribute_not_exists missing", 1): "{0} IS MISSING",
        ("array_contains", 2): "{1} = ANY({0})",
        ("contains", 2): "CASE jsonb_typeof({0}) WHEN 'string' THEN strpos({0}, {1}::text) > 0 ELSE {1} = ANY({0}) END",
        ("size", 1): "CASE jsonb_typeof({0}) WHEN 'string' THEN length({0}) ELSE json_length({0}) END",
        ("if", 3): "CASE WHEN {0} THEN {1} ELSE {2} END",
        ("split", 2): "CASE {0} WHEN '' THEN ARRAY[''] ELSE string_to_array({0}, {1}) END",
        ("json_type type", 1): "jsonb_typeof({0})",
        ("is_array isarray", 1): "jsonb_typeof({0}) = 'array'",
        ("is_object isobject", 1): "jsonb_typeof({0}) = 'object'",
        ("is_string isstring", 1): "jsonb_typeof({0}) = 'string'",
        ("is_number isnumber", 1): "jsonb_typeof({0}) = 'number'",
        ("json_unquote", 1): "{0}",
        ("json", 1): "{0}::jsonb",
        ("json_overlaps", 2): "{0} && {1}::jsonb",
        ("tostring to_string", 1): "{0}::text",
        ("tonumber", 1): "{0}::numeric",
        ("uuid", 0): "gen_random_uuid()",
        ("now_str getdate utcnow", 0): "now()",
        ("array_sum", 1): "(SELECT sum(elem) FROM unnest({0}) AS elem)",
        ("array_avg", 1): "(SELECT avg(elem) FROM unnest({0}) AS elem)",
        ("array_min", 1): "(SELECT min(elem) FROM unnest({0}) AS elem)",
        ("array_max", 1): "(SELECT max(elem) FROM unnest({0}) AS elem)",
        ("array_sort", 1): "ARRAY(SELECT elem FROM unnest({0}) AS elem ORDER BY elem)",
        ("array_distinct", 1): "ARRAY(SELECT DISTINCT elem FROM unnest({0}) AS elem)",
        ("list_append", 2): (
            "CASE jsonb_typeof(to_jsonb({1})) WHEN 'array' THEN array_cat({0}, {1}) ELSE array_append({0}, {1}) END"
        ),
        ("array_put", 2): "CASE WHEN {1} = ANY({0}) THEN {0} ELSE array_append({0}, {1}) END",
        ("set_add", 2): "ARRAY(SELECT DISTINCT elem FROM unnest(array_cat({0}, {1})) AS elem)",
        ("set_delete", 2): "ARRAY(SELECT elem FROM unnest({0}) AS elem WHERE elem <> ALL({1}))",
        ("object_values", 1): "jsonb_path_query_array({0}, '$.*')",
        ("object_remove", 2): "{0} - {1}",
        ("object_concat", 2): "{0} || {1}",
        ("object_put", 3): "{0} || jsonb_build_object({1}, {2})",
    }.items()
    for name in names.split()
}
_AT_PATH: Final = {
    "json_extract": "{}",
    "json_value": "CASE WHEN jsonb_typeof({0}) NOT IN ('object', 'array') THEN ({0})::text END",
    "json_query": "{}",
    "json_exists": "{} IS NOT MISSING",
    "json_type": "jsonb_typeof({})",
    "json_keys": "json_keys({})",
    "json_length": "json_length({})",
    "json_array_length": "json_length({})",
}
"""The functions that take a document and a path."""
_EDITS: Final = ("json_set", "json_replace", "json_insert", "json_array_append", "json_array_insert")


def operand(node: ast.Expression) -> str:
    text = bounded(unparse(node))
    return text if isinstance(node, ast.Column | ast.Call) else f"({text})"


def path_text(node: ast.Expression) -> str:
    """Return the text of a constant such as ``'$.a'``, or an empty text."""
    match node:
        case ast.Literal(str(text)) if text == "$" or text.startswith(("$.", "$[")):
            return text
    return ""


def inside(document: ast.Expression, path: ast.Expression) -> str:
    if not path_text(path):
        raise Untranslatable
    whole = operand(document)
    # elem is the name that other translations give to the items of an array
    is_json = isinstance(document, ast.Column) and document.parts[-1].lower() in ("value", "elem")
    if not is_json:
        whole = f"({whole}::jsonb)"  # SQLite and CSV files keep JSON in strings, where a path would find nothing
    return at_path(json_path(path_text(path)), whole)


def renamed(call: ast.Call) -> str | None:
    name = call.name.lower()
    match name, call.arguments:
        case "json_object", (ast.Literal(str(first)), _, *_) if not first.startswith("{"):
            return "jsonb_build_object"
        # DynamoDB's list_append joins two lists, but DuckDB's adds one item.
        case "list_append", (_, ast.Array() | ast.JsonArray()):
            return "array_cat"
        case "list_append", (_, ast.Literal(added)):
            return "array_cat" if isinstance(added, Json) and added.text.startswith("[") else "array_append"
    return _RENAMED.get(name)


def translated(call: ast.Call) -> str | None:
    """Return the expression for a call, or None if the function is not one of another system."""
    name = call.name.lower()
    if call != ast.Call(call.name, call.arguments):  # a clause such as FILTER would be lost
        return None
    match name, call.arguments:
        case "json", (ast.Literal(str(text)),):
            return constant(literal(text))
        case _, (document, path) if name in _AT_PATH and path_text(path):
            return _AT_PATH[name].format(inside(document, path))
        case "contains", (ast.Call() | ast.Column(("key",)) as whole, ast.Literal(str()) as part):
            return f"strpos({operand(whole)}, {operand(part)}) > 0"
        case "contains", (ast.Literal(str()) as whole, part):  # jsonb_typeof would try to parse the string as JSON
            return f"strpos({operand(whole)}, {operand(part)}::text) > 0"
        case "size", (ast.Literal(str()) as whole,):
            return f"length({operand(whole)})"
        case "json_search", _:
            raise Untranslatable("json_search", "to find an item, use x IN array or index_of(array, x)")
        case "json_extract", (document, *paths) if len(paths) > 1:
            return f"jsonb_build_array({', '.join(inside(document, path) for path in paths)})"
        case "json_contains", (document, item, path):
            return f"{inside(document, path)} @> {operand(item)}"
        case "json_contains", (document, ast.Literal(str(text)) as item) if text.startswith('"'):
            return f"{operand(document)} @> {operand(item)}"
        case "json_contains_path", (document, ast.Literal("one" | "all" as mode), *paths):
            tests = [f"{operand(document)} @? {operand(path)}" for path in paths]
            return (" OR " if mode == "one" else " AND ").join(tests)
        case "json_remove", (document, *paths) if paths and all(map(path_text, paths)):
            return " #- ".join([operand(document), *[constant(_steps(path_text(path))) for path in paths]])
        case _, (document, *edits) if name in _EDITS and are_edits(edits):
            made = operand(document)
            for path, value in zip(edits[::2], edits[1::2], strict=True):
                made = bounded(_edited(name, made, path_text(path), f"to_jsonb({unparse(value)})"))
            return made
    template = _TEMPLATES.get((name, len(call.arguments)))
    return template and template.format(*map(operand, call.arguments))


def are_edits(arguments: Sequence[ast.Expression]) -> bool:
    """Return whether the arguments are paths and values in turn."""
    return bool(arguments) and len(arguments) % 2 == 0 and all(map(path_text, arguments[::2]))


def _steps(text: str) -> Path:
    path = json_path(text)
    if ... in path:
        raise Untranslatable("[*] in this function", "use SET or REMOVE with the path")
    return path


def _edited(function: str, document: str, path: str, value: str) -> str:
    steps = _steps(path.removesuffix("[#]"))
    if function == "json_array_append" or (path.endswith("[#]") and function != "json_replace"):
        return f"jsonb_insert({document}, {constant([*steps, -1])}, {value}, TRUE)"
    arguments = f"{document}, {constant(_steps(path))}, {value}"
    if function == "json_array_insert":
        return f"jsonb_insert({arguments})"
    if function == "json_insert":
        return f"(CASE WHEN {document} @? {constant(path)} THEN {document} ELSE jsonb_set({arguments}) END)"
    return f"jsonb_set({arguments}, FALSE)" if function == "json_replace" else f"jsonb_set({arguments})"
