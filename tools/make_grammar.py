"""Generate ``kvql/_gen/tables.py`` and ``kvql/_gen/help.py`` from ``grammar/kvql.lark``.

    python tools/make_grammar.py            write the files
    python tools/make_grammar.py --check    fail if they are out of date

Lark checks the grammar for conflicts and colliding terminals, and computes the LALR tables. The parser has its own loop
for these tables, so it needs neither Lark nor the grammar at run time. Lark numbers the states differently each time.
They are renumbered here, so that the same grammar always gives the same files.

The children of a rule have names: from a comment ``name=symbol`` at the end of its line, otherwise that of the symbol.
At the end, this program checks that each builder in ``kvql/parser/build`` has parameters with these names.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections import Counter, defaultdict
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import lark
from lark.grammar import Terminal
from lark.parsers.lalr_analysis import Shift

ROOT: Final = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from tools import collisions  # noqa: E402 - needs the path from above

GRAMMAR: Final = ROOT / "grammar" / "kvql.lark"
OUT: Final = ROOT / "kvql" / "_gen"
PACKAGE: Final = '''"""Generated data for the parser and the client. Don't edit these files.

``make grammar`` writes the parser's ``tables`` and the ``help`` for statements, from ``grammar/kvql.lark``.
``make reference`` writes ``functions`` and ``types`` from the server's definitions, and ``topics`` from the manual.
"""
'''
START: Final = "statement"
STARTS: Final = [START, "postgres_statement"]

# The words that error messages use for parts of a statement, each with the grammar rules for this part. If several
# words fit, the first one is used.
NOTIONS: Final[tuple[tuple[str, tuple[str, ...]], ...]] = (
    ("key", ("key", "pair_key", "ttl_key")),
    ("value", ("value",)),
    ("pattern", ("pattern",)),
    (
        "namespace",
        (
            "namespace",
            "from_name",
            "into_name",
            "delete_name",
            "merge_name",
            "target",
            "scope",
            "summarized_name",
            "queue_name",
        ),
    ),
    ("file", ("file_name",)),
    ("user", ("user",)),
    ("session", ("session_number",)),
    ("duration", ("duration", "lease")),
    ("number", ("number", "whole")),
    ("text", ("text", "copy_path")),
    ("type", ("type",)),
    ("name", ("alias", "field_name", "part", "window_name", "column_name", "constraint_name")),
    ("expression", ("expr", "op_expr", "in_expr", "cmp_expr", "not_expr", "add_expr", "mul_expr", "unary")),
    ("json value", ("json_value",)),
    ("json member", ("member",)),
)


_CHILD: Final = re.compile(r"\b([a-z_]+)=(?=[\w(])(\w*)(\+?)")


def read_grammar() -> str:
    return GRAMMAR.read_text(encoding="utf-8")


def plain_grammar() -> str:
    """Return the copy of the grammar that the package has for ``kvql.grammar``. It has no comments."""
    lines = [line.partition(" // ")[0].rstrip() for line in read_grammar().splitlines() if line[:2] != "//"]
    return "".join([f"{line}\n" for line in lines if line])


def child_names(grammar: str) -> dict[tuple[str, str], list[str]]:
    """Return the names that the grammar gives to the parts of its rules.

    They are found by alternative and symbol. The symbol of a repeated part is "".
    """
    names: defaultdict[tuple[str, str], dict[str, None]] = defaultdict(dict)
    rule = ""
    for line in grammar.splitlines():
        definition, _, comment = line.partition(" // ")
        head = re.match(r"\??([a-z_]+):", line)
        rule = head[1] if head else rule
        alias = re.search(r"-> (\w+)", line)
        for name, symbol, repeated in _CHILD.findall(comment):
            if symbol and symbol not in re.findall(r"\w+", definition):
                raise SystemExit(f"the rule {rule} has no {symbol} for the name {name}: {line}")
            names[alias[1] if alias else rule, "" if repeated else symbol][name] = None
    return {key: list(found) for key, found in names.items()}


@cache
def compiled(start: str | None = None) -> lark.Lark:
    """Compile the grammar without the search for collisions. Only ``build`` needs it."""
    with collisions.ignored():
        return lark.Lark(read_grammar(), parser="lalr", lexer="contextual", start=start or STARTS)


def build() -> lark.Lark:
    """Let Lark check and compile the grammar. Fail if Lark cannot check a pattern for collisions."""
    with collisions.searched():
        return lark.Lark(read_grammar(), parser="lalr", lexer="contextual", start=STARTS, strict=True)


# The grammar rules for ``{}`` and ``[]``, with their closing brackets. The parser reads a whole JSON literal in one
# step. Then it continues as if the text were ``{}`` or ``[]``, and takes the literal as the value of the closing
# bracket.
EMPTY_JSON: Final = {"json_empty_object": "RBRACE", "json_empty_array": "RSQB"}


class Tables:
    """The parser's tables, which Lark computes, converted to tuples of numbers."""

    def __init__(self, parser: lark.Lark) -> None:
        table: Any = parser.parser.parser._parse_table
        terminals = [t for t in parser.terminals if t.name not in ("WS", "COMMENT")]
        # sort the terminals in the order in which Lark's lexer tries them, so that KVQL's parser finds the same tokens
        terminals.sort(key=lambda t: (-t.priority, -t.pattern.max_width, -len(t.pattern.value), t.name))
        self.terminals = [(t.name, t.pattern.to_regexp()) for t in terminals]
        self.ignored = [t.pattern.to_regexp() for t in parser.terminals if t.name in ("WS", "COMMENT")]
        self.ids = {name: i for i, (name, _) in enumerate(self.terminals)} | {"$END": len(self.terminals)}
        self.symbols = sorted({str(r.origin.name) for r in parser.rules})
        self._names = child_names(read_grammar())
        self._keywords = {t.name for t in parser.terminals if collisions.keyword(t.pattern.to_regexp())}
        self.children = [self._children(rule) for rule in parser.rules]
        self._lists = {r.origin for r, c in zip(parser.rules, self.children, strict=True) if _is_list(r, c)}
        self.rules = [self._recipe(*both) for both in zip(parser.rules, self.children, strict=True)]
        self._number = {rule: i for i, rule in enumerate(parser.rules)}
        self.kept = {
            symbol.name
            for rule, children in zip(parser.rules, self.children, strict=True)
            for i, symbol in enumerate(rule.expansion)
            if i in children
            and isinstance(symbol, Terminal)
            and (not symbol.filter_out or symbol.name in self._keywords)
        }
        order = _walk(table.states, [table.start_states[start] for start in STARTS])
        self._renumber = {s: i for i, s in enumerate(order)}
        self.rows: list[tuple[int, ...]] = []
        self.states: list[int] = []
        self.gotos: list[dict[int, int]] = []
        unique: dict[tuple[int, ...], int] = {}
        for state in order:
            row, goto = self._row(table.states[state])
            self.states.append(unique.setdefault(row, len(unique)))
            self.gotos.append(goto)
        self.rows = list(unique)
        self.end_states = tuple(self._renumber[table.end_states[start]] for start in STARTS)
        self.json_open = self._json_open()
        self.firsts = self._firsts(parser)

    def _children(self, rule: Any) -> dict[int, str]:
        """Return the position and name of each child (a part of a grammar rule that the builder gets).

        Punctuation is not a child. A keyword is a child only if the grammar gives it a name.
        """
        alternative = str(rule.alias or rule.origin.name)
        if alternative in EMPTY_JSON:
            return {1: "read"}
        seen: Counter[str] = Counter()
        children = {}
        for i, symbol in enumerate(rule.expansion):
            key = "" if symbol.name.startswith("__") else symbol.name
            name = self._names.get((alternative, key), [])[seen[key] :][:1]
            seen[key] += 1
            if name or not symbol.is_term or not (symbol.filter_out or symbol.name in self._keywords):
                children[i] = name[0] if name else symbol.name.removeprefix("opt_").lower()
        return children

    def _recipe(self, rule: Any, children: dict[int, str]) -> tuple[str, int, str, tuple[int, ...]]:
        """Return what the parser does when a rule is complete: (symbol, length, action, positions of the children).

        ``kvql.parser.lalr_parser`` describes the actions that begin with ``+``. Any other action is the name of a
        builder.
        """
        size = len(rule.expansion)
        kept = tuple(children)
        origin = str(rule.origin.name)
        if origin.startswith("__"):
            grows = bool(size and rule.expansion[0].name == origin)
            return origin, size, "+more" if grows else "+list", kept[1:] if grows else kept
        if not size and rule.options.expand1:
            return origin, 0, "+none", ()
        if rule.origin in self._lists:
            return origin, size, "+tuple", kept
        if rule.options.expand1 and not rule.alias and len(kept) == 1:
            return origin, size, "+pass", kept
        return origin, size, str(rule.alias or origin), kept

    def _row(self, actions: Any) -> tuple[tuple[int, ...], dict[int, int]]:
        row: dict[int, int] = {}
        goto: dict[int, int] = {}
        for symbol, (action, argument) in actions.items():
            if action is not Shift:
                row[self.ids[symbol]] = ~self._number[argument]
            elif symbol in self.ids:
                row[self.ids[symbol]] = self._renumber[argument]
            else:
                goto[self.symbols.index(symbol)] = self._renumber[argument]
        return tuple(x for pair in sorted(row.items()) for x in pair), goto

    def _json_open(self) -> dict[int, int]:
        """Return the parser's state after ``{}`` or ``[]``, by its state after the opening bracket."""
        found = {}
        for state, row_number in enumerate(self.states):
            row = dict(zip(self.rows[row_number][::2], self.rows[row_number][1::2], strict=True))
            for name, closing in EMPTY_JSON.items():
                target = row.get(self.ids[closing], -1)
                if target >= 0 and any(
                    self.rules[~a][2] == name for a in self.rows[self.states[target]][1::2] if a < 0
                ):
                    found[state] = target
        return found

    def _firsts(self, parser: lark.Lark) -> dict[str, set[str]]:
        """For each nonterminal, return the terminals that it can begin with."""
        nullable: set[str] = set()
        firsts: dict[str, set[str]] = {s: set() for s in self.symbols}
        changed = True
        while changed:
            changed = False
            for rule in parser.rules:
                origin = rule.origin.name
                before = len(firsts[origin]) + (origin in nullable)
                for symbol in rule.expansion:
                    firsts[origin] |= {symbol.name} if symbol.is_term else firsts[symbol.name]
                    if symbol.is_term or symbol.name not in nullable:
                        break
                else:
                    nullable.add(origin)
                changed |= len(firsts[origin]) + (origin in nullable) != before
        return firsts

    def notions(self) -> tuple[tuple[str, tuple[int, ...], tuple[int, ...]], ...]:
        """For each word in ``NOTIONS``, return the word, its grammar rules, and the tokens that can begin them."""
        return tuple(
            (
                notion,
                tuple(self.symbols.index(n) for n in names),
                tuple(sorted({self.ids[t] for n in names for t in self.firsts[n]})),
            )
            for notion, names in NOTIONS
        )


