"""Print a syntax tree that an application may have built or edited, and verify that the text has the same meaning.

``kvql.printer`` is fast, but it assumes a tree from the parser. For any other tree it could leave out a clause, or
print a field as raw text. So ``unparse`` parses its own output and compares the result with the tree. If they differ,
it tries the tree's printable form (see ``normal_forms``), and otherwise raises an error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from kvql import ast, printer
from kvql.compiler import compile_statement
from kvql.compiler.validation import validated
from kvql.errors import Error
from kvql.node import Node, changed, found, replaced
from kvql.parser.scripts import Reading, parse, read_statements
from kvql.printer.words import Quoted
from kvql.syntax.normal_forms import comparable, printable, unprintable, with_quoted_user

_STAR: Final = (ast.Item(ast.Star()),)
_Context = tuple[str, Callable[[Any], ast.Statement]]
_CONTEXTS: Final[dict[Any, tuple[_Context, ...]]] = {
    ast.Statement: (("{}", lambda node: node),),
    ast.Expression: (
        ("SELECT * WHERE {}", lambda node: ast.Select(_STAR, where=node)),
        ("SELECT {}", lambda node: ast.Select((ast.Item(node),))),
        ("SELECT * GROUP BY {}", lambda node: ast.Select(_STAR, group_by=(node,))),
        ("SELECT f({})", lambda node: ast.Select((ast.Item(ast.Call("f", (node,))),))),
    ),
    ast.FromItem: (("SELECT * FROM {}", lambda node: ast.Select(_STAR, source=node)),),
    ast.Item: (("SELECT {}", lambda node: ast.Select((node,))),),
}
"""For each kind of node, the statements in which its text can appear, as a template and as a tree."""
_PRINTER_FAILURES: Final = (AssertionError, AttributeError, LookupError, TypeError, ValueError)
"""What the printer raises for a combination of fields that the parser never produces."""


def unparse(node: ast.Statement | ast.Expression | ast.FromItem | ast.Item | Iterable[ast.Statement]) -> str:
    """Convert a syntax tree back to text, on one line, with uppercase keywords and no trailing semicolon.

    The text always has the same meaning as the tree, even if you have built or edited the tree yourself. Subqueries,
    parentheses and quotes are added where necessary. If no text can express the tree, ``InterfaceError`` is raised. A
    tree with an invalid value in one of its fields raises ``TypeError``.

    If you pass several statements, such as the result of ``parse``, they are put on separate lines with semicolons
    between them.
    """
    if not isinstance(node, Node) and isinstance(node, Iterable) and not isinstance(node, str):
        return ";\n".join(_script(node))
    contexts = next((choices for kind, choices in _CONTEXTS.items() if isinstance(node, kind)), None)
    if contexts is None:
        return printer.unparse(node)  # which explains what it accepts
    try:
        return _verified(node, contexts)
    except RecursionError:
        raise unprintable("it is nested too deeply") from None


def _verified(given: Any, contexts: tuple[_Context, ...]) -> str:
    tree = validated(given)
    reason = ""
    for candidate in _candidates(given, tree):
        try:
            text = printer.unparse(candidate)
        except _PRINTER_FAILURES:
            reason = f"this {type(tree).__name__} is missing a required field, or has a field that is not allowed"
            continue
        reasons = []
        for template, statement_of in contexts:
            if not (difference := _difference(statement_of(tree), template.format(text))):
                return text
            reasons.append(difference)
        reason = reasons[0]
    raise unprintable(reason)


def _candidates(given: Node, tree: Node) -> Iterator[Any]:
    """Yield the trees to try printing, starting with the one closest to what the application passed."""
    marked = with_quoted_user(tree)
    if given is not tree and marked is tree:
        yield given  # keeps the application's spelling, such as != for <>
    yield marked
    yield printable(marked)


def _difference(tree: ast.Statement, text: str) -> str:
    """Explain how the meaning of a text differs from that of a tree. Return an empty string if it doesn't."""
    try:
        statements = parse(text)
    except Error as error:
        return f"the resulting SQL would not be valid ({error.message})"
    if isinstance(tree, ast.Skipped):  # which is printed as a comment
        return "Skipped.reason would end the comment" if statements else ""
    if len(statements) != 1:
        return f"the resulting SQL would contain {len(statements)} statements"
    if statements[0] == tree:
        return ""
    meant = comparable(tree)
    read = comparable(statements[0])
    if meant == read or _compile_alike(meant, read):
        return ""
    return f"the resulting SQL would lose or change {_first_difference(meant, read, type(tree).__name__)}"


def _compile_alike(tree: ast.Statement, other: ast.Statement) -> bool:
    """Return whether two trees send the same request, as they do if they only differ in a field that has no effect."""
    if isinstance(tree, ast.Session):  # the client acts on fields that the request doesn't contain
        return False
    names = list(dict.fromkeys([one.name for one in found((tree, other), ast.Param)]))
    # Each parameter gets a value of its own. Some positions need a string, and others a number.
    numbers = {name: ast.Literal(1_000_003 + at) for at, name in enumerate(names)}
    strings = {name: ast.Literal(str(number.value)) for name, number in numbers.items()}
    for values in (strings, numbers):
        try:
            return _request(tree, values) == _request(other, values)
        except Error:
            continue
    return False


def _request(tree: ast.Statement, values: dict[str | int, ast.Literal]) -> object:
    return compile_statement(replaced(tree, ast.Param, lambda param: values[param.name]))


def _first_difference(tree: Any, other: Any, place: str) -> str:
    """Return the innermost field, such as ``Select.where``, that contains the first difference between two trees."""
    parts: Iterable[tuple[Any, Any, str]] = ()
    if type(tree) is tuple and type(other) is tuple and len(tree) == len(other):
        parts = [(mine, theirs, place) for mine, theirs in zip(tree, other, strict=True)]
    elif isinstance(tree, Node) and type(tree) is type(other):
        parts = [(getattr(tree, name), getattr(other, name), f"{type(tree).__name__}.{name}") for name in tree._fields]
    return next((_first_difference(*part) for part in parts if part[0] != part[1]), place)


# ── scripts ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _script(statements: Iterable[Any]) -> Iterator[str]:
    """Yield the text of each statement. After ``PRAGMA rules = postgres``, names need quotes to keep their case."""
    pragma = ""
    for statement in statements:
        text = unparse(statement)
        if isinstance(statement, ast.UseRules):
            pragma = text if validated(statement).name.startswith("postgres") else ""
        elif pragma and not _reads_back(pragma, text):
            text = _with_case_kept(pragma, validated(statement), text)
        yield text


def _with_case_kept(pragma: str, tree: Any, plain: str) -> str:
    def quote(name: str) -> str:
        return name if name == name.lower() else Quoted(name)

    tree = printable(with_quoted_user(tree))
    tree = replaced(tree, ast.Name, lambda one: changed(one, text=quote(one.text)))
    tree = replaced(tree, ast.Column, lambda one: changed(one, parts=tuple(map(quote, one.parts))))
    text = printer.unparse(tree)
    if not _reads_back(pragma, text, plain):
        raise unprintable(f"after {pragma}, the resulting SQL would have a different meaning")
    return text


def _reads_back(pragma: str, text: str, plain: str | None = None) -> bool:
    """Return whether a text means the same after a PRAGMA as ``plain``, or the text itself, does without one."""
    items = read_statements((f"{pragma};\n{text}",), Reading())
    read = [item.statement and comparable(item.statement) for item in items if type(item.statement) is not ast.UseRules]
    return read == [comparable(one) for one in parse(plain or text)]
