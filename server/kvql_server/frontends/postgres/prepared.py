"""Parse and describe a statement, and notice when its description is outdated."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import asynccontextmanager, closing
from copy import copy
from functools import cache, partial
from itertools import islice
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import ast, errors, parser
from kvql.compiler import Parameters, compile_statement
from kvql.compiler.public_names import with_public
from kvql.errors import Error
from kvql.language.dialects import POSTGRES
from kvql.language.names import short
from kvql.node import changed
from kvql.node import found as nodes_in
from kvql.parser.scripts import STATEMENT_MAX
from kvql.protocol.commands import COMMANDS
from kvql.result import Notice
from kvql.values.sql_types import BY_OID, SqlType, named
from kvql_server.catalog import schemas
from kvql_server.catalog.records import Namespace
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.errors import Unusual
from kvql_server.executor import Work
from kvql_server.frontends.postgres import in_list_statement_reuse, long_names, values, wire
from kvql_server.frontends.postgres.rows import Columns, Shape
from kvql_server.frontends.postgres.statement_fast_path import Repeated
from kvql_server.frontends.shared.text_statements import INLINE_MAX, STATEMENTS_MAX, TextStatement, located
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.resolving import Resolver
from kvql_server.sql.type_inference import Column, document_field_types
from kvql_server.statements.read.described import describe
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_reads import Relied, state_of

if TYPE_CHECKING:
    from kvql_server.frontends.postgres.session import Session

T = TypeVar("T")
COMMAND_OF: Final = {name: one for one in reversed(COMMANDS.values()) for name in one.statements}
_UNKNOWN: Final = (0, 705)
_RELIED_MAX, _VARIANTS_MAX, _RUNS_MIN = 64, 4, 1
REPEATED_MAX: Final = 32 * INLINE_MAX
"""The length of the longest statement that is not parsed and compiled again for each execution."""
_TAGS: Final = {
    "Select": "SELECT {}", "Insert": "INSERT 0 {}", "Update": "UPDATE {}", "Delete": "DELETE {}", "Merge": "MERGE {}",
    "Put": "INSERT 0 {}", "Upsert": "INSERT 0 {}", "UpdateKey": "UPDATE {}", "DeleteKeys": "DELETE {}",
    "Restore": "RESTORE {}", "Truncate": "TRUNCATE TABLE", "CommentOn": "COMMENT", "Explain": "EXPLAIN",
    "AcceptChanges": "ALTER ROLE",
    "CreateUser": "CREATE ROLE", "AlterUser": "ALTER ROLE", "DropUser": "DROP ROLE", "DryRun": "SELECT {}",
    "RestoreRevision": "RESTORE {}", "GrantSchema": "GRANT", "PurgeRows": "PURGE {}",
    "RefreshView": "REFRESH MATERIALIZED VIEW",
    "CopyKey": "INSERT 0 {}", "CopyPrefix": "INSERT 0 {}", "RenamePrefix": "UPDATE {}",
}  # fmt: skip


async def computed(work: Work, size: int, function: Callable[..., T], *arguments: Any) -> T:
    """Call a function that takes as long as to parse ``size`` characters: in a thread, if that is long."""
    return function(*arguments) if size <= INLINE_MAX else await work.aside(function, *arguments)


async def parsed(session: Session, text: str) -> list[ast.Statement]:
    work = await session.new_work()
    # some drivers, such as psycopg2, write their parameters into the statement, so it must have room for a large row
    most = max(STATEMENT_MAX, 4 * session.backend.settings.max_value_bytes)
    found = islice(parser.statements(text, work.check, postgres=True, most=most), STATEMENTS_MAX + 1)
    statements = await computed(work, len(text), lambda: list(found))
    if len(statements) > STATEMENTS_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"too many statements in one request (the limit is {STATEMENTS_MAX:,})")
    return statements


async def types_of(session: Session, oids: Sequence[int]) -> list[SqlType | None]:
    enums: dict[int, SqlType] = {}
    if other := set(oids) - BY_OID.keys() - set(_UNKNOWN):
        async with looking(session, await session.new_work()) as transaction:
            subject = await session.executor.access.subject(transaction, session.principal)
            with transaction.looking():
                enums = schemas.types_of(await schemas.usable_enums(transaction, subject))
    if other := other - enums.keys():
        raise errors.error(errors.NOT_SUPPORTED, f"the type with OID {min(other)} is not supported")
    return [BY_OID.get(oid) or enums.get(oid) for oid in oids]


async def types_named(session: Session, names: Sequence[ast.TypeName]) -> list[SqlType]:
    async with looking(session, work := await session.new_work()) as transaction:
        resolver = await Resolver.of(transaction, session.call(work))
        return [named(await resolver.type(one.name)) for one in names]


async def has_own_schema(engine: ManagedEngine, user: str) -> bool:
    with closing(Transaction(engine, user, tracked=False, read_only=True)) as transaction:
        return await schemas.schema(transaction, user) is not None


@asynccontextmanager
async def looking(session: Session, work: Work, namespaces: Collection[str] = ()) -> AsyncIterator[Transaction]:
    """Lend the transaction in which to read the catalog. For a query with ``namespaces``, it lags as the query may."""
    if session.lane.transaction is not None:
        await session.lane.open_block.refresh(work)
        yield session.lane.transaction
        return
    may_lag = namespaces and not (session.block or session.is_read_only)  # otherwise a transaction is about to begin
    if not (may_lag and session.backend.is_fresh(namespaces, session.lane, session.freshness)):
        await session.backend.catch_up(work.arrived_s)
    with closing(Transaction(session.backend.engine, session.user)) as transaction:
        work.saw(transaction.revision)
        yield transaction


async def table(session: Session, name: str) -> Namespace:
    """Return a namespace that the user may read."""
    async with looking(session, work := await session.new_work()) as transaction:
        call = session.call(work)
        name = await (await Resolver.of(transaction, call)).name(with_public(name))
        return await call.access.existing(transaction, call.principal, name)


class Prepared:
    """A statement with the types of its parameters and columns. ``node`` is None for an empty one, and ``columns`` if
    planning cannot tell them."""

    def __init__(self, text: str, node: ast.Statement | None, given: Sequence[SqlType | None] = ()) -> None:
        self.text, self.node, self._written, self._given = text, node, node, given
        self.length = len(text) if node is None or node.span is None else node.span.end - node.span.start
        self.size = 2_048 + len(text) + 20 * self.length + 16 * len(given)
        """The estimated memory."""
        self.parameters: tuple[SqlType, ...] = ()
        self.columns: Columns | None = None
        self.is_planned = isinstance(node, ast.Select | ast.Insert | ast.Update | ast.Delete | ast.Merge | ast.Take)
        self.is_described_late = False
        """Whether the execution must tell the columns."""
        self._ends = node is None or isinstance(node, ast.Commit | ast.Rollback | ast.EndAndChain)
        self.tag = _tag(node)
        self.namespaces: Collection[str] = ()
        """The ``read_lag.namespaces_of`` the statement, once it has run in a store that uses ``max_read_lag``."""
        self._relied: Relied | None = {}
        self._seen: Sequence[document_field_types.Relied] = ()
        self._place: object = None
        self._with_public: ast.Statement | None = None
        self._version: object = None
        """The policy version at which ``_relied`` was last found unchanged."""
        self._decoders: tuple[object, list[values.Decoder]] = None, []
        self._runs = 0
        self._repeated: dict[object, Repeated | None] = {}
        self._shape: tuple[object, Shape] | None = None
        self._listed: set[int] | None = None
        """The result of ``in_list_statement_reuse.parameters_in``, once it is needed."""

    @property
    def own_text(self) -> str:
        """The text without the other statements of its message."""
        span = None if self._written is None else self._written.span
        return "" if span is None else self.text[span.start : span.end]

    @property
    def is_query(self) -> bool:
        return isinstance(self._written, ast.Select)

    def check_allowed(self, session: Session) -> None:
        if not self._ends:
            session.check_alive()

    async def described(self, session: Session) -> Prepared:
        self.check_allowed(session)
        if self._may_have_long_names:
            await self._cut_names(session)
        node, self._place = self._written, _place(session)
        self.is_described_late = False
        has_rows = isinstance(node, ast.Select | ast.Take) or bool(getattr(node, "returning", ()))
        may_have_parameters = self._given or (node is not None and _MARKS.search(self.text, *node.span or (0,)))
        if node is None or isinstance(node, ast.Prepare) or not (has_rows or may_have_parameters):
            return self
        work = await session.new_work()
        async with looking(session, work) as transaction:
            call = session.call(work)
            try:
                with session.unchanged():
                    found = await describe(transaction, call, node, self._given)
            except Error as e:
                session.executor.pipeline.finish(call, "describe", work.begun_s, e)
                raise located(e, TextStatement(node, call.request, self.text)) from None
            self._relied, self._seen = await _relied(transaction), found.seen
        self.node, self.parameters = found.statement, found.parameters
        self.columns = found.columns
        return self

    @property
    def _may_have_long_names(self) -> bool:
        span = None if self._written is None else self._written.span
        return span is not None and long_names.may_be_in(self.text, *span)

    async def _cut_names(self, session: Session) -> None:
        assert self._written is not None
        cut = await long_names.to_cut(self._written, partial(table, session))
        for long, kept in cut.items():
            session.tell(Notice(f'identifier "{short(long)}" will be truncated to "{kept}"', sqlstate="42622"))
        work = await session.new_work()
        self.node = self._written = await computed(work, self.length, long_names.applied, self._written, cut)

    async def for_one_run(self, session: Session) -> Prepared:
        """Do the same as ``described`` for a simple query. A plain SELECT is then planned only once."""
        node = self._written
        if (
            not isinstance(node, ast.Select)
            or _MARKS.search(self.text, *node.span or (0,))
            or self._may_have_long_names
        ):
            return await self.described(session)
        self.check_allowed(session)
        self.is_described_late = True
        self._relied = None
        return self

    async def is_current(self, session: Session) -> bool:
        self.check_allowed(session)
        if self._relied is None or self._place != _place(session):
            return False
        if self._relied and ((version := _policy_version(session)) is None or version is not self._version):
            if not ((version is not None and _is_newest(session, self._relied)) or await self._sees_relied(session)):
                return False
            self._version = version
        for types in self._seen:
            async with looking(session, work := await session.new_work(), self.namespaces) as transaction:
                if not await types.holds(transaction, session.call(work)):
                    return False
        return True

    async def _sees_relied(self, session: Session) -> bool:
        async with looking(session, await session.short_work(), self.namespaces) as transaction:
            for key, state in (self._relied or {}).items():
                if state_of(await transaction.get(SYSTEM_NAMESPACE, key)) != state:
                    return False
        return True

    async def renewed(self, session: Session) -> Prepared:
        """Return the statement as it would be described now."""
        if await self.is_current(session):
            return self
        made = await Prepared(self.text, self._written, self._given).described(session)
        made._runs = min(self._runs, _RUNS_MIN)
        return made

    async def check_columns(self, session: Session) -> None:
        """Raise error 0A000 if the client, which knows the columns, would now get others."""
        self.check_allowed(session)
        if self.columns and self.is_planned and not await self.is_current(session):
            now = await Prepared(self.text, self._written, self.parameters).described(session)
            if _as_sent(now.columns or ()) != _as_sent(self.columns):
                raise wire.changed_type("the columns have changed")
            self._relied, self._place, self._version = now._relied, now._place, None
            self._seen = now._seen
            self._repeated = {}  # other sessions may share the earlier ones
            session.recent.clear()  # the same text might now get other types of parameters

    def repeated(self, session: Session, arguments: Sequence[Any]) -> Repeated | None:
        """Return the faster way for these arguments, if the statement has run often enough."""
        if session.path.temporary:
            return None
        found = self._repeated.get(_variant(session, arguments))
        return found if found is not None and found.is_reusable(session) else None

    async def count_run(self, session: Session, arguments: Sequence[Any]) -> None:
        """Count an execution for which there is no faster way, and make one if it is not the first."""
        key = _variant(session, arguments)
        if session.path.temporary or not self.is_planned or key in self._repeated:
            return
        self._runs += 1
        if self._runs > _RUNS_MIN and len(self._repeated) < _VARIANTS_MAX and self.length <= REPEATED_MAX:

            def made() -> Repeated | None:
                return Repeated.of(session, self.compiled(session, arguments), arguments)

            is_short = self.length <= INLINE_MAX
            self._repeated[key] = made() if is_short else await (await session.new_work()).aside(made)

    def shape(self, columns: Columns, formats: tuple[int, ...], rules: Rules) -> Shape:
        if self._shape is None or self._shape[0] != (columns, formats, rules):
            self._shape = (columns, formats, rules), Shape(columns, formats, rules)
        return self._shape[1]

    def arguments(self, bind: wire.Bind, rules: Rules) -> list[Any]:
        if len(bind.values) != len(self.parameters):
            counts = f"{len(bind.values)} parameters, but the statement requires {len(self.parameters)}"
            raise wire.violation(f"bind message supplies {counts}")
        if self._decoders[0] != (bind.formats, rules):
            each = zip(self.parameters, wire.each_format(bind.formats, len(bind.values)), strict=True)
            self._decoders = (bind.formats, rules), [values.decoder(sql, form, rules) for sql, form in each]
        pairs = zip(self._decoders[1], bind.values, strict=True)
        return [None if data is None else decode(data) for decode, data in pairs]

    def compiled(self, session: Session, arguments: Sequence[Any]) -> TextStatement:
        assert self.node is not None
        parameters = Parameters(arguments, python=False)
        parameters.dialect = POSTGRES
        node = self.node
        if session.rules.day_first and isinstance(node, ast.Management | ast.Definition):
            _check_stored_dates(node)
        if session.path.is_active:
            node = self._with_public = self._with_public or with_public(node)
        request = compile_statement(node, parameters)
        return TextStatement(self.node, session.flagged(request), self.text)

    def with_parameters(self, text: str, node: ast.Statement) -> Prepared | None:
        """Return a twin that has parameters in place of literals, unless these may choose fields of documents."""
        if self._seen or self._relied is None:
            return None
        made = Prepared(text, node)
        made.columns = self.columns
        made._relied = self._relied
        made._place = self._place
        made._runs = _RUNS_MIN
        return made

    async def with_widths(self, session: Session, oids: Sequence[int]) -> Prepared | None:
        """Return a twin for parameters that differ in the widths of integers, if only those in lists after IN do. It
        shares the description and the faster ways."""
        if self._written is None or self.columns is None or self._may_have_long_names:
            return None
        if self._listed is None:
            work = await session.new_work()
            self._listed = await computed(work, self.length, in_list_statement_reuse.parameters_in, self._written, oids)
        given = list(self._given)
        parameters = list(self.parameters)
        for at, oid in enumerate(oids):
            if oid in in_list_statement_reuse.OIDS and oid != parameters[at].oid:
                if at not in self._listed:
                    return None
                given[at] = parameters[at] = BY_OID[oid]
        made = copy(self)
        made._given = given
        made.parameters = tuple(parameters)
        made._decoders = None, []
        made._runs = _RUNS_MIN
        return made

    def with_oids(self, formats: tuple[int, ...]) -> Prepared:
        """Return the statement to run for these formats. A ``regclass`` is a name as text, but an OID in binary."""
        node, columns = self.node, self.columns or ()
        if not isinstance(node, ast.Select) or not any(map(_names_objects, columns)):
            return self
        names = tuple([ast.Name(f"column{at}") for at in range(len(columns))])
        items = []
        for name, column, is_binary in zip(names, columns, wire.each_format(formats, len(columns)), strict=True):
            value: ast.Expression = ast.Column((name.text,))
            if is_binary and _names_objects(column):
                value = ast.Cast(value, ast.TypeName("oid[]" if column.type.element else "oid"))
            items.append(ast.Item(value, ast.Name(column.name)))
        source = ast.Derived(changed(node, with_=None), ast.Name("result"), names)
        return Prepared(self.text, ast.Select(tuple(items), source=source, with_=node.with_, span=node.span))

    def promising(self, columns: Columns) -> Prepared:
        """Return a copy whose result must have these columns, because the client was told so."""
        made = copy(self)
        made.columns = columns
        return made


_MARKS: Final = re.compile(r"[$?]")
_YEAR_LAST: Final = re.compile(r'[{"\s]*\d\d?[-/. ]\d\d?[-/. ]\d{2,4}(?![.\d])')


def _check_stored_dates(definition: ast.Statement) -> None:
    """Refuse a date that other sessions would read differently. The catalog stores the literals of a definition."""
    for literal in nodes_in(definition, ast.Literal):
        if isinstance(literal.value, str) and _YEAR_LAST.match(literal.value):
            message = "with DateStyle DMY, dates in table, index and view definitions must begin with the year"
            raise errors.error(
                errors.NOT_SUPPORTED, message, hint="use ISO format, as in '2026-02-01'", span=literal.span
            )


def _names_objects(column: Column) -> bool:
    return class_of(column.type.element or column.type).names_objects


def _variant(session: Session, arguments: Sequence[Any]) -> object:
    owner = session.path if session.path.is_active else None  # a ``Repeated`` follows the path of its own session
    return session.rules, session.lane.namespace, owner, *map(type, arguments)


def _place(session: Session) -> object:
    """Return the state of a session on which the meaning of names depends."""
    return session.lane.namespace, session.path.schemas, session.path.temporary


def _as_sent(columns: Columns) -> list[object]:
    """Return what a client knows of columns. It does not know the labels of an enum."""
    return [(one.name, one.type.oid if one.type.has_labels else one.type) for one in columns]


def _policy_version(session: Session) -> object:
    """Return the policy version, or None if the session may not see the newest catalog."""
    io, own = session.executor.fast_path.reader(monotonic()), session.lane.transaction
    if io is None:
        return None
    if own is not None and (
        own.revision < session.executor.fast_path.catalog_revision or own.writes.of(SYSTEM_NAMESPACE)
    ):
        return None
    return session.executor.pipeline.policy.version


def _is_newest(session: Session, relied: Relied) -> bool:
    """Return True if the newest catalog has these records, and they are in memory."""
    io = session.executor.fast_path.reader(monotonic())
    try:
        return io is not None and io.sees(relied, io.direct.get)
    except Unusual:
        return False


async def _relied(transaction: Transaction) -> Relied | None:
    """Return the records of the catalog that a description may depend on, unless they are many."""
    own = transaction.writes.of(SYSTEM_NAMESPACE)
    if transaction.is_large or len(own) + len(keys := transaction.guards.catalog_keys) > _RELIED_MAX:
        return None
    return {key: state_of(await transaction.get(SYSTEM_NAMESPACE, key)) for key in (*keys, *own)}


def _tag(node: ast.Statement | None) -> str:
    """Return the words that report a statement's success. ``{}`` stands for its number of rows."""
    if isinstance(node, ast.CreateNamespace) and node.select is not None:
        return "SELECT {}"
    if isinstance(node, ast.CreateView) and node.materialized:
        return "CREATE MATERIALIZED VIEW" if node.no_data else "SELECT {}"
    words = _words(type(node).__name__)
    if isinstance(node, ast.Alter | ast.Drop):
        return f"{words} {node.kind}"
    return words.replace("GRANT", "REVOKE") if getattr(node, "revoke", False) else words


@cache
def _words(kind: str) -> str:
    if kind not in _TAGS and kind in COMMAND_OF and not COMMAND_OF[kind].statements[kind]:
        return "SELECT {}"
    return _TAGS.get(kind) or re.sub(r"\B(?=[A-Z])", " ", kind).upper().replace("NAMESPACE", "TABLE")