def _is_list(rule: Any, children: dict[int, str]) -> bool:
    """Return whether the rule is a list of several items, such as ``a, b``.

    Lark makes two rules from ``x ("," x)*``: one for a single item, and one for several.
    """
    helper = rule.expansion and rule.expansion[-1].name.startswith("__")
    return bool(helper and len(children) == 2 and not rule.alias and not rule.options.expand1)


def check_builders(tables: Tables) -> list[str]:
    """Return an error for each builder whose parameters differ from its rule's children.

    If there is only one child, its name does not matter.
    """
    sys.path.insert(0, str(ROOT))
    try:
        from kvql.node import Node, write_constructor
        from kvql.parser.build import ABSENT, builder, postgres
    except AttributeError as missing:
        return [f"kvql/parser/build has no builder for a rule: {missing}"]
    wrong = [f"kvql/parser/build names {n}, which the grammar does not have" for n in ABSENT if n not in tables.symbols]
    for (_, _, what, _), children in zip(tables.rules, tables.children, strict=True):
        if what.startswith("+"):
            continue
        names = list(children.values())
        made_by = postgres.BUILDERS.get(what) or builder(what, " ".join(names))
        if made_by is None:
            wrong.append(f"kvql/parser/build has no builder for {what}")
            continue
        # if the builder is a ``functools.partial``, take the class that it calls
        node = getattr(made_by, "func", made_by)
        if isinstance(node, type) and issubclass(node, Node):
            write_constructor(node)
        try:
            taken = inspect.signature(made_by).bind(*names, span="span").arguments
        except TypeError as error:
            wrong.append(f"the builder of {what} does not take ({', '.join(names)}): {error}")
            continue
        if len(names) > 1 and any(name != parameter and type(name) is str for parameter, name in taken.items()):
            wrong.append(f"the builder of {what} takes ({', '.join(taken)}), and the grammar has ({', '.join(names)})")
    return wrong


