"""A plugin of pytest that records the statements that each test runs, and its cost.

A *probe* before each statement sets a byte in a shared file. Unlike a tracer, it costs almost nothing, and it also
works in the servers and programs that a test starts or kills.
"""

import ast
import json
import os
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.mutation import faults

HITS = Path("hits")
PLACES = Path("places.json")
RECORD = Path("record.json")
_OPENING = "import mmap\nwith open({!r}, 'r+b') as _file: _hits = mmap.mmap(_file.fileno(), 0)"


class _Inserter(ast.NodeTransformer):
    def __init__(self, path, places):
        self._path = str(path)
        self._places = places
        self._depth = 0

    def visit(self, node):
        is_function = isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        self._depth += is_function
        self.generic_visit(node)
        self._depth -= is_function
        if is_function:  # the defaults of its parameters matter to its callers
            node.body.insert(0, self._probe(node))
        elif self._depth and isinstance(node, ast.stmt):
            return [self._probe(node), node]
        return node

    def _probe(self, node):
        self._places.append((self._path, node.lineno, node.end_lineno))
        return ast.parse(f"_hits[{len(self._places) - 1}] = 1").body[0]


def _header_length(tree):
    """Count the statements that must stay first in a module: its docstring and its imports from ``__future__``."""
    futures = [node for node in tree.body if isinstance(node, ast.ImportFrom) and node.module == "__future__"]
    return len(futures) + (0 if ast.get_docstring(tree) is None else 1)


@contextmanager
def inserted(paths):
    places = []
    with ExitStack() as stack:
        for path in paths:
            tree = _Inserter(path, places).visit(ast.parse(path.read_text()))
            start = _header_length(tree)
            tree.body[start:start] = ast.parse(_OPENING.format(str(HITS.absolute()))).body
            stack.enter_context(faults.replaced(path, ast.unparse(tree)))
        HITS.write_bytes(bytes(len(places)))
        PLACES.write_text(json.dumps(places))
        yield


def probe_of(fault):
    """Return the number of the innermost statement with a fault. Inner statements come first."""
    places = enumerate(json.loads(PLACES.read_text()))
    return next(number for number, (path, first, last) in places if path == fault.path and first <= fault.line <= last)


def _take_hits():
    with HITS.open("r+b") as file:
        hits = file.read()
        file.seek(0)
        file.write(bytes(len(hits)))
    return [number for number, hit in enumerate(hits) if hit]


def _cpu_s():
    return sum(os.times()[:4])


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session):
    if session.testsfailed:
        return None  # pytest reports the errors of its collection
    record = {"imports": _take_hits()}
    items = session.items
    for item, following in zip(items, [*items[1:], None], strict=False):
        failures = session.testsfailed
        cpu_s = _cpu_s()
        begun = time.monotonic()
        item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        cost = {"cpu_s": _cpu_s() - cpu_s, "wall_s": time.monotonic() - begun}
        hits = _take_hits()
        if session.testsfailed == failures:
            record[item.nodeid] = {"probes": hits, **cost}
    RECORD.write_text(json.dumps(record))
    return True
