"""Decide which requests go into the audit log, and describe them there, for ``Pipeline.finish``.

An entry contains names, rights and settings. It never contains a password or the value of a pair.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import decode_values
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import display
from kvql_server.request.context import SUBQUERIES_MAX, Call
from kvql_server.system import audit

WITHOUT_WHERE: Final = ("delete_rows", "update_rows")
"""The commands that are logged only if they have no condition, and so change all pairs."""
_WRITE_NOTHING: Final = (pb.MODE_EXPLAIN, pb.MODE_DRY_RUN)
_NAMES: Final = ("owner", "user", "role", "grantee", "session")


def record(call: Call, outcome: Result | Error | None, cleared: Sequence[str]) -> None:
    """Log a request if it is audited or was denied, or if it ends a transaction that has audited requests."""
    request = call.request
    result = "ok" if isinstance(outcome, Result) else "failed" if outcome is None else f"failed {outcome.sqlstate}"
    revision = outcome.committed if isinstance(outcome, Result) else 0
    name = request.WhichOneof("command")
    for query in request.queries[:SUBQUERIES_MAX] if request.mode not in _WRITE_NOTHING else ():
        if (inner := query.write.WhichOneof("command")) and _is_audited(query.write, inner):
            what = _what(inner, getattr(query.write, inner), call.namespace_in_use)
            _log_change(call, inner, result, what, "all pairs", revision)
    if name is not None and _is_audited(request, name):
        command = getattr(request, name)
        what = _what(name, command, call.namespace_in_use)
        action = "revoke" if name == "grant" and command.revoke else name
        _log_change(call, action, result, what, _detail(name, command, is_done=result == "ok"), revision)
    elif isinstance(outcome, Error):
        record_denial(call, outcome)
    elif outcome is not None:
        _record_batch(call, outcome)
    for namespace in cleared:
        _log_change(call, "flushdb", result, namespace, revision=revision)
    if call.lane.audited:
        _log_transaction(call, result, revision)


def _record_batch(call: Call, result: Result) -> None:
    """Log each denial in a batch. The result has only the first errors, so one more entry counts any later denials."""
    for error in result.errors:
        record_denial(call, error)
    later = result.denied - sum([error.sqlstate == errors.PERMISSION_DENIED for error in result.errors])
    if later > 0:
        record_denial(call, errors.error(errors.PERMISSION_DENIED, "permission denied"), f"{later} more in this batch")


def record_denial(call: Call, error: Error, detail: str = "") -> None:
    """Log an error if it says that the user lacks a privilege."""
    if error.sqlstate == errors.PERMISSION_DENIED:
        name = call.request.WhichOneof("command")
        named = "" if name is None else getattr(getattr(call.request, name), "namespace", "")
        denied = error.facts.get("subject") if error.part == pb.PART_NAMESPACE else None  # it may be in a subquery
        what = denied or named or call.namespace_in_use
        peer = call.lane.peer or ""
        audit.event(name or "request", "denied", actor=call.principal.name, peer=peer, what=what, detail=detail)


def _log_change(call: Call, action: str, result: str, what: str, detail: str = "", revision: int = 0) -> None:
    """Log a change. Inside a transaction, add an id that the entry for its COMMIT will have too."""
    lane = call.lane
    if lane.transaction is not None and not lane.audited:
        lane.audited = secrets.token_hex(4)
    audit.event(
        action,
        result,
        actor=call.principal.name,
        peer=lane.peer or "",
        what=what,
        detail=detail,
        transaction=lane.audited,
        revision=revision,
    )


def _log_transaction(call: Call, result: str, revision: int) -> None:
    command = call.request.transaction
    if call.lane.transaction is None:
        if command.action == command.COMMIT:
            _log_change(call, "commit", result, "", revision=revision)
        else:
            _log_change(call, "rollback", "ok", "")
        call.lane.audited = ""
    elif result == "ok" and command.action in (command.SAVEPOINT, command.ROLLBACK_TO):
        _log_change(call, command.Action.Name(command.action).lower(), "ok", command.name)


def _is_audited(request: pb.Request, name: str) -> bool:
    is_listed = COMMANDS[name].audit or (name in WITHOUT_WHERE and not getattr(request, name).HasField("where"))
    return is_listed and request.mode not in _WRITE_NOTHING


def _what(name: str, command: Any, in_use: str) -> str:
    """Return the names of all that a command changes. ``in_use`` is the namespace in use."""
    names = [getattr(command, field, "") for field in _NAMES]
    if hasattr(command, "namespace"):
        unnamed = in_use if name != "grant" else "" if command.role else "*"
        names.insert(0, command.namespace or unnamed)
        names += getattr(command, "others", ())
    else:
        names += [getattr(command, "name", ""), *getattr(command, "names", ())]
    return " ".join(filter(None, names))


def _detail(name: str, command: Any, *, is_done: bool) -> str:
    """Return how a command changes it."""
    parts: list[str] = []
    match name:
        case "grant" if command.role:
            parts = [f"role {command.role}"]
        case "grant":
            known = {number: right.removeprefix("RIGHT_") for right, number in pb.Right.items()}
            rights = ", ".join(dict.fromkeys(known.get(right, "?") for right in command.rights))
            keys = f" where key like {command.pattern!r}" if command.HasField("pattern") else ""
            parts = [f"{rights} on {command.namespace or '*'}{keys}"]
        case "drop_namespace" | "drop" | "truncate":
            parts = [word for word in ("cascade", "purge") if getattr(command, word, False)]
        case "alter":
            actions = {number: action.lower() for action, number in pb.Alteration.Action.items()}
            words = [(actions.get(one.action), one.name or one.field.name, one.new_name) for one in command.actions]
            parts = [" ".join(filter(None, some)) for some in words]
        case "restore_namespace" if command.name:
            parts = [f"as {command.name}"]
        case "restore_revision" if command.whole_history:
            parts = ["the commits that match a condition"]
        case "restore_revision":
            parts = [f"revision {command.first}" + (f" to {command.last}" if command.HasField("last") else "")]
            if command.HasField("where"):
                parts.append("some commits")
        case "create_index" | "drop_index" if command.name:
            parts = [f"index {command.name}"]
        case "alter_namespace" if command.owner:
            parts = [f"owner {command.owner}"]
        case "alter_user" if command.HasField("password"):
            parts = ["password", "current password retained"] if command.retain_current else ["password"]
        case "alter_user" if command.discard_old:
            parts = ["old password discarded"]
        case "alter_user" if command.HasField("login"):
            parts = ["login" if command.login else "nologin"]
        case "accept_changes":
            parts = [f"until revision {command.until}" if command.HasField("until") else "all commits"]
        case "restore" | "delete_rows" | "update_rows":
            parts = ["some pairs" if command.HasField("where") or getattr(command, "keys", ()) else "all pairs"]
    return ", ".join(parts + _options(command, is_done=is_done))


def _options(command: Any, *, is_done: bool) -> list[str]:
    """Return the settings in a command. Their values are shown only if it has succeeded: a refused one may be a
    password in the wrong place."""
    names = list(getattr(command, "option_names", ()))
    if names and is_done:
        with suppress(Error, ValueError):  # with IF NOT EXISTS, the statement may not have read them
            values = decode_values(command.option_values, intervals=True)
            return [f"{name} = {display(value)}" for name, value in zip(names, values, strict=True)]
    return names
