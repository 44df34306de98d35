"""The code generator: assemble the Python function of a prepared statement, ``run(io, *parameters)``.

``io`` is a ``Reader``. The function begins with checks that its parameters are like those for which the statement was
planned, and returns None if they aren't. Like all generated code, it contains no text from a request. Statements
without expressions don't load the modules that translate them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache
from itertools import count
from types import CodeType
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import SLIP
from kvql.protocol import parameter_slots
from kvql.protocol.fast_path_fields import SETTINGS, Handled
from kvql.result import Notice, Result, ResultColumn, metadata_meant
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.engines.errors import Unusual
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import total_steps

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.sql.expressions import Builder
    from kvql_server.sql.expressions.access_path import Path
    from kvql_server.sql.expressions.constants import Constants, Known

STEPS_MAX: Final = 300
LENGTH_MAX: Final = 4_096
"""The maximum length of a text in an expression. For longer ones, the limits of a statement must be checked anew."""
NUMBER_MAX: Final = 2**31
_NAME: Final = re.compile(r"\b[a-z]\w*")
_HANDLED: Final = Handled(
    Request=f"{SETTINGS} queries get has list delete expire write push pop select insert update_rows delete_rows",
    GetCommand="keys",
    HasCommand="keys",
    ListCommand="namespace",  # without the other fields, it is a COUNT of all keys
    DeleteCommand="keys",
    ExpireCommand="key ttl_ms",
    PushCommand="key values",
    PopCommand="key",
    WriteCommand="mode keys values ttl_ms statement_sizes",
    InsertCommand="namespace columns values width select ttl_ms on_conflict returning alias resolution",
    OnConflict="assignments where target constraint target_where",
    Assignment="path expression target",
    UpdateRowsCommand="namespace assignments where returning alias sources lease_ms job_wait_ms",
    DeleteRowsCommand="namespace where returning alias sources",
    SelectCommand="namespace from_session projections where distinct group_by group_all having order_by limit offset "
    "alias joins sources distinct_on named column_names grouping_sets qualify limit_expression offset_expression",
)
"""Only the planner reads the other parts of a request, and a function is made from its operators."""


def need(condition: object) -> None:
    if not condition:
        raise Unusual


def need_handled(message: Any) -> None:
    """Refuse a request, or a part of it, that has a field which the functions do not carry out."""
    need(_HANDLED.covers(message))
    for field, value in message.ListFields():
        if field.message_type is not None and field.message_type.name in _HANDLED.fields:
            for part in value if field.is_repeated else [value]:
                need_handled(part)


def is_same(a: Any, b: Any) -> bool:
    """Return whether two constants look the same. 1.0 and 1.00 are equal, but do not; nor do [1] and [true]."""
    if (kind := type(a)) is not type(b):
        return False
    if kind is Json:
        return bool(a.text == b.text)
    return a is b or (bool(a == b) and (kind in (str, int) or repr(a) == repr(b)))


def constant_steps(places: Iterable[parameter_slots.Place]) -> list[tuple[pb.Step, int]]:
    """Return the step of each constant in the expressions of a request, with the number of its hole."""
    from kvql_server.sql.expressions.decoding import nodes_with

    steps: list[tuple[pb.Step, int]] = []
    first = 0
    for place in places:
        count = len(place.read())
        for node in nodes_with(place.message, (pb.OP_CONSTANT,)) if place.name == "constants" else ():
            need(node.step.argument < count)
            steps.append((node.step, first + node.step.argument))
        first += count
    return steps


def allows_all(path: Path) -> bool:
    return path.keys is None and not path.start and path.end is None


def _absent(builder: Builder) -> list[Notice]:
    from kvql_server.sql.expressions import misspelt_fields, notices

    need(not any(misspelt_fields.find(builder)))  # the executor searches the namespace for the field
    found = notices(builder)
    need(not any(map(metadata_meant, found)))  # the executor searches other pairs
    need(all(one.sqlstate != SLIP for one in found))  # its hint needs the values of this execution
    return found


@lru_cache(maxsize=128)
def _compiled(source: str) -> CodeType:
    """Compile the source of a function. Statements of the same form share it, because it has no names or values."""
    return compile(source, "<prepared>", "exec")


def with_defaults(
    function: Callable[..., Result | None], source: str, values: Sequence[Any], changing: Sequence[int]
) -> Callable[..., Result | None]:
    """Return a twin of a generated function that takes only the ``values`` at the positions ``changing``.

    The other parameters move to the end, and get their values as defaults. A wrapper would cost each run a call."""
    fixed = sorted(set(range(len(values))) - set(changing))
    parameters = ", ".join([f"p{at}" for at in (*changing, *fixed)])
    _, _, body = source.partition("\n")
    variables = function.__globals__
    exec(_compiled(f"def run(io, {parameters}):\n{body}"), variables)  # noqa: S102 - generated from templates; values from the request are passed as variables
    twin: Callable[..., Result | None] = variables.pop("run")
    twin.__defaults__ = tuple([values[at] for at in fixed])
    return twin


class Code:
    """The function for a request whose holes with the numbers ``changing`` are parameters. The request has values in
    these holes, and is changed. With ``ties``, constants that occur twice must keep their values."""

    def __init__(self, call: Call, now: int, changing: Sequence[int], *, ties: bool) -> None:
        self.call, self._now = call, now
        self.variables: dict[str, Any] = {"Result": Result, "Unusual": Unusual, "is_same": is_same}
        self.lines: list[str] = []
        self.first: list[str] = []
        """Lines that run once, before ``lines``."""
        self.last: list[str] = []
        """The lines that run after all others."""
        self.depth = 0
        self.changes = "()"
        """The code for ``Result.changes``."""
        self.of_tables = False
        self.last_id = "None"
        self.columns: tuple[ResultColumn, ...] | None = None
        self.described: Any = None
        """See ``planned.description``."""
        self.steps = 0
        self.is_query = False
        """Whether the function reports absent fields itself, because they are usual in documents."""
        self._numbers = count(1)
        self._parameters = {hole: f"p{at}" for at, hole in enumerate(changing)}
        self._checks: list[str] = []
        self._in_expressions: set[int] = set()
        """The indexes of the parameters that are constants of expressions. Keys and stored values can have any type."""
        self._unused = set(changing)
        """The holes whose parameters no code reads yet."""
        self._values: list[Any] = []
        self._first: dict[tuple[int, str], int] = {}
        self._places = parameter_slots.places(call.request)
        for place in self._places:
            self._first[id(place.message), place.name] = len(self._values)
            self._values += place.read()
        self._tag(changing, ties)

    def _tag(self, changing: Sequence[int], ties: bool) -> None:
        """Give each constant of an expression the number of its parameter, as ``Constants`` expects it."""
        numbers = {hole: number for number, hole in enumerate(changing, 1)}
        expressions = [place.message for place in self._places if place.name == "constants"]
        self.steps = total_steps(expressions)
        need(self.steps <= STEPS_MAX)
        if not self.steps:
            return
        steps = constant_steps(self._places)
        for step, hole in steps:
            value = self._values[hole]
            step.arity = numbers.get(hole, 0)
            if ties and step.arity and any(at != hole and is_same(self._values[at], value) for _, at in steps):
                step.arity = 0
                self._checks.append(f"if not is_same({self._parameters[hole]}, {self.bind(value)}): return None")
            self._unused.discard(hole)
            if step.arity:
                self._in_expressions.add(step.arity - 1)

    def translate(self) -> Constants:
        """Get ready for expressions. Call this before a builder is made."""
        from kvql_server.sql.expressions.constants import Constants, Known

        context = sql_context(self.call)
        if context.constants is None:
            known = [Known(name, self._values[hole], is_fixed=False) for hole, name in self._parameters.items()]
            context.constants = made = Constants(self._now, known)
            made.variables, made.numbers = self.variables, self._numbers
        return context.constants

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def name(self, letter: str) -> str:
        return f"{letter}{next(self._numbers)}"

    def bind(self, value: Any) -> str:
        self.variables[name := self.name("c")] = value
        return name

    def hole(self, message: Any, name: str, at: int = 0) -> str:
        """Return the variable with a key, a stored value or a number of the request."""
        first = self._first.get((id(message), name))
        if first is None:
            return self.bind(getattr(message, name))
        self._unused.discard(first + at)
        variable = self._parameters.get(first + at) or self.bind(self._values[first + at])
        if name in ("limit", "offset"):
            self._checks.append(f"if {variable} > {NUMBER_MAX}: return None")
        return variable

    def known(self, known: Known[Any]) -> str:
        return self.bind(known.peek()) if known.is_fixed else known.name

    def add(self, *lines: str) -> None:
        self.lines += [" " * self.depth + line for line in lines]

    def open(self, header: str) -> None:
        """Begin a block. It ends with the ``block`` around it."""
        self.add(header)
        self.depth += 1

    @contextmanager
    def block(self, header: str = "") -> Iterator[None]:
        depth = self.depth
        if header:
            self.open(header)
        yield
        self.depth = depth

    @contextmanager
    def apart(self) -> Iterator[list[str]]:
        """Collect lines in a list of their own, to add them later."""
        before, self.lines, self.depth = (self.lines, self.depth), [], 0
        yield self.lines
        self.lines, self.depth = before

    def unless(self, condition: str) -> None:
        """Leave the statement to the executor if a condition holds."""
        self.add(f"if {condition}: raise Unusual")

    # ── the function ──────────────────────────────────────────────────────────────────────────────────────────

    def function(self, rows: str, number: str, completed: int = 0) -> tuple[Callable[..., Result | None], str]:
        """Return the function and its source. ``rows`` and ``number`` are the code for the rows and the row count."""
        constants = sql_context(self.call).constants
        before, after = ([], []) if constants is None else self._around(constants)
        for hole in sorted(self._unused):  # the planner may have read it from the request, as it reads a LIMIT
            if type(value := self._values[hole]) is not pb.Expression:
                self._checks.append(f"if not is_same({self._parameters[hole]}, {self.bind(value)}): return None")
        body = ["notices = []", *self.first, *before, *self.lines, *after, *self.last]
        if "now" in _NAME.findall("\n".join(body)):
            body.insert(0, "now = io.direct.time")
        columns = self.bind(self.columns)
        rest = f"None, {completed}, 0, [], (), {self.changes}, 0, {self.of_tables}, {self.last_id}"
        result = f"Result({columns}, {rows}, {number}, notices, io.direct.revision, {rest})"
        head = f"def run(io, {', '.join(self._parameters.values())}):"
        source = "\n ".join([head, *dict.fromkeys(self._checks), *body, f"return {result}"])
        used = set(_NAME.findall(source))
        variables = {name: value for name, value in self.variables.items() if name in used or not name.islower()}
        for name in self._parameters.values():
            variables.pop(name, None)
        try:
            exec(_compiled(source), variables)  # noqa: S102 - generated from templates; values from the request are passed as variables
        except (SyntaxError, RecursionError):  # Python allows only twenty loops inside each other
            raise Unusual from None
        return variables.pop("run"), source

    def _around(self, constants: Constants) -> tuple[list[str], list[str]]:
        """Return the lines that compute what follows from the parameters, and those that look for notices."""
        from kvql_server.sql.expressions.access_path import Path
        from kvql_server.sql.expressions.fields import IN_TEXT, present
        from kvql_server.sql.expressions.runtime import ttl_of

        builders = constants.builders
        need(constants.is_reusable and not constants.reads_session)
        need(not any(builder.notes or builder.is_costly for builder in builders))
        functions = [line for builder in builders for text in builder.functions for line in text.splitlines()]
        # a row has no number here, and its slots are plain variables
        self.lines = [re.sub(r"\b(s\d+)\[e\]", r"\1", line) for line in (*functions, *self.lines)]
        used, derived = set(_NAME.findall("\n".join(self.lines))), list[str]()
        # The builder may have decided by the type of any value, or by its not failing, and then have dropped it. So all
        # are computed and checked. Only a limit on the keys may be unused because the code reads the one key itself.
        for known in reversed(constants.derived):
            if known.name in used or known.is_read or known.kind is not Path or allows_all(known.peek()):
                line = self._derivation(known)
                derived[:0] = [line, *self._tests(known)]
                used.update(_NAME.findall(line))
        self._checks += [line for at in sorted(self._in_expressions) for line in self._tests(constants.parameters[at])]
        before = [*self.lines[: len(functions)], *["k = e = o = None"] * bool(used & {"k", "e", "o"}), *derived]
        self.lines, after = self.lines[len(functions) :], list[str]()
        absent: list[str] = []
        if "ttl_of" in used:
            self.variables["ttl_at"] = ttl_of
            before.insert(0, "ttl_of = ttl_at(now)")
        if "skipped" in used:
            before.insert(0, "skipped.clear()")
            # this code doesn't identify its rows, so only the general path can tell which of them count as skipped
            after.append("if skipped.types or skipped.doubts or skipped.retracted is not None: raise Unusual")
        for notes in [name for name in sorted(used) if any(self.variables.get(name) is one.notes for one in builders)]:
            before.insert(0, f"{notes}.clear()")
            after.append(f"if {notes}: raise Unusual")
        declared = {(field.name,) for builder in builders for field in builder.scope.fields}
        paths = [
            path for path in dict.fromkeys([p for one in builders for p in one.paths.values()]) if path.name in used
        ]
        for path in paths:
            looks, path.looks = path.looks, 0
            if not path.found and path.steps not in declared:
                before.append(f"{path.name}.asked = {path.name}.found = False")
                absent.append(f"{path.name}.asked and not {path.name}.found")
                if self.is_query:
                    absent.append(f"{IN_TEXT} in {path.name}.names")
                    before.append(f"{path.name}.looks, {path.name}.names = {looks}, {{}}")
                    before.append(f"{path.name}.in_items = ()")
                    before.append(f"{path.name}.deeper = ()")
        if absent:
            tell = f"notices = {self.bind(_absent)}({self.bind(builders[0])})" if self.is_query else "raise Unusual"
            after.append(f"if {' or '.join(absent)}: {tell}")
        after += [f"{name}.last = {name}.decoded = None" for name in map(self.bind, {p.decode: 0 for p in paths})]
        for path in [path for path in paths if [*map(type, path.steps)] == [str]]:
            self.lines = [line.replace(f"present({path.name}(", f"({path.name}m(") for line in self.lines]
            self.variables[path.name + "m"] = path.decode.member_reader(path)
        self.variables["present"] = present
        return before, after

    def _derivation(self, known: Known[Any]) -> str:
        """Return the line that computes a value from the parameters."""
        if isinstance(known.made_by, str):
            return f"{known.name} = {known.made_by}"
        return f"{known.name} = {self.bind(known.made_by)}({', '.join(map(self.known, known.operands))})"

    def _tests(self, known: Known[Any]) -> list[str]:
        """Return the lines that check whether a value is like the one for which the code was generated."""
        from kvql_server.sql.expressions.access_path import Path

        if known.is_read:
            if known.peek() is None or known.kind is bool:
                return [f"if {known.name} is not {known.peek()}: return None"]
            return [f"if not is_same({known.name}, {self.bind(known.peek())}): return None"]
        if known.kind is Path:  # the planner decides by whether it allows all keys, or only listed ones
            if allows_all(known.peek()):
                return [f"if not {self.bind(allows_all)}({known.name}): return None"]
            return [] if known.peek().keys is None else [f"if {known.name}.keys is None: return None"]
        is_long = f" or len({known.name}) > {LENGTH_MAX}" * issubclass(known.kind, str | bytes)
        return [f"if type({known.name}) is not {self.bind(known.kind)}{is_long}: return None"]
