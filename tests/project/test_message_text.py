"""Only ``kvql.protocol.phrases`` may search a message or a hint. Other code must use the code or the reason.

The messages of other systems and libraries are exempt, because they often offer nothing else.
"""

import ast
import re

import pytest

from kvql import errors
from tests.project.test_house_rules import ROOT, product_files

_FIELDS = {"message", "hint"}
_OUR_ERRORS = {name for name, one in vars(errors).items() if isinstance(one, type) and issubclass(one, errors.Error)}
_CONVERSIONS = {"lower", "upper", "casefold", "strip", "lstrip", "rstrip", "encode"}
_STRING_SEARCHES = {
    "startswith", "endswith", "removeprefix", "removesuffix", "partition", "rpartition", "split", "rsplit",
    "find", "rfind", "index", "rindex", "count",
}  # fmt: skip
_PATTERN_SEARCHES = {"match", "fullmatch", "search", "findall", "finditer", "split", "sub", "subn", "fnmatch"}


class Function:
    """Tracks which of a function's variables hold one of KVQL's errors, and which hold the text of a message."""

    def __init__(self, tree):
        self.nodes = list(ast.walk(tree))
        self.errors = set()
        self.texts = set()
        for node in self.nodes:
            match node:
                case ast.arg(name, kind) if name in _FIELDS and "str" in _names(kind):
                    self.texts.add(name)
                case ast.arg(name, kind) | ast.ExceptHandler(kind, name) if _is_ours(kind):
                    self.errors.add(name)
                case ast.Assign([ast.Name(name)], value) | ast.NamedExpr(ast.Name(name), value) if self.is_text(value):
                    self.texts.add(name)

    def is_text(self, node):
        match node:
            case ast.Attribute(attr=name):
                return name in _FIELDS
            case ast.Name(name):
                return name in self.texts
            case ast.BoolOp(values=values):
                return any(map(self.is_text, values))
            case ast.Subscript(value, ast.Slice()):
                return self.is_text(value)
            case (
                ast.Call(ast.Name("str" | "repr"), [ast.Name(name)])
                | ast.Call(ast.Attribute(ast.Name(name), "render"))
                | ast.Subscript(ast.Attribute(ast.Name(name), "args"))
            ):
                return name in self.errors
            case ast.Call(ast.Attribute(value, method)):
                return method in _CONVERSIONS and self.is_text(value)
        return False

    def is_search(self, node):
        match node:
            case ast.Compare(left, [ast.In() | ast.NotIn()], [right]):
                return self.is_text(right) or (self.is_text(left) and _is_fixed(right))
            case ast.Compare(left, [ast.Eq() | ast.NotEq()], [right]):
                return (self.is_text(left) and _is_fixed(right)) or (self.is_text(right) and _is_fixed(left))
            case ast.Match(subject):
                return self.is_text(subject)
            case ast.Call(ast.Attribute(value, "replace"), [ast.Constant() | ast.JoinedStr(), *_]):
                # replacing a path, or a constant that the message was built from, survives a rewording
                return self.is_text(value)
            case ast.Call(ast.Attribute(value, method)) if self.is_text(value):
                return method in _STRING_SEARCHES
            case ast.Call(ast.Attribute(attr=name) | ast.Name(name), arguments):
                # a constant that is called is a pattern's bound method
                return (name in _PATTERN_SEARCHES or name.isupper()) and any(map(self.is_text, arguments))
        return False


def _names(kind):
    """Return the classes in an annotation or an ``except`` clause."""
    names = re.findall(r"[\w.]+", ast.unparse(kind)) if kind else []
    return {name.removeprefix("kvql.").removeprefix("errors.") for name in names}


def _is_ours(kind):
    classes = _names(kind) - {"None"}
    return bool(classes) and classes <= _OUR_ERRORS


def _is_fixed(node):
    is_literal = isinstance(node, ast.Constant | ast.JoinedStr | ast.Tuple | ast.List | ast.Set)
    return is_literal or ast.unparse(node).rpartition(".")[2].isupper()


def searches(source):
    """Return the numbers of the lines that search a message."""
    if not re.search(r"message|hint|Error", source):
        return []
    trees = []
    for node in ast.parse(source).body:
        trees += node.body if isinstance(node, ast.ClassDef) else [node]
    functions = map(Function, trees)
    return sorted({node.lineno for function in functions for node in function.nodes if function.is_search(node)})


@pytest.mark.long
def test_only_one_module_searches_messages():
    others = [path for path in product_files() if path != ROOT / "kvql/protocol/phrases.py"]
    found = [f"{path}:{line}" for path in others for line in searches(path.read_text("utf-8"))]
    assert not found, "compare the sqlstate or the reason (see kvql.errors.Reason) instead:\n" + "\n".join(found)


@pytest.mark.parametrize(
    "line",
    [
        "'full' in error.message",
        "'full' not in (error.hint or '').lower()",
        "'full' in str(error)",
        "'full' in error.args[0]",
        "error.message == phrases.THROTTLED",
        "error.message[:4] in ('full', 'busy')",
        "notice.message.startswith(phrases.ABSENT_FIELD)",
        "text = error.message; text.partition(': ')",
        "re.search('full', message)",
        "_IS_FULL(error.message)",
        "error.hint.replace('pair', 'row')",
    ],
)
def test_a_search_is_found(line):
    assert searches(f"def decide(error: Error, message: str):\n    {line}") == [2]


@pytest.mark.parametrize("line", ["f'{path}: {error.message}'", "error.hint is None", "'full' in str(other)"])
def test_other_uses_are_allowed(line):
    assert searches(f"def show(error: Error, other: csv.Error):\n    {line}") == []
