"""Generate ``kvql/_gen/topics.py``: what ``help`` shows about functions, operators, types, columns, clauses and errors.

The texts and results are those of the reference, without links and marks of Markdown.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from kvql import errors
from tools.reference import examples
from tools.reference.functions import entries as of_subject
from tools.reference.statements import ROOT, read_toml
from tools.reference.tables import ROWS, aliases, description, results, sqlstates

OUT: Final = ROOT / "kvql" / "_gen" / "topics.py"
_LINK: Final = re.compile(r"\[([^]]*)\]\([^)]*\)")
_HEAD: Final = '''"""Made by tools/make_reference.py from the texts of docs/reference. Never edit."""
# (kind, names, heading, what it does, examples)
TOPICS: tuple[tuple[str, tuple[str, ...], str, str, tuple[str, ...]], ...] = (
'''
Topic = tuple[str, tuple[str, ...], str, str, tuple[str, ...]]


def source() -> str:
    """Return the text of the module."""
    return _HEAD + "".join(f"    {topic!r},\n" for topic in _topics()) + ")\n"


def _topics() -> Iterator[Topic]:
    functions, types, codes = read_toml("functions.toml"), read_toml("types.toml"), read_toml("errors.toml")
    with examples.connect() as connection:
        for entry in [one for subject in functions["subjects"] for one in of_subject(subject)]:
            yield from _by_name("function", entry, *_described(connection, entry, entry["signature"]))
        for entry in of_subject("rows"):
            yield from _by_name("function", entry, *_described(connection, entry, entry["signature"], ROWS))
        for entry in of_subject("windows"):
            source = f" FROM {functions['window_rows']}"
            heading, text, shown = _described(connection, entry, entry["signature"], source)
            yield from _by_name(
                "function", entry, heading, text, tuple(one.replace(" →", f"{source} →") for one in shown)
            )
        for entry in types["type"]:
            names = (entry["name"].lower(), *entry["aliases"])
            entry["text"] = f"{entry['range'][0].upper()}{entry['range'][1:]}. {entry['text']}"
            yield "type", names, *_described(connection, entry, entry["name"])
        for entry in functions["operator"]:
            names = tuple(re.findall(r"[A-Z_]+|[^\w\s\[\],]+", entry["signs"]))
            yield "operator", tuple(map(str.lower, names)), *_described(connection, entry, entry["signs"])
        connection.execute(f"USE {functions['namespace']}")
        connection.execute(f"PUT {functions['pairs']}")
        for entry in of_subject("aggregates"):
            heading, text, shown = _described(connection, entry, entry["signature"], f" FROM {functions['namespace']}")
            yield from _by_name("aggregate", entry, heading, text, (f"PUT {functions['pairs']}", *shown))
    for entry in types["column"]:
        names = (entry["name"], entry["name"].removeprefix("key."))
        yield "column", tuple(dict.fromkeys(names)), entry["name"], _plain(entry["text"]), ()
    for entry in read_toml("parts.toml")["part"]:
        if "help" in entry:
            yield "part", tuple(entry["help"]), entry["name"], _plain(entry["text"]), tuple(entry["examples"])
    for name, code in sorted(sqlstates().items(), key=lambda item: item[1]):
        text = f"{codes[name]['means']} {codes[name]['remedy']}"
        example = (codes[name]["example"],) if "example" in codes[name] else ()
        yield "error", (code.lower(),), f"{code} ({type(errors.error(code, '')).__name__})", _plain(text), example


def _by_name(kind: str, entry: dict[str, Any], heading: str, text: str, shown: tuple[str, ...]) -> Iterator[Topic]:
    """Yield a topic for each name of a function."""
    yield kind, (entry["name"],), heading, text, shown
    for name in entry.get("also", ()):
        if name in aliases(entry):
            yield kind, (name,), heading.replace(entry["name"], name), f"Another name for {entry['name']}.", shown
        else:
            yield kind, (name,), heading, text, shown


def _described(
    connection: Any, entry: dict[str, Any], heading: str, source: str = ""
) -> tuple[str, str, tuple[str, ...]]:
    shown = results(connection, entry["examples"], source)
    return heading, _plain(description(entry)), tuple(f"SELECT {_plain(example)}" for example in shown)


def _plain(markdown: str) -> str:
    """Remove links and marks of code from a text of the reference."""
    return _LINK.sub(r"\1", markdown).replace("`", "").replace("\\|", "|")
