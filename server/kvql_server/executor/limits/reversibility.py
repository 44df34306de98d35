"""Reject everything from a limited user that an administrator couldn't undo with RESTORE REVISION.

There are two checks. Both use lists of what is known to be reversible, so anything new is rejected until it is added:

- ``check_request`` looks at a statement before it runs: its command, and the clauses of a definition.
- ``check_commit`` looks at the writes of a commit: which namespaces they change, and which kinds of catalog records.
  Redis commands and Lua scripts have no request, so only this check applies to them.

``setval`` is the one function that can't be undone. ``statements.write.sequences`` rejects it when it is called.
Likewise, ``statements.admin.tables.altering`` rejects new numbers for an identity column, once it knows the sequence.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from kvql import errors
from kvql.errors import Reason
from kvql.language.full_names import is_temporary
from kvql.protocol.fast_path_fields import Handled
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import records
from kvql_server.catalog.records import EVICT, Namespace
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Clear, Put
from kvql_server.engines.definitions import UNDO_KEY
from kvql_server.executor.limits.commit_effects import CommitEffects, Effect
from kvql_server.request.context import Call
from kvql_server.request.idempotency import OUTCOME
from kvql_server.sql.history import retention
from kvql_server.system.user_limits import MAX_CHANGED_ROWS, irreversible
from kvql_server.transaction.sequence_jumps import SKIPPED

DEFINITIONS: Final = Handled(
    CreateNamespaceCommand="namespace if_not_exists option_names option_values fields table constraints select "
    "no_data on_commit unlogged tuning queue",
    AlterNamespaceCommand="namespace option_names option_values added if_not_exists",
    DropNamespaceCommand="namespace if_exists table",
    RestoreNamespaceCommand="namespace name",
    TruncateCommand="namespace others cascade",
    CreateIndexCommand="namespace name if_not_exists unique columns where method included tuning nulls_equal "
    "concurrently",
    DropIndexCommand="namespace name if_exists",
    AlterCommand="kind name if_exists actions",
    DropCommand="kind names if_exists cascade concurrently absent",
    CreateViewCommand="name or_replace if_not_exists columns select text tuning materialized no_data",
    RefreshViewCommand="name no_data concurrently",
    CreateSequenceCommand="name if_not_exists sequence",
    CreateSchemaCommand="name owner if_not_exists",
    CreateTypeCommand="name labels",
    CommentCommand="kind name part text",
)
"""The reversible definitions, each with the fields that it may have."""
_ACTIONS: Final = frozenset(map(pb.Alteration.Action.Value, (
    "ADD_COLUMN", "DROP_COLUMN", "RENAME_COLUMN", "SET_TYPE", "SET_DEFAULT", "DROP_DEFAULT", "SET_NOT_NULL",
    "DROP_NOT_NULL", "ADD_IDENTITY", "DROP_IDENTITY", "ADD_CONSTRAINT", "DROP_CONSTRAINT", "RENAME_CONSTRAINT",
    "VALIDATE_CONSTRAINT", "ALTER_CONSTRAINT", "RENAME", "SET_SCHEMA", "ADD_VALUE", "ADD_VALUE_BEFORE", "SET_STORAGE",
    "RESET_STORAGE", "SET_LOGGED", "SET_UNLOGGED", "TUNE", "TUNE_BY_INDEX", "SET_IDENTITY",
)))  # fmt: skip
"""The reversible actions of ALTER. RENAME VALUE is missing because it can change primary keys."""
_OWNED_BY: Final = Handled(SequenceOptions="table column")
"""An undo never moves a sequence back, so a limited user may not change which numbers it gives."""
_OPTIONS: Final = frozenset({"keys", "values"})
"""The options of a namespace that a limited user may set. With ``default_ttl``, other users' rows would expire."""
_SYSTEM_KEYS: Final = (
    records.NAMESPACE, records.DROPPED, records.STORAGE, records.SEQUENCE, records.SEQUENCES, records.SCHEMA,
    records.TYPE, "layout/", OUTCOME, UNDO_KEY, SKIPPED,
)  # fmt: skip
"""The prefixes of the system keys that a limited user's commit may write."""
_PHRASES: Final = {
    "purge_rows": "use PURGE",
    "purge": "use PURGE",
    "restart_identity": "restart a sequence",
    "owner": "change an owner",
    "grant": "change privileges",
    "grant_schema": "change privileges",
    "alter_user": "change a user",
    "rotate_key": "replace the key that signs access tokens",
}
"""Names for some of the rejected commands and fields. They only improve the error message."""


