"""Parse PostgreSQL's regular expressions (its manual, "Regular Expression Details") into trees.

Each node has its spelling for the library RE2. ``pattern_search`` finds the matches.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

_DEPTH_MAX: Final = 50
_COUNT_MAX: Final = 255
_OPTIONS: Final = re.compile(r"\(\?([cimnpqstwx]*)\)")
_OPENING: Final = re.compile(r"\?(?:[:=!]|<[=!])")
_QUANTIFIER: Final = re.compile(r"(?:([*+?])|\{([0-9]{1,3})(,([0-9]{0,3}))?\})(\??)")
_COUNTS: Final = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_COMMENT: Final = re.compile(r"\(\?#[^)]*\)")
_COMMENT_OR_SPACE: Final = re.compile(r"\(\?#[^)]*\)|\s+|#.*")
_CODE: Final = re.compile(r"u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|x([0-9a-fA-F]{1,8})|(0[0-7]{0,2}|[1-3][0-7]{2})|c(.)")
_NAMED: Final = re.compile(r"\[:[a-z]+:\]|\[([.=])(.)\1\]")
_WORD_EDGE: Final = re.compile(r"\[\[:([<>]):\]\]")
_ESCAPED: Final = dict(zip("abBefnrtv", "\a\b\\\x1b\f\n\r\t\v", strict=True))
_CLASSES: Final = {"d": "0-9", "s": "[:space:]", "w": "[:word:]"}
EMPTY: Final = "(?:)"
_CONSTRAINTS: Final = {"A": r"\A", "Z": r"\z", "y": r"\b", "Y": r"\B", "m": EMPTY, "M": EMPTY}
"""RE2's spellings. If it has none, the constraint is left out, so that RE2 finds a superset of the matches."""


class UnknownSyntaxError(Exception):
    """A pattern is not valid in PostgreSQL, or has a back-reference."""


class Kind(Enum):
    CHARACTER = auto()
    CONSTRAINT = auto()
    """It matches no character. ``name`` is the letter of its escape, or the opening of a lookaround such as ``?=``."""
    GROUP = auto()
    SEQUENCE = auto()
    CHOICE = auto()
    REPETITION = auto()


@dataclass(slots=True, eq=False)
class Node:
    kind: Kind
    source: str
    children: Sequence[Node] = ()
    is_lazy: bool | None = None
    """Whether it prefers the shortest match, or None if it has no preference."""
    name: str = ""
    number: int = 0
    """The number of a group, or 0 if it does not capture."""
    least: int = 0
    most: int | None = None
    has_groups: bool = field(init=False)
    is_mixed: bool = field(init=False)
    """Whether it contains both preferences."""

    def __post_init__(self) -> None:
        self.has_groups = bool(self.number) or any(one.has_groups for one in self.children)
        own = {self.is_lazy, *[one.is_lazy for one in self.children]}
        self.is_mixed = {True, False} <= own or any(one.is_mixed for one in self.children)

    def walk(self) -> list[Node]:
        found = [self]
        for node in found:  # the list grows
            found += node.children
        return found


def sequence(parts: Sequence[Node]) -> Node:
    if len(parts) == 1:
        return parts[0]
    is_lazy = next((one.is_lazy for one in parts if one.is_lazy is not None), None)
    source = "".join([one.source for one in parts])
    return Node(Kind.SEQUENCE, source, parts, is_lazy)


def repetition(atom: Node, least: int, most: int | None, is_lazy: bool | None) -> Node:
    signs = {counts: sign for sign, counts in _COUNTS.items()}
    count = signs.get((least, most)) or f"{{{least},{'' if most is None else most}}}"
    source = atom.source + count + ("?" if is_lazy else "")
    return Node(Kind.REPETITION, source, [atom], is_lazy, least=least, most=most)


def _spelt(character: str) -> str:
    is_special = character in "\\^$.|?*+()[]{}" or not character.isprintable()
    return f"\\x{{{ord(character):x}}}" if is_special else character


def _in_set(character: str) -> str:
    return f"\\x{{{ord(character):x}}}" if character in "-:" else _spelt(character)


