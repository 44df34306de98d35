"""The syntax tree of a statement, which the parser builds, and the printer and the compiler read.

Each node of the tree is an immutable object. Nodes are equal if their contents are equal. ``span`` is the position of
the node in the parsed text; it is None if a program created the node, and ``==`` and ``repr`` ignore it. Lists are
tuples. ``a OR b OR c`` is one ``Or`` with three terms, so that a long condition does not make a deep tree.

``Statement`` and ``Expression`` are unions of all their classes. A ``match`` statement over one of them must end in
``assert_never``. Then the type checker reports each place that does not handle a new class.

There is one module for each family of statements, as in the grammar. Start with ``short_forms`` for statements such as
PUT, or ``sql`` for SELECT and INSERT; the nodes inside them are in ``expressions``. The other families are
``administration``, ``transactions`` and ``scripts``. Import the classes from this package, as in ``kvql.ast.Put``.
"""

from typing import TypeAlias

from kvql.ast.administration import *
from kvql.ast.expressions import *
from kvql.ast.scripts import *
from kvql.ast.short_forms import *
from kvql.ast.sql import *
from kvql.ast.transactions import *
from kvql.node import hidden as hidden
from kvql.span import Span as Span

Query: TypeAlias = ShortQuery | Select
Write: TypeAlias = (
    ShortWrite | Insert | Update | Delete | PurgeRows | Merge | Truncate | Restore | RestoreRevision | Import | Take
)
Data: TypeAlias = Query | Write
"""The statements that can follow EXPLAIN and CHECK ACCESS."""
Session: TypeAlias = (
    Use
    | Begin
    | Commit
    | Rollback
    | Savepoint
    | Release
    | Assert
    | Let
    | SourceFile
    | UseRules
    | Skipped
    | Watch
    | ShowHistory
    | ShowDiff
    | Export
)
Management: TypeAlias = (
    CreateNamespace
    | AlterNamespace
    | DropNamespace
    | RestoreNamespace
    | Describe
    | ShowCreate
    | CreateIndex
    | DropIndex
    | CreateUser
    | AlterUser
    | AcceptChanges
    | DropUser
    | CreateRole
    | DropRole
    | Grant
    | GrantRole
    | ShowUsers
    | ShowRoles
    | ShowGrants
    | ShowSessions
    | ShowStatus
    | ShowSettings
    | CancelSession
    | RotateKey
    | Vacuum
)
Admin: TypeAlias = Management | CheckAccess
Statement: TypeAlias = Data | Session | Admin | Definition | PostgresSession | Explain | DryRun
