"""Read a statement faster if it differs from an earlier one only in its constants, as ``GET a`` and ``GET b`` do.

After some similar statements, this module makes a shape from one of them. A shape has a regular expression that matches
the statement with any other constants, and a function that makes the syntax tree from the match. If a text matches, the
normal parser would make the same tree. The constants are still checked, for example the range of a number.

If no shape matches, the normal parser reads the text. There are no shapes for statements with errors, comments or JSON.
Shapes are found by the first letters of a statement.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from kvql.parser import lalr_parser
from kvql.parser.lalr_parser import BUILD, BUILD_ONE, LIST, MORE, NONE, PASS, RECIPES, TUPLE
from kvql.parser.tables import (
    CONDITIONAL,
    END,
    END_STATES,
    GOTOS,
    KEPT,
    KEYWORDS,
    NAMES,
    ROWS,
    START_STATE,
    TERMINALS,
    scans_words,
)
from kvql.span import Span
from kvql.support.records import NamedTuple

if TYPE_CHECKING:
    from kvql.parser.trace import Seen

SIGHTS: Final = 16
"""The number of similar statements after which a shape (a regular expression for them) is made. After each new shape,
twice as many similar statements are needed for the next one."""
SHAPES_MAX: Final = 8
"""The maximum number of shapes (regular expressions for similar statements) that begin with the same four letters. The
one that matched last is tried first."""
TOKENS_MAX: Final = 60
_LETTERS: Final = 4

Fill = Callable[[Any, int, int], Any]


class Shape(NamedTuple):
    match: Callable[..., re.Match[str] | None]
    fill: Fill
    """The function that makes the syntax tree. Its arguments are the match, a number to subtract from all positions,
    and the number of ``?`` parameters in the statements before."""
    last: int
    """The number of the group in the regular expression that matches the last token of the statement."""
    tokens: int


_shapes: Final[dict[str, list[Shape]]] = {}
_postgres_shapes: Final[dict[str, list[Shape]]] = {}
_sights: Final[dict[tuple[type, int], list[int]]] = {}
"""Counts similar statements, to decide when to make a regular expression for them. Short statements are similar if they
are of the same class and have equally many tokens. Long ones must have the same text, except for numbers and quoted
texts. The value is a list of two numbers: the count, and the count at which to make the regular expression."""
SIGHTS_MAX: Final = 1000
SHORT_TOKENS: Final = 8
_LITERAL: Final = re.compile(r"'[^']*'|\b[0-9]+")


def run(
    text: str, at: int, relative: bool, places: int, check: lalr_parser.Check | None = None, postgres: bool = False
) -> tuple[Any, int, int, int, int]:
    """Parse the statement at ``at``. Use a shape (a regular expression for similar statements) if one matches.

    The arguments and the result are those of the normal parser, ``lalr_parser.run``.
    """
    known = (_postgres_shapes if postgres else _shapes).get(text[at : at + _LETTERS])
    if known is not None:
        for place, shape in enumerate(known):
            m = shape.match(text, at)
            if m is not None:
                if place:
                    known[0], known[place] = known[place], known[0]
                regs = m.regs
                start = regs[1][0]
                node = shape.fill(m, start if relative else 0, places)
                return node, start, regs[shape.last][1], regs[0][1], shape.tokens
    made = lalr_parser.run(text, at, relative, places, check, postgres)
    if made[4] <= TOKENS_MAX:
        # long statements are similar only if their texts are equal without the constants: otherwise a thousand
        # different statements would cause many useless shapes
        skeleton = hash(_LITERAL.sub("", text[made[1] : made[2]])) if made[4] > SHORT_TOKENS else made[4]
        key = (type(made[0]), skeleton)
        seen = _sights.get(key)
        if seen is None:
            if len(_sights) >= SIGHTS_MAX:
                _sights.clear()
            _sights[key] = [1, SIGHTS]
        else:
            seen[0] += 1
            if seen[0] >= seen[1]:
                seen[0], seen[1] = 0, seen[1] * 2
                learn(text, at, postgres)
    return made


def learn(text: str, at: int, postgres: bool = False) -> None:
    """Make a regular expression from the statement at ``at``, so that similar ones are read faster from now on."""
    made = record(text, at, postgres)
    if made is not None:
        key, known = text[at : at + _LETTERS], _postgres_shapes if postgres else _shapes
        known[key] = [made, *known.get(key, ())][:SHAPES_MAX]


def forget() -> None:
    """Delete all regular expressions that were made from earlier statements. Only tests need this."""
    _shapes.clear()
    _postgres_shapes.clear()
    _sights.clear()


# ── the expression ────────────────────────────────────────────────────────────────────────────────────────────────

_LITERALS: Final = frozenset(
    {"STRING", "TYPED_STRING", "E_STRING", "X_STRING", "INT", "DECIMAL", "FLOAT", "DURATION", "BAREWORD"}
)
_WORD_END: Final = r"(?!\w)"
_WIDE_END: Final = r"(?![^\s;,'\"()\[\]{}])"
_ENDS: Final = {
    "NAME": _WORD_END,
    "ALIAS": _WORD_END,
    "LABEL": _WORD_END,
    "WORD": _WIDE_END,
    "QNAME": '(?!")',
    "QUALIFIED_TYPE": _WORD_END,
    "QUALIFIED": r"(?![\w.])",
    "PARAM": _WORD_END,
    "WPARAM": r"(?![^\s;,)\]}])",
}
_OPERATOR_END: Final = r"(?![-+*/%<>=!~^&|:?#@])"
_JSON: Final = frozenset({"JSON_STRING", "JSON_NUMBER", "LBRACE", "RBRACE"})
_RARE: Final = frozenset({"DOLLAR_STRING", "SIGNED_INT", "ATOM_SIGNS", "_ONLY_TABLE", "_ONLY_TARGET", "_QUALIFY"})


def record(text: str, at: int, postgres: bool = False) -> Shape | None:
    """Make a shape (a regular expression for similar statements) from the statement at ``at``.

    Return None if the statement contains an error, a comment or JSON.
    """
    from kvql.parser.trace import trace

    seen = trace(text, at, None, postgres)
    if not seen.complete or text[at : seen.at].find("--") >= 0 or text.find("/*", at, seen.at) >= 0:
        return None
    parts: list[str] = []
    for token in seen.tokens:
        name = NAMES[token.term]
        if name in _JSON or name in _RARE or (name == "LSQB" and token.end - token.start > 1):
            return None
        parts.append(rf"\s*+{_guard(token)}({_pattern(token, text)})")
    parts.append(r"\s*+(?:;|\Z)")
    program = _Program(seen.tokens, text, postgres)
    return Shape(re.compile("".join(parts)).match, program.compile(), len(seen.tokens), len(seen.tokens))


def _pattern(token: Seen, text: str) -> str:
    """Return the regular expression for one token: any constant of the same kind, or exactly the same word or sign."""
    name, pattern = TERMINALS[token.term]
    if name in _LITERALS:
        return f"(?>{pattern})"
    exact = text[token.start : token.end]
    if token.term in CONDITIONAL or name == "TARGET_ALIAS":
        # a word keeps its kind if the same kinds of tokens follow, and the rest of the shape ensures this
        return re.escape(exact) + _WORD_END
    if token.term in KEYWORDS:
        return re.escape(exact) + (_WORD_END if pattern.endswith(r"(?!\w))") else _WIDE_END)
    if name in _ENDS:
        return re.escape(exact) + _ENDS[name]
    return re.escape(exact) + (_OPERATOR_END if exact not in "()[],." else "")


def _guard(token: Seen) -> str:
    """Return a regular expression that fails where the normal parser would find another kind of token.

    For example, ``from`` must not be read as a key if the normal parser would read it as a keyword. Most keywords need
    this check only before a word without quotes. A few always need it, because they depend on the text after them.
    """
    row = ROWS[token.scanned_in]
    word = NAMES[token.term] == "BAREWORD"
    wide = not scans_words(row)
    earlier = [
        t
        for t in sorted(row)
        if t < token.term and (t not in KEYWORDS or word or (wide and NAMES[token.term] == "WORD") or _depends(t))
        if word or (t not in CONDITIONAL and NAMES[t] != "LABEL")
    ]
    return f"(?!{'|'.join(TERMINALS[t][1] for t in earlier)})" if earlier else ""


def _depends(term: int) -> bool:
    return not TERMINALS[term][1].endswith(r"(?!\w))")


# ── the calls ─────────────────────────────────────────────────────────────────────────────────────────────────────


class _Program:
    """Writes the Python function that makes the syntax tree of a statement from a match of its regular expression.

    A line of this function is ``n5 = c3(n3, n4, span=new(Span, (r[1][0] - d, r[3][1] - d)))``. The code contains only
    numbers and names from this module. Text from statements is passed in as constants, so that it is never executed.
    """

    def __init__(self, tokens: list[Seen], text: str, postgres: bool) -> None:
        self._recipes = lalr_parser.postgres_recipes() if postgres else RECIPES
        self._lines: list[str] = []
        self._names: dict[str, Any] = {"new": tuple.__new__, "Span": Span}
        self._places = 0
        self._stack: list[tuple[int, Any, int]] = [(START_STATE + postgres, "None", 1)]
        self.result = "None"
        for number, token in enumerate(tokens, 1):
            self._reduce(token.term, number - 1)
            self._stack.append((token.shifted_to, self._value(token, text, number), number))
        self._reduce(END, len(tokens))

    def _constant(self, value: Any) -> str:
        name = f"c{len(self._names)}"
        self._names[name] = value
        return name

    def _value(self, token: Seen, text: str, number: int) -> str:
        kept = KEPT[token.term]
        if not kept:
            return "None"
        exact = text[token.start : token.end]
        if kept == 2 and exact == "?":
            self._places += 1
            return f"places + {self._places - 1}"
        return f"m[{number}]" if NAMES[token.term] in _LITERALS else self._constant(exact)

    def _reduce(self, term: int, last: int) -> None:
        stack = self._stack
        while True:
            action = ROWS[stack[-1][0]][term]
            if action >= 0:
                return
            shifted, cells, mode, extra = self._recipes[~action] or lalr_parser.recipe(~action)
            size = cells // 3
            children = stack[len(stack) - size :]
            del stack[len(stack) - size :]
            start = children[0][2] if children else last
            # repeat each value three times: ``extra`` contains positions on the parser's stack, where each part takes
            # three places
            values = [c[1] for c in children for _ in range(3)]
            value: Any
            if mode == BUILD_ONE:
                value = self._call(extra[0], [values[extra[1]]], start, last)
            elif mode == BUILD:
                value = self._call(extra[0], extra[1](values), start, last)
            elif mode == PASS:
                value = values[extra]
            elif mode == NONE:
                value = repr(extra)
            elif mode == TUPLE:
                rest = values[extra[1]] if len(extra) > 1 else []
                value = f"({', '.join([values[extra[0]], *rest])},)"
            else:
                assert mode in (LIST, MORE)
                value = [*(children[0][1] if mode == MORE else ()), *[values[i] for i in extra]]
            state = GOTOS[stack[-1][0]][shifted >> 10]
            stack.append((state, value, start))
            if term == END and state in END_STATES:
                self.result = value
                return

    def _call(self, builder: Any, values: Sequence[Any], start: int, last: int) -> str:
        made = f"n{len(self._lines)}"
        shown = "".join(f"[{', '.join(v)}], " if isinstance(v, list) else f"{v}, " for v in values)
        span = f"new(Span, (r[{start}][0] - d, r[{last}][1] - d))"
        self._lines.append(f"    {made} = {self._constant(builder)}({shown}span={span})")
        return made

    def compile(self) -> Fill:
        source = "\n".join(["def fill(m, d, places):", "    r = m.regs", *self._lines, f"    return {self.result}"])
        scope = dict(self._names)
        exec(source, scope)  # noqa: S102 - numbers and our own names only (see above), as dataclasses do
        made: Fill = scope["fill"]
        return made
