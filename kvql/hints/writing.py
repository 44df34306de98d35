"""Write the parts of a suggested statement. All keys, names and values of the user are quoted here."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from types import EllipsisType
from typing import Any, Final, NamedTuple

from kvql import ast
from kvql.printer import words
from kvql.values import quote

Path = Sequence[str | int | EllipsisType]
"""Names of members and positions of items. ``...`` stands for all items."""
IS_DOCUMENT: Final = "jsonb_typeof(value) = 'object'"
SEPARATORS: Final = (":", "/")
"""A word that ends with one of these is taken for a prefix."""
NEW_KEY: Final = "gen_random_uuid()::text"
_STATEMENT_MAX: Final = 4000
_NOT_FIELDS: Final = re.compile(r"(?i)key|value|old|new|excluded|default|array|from|user|\w+_user|current_\w+|local\w+")


class Advice(NamedTuple):
    """A statement to suggest. It ends the hint, so that it is easy to copy."""

    statement: str
    remark: str = ""
    """The words before "write", with their punctuation. A guess or an approximation must have a remark."""

    def __str__(self) -> str:
        return f"{self.remark} write {self.statement}".lstrip()


class Untranslatable(Exception):
    """A text has no faithful translation. Without ``part``, it may be of another habit, and the hint stays as it is."""

    def __init__(self, part: str = "", instead: str = "") -> None:
        super().__init__(part)
        self.hint = ""
        if part and part.isprintable():
            self.hint = "; ".join(filter(None, [f"{part} has no exact equivalent in KVQL", instead]))


def for_pattern(statement: str) -> Advice:
    """Return the advice for a key that contains ``*``, and so was probably meant as a pattern."""
    return Advice(statement, "wildcards in keys are not expanded;")


def preview_of_delete(namespace: str, condition: str) -> Advice:
    """Return the advice for deleting a pattern. It is a preview, because the command itself would delete less."""
    remark = "wildcards in keys are not expanded; to see what the pattern would delete,"
    return Advice(f"DRY RUN DELETE FROM {namespace} WHERE {condition}", remark)


def transfer(verb: str, old: str, new: str | None, *, into: str = "", overwrites: bool = False) -> Advice:
    """Return the RENAME or COPY of a key, or of a prefix that is written like ``config/`` or ``user:*``."""
    names = [old] if new is None else [old, new]
    is_prefix = old.endswith((*SEPARATORS, "*"))
    if is_prefix:
        names = [name.removesuffix("*") for name in names]
    if any("*" in name for name in names):
        raise Untranslatable("a wildcard in this position", f"use {verb} PREFIX 'old:' TO 'new:'")
    if new is not None and names[0].endswith(SEPARATORS) != names[1].endswith(SEPARATORS):
        if is_prefix:  # mv config/app/ config/web
            names[1] += names[0][-1] if names[0].endswith(SEPARATORS) and not new.endswith("*") else ""
        else:  # mv config/port old/
            names[1] += old.rpartition(new[-1])[2]
    operands = " TO ".join(map(quote if is_prefix else key_word, names))
    clauses = f" INTO {into}" if into else ""
    if overwrites:
        clauses += " ON CONFLICT DO UPDATE"
    return Advice(f"{verb} {'PREFIX' if is_prefix else 'KEY'} {operands}{clauses}")


def bounded(text: str) -> str:
    """Return a text unless it is too long. Nested translations that repeat an operand grow exponentially."""
    if len(text) > _STATEMENT_MAX:
        raise Untranslatable
    return text


def key_word(key: str) -> str:
    return words.word(ast.Literal(key))


def has_key(*keys: str) -> str:
    return f"key = {quote(keys[0])}" if len(keys) == 1 else f"key IN ({', '.join(map(quote, keys))})"


def json_text(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json_text(name)}: {json_text(one)}" for name, one in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(json_text, value))}]"
    if isinstance(value, Decimal):
        return str(value)
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=not value.isprintable())
    if value is None or isinstance(value, int):
        return json.dumps(value)
    raise Untranslatable


def constant(value: Any) -> str:
    """Return a value of JSON as an expression."""
    return quote(value) if isinstance(value, str) else json_text(value)


def short_value(value: Any) -> str:
    """Return a value of JSON as PUT takes it."""
    return "(NULL)" if value is None else constant(value)


def at_path(path: Path, base: str = "value") -> str:
    """Return the expression for a path in ``base``. A plain field of the value needs no ``value.`` before it."""
    text = base
    for step in path:
        if not isinstance(step, str):
            text += "[*]" if step is ... else f"[{step}]"
        elif not step.isidentifier() or words.column([step]) != step:
            text += f"[{quote(step)}]"
        elif text == "value" and not _NOT_FIELDS.fullmatch(step):
            text = step
        else:
            text += f".{step}"
    return text


def matches_glob(pattern: str, subject: str = "key") -> str:
    """Return the condition for a pattern with ``*``, ``?`` and ``[a-z]``."""
    pieces = re.findall(r"\\.|\[\^?[\w-]+\]|.", pattern, re.DOTALL)
    if "[" in pieces:
        raise Untranslatable("this pattern", "use a regular expression with ~")
    if any(piece[0] == "[" for piece in pieces):
        signs = {"*": ".*", "?": "."}
        regex = "".join(one if one[0] == "[" else signs.get(one, re.escape(one[-1])) for one in pieces)
        return f"{subject} ~ {quote(f'^{regex}$')}"
    signs = {"*": "%", "?": "_"}
    like = "".join(signs.get(one) or re.sub(r"([%_\\])", r"\\\1", one[-1]) for one in pieces)
    return f"{subject} LIKE {quote(like)}"


def where(conditions: Iterable[str]) -> str:
    text = " AND ".join(conditions)
    return text and f" WHERE {text}"


def update(namespace: str, assignments: Sequence[str], removals: Sequence[str], conditions: Iterable[str]) -> str:
    text = f"UPDATE {namespace}"
    if assignments:
        text += f" SET {', '.join(assignments)}"
    if removals:
        text += f" REMOVE {', '.join(removals)}"
    return text + where(conditions)


@dataclass
class Query:
    """A SELECT that the stages of a pipeline build up."""

    sources: list[str]
    conditions: list[str] = field(default_factory=list)
    items: str = "*"
    groups: str = ""
    order: str = ""
    limit: int | None = None
    offset: int = 0

    @property
    def is_cut(self) -> bool:
        return self.limit is not None or self.offset > 0

    def __str__(self) -> str:
        text = f"SELECT {self.items} FROM {', '.join(self.sources)}{where(self.conditions)}"
        clauses = {"GROUP BY": self.groups, "ORDER BY": self.order, "LIMIT": self.limit, "OFFSET": self.offset or None}
        return bounded(text + "".join(f" {name} {one}" for name, one in clauses.items() if one not in ("", None)))
