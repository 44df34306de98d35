"""Hold one record for each function of the query language, and find it by its name.

The modules of ``sql.functions`` define the records. The planner, indexes and ``pg_proc`` read them, and
``make reference`` writes the reference, the help and the client's table from them. Other code must not keep a list of
functions by their names: add a field here instead. ``docs/internals/recipes.md`` shows how to add a function.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from functools import partial
from itertools import product
from typing import TYPE_CHECKING, Any, ClassVar, Final, ParamSpec, Self, TypeVar

from kvql.language.functions import Kind, Volatility
from kvql.support import imports
from kvql.support.records import NamedTuple
from kvql.values import Type
from kvql_server.sql.expressions.library.accumulators import Accumulator, Distinct
from kvql_server.sql.expressions.library.operand_types import NULL_TYPE, OperandType, Origin
from kvql_server.sql.expressions.library.signatures import Parameter, Signature, no_function, type_of_argument

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_fragments import Item
    from kvql_server.sql.expressions.code_generator import Builder
    from kvql_server.sql.expressions.library.environment import Rules

MODULES: Final = (
    "functions.aggregates",
    "functions.general",
    "functions.texts",
    "functions.numbers",
    "functions.times",
    "functions.documents",
    "functions.json_builders",
    "functions.arrays",
    "functions.set_returning",
    "functions.windows",
    "functions.templates",
    "functions.encodings",
    "functions.hashes",
    "functions.regexps",
    "functions.sequences",
    "functions.enums",
    "functions.session",
    "functions.samples",
    "functions.unicode",
    "functions.strftime",
    "functions.date_parts",
    "functions.lists",
    "functions.accents",
    "functions.edit_distance",
    "functions.sizes",
    "functions.trigrams",
    "functions.history",
    "system_catalog.functions",
)
"""The modules of ``kvql_server.sql`` that define functions. ``find`` loads them in turn: the usual ones first."""

_MEANT: Final = {
    ("^", Type.TEXT): "to test whether a string starts with a prefix, use ^=",
    ("|", Type.TEXT): "use || to concatenate strings, or \\| to pipe the result to a command in the shell",
    ("|", Type.BOOLEAN): "use OR to combine conditions",
    ("&", Type.BOOLEAN): "use AND to combine conditions",
    ("&&", Type.BOOLEAN): "use AND to combine conditions",
    **dict.fromkeys(
        product(("length", "octet_length"), (Type.INTEGER, Type.DECIMAL, Type.FLOAT, Type.BOOLEAN, Type.JSON)),
        "for the size of a pair's value of any type, use key.size; to count characters, use CAST(… AS TEXT)",
    ),
}
"""Hints for operators that mean something else in other languages, and for calls that a cast may not repair."""
_CHOSEN_MAX: Final = 256
_CHOSEN_ARGUMENTS_MAX: Final = 16


class Help(NamedTuple):
    """The entry of a function in the reference and in ``help``. Records with the same entry are described together."""

    subject: str
    """A section of ``docs/reference/functions.toml``."""
    usage: str
    text: str
    examples: Sequence[str] = ()
    """Expressions, whose results ``make reference`` computes."""


@dataclass(slots=True, eq=False)
class Function:
    """The fields that all kinds of functions have. An alias has a copy of the record under its own name."""

    kind: ClassVar[Kind]

    name: str
    signatures: Sequence[Signature]
    """A call uses the first one that fits its arguments."""
    help: Help | None = None
    """It is None only for operators such as ``->``, which the reference lists by their precedence."""
    _: KW_ONLY
    aliases: Sequence[str] = ()
    volatility: Volatility = Volatility.IMMUTABLE
    kernel: str = ""
    """The name of the code that computes whole columns. It is not imported here, because it needs numpy. Each kind of
    function says in which module it is."""
    named_parameters: Mapping[str, Any] = field(default_factory=dict)
    """The names for calls such as ``f(days => 1)``, each with its default, or None if it has no default."""
    takes_source: bool = False
    """Whether the name of a source is the usual argument, and means its whole row, as in ``to_jsonb(orders)``."""
    takes_call: bool = False
    """Whether the Python functions get the request before their arguments."""
    reads_catalog: bool = False
    """Whether the planner must load the catalog into the request."""
    _chosen: dict[tuple[type, ...], Callable[..., Any]] = field(default_factory=dict, init=False, repr=False)

    @property
    def least(self) -> int:
        """The smallest number of arguments."""
        return min([one.least for one in self.signatures])

    @property
    def most(self) -> int | None:
        """The largest number of arguments, or None if there is no limit."""
        if any(one.repeats for one in self.signatures):
            return None
        return max([len(one.parameters) for one in self.signatures])

    @property
    def takes_null(self) -> bool:
        """Whether the result can be a value although an argument is NULL."""
        return any(Type.NULL in parameter.accepts for one in self.signatures for parameter in one.parameters)

    @property
    def takes_pattern(self) -> bool:
        return any(parameter.is_pattern for one in self.signatures for parameter in one.parameters)

    def takes(self, count: int) -> bool:
        """Return whether the function can be called with this number of arguments."""
        return any(one.taking(count) is not None for one in self.signatures)

    def reads_clock(self, count: int) -> bool:
        """Return whether a call with this number of arguments depends on the time of the transaction."""
        return any(one.reads_clock and one.taking(count) is not None for one in self.signatures)

    def fitting(self, arguments: Sequence[OperandType]) -> list[Signature]:
        """Return the signatures that a call with arguments of these types can use."""
        possible = [(one, taken) for one in self.signatures if (taken := one.taking(len(arguments))) is not None]
        found = []
        for signature, parameters in possible:
            given = [(one.stored, parameter.accepts) for one, parameter in zip(arguments, parameters, strict=True)]
            if len(possible) > 1 and any(types and types.isdisjoint(accepted) for types, accepted in given):
                continue
            found.append(signature)
            if all(types and types <= accepted.keys() for types, accepted in given):
                break
        return found

    def parameters(self, arguments: Sequence[OperandType]) -> Sequence[Parameter]:
        """Return the parameters of the first signature that fits, or none."""
        fitting = self.fitting(arguments)
        return (fitting[0].taking(len(arguments)) or ()) if fitting else ()

    def result_type(self, arguments: Sequence[OperandType]) -> OperandType:
        results = [*dict.fromkeys([one.result_type(arguments) for one in self.fitting(arguments)])]
        result = results[0] if results else NULL_TYPE
        if len(results) > 1:
            origin = next((one.origin for one in results if one.origin is not Origin.PLAIN), Origin.PLAIN)
            result = OperandType(frozenset[Type]().union(*[one.stored for one in results]), origin)
        # A function that can return any value, such as a JSON member, doesn't compute a number from its arguments.
        return result if Type.TEXT in result.stored or result.inferred else result.computed_from(arguments)

    def bound(self, call: object) -> Self:
        """Return the function for one request."""
        signatures = [one._replace(compute=one.compute and partial(one.compute, call)) for one in self.signatures]
        return replace(self, signatures=signatures)

    def call(self, *arguments: Any) -> Any:
        """Compute the function. Raise error 42883 if no signature takes arguments of these types."""
        kinds = tuple(map(type, arguments))
        compute = self._chosen.get(kinds)
        if compute is None:
            compute = self._choose(arguments)
            if len(self._chosen) < _CHOSEN_MAX and len(kinds) <= _CHOSEN_ARGUMENTS_MAX:
                self._chosen[kinds] = compute
        return compute(*arguments)

    def _choose(self, arguments: Sequence[Any]) -> Callable[..., Any]:
        types = list(map(type_of_argument, arguments))
        misfits: list[list[Parameter]] = []
        for signature in self.signatures:
            parameters = signature.taking(len(types))
            if parameters is None or signature.compute is None:
                continue
            given = [*zip(types, parameters, strict=True)]
            wrong = [parameter for kind, parameter in given if kind not in parameter.accepts]
            if not wrong:
                return _converting(signature.compute, [parameter.accepts[kind] for kind, parameter in given])
            misfits.append(wrong)
        # in ``SELECT key | sort``, the program is an absent field
        if Type.NULL in types and not (self.name == "|" and Type.TEXT in types):
            return _null
        if not misfits:
            raise no_function(
                self.name, arguments, f"to see the function's arguments, run help {self.name} in the shell"
            )
        for hint in filter(None, [_MEANT.get((self.name, kind)) for kind in types]):
            raise no_function(self.name, arguments, hint)
        wanted = next(iter(min(misfits, key=len)[0].accepts))
        raise no_function(self.name, arguments, f"you might need an explicit cast: CAST(… AS {wanted.name})")


def _null(*arguments: Any) -> None:
    return None


def _converting(compute: Callable[..., Any], converters: list[Callable[[Any], Any] | None]) -> Callable[..., Any]:
    if not any(converters):
        return compute
    return lambda *arguments: compute(*[c(a) if c else a for c, a in zip(converters, arguments, strict=True)])


@dataclass(slots=True, eq=False, kw_only=True)
class Scalar(Function):
    """A function that computes one value from those of a row. Its kernel is in ``vectors.kernels.calls``."""

    kind = Kind.SCALAR

    changes_sequence: bool = False
    """Whether a call writes to the sequence that its first argument names."""
    is_slow: bool = False
    """Whether the time can grow faster than the length of the arguments. An index refuses such a function, because a
    commit computes its expressions. Those with a ``PATTERN`` count as slow, too."""
    growth: float | Callable[[Sequence[Any]], float] = 1
    """How many times longer than its arguments the result can be, beyond a thousand characters. A function computes
    this from the values of the constant arguments, and gets None for the others. An index limits the growth."""
    translate: Callable[[Builder, Scalar, list[Item]], Item] | None = None
    """Writes the Python code of a call, if ``expressions.calls.plain`` is not enough."""
    postgres: Callable[[Builder, str, list[Item], Callable[[list[Item]], Item]], Item] | None = None
    """Translates a call under PostgreSQL's rules. It gets the name, the arguments, and KVQL's own translation."""
    keeps_real: bool = False
    """Whether it takes a ``real`` as it is under PostgreSQL's rules. Other functions get ``double precision``."""
    postgres_type: str = ""
    """The type of the result under PostgreSQL's rules, if the signature has another one."""

    def identity(self, arguments: Sequence[OperandType]) -> Hashable:
        """Return a key that is equal for functions with the same results for arguments of these types."""
        fitting = self.fitting(arguments)
        if not fitting or any(one.compute is None for one in fitting):
            return self.name
        signatures = tuple([(one.compute, *map(id, one.parameters)) for one in fitting])
        return signatures, self.translate, self.postgres, self.postgres_type


