"""The option ``--preview``: run scripts in one transaction, print its changes, and roll it back.

The server guarantees that a preview leaves nothing behind: it refuses COMMIT, and any statement that a rollback can't
take back. This module adapts the statements that couldn't otherwise run inside a transaction, and writes no files.

A script's own transactions become savepoints, and a statement with BATCHES runs as a single step. No sequence changes,
and IMPORT fails at the first row that violates a constraint. Changes to users, roles and privileges appear as notices
rather than in the diff.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.client.lane import ends_transaction
from kvql.compiler.statements import Prepared
from kvql.errors import Error, Reason
from kvql.files.skipped import SkippedFiles
from kvql.migrations.scripts import ABOUT_RIGHTS
from kvql.node import changed
from kvql.protocol import phrases
from kvql.result import Notice, Result
from kvql.syntax.usages import usage
from kvql.v1 import kvql_pb2 as pb
from kvql_shell import exits
from kvql_shell.exits import Misuse
from kvql_shell.render import Format
from kvql_shell.scripts import script

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.scripts.reading import Text
    from kvql_shell.arguments import Arguments
    from kvql_shell.display.output import Output

_SCRIPT_TRANSACTION: Final = ast.Name("transaction in a preview")
"""The savepoint that stands in for a script's own BEGIN."""
_CHECK: Final = ast.Name("constraints in a preview")
_DIFF: Final = "SHOW DIFF VERBOSE TRANSACTION"
_ONE_TRANSACTION: Final = "--preview runs everything in one transaction; remove this statement to preview the rest"


def check_options(options: Arguments, output: Output) -> None:
    if options.carry_on:
        raise Misuse("--preview cannot be combined with --continue, because an error ends its transaction")
    if output.form in (Format.KVQL, Format.RAW):
        raise Misuse(f"the {output.form} format cannot show differences")


def begin(client: Client) -> None:
    """Begin a transaction that can only be rolled back."""
    if client.foreign is not None:
        raise Misuse("--preview doesn't work on a Redis server, which cannot roll back")
    client.run(ast.Begin())
    start(client)


def start(client: Client) -> None:
    """Make the open transaction a preview."""
    command = pb.TransactionCommand(action=pb.TransactionCommand.PREVIEW)
    statement: Any = Prepared(lambda: pb.Request(transaction=command))
    client.run(statement)


def print_changes(client: Client, output: Output, hidden: str | None = None, *, commits: int = 1) -> None:
    """Print the changes of the open transaction, except those in the table ``hidden``. ``commits`` is the number of
    commits over which a real run would spread them."""
    statement = client.parse_one(_DIFF)
    result = client.run(statement)
    result.rows = (row for row in result.rows if hidden is None or row[1] != hidden)
    if commits > 1:
        result.notices = [_for_several_commits(notice) for notice in result.notices]
    output.result(statement, result)
    # The user can't run this hint after the rollback. Other formats have room for only one result.
    for notice in result.notices if output.form is Format.TABLE else ():
        if notice.reason == Reason.MEMBERS_NOT_SHOWN and notice.hint:
            members = client.parse_one(notice.hint)
            try:
                output.result(members, client.run(members))
            except Error as error:  # without a history, the members of a deleted collection can't be read
                output.warning(f"cannot show the members: {error.message}")


def _for_several_commits(notice: Notice) -> Notice:
    """Reword the notice about ``max_changed_rows``, because the server has counted all the commits as one."""
    if notice.reason != Reason.ROW_LIMIT:
        return notice
    return Notice(
        notice.message.replace(phrases.WOULD_EXCEED, "this may exceed the limit: in total, "),
        "the limit applies to each commit, and a real run makes several; preview them separately to check each one",
    )