class Parser:
    """Reads one pattern. ``flags`` are those of the function; the pattern can begin with more."""

    def __init__(self, pattern: str, flags: str) -> None:
        self._text = pattern
        self._at = 0
        self._captures = True
        self.groups = 0
        if "q" not in flags and self._takes("***="):
            flags += "q"
        elif "q" not in flags:
            self._takes("***:")
            flags += options[1] if (options := self._read(_OPTIONS)) else ""
        self.is_insensitive = flags.rfind("i") > flags.rfind("c")
        self._is_literal = "q" in flags
        self._ignored = _COMMENT_OR_SPACE if flags.rfind("x") > flags.rfind("t") else _COMMENT
        lines = re.sub("[^mnpsw]", "", flags)[-1:] or "s"
        self._stops_at_lines = lines in "mnp"
        self._anchors_at_lines = lines in "mnw"

    def tree(self) -> Node:
        if self._is_literal:
            return sequence([Node(Kind.CHARACTER, _spelt(one)) for one in self._text[self._at :]])
        root = self._choice(0)
        if self._at < len(self._text):
            raise UnknownSyntaxError
        return root

    def _read(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        found = pattern.match(self._text, self._at)
        if found is not None:
            self._at = found.end()
        return found

    def _takes(self, text: str) -> bool:
        is_next = self._text.startswith(text, self._at)
        if is_next:
            self._at += len(text)
        return is_next

    def _next(self) -> str:
        if self._at == len(self._text):
            raise UnknownSyntaxError
        self._at += 1
        return self._text[self._at - 1]

    def _peek(self) -> str:
        """Skip comments, and return the next character. It is empty at the end."""
        while self._read(self._ignored):
            pass
        return self._text[self._at : self._at + 1]

    def _choice(self, depth: int) -> Node:
        if depth > _DEPTH_MAX:
            raise UnknownSyntaxError
        branches: list[Node] = []
        while not branches or self._takes("|"):
            parts = []
            while self._peek() not in ("", "|", ")"):
                parts.append(self._quantified(self._atom(depth)))
            branches.append(sequence(parts))
        if len(branches) == 1:
            return branches[0]
        source = "|".join([one.source for one in branches])
        return Node(Kind.CHOICE, source, branches, False)

    def _quantified(self, atom: Node) -> Node:
        self._peek()
        found = self._read(_QUANTIFIER)
        if found is None:
            return atom
        sign, least, comma, most, lazy = found.groups()
        if sign:
            counts = _COUNTS[sign]
        elif comma:
            counts = (int(least), int(most) if most else None)
        else:
            counts = (int(least), int(least))
        if (
            atom.kind is Kind.CONSTRAINT
            or not counts[0] <= (_COUNT_MAX if counts[1] is None else counts[1]) <= _COUNT_MAX
        ):
            raise UnknownSyntaxError
        return repetition(atom, *counts, bool(lazy) if sign or comma else atom.is_lazy)

    def _atom(self, depth: int) -> Node:
        if edge := self._read(_WORD_EDGE):
            return Node(Kind.CONSTRAINT, EMPTY, name="m" if edge[1] == "<" else "M")
        character = self._next()
        if character in "*+?" or (character == "{" and self._peek().isdigit()):
            raise UnknownSyntaxError
        if character == "(":
            return self._group(depth)
        if character == "[":
            return self._set()
        if character in "^$":
            return Node(Kind.CONSTRAINT, f"(?m:{character})" if self._anchors_at_lines else character)
        if character == ".":
            return Node(Kind.CHARACTER, r"[^\n]" if self._stops_at_lines else ".")
        if character != "\\":
            return Node(Kind.CHARACTER, _spelt(character))
        letter = self._text[self._at : self._at + 1]
        if letter in _CONSTRAINTS:
            return Node(Kind.CONSTRAINT, _CONSTRAINTS[self._next()], name=letter)
        if letter.lower() in _CLASSES:
            return Node(Kind.CHARACTER, f"[{'^' if self._next().isupper() else ''}{_CLASSES[letter.lower()]}]")
        return Node(Kind.CHARACTER, _spelt(self._escaped()))

    def _escaped(self) -> str:
        """Read the character after a backslash."""
        if found := self._read(_CODE):
            if found[5]:
                return chr(ord(found[5]) % 32)
            code = int(found[4], 8) if found[4] else int(found[1] or found[2] or found[3], 16)
            if code > 0x10FFFF:
                raise UnknownSyntaxError
            return chr(code)
        character = self._next()
        if character.isascii() and character.isalnum() and character not in _ESCAPED:
            raise UnknownSyntaxError
        return _ESCAPED.get(character, character)

    def _group(self, depth: int) -> Node:
        opening = found[0] if (found := self._read(_OPENING)) else ""
        is_lookaround = opening not in ("", "?:")
        captured = self._captures
        number = 0
        if captured and not opening:
            self.groups += 1
            number = self.groups
        self._captures = captured and not is_lookaround
        inner = self._choice(depth + 1)
        self._captures = captured
        if not self._takes(")"):
            raise UnknownSyntaxError
        if is_lookaround:
            return Node(Kind.CONSTRAINT, EMPTY, [inner], name=opening)
        source = f"({inner.source})" if number else f"(?:{inner.source})"
        return Node(Kind.GROUP, source, [inner], inner.is_lazy, number=number)

    def _set(self) -> Node:
        is_negated = self._takes("^")
        members: list[str] = []
        while not members or not self._takes("]"):
            member = self._member()
            if not self._text.startswith("-]", self._at) and self._takes("-"):
                member += "-" + self._member()
            members.append(member)
        if is_negated and self._stops_at_lines:
            members.append(r"\n")
        return Node(Kind.CHARACTER, f"[{'^' if is_negated else ''}{''.join(members)}]")

    def _member(self) -> str:
        if named := self._read(_NAMED):
            if self.is_insensitive and named[0] in ("[:upper:]", "[:lower:]"):
                return "[:alpha:]"  # this includes the letters that have no case
            return _in_set(named[2]) if named[2] else named[0]
        if self._text.startswith(("[.", "[=", "[:"), self._at):
            raise UnknownSyntaxError
        character = self._next()
        if character != "\\":
            return _in_set(character)
        letter = self._text[self._at : self._at + 1]
        if letter.lower() in _CLASSES:
            return _CLASSES.get(self._next(), f"\\{letter}")
        return _in_set(self._escaped())
