"""Check and open the script that a Python program passes to ``executescript``, and find the files that it names."""

from __future__ import annotations

import glob
import os
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Any

from kvql import ast, errors
from kvql.compiler.parameters import Parameters, text_of
from kvql.errors import Error
from kvql.node import Node, changed, replaced
from kvql.parser import Parsed
from kvql.scripts.reading import Text, open_file
from kvql.span import Span

if TYPE_CHECKING:
    from kvql.parser import Columns

Script = str | os.PathLike[str] | ast.Statement | Iterable[ast.Statement]
"""The text of a script, the path of its file, or its syntax trees."""


class Checked:
    """A script without syntax errors. The constructor raises the first one.

    With ``columnar``, a series of plain PUTs is read as one item, which can only be sent in a pipeline.
    """

    def __init__(self, script: Script, namespace: str | None = None, *, columnar: bool = False) -> None:
        self._namespace = namespace
        self.columnar = columnar
        self._starts = array("q")
        """The offset of each statement, or of the series that contains it."""
        self.opener: AbstractContextManager[Text]
        if isinstance(script, os.PathLike):
            path = os.fsdecode(script)
            with open_file(path) as text:
                text.reading.merges = True
                if text.position is None:
                    raise errors.error(
                        errors.NO_SUCH_FILE,
                        f"{path} is not a regular file",
                        hint="read the script and pass it as a string",
                    )
                for item in self._checked(text):  # a file may be too large to keep, so it is read twice
                    text.positions.release(item.span.start)
            self.opener = open_file(path)
        else:
            text = Text(iter((script,)), pipelined=True) if isinstance(script, str) else _of_trees(script)
            text.reading.merges = True
            text.parsed = list(self._checked(text))
            self.opener = nullcontext(text)

    def _checked(self, text: Text) -> Iterator[Parsed | Columns]:
        for item in text.read(columnar=self.columnar):
            count = len(self._starts)
            if not isinstance(item, Parsed):
                self._starts.extend([item.start] * len(item))
                yield item
                continue
            if isinstance(item.statement, ast.Use):
                self._namespace = item.statement.namespace.text
            if item.error is not None:
                if text.reading.rules == "kvql":
                    from kvql.hints import improve

                    improve(item.error, item.text, self._namespace)
                if text.name is None and not count and item.text.endswith((".kvql", ".sql")):
                    item.error.hint = "to run a file, pass a pathlib.Path"
                item.error.statement = count
                raise placed(item.error, text, item.span.start)
            if item.span.end > item.span.start:
                size = getattr(item.text, "statements", 1)
                self._starts.extend([item.span.start] * size)
            yield item

    def index(self, start: int) -> int:
        """Return the index of the statement that begins at the offset ``start``."""
        # the last statement is sent separately, even if it was read as part of a series
        return min(bisect_left(self._starts, start), max(len(self._starts) - 1, 0))


def _of_trees(script: Any) -> Text:
    """Return syntax trees as a text in which each is one character long."""
    from kvql.compiler.validation import executable

    trees = list(script) if isinstance(script, Iterable) and not isinstance(script, bytes) else [script]
    for tree in trees:
        if not isinstance(tree, Node):
            message = f"a script must be a string, a path or syntax trees, not {type(tree).__name__}"
            raise errors.InterfaceError(message, sqlstate=errors.INVALID)
    parsed = [Parsed(executable(tree), None, Span(index, index + 1), "") for index, tree in enumerate(trees)]
    return Text(iter(()), pipelined=True, parsed=parsed)


def variables_of(parameters: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return a copy of the caller's parameters, to which LET can add."""
    if parameters is not None and not isinstance(parameters, Mapping):
        message = f"the parameters of a script must be a dict, not {type(parameters).__name__}"
        raise errors.error(errors.UNDEFINED_PARAMETER, message, hint='use :name, and pass {"name": value}')
    return dict(parameters or {})


def placed(error: Error, text: Text, start: int) -> Error:
    """Give an error the file and the position of its statement, which begins at the offset ``start``."""
    if error.source is not None or text.name is not None:
        error.file = text.name
        error.first = text.positions.at(start)
    return error


def beside_script(
    statement: ast.Statement, text: Text, folder: str | None, parameters: dict[str, Any]
) -> ast.Statement:
    """Rewrite the names of files in a statement, which are relative to its script, as relative to ``folder``."""
    if folder is None or text.name is None:
        return statement
    prefix = os.path.relpath(os.path.realpath(os.path.dirname(text.name)), os.path.realpath(folder))
    if prefix == os.curdir:
        return statement

    def moved(node: Any) -> Any:
        name = text_of(node.path, Parameters.of(parameters), "a file name")
        if name == "-" or "://" in name:
            return node
        is_pattern = isinstance(node, ast.File) and glob.has_magic(name)
        path = os.path.join(glob.escape(prefix) if is_pattern else prefix, os.path.expanduser(name))
        return changed(node, path=ast.Literal(path, span=node.path.span))

    kinds: tuple[type[ast.File | ast.Import | ast.Export], ...] = (ast.File, ast.Import, ast.Export)
    for kind in kinds:
        statement = replaced(statement, kind, moved)
    return statement
