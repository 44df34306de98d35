"""Syntax tree classes for transactions, history, WATCH, EXPLAIN and DRY RUN (``docs/reference``)."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from kvql.ast.expressions import Expression, Name, Operand
from kvql.ast.sql import AsOf
from kvql.node import Node, node

if TYPE_CHECKING:
    from kvql.ast import Data, Query, Write
    from kvql.ast.administration import Alter, AlterNamespace
    from kvql.ast.expressions import TypeName
    from kvql.ast.sql import Select


@node
class Begin(Node):
    read_only: bool = False
    isolation: str = ""
    """The level that was asked for, in lower case."""
    read_write: bool = False
    immediate: bool = False
    """Whether IMMEDIATE or EXCLUSIVE is written."""


@node
class Commit(Node):
    pass


@node
class Rollback(Node):
    """The statement ROLLBACK. ``savepoint`` is None unless it is written ``ROLLBACK TO savepoint``."""

    savepoint: Name | None = None


@node
class Savepoint(Node):
    name: Name


@node
class Release(Node):
    name: Name


@node
class Assert(Node):
    condition: Expression
    message: Operand | None = None


@node
class Watch(Node):
    namespace: Name | None = None
    where: Expression | None = None
    with_initial: bool = False
    from_revision: Operand | None = None
    members: bool = False
    """Whether the namespace is preceded by MEMBERS OF."""


@node
class Restore(Node):
    """The statement RESTORE, which gives pairs the values that they had earlier.

    ``RESTORE a, b AS OF …`` names the pairs by their keys, in ``keys``. ``RESTORE FROM shop [WHERE …] AS OF …`` selects
    pairs of a namespace, and ``namespace`` is set. ``batch_size`` is the number of pairs in each commit if BATCHES is
    written.
    """

    as_of: AsOf
    keys: tuple[Expression, ...] = ()
    namespace: Name | None = None
    where: Expression | None = None
    comment: Operand | None = None
    batch_size: Operand | None = None


@node
class ShowHistory(Node):
    """The statement SHOW HISTORY. Without a namespace, it lists the commits of every namespace."""

    namespace: Name | None = None
    where: Expression | None = None
    limit: Operand | None = None
    verbose: bool = False


@node
class DiffState(Node):
    """A namespace that SHOW DIFF compares: at present, or at an earlier time."""

    namespace: Name
    as_of: AsOf | None = None


@node
class ShowDiff(Node):
    """The statement SHOW DIFF. It compares either an ``old_state`` with another state, or the states around the commits
    that ``first``, ``last`` and ``where`` select, or those around the current ``transaction``."""

    old_state: DiffState | None = None
    new_state: DiffState | None = None
    pattern: Operand | None = None
    limit: Operand | None = None
    first: Operand | None = None
    last: Operand | None = None
    where: Expression | None = None
    verbose: bool = False
    transaction: bool = False


@node
class Counter(Node):
    """A column in the COUNTERS of RESTORE REVISION."""

    namespace: Name
    column: Name


@node
class RestoreRevision(Node):
    """The statement RESTORE REVISION, which undoes the commit ``first``, or those from ``first`` to ``last``.
    Without ``first``, it undoes all commits that satisfy ``where``. ``on_conflict`` is ``NOTHING``, ``UPDATE``,
    ``KEEP LATER``, ``MERGE`` or None. ``force`` stands for WITH (FORCE)."""

    first: Operand | None = None
    last: Operand | None = None
    on_conflict: str | None = None
    comment: Operand | None = None
    where: Expression | None = None
    counters: tuple[Counter, ...] = ()
    force: bool = False


@node
class Explain(Node):
    statement: Data
    analyze: bool = False


@node
class DryRun(Node):
    statement: Write | Alter | AlterNamespace | Select


# The statements of PostgreSQL's sessions, which no request expresses. None stands for ALL.


@node
class SetSetting(Node):
    """``SET name = values``. The name is in lower case, and DEFAULT has no values."""

    name: str
    values: tuple[str, ...] = ()
    local: bool = False


@node
class ShowSetting(Node):
    name: str


@node
class ResetSetting(Node):
    name: str


@node
class SetTransaction(Node):
    """SET TRANSACTION, or with ``session`` SET SESSION CHARACTERISTICS."""

    read_only: bool | None = None
    isolation: str = ""
    session: bool = False


@node
class Discard(Node):
    what: str


@node
class Prepare(Node):
    name: str
    types: tuple[TypeName, ...]
    statement: Data


@node
class Execute(Node):
    name: str
    arguments: tuple[Expression, ...] = ()


@node
class Deallocate(Node):
    name: str | None = None


@node
class Declare(Node):
    name: str
    statement: Query | Watch
    hold: bool = False
    scroll: bool = False
    binary: bool = False


@node
class ExplainAs(Node):
    """EXPLAIN with the format ``json``, ``xml`` or ``yaml``."""

    statement: Data
    format: str
    analyze: bool = False
    verbose: bool = False
    costs: bool = True
    timing: bool = True
    summary: bool = False


@node
class Fetch(Node):
    """FETCH or MOVE. ``direction`` is FORWARD, BACKWARD, ABSOLUTE or RELATIVE."""

    name: str
    direction: str = "FORWARD"
    count: int | None = 1
    move: bool = False


@node
class Close(Node):
    name: str | None = None


@node
class CopyStream(Node):
    """COPY … FROM STDIN or TO STDOUT. An option without a value has ``true``."""

    table: str
    columns: tuple[str, ...] = ()
    query: Select | None = None
    is_from: bool = False
    options: tuple[tuple[str, str | tuple[str, ...]], ...] = ()
    where: Expression | None = None


@node
class Listen(Node):
    channel: str


@node
class Unlisten(Node):
    channel: str | None = None


@node
class Notify(Node):
    channel: str
    payload: str = ""


@node
class Analyze(Node):
    names: tuple[str, ...] = ()


@node
class EndAndChain(Node):
    """COMMIT or ROLLBACK with AND CHAIN."""

    commits: bool


@node
class AboutExtension(Node):
    """CREATE, DROP or COMMENT ON for extensions that are built in. ``verb`` is the first word."""

    verb: str
    names: tuple[str, ...]


PostgresSession: TypeAlias = (
    SetSetting
    | ShowSetting
    | ResetSetting
    | SetTransaction
    | Discard
    | Prepare
    | Execute
    | Deallocate
    | Declare
    | ExplainAs
    | Fetch
    | Close
    | CopyStream
    | Listen
    | Unlisten
    | Notify
    | Analyze
    | EndAndChain
    | AboutExtension
)