def _walk(states: Any, starts: list[int]) -> list[int]:
    """Return the states in the order of a breadth-first search from ``starts``, with symbols in sorted order."""
    order = dict.fromkeys(starts)
    queue = list(starts)
    for state in queue:
        for _, (action, target) in sorted(states[state].items(), key=lambda item: str(item[0])):
            if action is Shift and target not in order:
                order[target] = None
                queue.append(target)
    return [*order, *(s for s in states if s not in order)]


def write_tables(tables: Tables) -> str:
    keywords: dict[int, str] = {}
    ends_as_word: list[int] = []
    conditional: list[int] = []
    excepted: dict[int, str] = {}
    for number, (_, pattern) in enumerate(tables.terminals):
        if keyword := collisions.keyword(pattern):
            keywords[number] = keyword[1]
            if keyword[2].startswith(r"(?![^\s"):
                ends_as_word.append(number)
            elif keyword[2] != r"(?!\w)":
                conditional.append(number)
        elif name := collisions.name_except(pattern):
            excepted[number] = name[1]
    parts = [
        '"""Made by tools/make_grammar.py from grammar/kvql.lark. Never edit: run `make grammar`."""',
        _lines("TERMINALS", tables.terminals),
        f"IGNORED = {tuple(sorted(tables.ignored, key=len))!r}",
        f"KEYWORDS = {keywords!r}",
        f"ENDS_AS_WORD = {tuple(ends_as_word)!r}",
        f"CONDITIONAL = {tuple(conditional)!r}",
        f"EXCEPTED = {excepted!r}",
        f"KEPT = {tuple(int(name in tables.kept) for name, _ in tables.terminals)!r}",
        f"SYMBOLS = {tuple(tables.symbols)!r}",
        _lines("RULES", [(tables.symbols.index(o), n, what, kept) for o, n, what, kept in tables.rules]),
        f"CHILDREN = {tuple(' '.join(children.values()) for children in tables.children)!r}",
        _lines("ROWS", [" ".join(map(str, row)) for row in tables.rows]),
        f"STATES = {tuple(tables.states)!r}",
        _lines("GOTOS", [" ".join(str(x) for pair in sorted(g.items()) for x in pair) for g in tables.gotos]),
        f"END_STATES = {tables.end_states}",
        f"JSON_OPEN = {tables.json_open!r}",
        f"NOTIONS = {tables.notions()!r}",
    ]
    return "\n".join(parts) + "\n"