@dataclass(slots=True, eq=False, kw_only=True)
class Aggregate(Function):
    """A function that computes one value from many rows. Its kernel is in ``operators.columnar.aggregates``."""

    kind = Kind.AGGREGATE

    accumulator: Callable[[str], Accumulator]
    """Makes the state for one group. It gets the name of the function."""
    accumulator_of_parts: Callable[[str], Accumulator] | None = None
    """Takes the place of ``accumulator`` for intervals, in a dialect that keeps their days and time apart."""
    keeps_order: bool = False
    """Whether the result depends on the order of the rows."""
    is_sorted: bool = False
    """Whether the values arrive sorted. The accumulator of a percentile gets tuples (value, fraction)."""
    is_within_group: bool = False
    """Whether the last argument is written as WITHIN GROUP (ORDER BY x)."""
    sorts_first_argument: bool = False
    """Whether a call without WITHIN GROUP sorts by its first argument, as DuckDB's ``mode(x)`` does."""
    chooses_by_order: bool = False
    """Whether the result is one of the values, which their order decides."""
    has_sort_key: bool = False
    """Whether the last argument only ranks the rows, as a key of ORDER BY does."""
    sorts_distinct: bool = False
    """Whether DISTINCT also sorts the values, as it happens to do in PostgreSQL."""
    takes_json_null: bool = False
    """Whether JSON's null is a value for it under PostgreSQL's rules. The others get NULL instead."""
    makes_json: bool = False
    """Whether the last argument becomes a part of JSON."""
    equal_form: Callable[[Any], Any] | None = None
    """For one call: the function that gives equal values one form, so that DISTINCT finds them."""

    def start(self, *, is_distinct: bool = False) -> Accumulator:
        """Return the state for one group. With ``is_distinct``, it uses only the first of equal values."""
        made = self.accumulator(self.name)
        takes_pairs = len(self.signatures[0].parameters) == 2
        return Distinct(self.name, made, takes_pairs, self.equal_form) if is_distinct else made


