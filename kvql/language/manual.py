"""The text of ``help`` in the shell and the console. It comes from the grammar's comments and the reference."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable
from functools import cache
from itertools import takewhile
from typing import Final

from kvql._gen import help as grammar
from kvql._gen.topics import TOPICS
from kvql.language.names import nearest

COLUMNS_MAX: Final = 100
_HEADING_MAX: Final = 28
COMMANDS: Final = (
    ("help [TOPIC]", "explain a statement, function, type or error code: help put, help upper, help 23505"),
    ("\\d [NAME]", "list tables and namespaces with their columns, or describe one"),
    ("\\di [TABLE]", "list all indexes, or those on one table"),
    ("\\schema [TABLE]", "print the statements that create the tables and views"),
    ("\\diff [NAME] TIME", "show what has changed since an earlier time: \\diff orders 30m"),
    ("\\undo [ON CONFLICT …]", "preview and undo this session's last change; repeat to go further back. Also: undo"),
    ("\\comment [TEXT]", "attach a comment to your next commits; omit TEXT to stop"),
    ("\\e", "open the last entry in your editor (Ctrl-X Ctrl-E opens the current one)"),
    ("\\edit KEY", "edit a pair's value in your editor"),
    ("\\i FILE", "run the statements in a file"),
    ("\\save FILE", "save this session's successful statements as a script"),
    ("\\o [FILE]", "send results to a file; omit FILE to send them to the screen again"),
    ("SELECT … \\| PROGRAM", "pipe the result to a program: SELECT key \\| sort -r"),
    ("\\watch [N]", "rerun a query (by default, the last one) every N seconds until you press q: COUNT \\watch 2"),
    ("SELECT … \\gx", "show this result vertically, with one column per line"),
    ("\\format [NAME]", "show or set the output format: table, vertical, csv, tsv, json, jsonl, markdown, kvql, raw"),
    ("\\last [NAME] [> FILE]", "show the last result in full or in another format, or save it to a file"),
    ("\\x", "switch between the table and vertical formats"),
    ("\\timing", "toggle whether the shell shows how long each entry takes"),
    ("\\multiline", "toggle whether queries wait for a closing semicolon"),
    ("\\vi", "switch between vi and Emacs key bindings"),
    ("\\reconnect", "reconnect to the store"),
    ("Ctrl-O, Ctrl-R", "insert a line break; search the history"),
    ("\\q, exit, Ctrl-D", "exit the shell"),
)
"""The commands of the shell."""
TASKS: Final = (
    ("browse your data", "\\d   or   \\d orders"),
    ("explore the keys", "SHOW PREFIXES;"),
    ("switch namespace", "USE orders;"),
    ("read and write", "PUT a 5; GET a; UPDATE a 6; DELETE a;"),
    ("find rows or pairs", "SELECT * WHERE city = 'Ulm';"),
    ("search documents", "SELECT * WHERE key.type = 'JSON' AND\nvalue::text LIKE '%Ulm%';"),
    ("count by group", "SELECT city, count(*) GROUP BY city;"),
    ("preview a change", "DRY RUN DELETE FROM orders WHERE n = 0;"),
    ("change many rows", "DELETE FROM orders WHERE n = 0;"),
    ("follow changes", "WATCH orders;   or   \\diff orders 10m"),
    ("undo changes", "undo   or   help restore"),
    ("import a file", "IMPORT FROM 'a.csv' INTO orders KEY id;"),
    ("export to a file", "EXPORT orders TO 'orders.csv';"),
    ("see a full result", "\\last"),
    ("cancel or exit", "Ctrl-C, Ctrl-D"),
    ("look up a topic", "help select, help upper, help 23505"),
    ("list all topics", "help statements, help commands,"),
    ("", "help functions, help types, help errors"),
)
"""The most frequent tasks, each with the text to type. They fit on a screen of 60 columns and 20 lines."""
LISTS: Final = {
    "statements": ("put", ()),
    "commands": ("diff", ()),
    "functions": ("upper", ("function", "aggregate", "operator")),
    "types": ("json", ("type", "column")),
    "errors": ("23505", ("error",)),
}
"""The lists that ``help NAME`` shows. Each has an example of a topic, and the kinds of its topics."""


_MEANT: Final = {
    "undo": "restore", "follow": "watch", "live": "watch", "repeat": "watch", "save": "export", "load": "import",
    "search": "select", "find": "select", "filter": "select", "compare": "diff", "history": "restore",
    "queue": "create queue", "job": "take", "members": "select", "members of": "select",
    "cast": "::", "max_changed_rows": "alter user", "max_unreviewed_rows": "alter user",
}  # fmt: skip
"""Words that people look for, and the topic that explains them."""


def answer(name: str, columns: int = COLUMNS_MAX) -> str:
    """Return the answer to ``help NAME``. For an unknown name, raise ``LookupError`` with a sentence for the user."""
    if text := (listing(name.lower(), columns) or topic(name, columns) if name else overview()):
        return text
    if found := mentions(name):
        raise LookupError(f"there is no topic {name}; related topics: {', '.join(found)}")
    meant = nearest(name.split()[0], names())
    raise LookupError(
        f"there is no help for {name};{f' did you mean {meant}?' if meant else ''} type help to list the topics"
    )


def overview() -> str:
    """Return what to type for the most frequent tasks, and how to get more help."""
    width = max(len(task) for task, _ in TASKS)
    line_break = "\n" + " " * (width + 2)
    lines = [f"{task:<{width}}  {typed}".rstrip() for task, typed in TASKS]
    return "\n".join([line.replace("\n", line_break) for line in lines])


def listing(name: str, columns: int = COLUMNS_MAX) -> str | None:
    """Return all topics of a list, one on each line, or None if there is no such list. Long lines are cut."""
    if name not in LISTS:
        return None
    example, kinds = LISTS[name]
    entries: list[tuple[str, str]] = [
        (heading.partition(" (")[0] if kind == "error" else heading, text.partition(". ")[0].removesuffix("."))
        for kind, _, heading, text, _ in TOPICS
        if kind in kinds
    ]
    if name == "statements":
        entries = [(form, "") for forms, *_ in grammar.STATEMENTS.values() for form in forms.split("\n")]
    elif name == "commands":
        entries = [*COMMANDS]
    width = max(len(heading) for heading, text in entries if len(heading) <= _HEADING_MAX)
    return "\n".join(
        [
            f"for details, type help and a name, as in help {example}:",
            *(_cut(f"  {heading:<{width}}  {text}".rstrip(), columns) for heading, text in entries),
        ]
    )


def topic(name: str, columns: int = COLUMNS_MAX) -> str | None:
    """Return the explanation of a statement, function, operator, type, column, error code or command of the shell.

    Return None if the name is unknown. Several statements can begin with the words in ``name``.
    """
    words = _MEANT.get(name.lower(), name).rstrip(";").upper().split()
    found = [
        _entry(forms.split("\n"), text, example.split("\n"), columns)
        for forms, text, example in grammar.STATEMENTS.values()
        if any(_starts(form, words) for form in forms.split("\n"))
    ]
    wanted = " ".join(words).lower().removesuffix("()")
    for _, names, heading, text, examples in TOPICS:
        if wanted in names:
            found.append(_entry([heading], text, examples, columns))
    if not found:  # a keyword inside one or two statements, such as JOIN
        inside = [doc for doc in grammar.STATEMENTS.values() if re.search(rf"\b{re.escape(' '.join(words))}\b", doc[0])]
        if wanted == "for":  # only the explanation of UPDATE has its FOR
            inside.insert(0, grammar.STATEMENTS["update"])
        if 0 < len(inside) < 3 or wanted == "for":
            found = [_entry(forms.split("\n"), text, example.split("\n"), columns) for forms, text, example in inside]
    wanted = "\\" + (name.lower() if name.lower() == "undo" else wanted).removeprefix("\\")
    if not found or name.isalpha():
        found += [_entry([command], what, (), columns) for command, what in COMMANDS if wanted in command.split()]
    return "\n\n".join(found) if found else None


def mentions(word: str) -> list[str]:
    """Return the names of the topics whose explanation contains ``word``, except error codes."""
    texts = [(forms.split()[0], f"{forms} {text}") for forms, text, _ in grammar.STATEMENTS.values()]
    texts += [(command.split()[0], f"{command} {what}") for command, what in COMMANDS if command[0] == "\\"]
    for kind, names, heading, text, _ in TOPICS:
        if kind != "error":
            texts.append((next(name for name in names if name != "not" or len(names) == 1), f"{heading} {text}"))
    return list(dict.fromkeys(name for name, text in texts if re.search(rf"\b{re.escape(word)}", text, re.IGNORECASE)))


def names() -> list[str]:
    """Return the names of the topics: the first keyword of every statement, functions, types, columns and errors."""
    return list(dict.fromkeys([*first_words(), *(name for topic in TOPICS for name in topic[1])]))


def functions() -> dict[str, str]:
    """Return the names of the functions and aggregates, each with its parameters."""
    return {
        name: heading if name == names[0] else f"{name}(…)"
        for kind, names, heading, *_ in TOPICS
        if kind in ("function", "aggregate")
        for name in names
    }


def first_words() -> list[str]:
    """Return the first keyword of every statement, each once."""
    return list(
        dict.fromkeys(form.split()[0] for forms, *_ in grammar.STATEMENTS.values() for form in forms.split("\n"))
    )


@cache
def forms() -> dict[str, tuple[str, ...]]:
    """Return the forms of all statements, each with its first keywords: ``SHOW KEYS [FROM ns]`` has SHOW and KEYS."""
    return {
        form: tuple(takewhile(lambda word: word.isalpha() and word.isupper(), form.split()))
        for forms, *_ in grammar.STATEMENTS.values()
        for form in forms.split("\n")
    }


def _starts(form: str, words: list[str]) -> bool:
    return form.replace("[", "").replace("]", "").split()[: len(words)] == words


def _entry(forms: list[str], text: str, examples: Iterable[str], columns: int) -> str:
    shown = [textwrap.fill(form, columns, subsequent_indent="    ") for form in forms]
    typed = [textwrap.fill(line, columns, initial_indent="    ", subsequent_indent="      ") for line in examples]
    return "\n".join([*shown, _filled(text, columns), *typed])


def _filled(text: str, columns: int) -> str:
    return textwrap.fill(text, columns, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)


def _cut(form: str, columns: int) -> str:
    return form if len(form) <= columns else form[: columns - 1].rstrip() + "…"
