"""The command ``undo``: preview the undo of the session's last change, ask for confirmation, and run it."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NoReturn

from kvql import ast, errors, parser
from kvql.errors import Error, Reason
from kvql.printer import unparse
from kvql.result import Notice, Result
from kvql_shell import secrets
from kvql_shell.commands.undo_list import LASTING, Change
from kvql_shell.exits import Misuse
from kvql_shell.interrupt import Interrupt
from kvql_shell.render import Format
from kvql_shell.render.terminal_text import safe
from kvql_shell.scripts.row_identifiers import naming_for

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.commands.dispatch import Shell

_USAGE: Final = "undo takes only the options of RESTORE REVISION, as in undo ON CONFLICT MERGE"


def undo_last(shell: Shell, changes: list[Change], options: str) -> Change | None:
    """Undo the last of the changes, remove it from the list and return it. Raise an error if it stays in effect."""
    client = shell.session.client
    options = _checked(options)
    if client.transaction_state != "none":
        raise Misuse("cannot undo while a transaction is open; run ROLLBACK to discard its changes, or COMMIT first")
    if client.foreign is not None:
        raise Misuse("cannot undo on a Redis server, because it keeps no history")
    secret = secrets.namespaces(client) if changes else set()
    while changes:
        if secrets.has_values(changes[-1].text, changes[-1].namespace, secret):
            changes[-1] = changes[-1]._replace(title=f"{changes[-1].title.split()[0]} …")
        preview = _preview(shell, changes, options)
        if preview.rows:
            return _confirmed(shell, changes, options)
        if changes[-1].is_partial:
            _refuse(changes, f"an undo doesn't cover {LASTING}")
        changes.pop()
        shell.say("undoing it would change nothing")
        if preview.notices:  # they may need the user's attention
            return None
    raise Misuse("there is nothing to undo in this session; for other changes, see SHOW HISTORY and help restore")


def _checked(options: str) -> str:
    """Return the options with a space before them. Reject a text that would select other commits."""
    try:
        [statement] = parser.parse(f"RESTORE REVISION 1 {options}")
    except (Error, ValueError):
        raise Misuse(_USAGE) from None
    assert isinstance(statement, ast.RestoreRevision)
    if statement.first != ast.Literal(1) or statement.last is not None or statement.where is not None:
        raise Misuse(_USAGE)
    return unparse(statement).removeprefix("RESTORE REVISION 1")


def _refuse(changes: list[Change], reason: str) -> NoReturn:
    message = f"the last change ({changes[-1].title}) cannot be undone, because {reason}"
    earlier = changes[-2] if len(changes) > 1 else None
    hint = f"to undo the change before it, run {earlier.restore}" if earlier and earlier.restore else None
    raise errors.error(errors.COMPACTED, message, hint=hint)


def _preview(shell: Shell, changes: list[Change], options: str) -> Result:
    """Print and return the result of the undo's dry run."""
    client = shell.session.client
    output = replace(shell.output, form=Format.TABLE)  # other formats would hide the differences
    change = changes[-1]
    if change.obstacle:
        _refuse(changes, change.obstacle)
    statement = client.parse_one(f"DRY RUN {change.restore}{options}")
    try:
        with Interrupt(client.cancel), shell.waiting or nullcontext():
            if not _has_commit(client, f"{change.condition} AND revision = {change.oldest}"):
                _refuse(changes, "it is no longer in the history")
            result = Result(notices=[Notice("it has already been undone")])
            if _has_commit(client, f"{change.condition} AND NOT undone()"):
                result = client.run(statement)
            result.rows = list(result.rows)
    except Error as error:
        if error.reason != Reason.UNDO_CONFLICT:
            raise
        output.error(error)
        raise Misuse(
            f"{safe(change.title)} was not undone; you can add options, as in undo ON CONFLICT MERGE"
        ) from None
    shell.say(safe(f"last change: {change.title}"))
    if result.rows:
        output.result(statement, result, naming=naming_for(client, statement))
    for notice in () if result.rows else result.notices:
        output.notice(notice)
    return result


def _has_commit(client: Client, condition: str) -> bool:
    return bool(list(client.run(f"SHOW HISTORY WHERE {condition} LIMIT 1").rows))


def _confirmed(shell: Shell, changes: list[Change], options: str) -> Change | None:
    change = changes[-1]
    if change.is_partial:
        shell.output.warning(f"some of its effects may remain, because an undo doesn't cover {LASTING}")
    if shell.ask is None or not shell.ask(f"this runs {change.restore}{options}. Undo it? [y/N] "):
        raise Misuse("nothing was changed")
    outcome = shell.execute(change.restore + options, replace(shell.output, form=Format.TABLE), is_logged=False)
    return None if outcome.ended else changes.pop()