@dataclass(slots=True, eq=False, kw_only=True)
class WindowFunction(Function):
    """A function that needs OVER. Its kernel is in ``operators.columnar.windows``."""

    kind = Kind.WINDOW

    of_partition: Callable[[Any, Any, Any], Iterator[Any]]
    """Yields the result for each row. It gets the ``Partition``, the ``Call`` and the ``Frame``."""


class Rows(NamedTuple):
    """A call of a function that returns rows, for arguments of certain types."""

    name: str
    call: Callable[..., Iterable[Any] | None]
    """Returns the rows: values if there is one column, else tuples. It returns None if the argument is not the array
    or object that the function takes apart."""
    types: Sequence[OperandType]
    """The types of the columns."""


@dataclass(slots=True, eq=False, kw_only=True)
class RowFunction(Function):
    """A function that returns rows. Its kernel is in ``operators.columnar.joining``."""

    kind = Kind.ROWS

    columns: Mapping[str, OperandType] = field(default_factory=dict)
    """The columns, unless there is only one with the name of the function."""
    has_open_columns: bool = False
    """Whether the statement defines the columns, as in ``jsonb_to_record(x) AS item (n integer)``."""
    postgres: Callable[[Rows, Sequence[OperandType], Rules], Rows] | None = None
    """Changes a call for PostgreSQL's rules. It also gets the types of the arguments."""

    def rows(self, arguments: Sequence[OperandType]) -> Rows:
        return Rows(self.name, self._rows, [*self.columns.values()] or [self.result_type(arguments)])

    def _rows(self, *arguments: Any) -> Iterable[Any] | None:
        rows: Iterable[Any] | None = self.call(*arguments)
        return () if rows is None and any(one is None for one in arguments) else rows