def check_request(call: Call, command: str) -> None:
    """Raise 42501 unless a definition is known to be reversible. ``executor.rules`` lists the other commands."""
    message = getattr(call.request, command)
    if not DEFINITIONS.covers(message):
        raise _forbidden(call, _phrase_for(command, message))
    for action in message.actions if command == "alter" else ():
        if action.action == pb.Alteration.SET_SEQUENCE:
            if not (_OWNED_BY.covers(action.sequence) or _is_new_sequence(call, message.name)):
                raise _forbidden(call, "change a sequence's numbering")
        elif action.action not in _ACTIONS:
            name = pb.Alteration.Action.Name(action.action) if action.action in pb.Alteration.Action.values() else ""
            raise _forbidden(call, f"use ALTER … {name.replace('_', ' ')}")


def _forbidden(call: Call, action: str) -> errors.Error:
    return irreversible(call.sessions.account(call.principal.name), action)


def _is_new_sequence(call: Call, name: str) -> bool:
    """Return whether the open transaction has created a sequence, as an import does before it sets the next number."""
    if call.lane.transaction is None:
        return False
    written = call.lane.transaction.writes.of(SYSTEM_NAMESPACE)
    record = written.get(records.SEQUENCES + name)
    # a transaction writes the counter of an older sequence in separate commits
    return isinstance(record, Put) and records.decode(record.value, records.Sequence).counter in written


def _phrase_for(command: str, message: Any) -> str:
    names = [command, *[field.name for field, _ in message.ListFields()]]
    return next((_PHRASES[name] for name in names if name in _PHRASES), f"run {command.replace('_', ' ').upper()}")


async def check_commit(effects: CommitEffects) -> None:
    """Raise 42501 unless the history will have everything that is needed to undo a commit."""
    for write in effects.system:
        if isinstance(write, Clear) or not write.key.startswith(_SYSTEM_KEYS):
            raise _forbidden(effects.call, "change users, privileges or settings")
    for effect in effects.namespaces.values():
        if phrase := _objection_to(effects.call, effect):
            raise _forbidden(effects.call, phrase.format(await effects.title_of(effect)))


def _objection_to(call: Call, effect: Effect) -> str:
    """Return what is irreversible about an effect, with ``{}`` in place of the namespace, or else an empty string."""
    before = effect.before
    after = effect.after
    if after is None and effect.dropped is not None:
        after = effect.dropped.namespace
    if after is not None:
        old_options = _options_before(effect)
        for name in sorted({*old_options, *after.options} - _OPTIONS):
            if old_options.get(name) != after.options.get(name):
                return f"change the {name} option of {{}}"
        if before is not None and _privileges(before) != _privileges(after) and not effect.dropped:
            return "change the privileges on {}"
        if any(map(is_temporary, set(after.readers).difference(before.readers if before else ()))):
            return "create a temporary view of {}, which would block the undo of changes to its definition"
    if before == after and not (effect.writes_data or effect.dropped):
        return ""
    for record in effect.records:
        if EVICT in record.options:
            return "change {}, which has eviction enabled"
        if not (call.engine.abilities.has_history and all(retention.of(record, call.engine.history_defaults))):
            return "change {}, which keeps no history"
    if effect.dropped is not None and not effect.dropped.until:
        return "erase {}"
    return ""


def _options_before(effect: Effect) -> Mapping[str, Any]:
    """Return the options that a namespace has before a commit. For a dropped one, these are what a restore gives it."""
    if effect.before is not None:
        return effect.before.options
    options = effect.was_dropped.options if effect.was_dropped else {}
    return {name: value for name, value in options.items() if name not in records.NEVER_RESTORED}


def _privileges(record: Namespace) -> tuple[object, ...]:
    return record.owner, record.owner_id, record.grants


async def check_history_room(effects: CommitEffects) -> None:
    """Raise 53400 if the old values that a commit replaces would push earlier commits out of the history.

    Otherwise a user could make a change permanent by following it with many others.
    """
    engine = effects.call.engine
    if not engine.abilities.limits_history_size:
        return
    for storage, needed in (await effects.history_bytes()).items():
        room = engine.history_room(storage)
        if room is None or needed <= room:
            continue
        if storage == SYSTEM_NAMESPACE:
            raise _history_full("definitions", "try again later, or ask an administrator to make this change")
        title = await effects.title_of(effects.namespaces[storage.removesuffix(MEMBERS)])
        raise _history_full(title, "ask an administrator to raise the namespace's history_bytes option")


def _history_full(title: str, advice: str) -> errors.Error:
    return errors.error(
        errors.LIMIT,
        f"the history of {title} is full, and a user with {MAX_CHANGED_ROWS} may not push earlier commits out of it",
        hint=f"nothing was changed; {advice}",
    ).about(reason=Reason.HISTORY_FULL)
