"""Write and read the first line of a ``.kvql`` export, which has the definition of its namespace.

The line is a comment, so the export runs as a script in any namespace. Its content is JSON, so no name can end the
comment or become a statement. The member ``parts`` has the server's statements. The other members have the texts of
DESCRIBE, which the importer needs to read the rows. Exports from releases up to 0.7 have no ``parts``, so their
definitions are rebuilt from those texts.
"""

from __future__ import annotations

import json
from typing import Any, Final

from kvql import ast, errors
from kvql.files.definitions import older, reading
from kvql.files.definitions.model import SEQUENCE, Definition
from kvql.files.definitions.reading import Part, Shown
from kvql.files.description import Description
from kvql.language.dialects import BY_STORED_NAME, FROZEN
from kvql.language.full_names import written_name
from kvql.language.names import in_quotes
from kvql.language.namespace_options import CARRIED_OPTIONS
from kvql.node import found

_START: Final = "-- kvql namespace: "
_OF_TABLE: Final = ("constraints", "generated", "sequences", "comments")


def write(shown: Shown) -> tuple[str, list[str]]:
    """Return the line, which is empty if the namespace needs none, and the parts that it leaves out."""
    definition = shown.definition()
    left_out = list(definition.left_out)
    description = definition.description
    table = {name: texts for name in (*_OF_TABLE, "keyed") if (texts := getattr(description, name))}
    members: dict[str, Any] = {
        "options": description.options,
        "fields": description.fields,
        "indexes": description.indexes,
        "table": table,
    }
    parts = [part for part in shown.parts if part.title not in left_out]
    if definition.view is not None:
        left_out.append("the query of the materialized view")
        parts[:1] = [Part("table", FROZEN.stored_name, f"CREATE TABLE {in_quotes(definition.name)}")] if parts else []
    if description.fields or description.indexes or description.declared or table or definition.comments:
        members["parts"] = [[part.rules, part.statement] for part in parts]
    members = {name: member for name, member in members.items() if member}
    return f"{_START}{json.dumps(members)}\n" if members else "", left_out


def read(start: str) -> Definition | None:
    """Read the definition at the start of a script. Return None if it has none, and raise 22023 if it is damaged."""
    if not start.startswith(_START):
        return None
    try:
        members = json.loads(start.partition("\n")[0].removeprefix(_START))
        json.dumps(members, ensure_ascii=False).encode()  # this fails for half a surrogate pair
        description = _description(members)
        if "parts" in members:
            definition = reading.of_parts(description, [Part("", rules, text) for rules, text in members["parts"]])
        else:
            name = _strings([members.get("table", {}).get("table", "")])[0]
            script = _strings(members.get("script", []))
            definition = older.definition(name, description, script)
        _keep_to_its_table(definition)
    except (ValueError, TypeError, AttributeError, LookupError, RecursionError, errors.Error):
        hint = "to import only the pairs, delete this line"
        raise errors.error(errors.INVALID, "line 1: invalid namespace options or fields", hint=hint) from None
    return definition


def _description(members: dict[str, Any]) -> Description:
    options = members.get("options", {})
    table = members.get("table", {})
    declared = {title: (rules, text) for title, (rules, text) in members.get("declared", {}).items()}
    if not all(type(value) in (str, int, bool) for value in options.values()):
        raise ValueError(options)
    if not table.keys() <= {"table", "keyed", *_OF_TABLE}:
        raise ValueError(table)
    if not all(rules in BY_STORED_NAME and type(text) is str and text for rules, text in declared.values()):
        raise ValueError(declared)
    return Description(
        options={name: str(value) for name, value in options.items() if name in CARRIED_OPTIONS},
        fields=_texts(members, "fields"),
        indexes=_texts(members, "indexes"),
        constraints=_texts(table, "constraints"),
        generated=_texts(table, "generated"),
        sequences=_texts(table, "sequences"),
        comments=_texts(table, "comments"),
        keyed=bool(table.get("keyed")),
        enums={name: _strings(list(labels)) for name, labels in members.get("enums", {}).items()},
        declared=declared,
    )


def _texts(members: dict[str, Any], name: str) -> dict[str, str]:
    texts: dict[str, str] = members.get(name, {})
    _strings(list(texts.values()))
    return texts


def _strings(items: Any) -> list[str]:
    if type(items) is not list or not all(type(item) is str for item in items):
        raise TypeError(items)
    return items


def _keep_to_its_table(definition: Definition) -> None:
    """Remove the enums and sequences that the table doesn't need. Raise ValueError for a part that no export has."""
    owned = definition.owned_sequences
    if definition.view is not None or not set(owned.values()) <= definition.columns.keys():
        raise ValueError(definition.name)
    needed = definition.default_sequences | owned.keys()
    definition.sequences = {name: one for name, one in definition.sequences.items() if name in needed}
    definition.comments = {
        subject: text
        for subject, text in definition.comments.items()
        if subject.kind != SEQUENCE or subject.name in definition.sequences
    }
    parts: list[Any] = [*definition.columns.values(), *definition.constraints.values(), *definition.indexes.values()]
    types = found(tuple([one.node for one in parts]), ast.TypeName)
    used = {written_name(one.name.removesuffix("[]"), folds=False) for one in types}
    definition.enums = {name: labels for name, labels in definition.enums.items() if name in used}