# ── all records ───────────────────────────────────────────────────────────────────────────────────────────────────

F = TypeVar("F", bound=Function)
P = ParamSpec("P")
_BY_NAME: Final[dict[str, Function]] = {}


def enter(function: F) -> F:
    """Make a function known under its name and its aliases."""
    for name in (function.name, *function.aliases):
        _BY_NAME[name] = function if name == function.name else replace(function, name=name)
    return function


def _entering(make: Callable[P, F]) -> Callable[P, F]:
    def define(*arguments: P.args, **fields: P.kwargs) -> F:
        return enter(make(*arguments, **fields))

    return define


define: Final = _entering(Scalar)
define_aggregate: Final = _entering(Aggregate)
define_window: Final = _entering(WindowFunction)
define_rows: Final = _entering(RowFunction)


def find(name: str) -> Function | None:
    """Return the function with this name in lower case. For an unknown name, this loads all modules of functions."""
    for module in MODULES:
        if name in _BY_NAME:
            break
        imports.load(f"kvql_server.sql.{module}")
    return _BY_NAME.get(name)


def get(name: str, kind: type[F]) -> F:
    """Return a function that is known to exist, and to be of this kind."""
    function = _BY_NAME.get(name) or find(name)
    assert isinstance(function, kind)
    return function


def is_of(name: str, kind: type[Function]) -> bool:
    """Return whether a function of this kind has this name."""
    return isinstance(find(name), kind)


def every() -> list[Function]:
    """Return the records of all functions and aliases, sorted by their names."""
    find("")
    return [function for _, function in sorted(_BY_NAME.items())]
