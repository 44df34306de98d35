"""Keep the values of secret namespaces out of errors, notices and previews, and log who has read them.

A transaction notes each secret namespace that it opens (``Names.secrets``). The fast paths decline such statements, so
all of them come through ``lifecycle.attempt``, which calls this module. A running watch calls it too, because its
namespace can become secret later.

Hundreds of messages can quote a value, or something computed from one. So this module doesn't look for values. It
replaces every message whose code says that it may be about one. SHOW DIFF and DESCRIBE hide their own values.

CREATE TABLE AS and materialized views keep the option. The Redis commands COPY and MOVE refuse a target that isn't
secret. While the server is down, the shell treats every namespace as secret when it saves its history.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.names import listed
from kvql.protocol.commands import COMMANDS
from kvql.result import Notice, Result, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote
from kvql.values.differences import HIDDEN
from kvql_server.request.context import Call
from kvql_server.request.pages import Pages
from kvql_server.system import audit
from kvql_server.transaction import Transaction
from kvql_server.transaction.opened_namespaces import SECRET_READS_MAX

_WITHOUT_VALUES: Final = frozenset({
    "get", "has", "delete", "list", "expire", "rename", "use", "describe", "show_create", "show_diff", "show_history",
    "show_prefixes", "alter_namespace", "drop_namespace", "restore_namespace", "grant", "watch",
})  # fmt: skip
"""The commands that compute nothing from values before they return their result."""
_WITH_OWN_NOTICES: Final = frozenset({"restore_revision", "purge_rows"})
"""The commands whose notices name only keys and revisions."""
_MESSAGES: Final = {
    errors.BAD_CAST: "invalid input syntax for a type",
    errors.DIVISION_BY_ZERO: "division by zero",
    errors.OVERFLOW: "value out of range",
    errors.TOO_LONG: "value too long for its type",
    errors.TYPE_MISMATCH: "a value has the wrong type",
    errors.UNKNOWN_FUNCTION: "the function or operator does not exist for these values",
    "22": "invalid value",
    "54": "a value is too large or too complex",
}
"""The messages that replace those of a SQLSTATE, or else of its class."""
_WITH_VALUES_IN_HINT: Final = ("21", "23", "44", "0A", "427", "428", errors.SYNTAX)
_OF_NAMES: Final = (pb.PART_KEY, pb.PART_NAMESPACE, pb.PART_OPTION, pb.PART_OPTION_VALUE)
_HARMLESS_REASONS: Final = (Reason.ABSENT_FIELD, Reason.ROW_LIMIT, Reason.EXPIRY_CHANGES, Reason.REVIEW_NEEDED)
_KEYS_LENGTH_MAX: Final = 280
"""The length of the keys in one entry of the audit log, which cuts longer fields."""


def _in_use(transaction: Transaction, call: Call) -> list[str]:
    """Return the secret namespaces of a statement. A COMMIT or an undo may concern all those of its transaction."""
    names = transaction.names
    concerns_all = call.request.WhichOneof("command") in ("transaction", "restore_revision")
    used = [name for name in names.secrets if concerns_all or name in names.opened]
    if used:
        call.work.secrets = names.secrets
    return used


def _why(used: list[str]) -> str:
    return f"the details are {HIDDEN}, because {listed(used)} {'is' if len(used) == 1 else 'are'} secret"


def censor_error(transaction: Transaction, call: Call, error: Error) -> None:
    used = _in_use(transaction, call)
    if used and call.request.WhichOneof("command") not in _WITHOUT_VALUES:
        censor(used, error)


def censor(used: list[str], error: Error) -> None:
    """Remove anything from an error that could quote a value of these secret namespaces."""
    error.about(is_secret=True)
    facts = error.facts
    if facts.get("has_no_values") or facts.get("setting") or error.reason == Reason.KEY_EXISTS:
        return
    message = _MESSAGES.get(error.sqlstate) or _MESSAGES.get(error.sqlstate[:2])
    if error.part in _OF_NAMES and error.sqlstate == errors.INVALID:
        return
    if message is None and not error.sqlstate.startswith(_WITH_VALUES_IN_HINT):
        return
    if message is not None:
        error.message = f"{message}: {HIDDEN}"
        error.args = (error.message,)
        error.about(postgres_message="", cause=error.message, subject=None)
    meant = facts.get("suggestion")
    is_typo = error.reason == Reason.ABSENT_FIELD and meant is not None and meant.isidentifier()
    error.hint = f"did you mean {meant}?" if is_typo else error.hint and _why(used)
    error.about(detail="", suggestion=meant if is_typo else None)
    error.__cause__ = error.__context__ = None  # a traceback would print them


def censor_result(transaction: Transaction, call: Call, result: Result) -> None:
    """Hide the values in everything but the rows that the statement asks for."""
    used = _in_use(transaction, call)
    if not used:
        return
    result.is_secret = True
    command = call.request.WhichOneof("command")
    rows = result.rows
    for error in result.errors:
        censor_error(transaction, call, error)
    if isinstance(rows, Pages):
        rows.censor = partial(censor, used)
    if command not in _WITHOUT_VALUES and command not in _WITH_OWN_NOTICES:
        _censor_notices(used, result)
        names = transaction.names
        # a Redis command has no request, and no diff of its transaction
        if command is not None and COMMANDS[command].writes and names.opened.keys() - names.secrets.keys():
            names.may_have_copied_secrets = True
    if call.request.mode == pb.MODE_DRY_RUN:
        _censor_preview(used, result)


def _censor_notices(used: list[str], result: Result) -> None:
    notices = result.notices

    def replace() -> None:
        notices[:] = dict.fromkeys([_censored(used, notice) for notice in notices])

    replace()
    if isinstance(result.rows, Pages):
        at_end = result.rows.at_end

        async def after_last_row() -> None:
            if at_end is not None:
                await at_end()
            replace()

        result.rows.at_end = after_last_row


def _censored(used: list[str], notice: Notice) -> Notice:
    is_about_values = isinstance(notice, WarningNotice) or notice.sqlstate in (
        errors.SLIP,
        errors.DOUBT,
        errors.WIDE_INTEGER,
    )
    if not is_about_values or notice.reason in _HARMLESS_REASONS or notice.sqlstate == errors.SUMMARY:
        return notice
    message = "some values may not have the type or the form that the statement expects"
    return type(notice)(message, _why(used), notice.sqlstate).about(reason=notice.reason)


def _censor_preview(used: list[str], result: Result) -> None:
    """Hide the values of a DRY RUN. Its rows begin with the change, the key, the old value and the new value."""

    def hide(rows: Any) -> list[tuple[Any, ...]]:
        # an undo describes the change of a definition in a row without a key
        return [row if row[1] is None else (*row[:2], *map(_hidden, row[2:4]), *row[4:]) for row in rows]

    if isinstance(result.rows, Pages):
        convert = result.rows.convert
        result.rows.convert = lambda rows: hide(rows if convert is None else convert(rows))
    else:
        result.rows = hide(result.rows)
    result.notices.append(Notice(f"the values of {listed(used)} are secret").about(reason=Reason.VALUES_HIDDEN))


def _hidden(value: Any) -> str | None:
    return None if value is None else HIDDEN


# ── the audit log ─────────────────────────────────────────────────────────────────────────────────────────────────


def log_reads(call: Call) -> None:
    """Log the keys whose values a statement has read since the last call."""
    for namespace, keys in (call.work.secrets or {}).items():
        if call.request.mode != pb.MODE_DRY_RUN:
            log_keys(call, namespace, list(keys))
        keys.clear()


def log_keys(call: Call, namespace: str, keys: list[str]) -> None:
    if call.lane.peer is None or not keys:  # an embedded store has no audit log
        return
    names = [*map(quote, keys[:SECRET_READS_MAX])]
    if len(keys) >= SECRET_READS_MAX:
        names.append("and possibly others")
    lines = [names[0]]
    for name in names[1:]:
        if len(lines[-1]) + len(name) > _KEYS_LENGTH_MAX:
            lines.append(name)
        else:
            lines[-1] += f", {name}"
    for line in lines:
        audit.event("read_secret", "ok", actor=call.principal.name, peer=call.lane.peer, what=namespace, detail=line)
