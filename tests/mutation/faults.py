"""List the possible faults of some files, and plant one of them."""

import ast
import difflib
import importlib.util
import inspect
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.mutation.targets import module_name

SAMPLE = Path("sample.json")


class Fault(NamedTuple):
    """The text ``new`` replaces the characters from ``start`` up to ``end``."""

    path: str
    line: int
    start: int
    end: int
    new: str

    def source(self):
        text = Path(self.path).read_text()
        return text[: self.start] + self.new + text[self.end :]

    def diff(self):
        lines = difflib.unified_diff(Path(self.path).read_text().splitlines(), self.source().splitlines(), n=0)
        return "\n".join(f"    {line[0]} {line[1:].strip()}" for line in list(lines)[3:])


def possible(lines, *, only_conditions):
    """Return the faults in some lines. ``lines`` maps each file to its line numbers."""
    finders = [_weakened_conditions] if only_conditions else [_weakened_conditions, _faults_of_mutmut]
    return [fault for path in lines for find in finders for fault in find(Path(path)) if fault.line in lines[path]]


def _functions(scope):
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield node


def _conditions(function):
    """Yield each condition with the text that takes away its effect. It still runs, because it may assign a name."""
    for node in ast.walk(function):
        if isinstance(node, ast.BoolOp):
            ending = "or True" if isinstance(node.op, ast.And) else "and False"
            yield from ((operand, ending) for operand in node.values)
        elif isinstance(node, ast.If):
            yield node.test, "and False"
        elif isinstance(node, ast.comprehension):
            yield from ((test, "or True") for test in node.ifs)


def _weakened_conditions(path):
    """Yield the faults that lose one case of a check. mutmut only inverts conditions, which most tests notice."""
    text = path.read_text()
    lines = text.split("\n")

    def position(line, byte):
        return sum(len(one) + 1 for one in lines[: line - 1]) + len(lines[line - 1].encode()[:byte].decode())

    for function in _functions(ast.parse(text)):
        for node, ending in _conditions(function):
            start = position(node.lineno, node.col_offset)
            end = position(node.end_lineno, node.end_col_offset)
            yield Fault(str(path), node.lineno, start, end, f"(({text[start:end]}) {ending})")


def _faults_of_mutmut(path):
    """Yield the faults inside functions, which are those that ``mutmut run`` would try."""
    Path("setup.cfg").write_text("[mutmut]\nsource_paths = kvql\n")  # mutmut does not start without a setting
    from libcst import FunctionDef
    from mutmut.mutation.file_mutation import create_mutations

    text = path.read_text()
    lines = text.splitlines(keepends=True)
    module, mutations, *_ = create_mutations(str(path), text)
    for one in mutations:
        if isinstance(one.contained_by_top_level_function, FunctionDef):
            span = one.source_span
            old = module.code_for_node(one.original_node)
            at = sum(map(len, lines[: span.start_line - 1])) + span.start_column
            # the code of a node has its parentheses and spaces, which the span leaves out
            start = text.rfind(old, max(0, at - len(old)), at + len(old))
            if start >= 0:
                yield Fault(str(path), span.start_line, start, start + len(old), module.code_for_node(one.mutated_node))
            else:  # a node of several lines has lost its indentation
                whole = module.deep_replace(one.original_node, one.mutated_node).code
                yield Fault(str(path), span.start_line, 0, len(text), whole)


@contextmanager
def replaced(path, source):
    """Give a file another text for a while."""
    original = path.read_text()
    try:
        _write(path, source)
        yield
    finally:
        _write(path, original)


def _write(path, source):
    path.write_text(source)
    # Python would miss a change within one second that keeps the size
    Path(importlib.util.cache_from_source(path)).unlink(missing_ok=True)


def load(fault):
    """Give the loaded function the code that its file has now. Other modules keep their references to it."""
    module = importlib.import_module(module_name(fault.path))
    node = ast.parse(Path(fault.path).read_text())
    fresh = {"__name__": module.__name__}
    exec(compile(node, module.__file__, "exec"), fresh)  # noqa: S102 - it is the product's own source
    scopes = [vars(module), fresh]
    while isinstance(node, ast.Module | ast.ClassDef):
        node = [child for child in node.body if child.lineno <= fault.line][-1]
        found = [scope[node.name] for scope in scopes]
        scopes = [getattr(one, "__dict__", {}) for one in found]
    loaded, faulty = [inspect.unwrap(getattr(one, "fget", getattr(one, "func", one))) for one in found]
    for name in ("__code__", "__defaults__", "__kwdefaults__"):
        setattr(loaded, name, getattr(faulty, name))