class PreviewRunner(script.Runner):
    """Runs texts inside a preview that has already begun."""

    writes_files = False

    def run_text(self, text: Text) -> None:
        text.pipelined = False  # a pipeline would send statements without passing them to ``result``
        self.skipped_files = self.skipped_files or SkippedFiles()
        super().run_text(text)

    def result(self, statement: ast.Statement, source: str | None) -> Result:
        if getattr(statement, "batch_size", None) is not None:
            statement = changed(statement, batch_size=None)
        if isinstance(statement, ABOUT_RIGHTS):
            self.notice(Notice("the script changes users or privileges, which the diff doesn't show"))
        try:
            return super().result(statement, source)
        except Error as e:
            if e.sqlstate == errors.ACTIVE_TRANSACTION:
                e.hint = _ONE_TRANSACTION
            raise

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        if isinstance(statement, ast.Export):
            return self.skip_export(statement, "EXPORT is skipped in a preview")
        return super().transfer(statement, source)


class ScriptPreview(PreviewRunner):
    """Previews scripts that may have their own transactions. Each of those becomes a savepoint."""

    _is_in_transaction = False
    """Whether the script has run BEGIN, and no COMMIT or ROLLBACK since."""
    _has_written = False
    """Whether a statement has written since that BEGIN."""
    _commits = 0
    """The number of commits that a real run would have made so far."""

    def result(self, statement: ast.Statement, source: str | None) -> Result:
        if isinstance(statement, ast.Begin):
            return self._begin()
        if ends_transaction(statement):
            return self._finish(commits=isinstance(statement, ast.Commit))
        self._count(statement)
        return super().result(statement, source)

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        self._count(statement)
        return super().transfer(statement, source)

    def _count(self, statement: ast.Statement) -> None:
        """Note whether a statement adds a commit to a real run. Once there are two, the exact number doesn't matter."""
        if self._commits > 1 or isinstance(statement, ast.DryRun):
            return
        if self._is_in_transaction:
            self._has_written = self._has_written or bool(usage(statement).writes)
        elif usage(statement).writes:
            self._commits += 1

    def _begin(self) -> Result:
        if self._is_in_transaction:
            raise errors.error(errors.ACTIVE_TRANSACTION, "there is already a transaction in progress")
        self._is_in_transaction = True
        self._has_written = False
        return self.client.run(ast.Savepoint(_SCRIPT_TRANSACTION))

    def _finish(self, *, commits: bool) -> Result:
        if not self._is_in_transaction:
            return Result(notices=[Notice("there is no transaction in progress", sqlstate=errors.NO_TRANSACTION)])
        self._is_in_transaction = False
        if commits:
            self._commits += self._has_written
            self._check_deferred_constraints()
        else:
            self.client.run(ast.Rollback(_SCRIPT_TRANSACTION))
        return self.client.run(ast.Release(_SCRIPT_TRANSACTION))

    def _check_deferred_constraints(self) -> None:
        """Raise the error that a COMMIT would raise. Later statements can still defer their constraints."""
        self.client.run(ast.Savepoint(_CHECK))
        self.client.run("SET CONSTRAINTS ALL IMMEDIATE")
        self.client.run(ast.Rollback(_CHECK))
        self.client.run(ast.Release(_CHECK))

    def end(self) -> int:
        """Print the changes unless the script has failed, roll back, and return the exit code."""
        try:
            if not self.outcome.code:
                self._show_outcome()
        except Error as e:
            self.output.error(e)
            self.outcome.code = exits.code(e)
        finally:
            with suppress(Error):  # without a connection, the server rolls back by itself
                self.client.run(ast.Rollback())
        code = super().end()
        self.output.info("this was a preview: nothing was changed")
        return code

    def _show_outcome(self) -> None:
        if self._is_in_transaction:
            message = "the script ended inside a transaction, so a real run would roll back everything since BEGIN"
            raise errors.error(errors.ACTIVE_TRANSACTION, message, hint="add COMMIT at the end of the script")
        self._check_deferred_constraints()
        print_changes(self.client, self.output, commits=self._commits)
