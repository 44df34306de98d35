"""Damage the golden statements by one token, and see which repair the hint suggests.

``python -m tests.kvql.parser.damage [COUNT]`` prints how often the repair restores the original statement.
"""

from __future__ import annotations

import random
import sys
from collections import Counter
from functools import cache
from typing import NamedTuple
from unittest import mock

from kvql.errors import Error
from kvql.parser import parse, parse_script, repair
from kvql.parser.tables import KEYWORDS
from kvql.parser.trace import trace
from tests.golden import harness

SIGNS = ("comma left out", "comma added", "bracket left out", "bracket added")
KINDS = (*SIGNS, "keyword left out", "keyword repeated", "keyword misspelt")


class Case(NamedTuple):
    kind: str
    original: str
    damaged: str
    hint: str | None
    repaired: str | None
    """The statement that the hint suggests, if the hint is a repair."""

    @property
    def is_restored(self):
        return self.repaired is not None and parse(self.repaired) == parse(self.original)


@cache
def golden_statements():
    scripts = [path.read_text(encoding="utf-8") for path in sorted(harness.HERE.glob("*/*.kvql"))]
    plain = [script for script in scripts if "--! users" not in script and "--! sessions" not in script]
    return sorted({one.text for script in plain for one in parse_script(script) if one.error is None})


def damaged(text, kind, rng):
    """Return the statement with one mistake of this kind, or None if it has no place for one."""
    tokens = trace(text, 0).tokens
    if kind.startswith("keyword"):
        places = [one for one in tokens[1:] if one.term in KEYWORDS]
    elif kind == "comma added":
        places = tokens[1:]
    else:
        signs = (",",) if kind.startswith("comma") else ("(", ")")
        places = [one for one in tokens if text[one.start : one.end] in signs]
    if not places:
        return None
    token = rng.choice(places)
    word = text[token.start : token.end]
    if kind.endswith("left out"):
        new = " "
    elif kind == "keyword misspelt":
        at = rng.randrange(len(word) - 1)
        new = word[:at] + word[at + 1] + word[at] + word[at + 2 :]
    else:
        new = {"comma added": f"{word},", "bracket added": word * 2}.get(kind, f"{word} {word}")
    return text[: token.start] + new + text[token.end :]


def suggested(text):
    """Return the syntax error of a statement or None, and the repaired statement if the error's hint is a repair."""
    repairs = []

    def find(*arguments, find=repair.find):
        repairs.append(find(*arguments))
        return repairs[-1]

    with mock.patch.object(repair, "find", find):
        try:
            parse(text)
        except Error as e:
            found = repairs[-1] if repairs else None
            return e, found.statement if found and (
                found.is_spelling or (e.hint or "").startswith(found.hint)
            ) else None
    return None, None


def cases(count, seed=1):
    """Yield ``count`` syntax errors of each kind. Damage that leaves a valid statement is no error, and is skipped."""
    rng = random.Random(seed)
    for kind in KINDS:
        left = count
        while left:
            original = rng.choice(golden_statements())
            text = damaged(original, kind, rng)
            error, repaired = (None, None) if text is None else suggested(text)
            if error is not None:
                left -= 1
                yield Case(kind, original, text, error.hint, repaired)


if __name__ == "__main__":
    each = int(sys.argv[1]) if sys.argv[1:] else 200
    results = list(cases(each))
    repairs = Counter(case.kind for case in results if case.repaired is not None)
    restored = Counter(case.kind for case in results if case.is_restored)
    for name in KINDS:
        print(f"{name:18} {each} errors, {repairs[name]} repairs, {restored[name]} restore the original")