def _lines(name: str, rows: list[Any]) -> str:
    return f"{name} = (\n" + "".join(f"    {row!r},\n" for row in rows) + ")"


_FORM: Final = re.compile(r"[A-Z]{2}")


class StatementDoc(NamedTuple):
    """The comment above the rule of a statement: its forms, one a line, what it does, and an example.

    The lines of the example begin with ``>``. It works when a user types it in a new store.
    """

    forms: str
    text: str
    example: str


def statement_docs(grammar: str) -> dict[str, StatementDoc]:
    """Return the comment above the rule of each statement."""
    docs: dict[str, StatementDoc] = {}
    for block, rule in re.findall(r"((?:^//.*\n)+)^\??([a-z_]+):", grammar, re.MULTILINE):
        lines = [line[2:].strip() for line in block.splitlines()]
        example = [line.removeprefix("> ") for line in lines if line.startswith("> ")]
        lines = [line for line in lines if not line.startswith("> ")]
        forms: list[str] = []
        while lines and (_FORM.match(lines[0]) or (forms and lines[0].startswith("["))):
            line = lines.pop(0)
            if line.startswith("["):
                forms[-1] += " " + line
            else:
                forms.append(line)
        if forms and lines:
            docs[rule] = StatementDoc("\n".join(forms), " ".join(lines), "\n".join(example))
    return docs


def write_help(grammar: str) -> str:
    docs = "".join(f"    {rule!r}: {tuple(doc)!r},\n" for rule, doc in statement_docs(grammar).items())
    return (
        '"""Made by tools/make_grammar.py from the comments in grammar/kvql.lark. Never edit."""\n'
        f"# rule: (its forms, one a line; what it does; an example)\nSTATEMENTS = {{\n{docs}}}\n"
    )


def main(arguments: list[str]) -> int:
    if arguments not in ([], ["--check"]):
        print(__doc__, file=sys.stderr)
        return 2
    tables = Tables(build())
    files = {
        OUT / "__init__.py": PACKAGE,
        OUT / "kvql.lark": f"// Made by tools/make_grammar.py from grammar/kvql.lark. Never edit.\n{plain_grammar()}",
        OUT / "tables.py": write_tables(tables),
        OUT / "help.py": write_help(read_grammar()),
    }
    if arguments:
        drifted = [p.name for p, text in files.items() if not p.exists() or p.read_text(encoding="utf-8") != text]
        if drifted:
            print(f"kvql/_gen was not made from this grammar ({drifted}): run `make grammar`", file=sys.stderr)
            return 1
    else:
        OUT.mkdir(exist_ok=True)
        for path, text in files.items():
            path.write_text(text, encoding="utf-8")
        print(f"{len(tables.states)} states, {len(tables.rules)} rules, {len(tables.terminals)} terminals")
    wrong = check_builders(tables)
    print("\n".join(wrong), end="\n" if wrong else "", file=sys.stderr)
    return 1 if wrong else 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
