"""Ask the user before a statement at the prompt changes many pairs, and make it wait for its ``;``.

Scripts, ``-c`` and pipes never ask.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeGuard

from kvql import ast, parser
from kvql.changes import Changes
from kvql.errors import NO_SUCH_NAMESPACE, Error
from kvql.language.names import counted
from kvql.node import changed
from kvql.protocol.commands import COMMANDS
from kvql.values import quote
from kvql_shell.render.terminal_text import safe
from kvql_shell.scripts import side_effects
from kvql_shell.scripts.row_identifiers import naming_columns

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.files.host import Host

NEEDS_END: Final = "type ; to run this change"
"""The text that the prompt shows while ``lacks_end`` is true."""
ANSWERS: Final = frozenset({"y", "yes"})
"""The answers that mean yes. The user may also type them in upper case. All other answers mean no."""
QUIET_S: Final = 0.1
"""Before the shell asks a question, it waits until the user has typed nothing for this number of seconds.

Otherwise the next line of a pasted text could answer the question.
"""
MANY: Final = 100
"""The shell asks before a change of this number of pairs."""
_SEVERAL: Final = 10
"""It also asks before a change of this number, if they are most of their namespace, and before a change of all."""
_TRIED_MAX: Final = 100_000
"""The number of rows up to which ALTER and TRUNCATE are tried first. DRY RUN returns them all."""
_WRITES: Final = frozenset({"Import", *[name for one in COMMANDS.values() if one.writes for name in one.statements]})
_GO_ON: Final = ". Continue? [y/N] "
_IN_USE: Final = ast.Name("")
_DELETES, _OVERWRITES = "deletes {pairs} of {namespace}", "overwrites {pairs} of {namespace}"


class Change(NamedTuple):
    """A change of the pairs that a namespace has: of all, or of those that match the condition ``where``.

    ``effect`` is the part of the question that describes the change. RESTORE has the time of the earlier state in
    ``as_of``. ``write`` is the statement, if only a trial shows its pairs, or if it has an alias. ``named`` is the
    number of keys if the statement lists them. The name of the namespace is empty for the one in use.
    """

    namespace: ast.Name
    effect: str
    where: ast.Expression | None = None
    as_of: ast.AsOf | None = None
    write: ast.Write | None = None
    named: int | None = None


def change_of(statement: ast.Statement | None) -> Change | None:
    """Return the change that ``statement`` makes, if it may replace or delete many pairs. Otherwise return None."""
    match statement:
        case ast.Delete(members=True) | ast.Update(members=True):
            return None  # see ``_of_members``
        case ast.Delete(namespace, where) | ast.Update(namespace, _, where):
            effect = _DELETES if isinstance(statement, ast.Delete) else "changes {pairs} of {namespace}"
            return Change(namespace, effect, where, write=statement, named=None if statement.source else _named(where))
        case ast.Truncate(namespace):
            return Change(namespace, _DELETES)
        case ast.Restore(as_of, keys, restored, where):
            effect = "restores {pairs} of {namespace} to an earlier state"
            if restored is None:
                return Change(_IN_USE, effect, write=statement, named=len(keys))
            return Change(restored, effect, where, as_of, named=_named(where))
        case ast.DropNamespace(namespace):
            return Change(namespace, "drops {namespace} and deletes {pairs} in it")
        case ast.Alter(name=namespace, actions=actions) if any(one.action == "DROP_COLUMN" for one in actions):
            return Change(namespace, "removes a column from {pairs} of {namespace}")
        case ast.Alter(name=namespace) if side_effects.converts(statement):
            return Change(namespace, "may change {pairs} of {namespace}")
        case ast.Insert(on_conflict=clause) if side_effects.replaces(statement) or (clause and clause.assignments):
            named = 1 if statement.select is None and len(statement.rows) == 1 else None
            return Change(statement.namespace or _IN_USE, _OVERWRITES, write=statement, named=named)
        case ast.Merge(namespace, clauses=clauses) if any(one.action in ("UPDATE", "DELETE") for one in clauses):
            return Change(namespace, "changes or deletes {pairs} of {namespace}", write=statement)
        case ast.Import():  # the statements of a .kvql file overwrite without ON CONFLICT
            return Change(statement.namespace or _IN_USE, _OVERWRITES, write=statement)
        case ast.Upsert(pairs):
            return Change(_IN_USE, _OVERWRITES, write=statement, named=len(pairs))
        case ast.DeleteKeys(keys):
            return Change(_IN_USE, _DELETES, write=statement, named=len(keys))
        case ast.RenamePrefix(on_conflict="UPDATE") | ast.CopyPrefix(on_conflict="UPDATE"):
            return Change(statement.into or _IN_USE, _OVERWRITES, write=statement)
        case ast.Explain(explained, True):
            return change_of(explained)
    return None


def writes_in_with(statement: ast.Statement | None) -> list[ast.RowWrite]:
    """Return the writes in the WITH of a statement, each with the queries before it as its own WITH."""
    if isinstance(statement, ast.Explain):
        return writes_in_with(statement.statement) if statement.analyze else []
    with_ = getattr(statement, "with_", None)
    return [
        changed(one.select, with_=changed(with_, queries=with_.queries[:at])) if at and with_ else one.select
        for at, one in enumerate(with_.queries if with_ else ())
        if not isinstance(one.select, ast.Select)
    ]


def _is_sql_write(statement: ast.Statement | None) -> bool:
    if writes_in_with(statement):
        return True
    if isinstance(statement, ast.Explain):
        return statement.analyze and _is_sql_write(statement.statement)
    if isinstance(statement, ast.Restore):
        return not statement.keys
    # RESTORE NAMESPACE replaces nothing, and users paste it from the hint of DROP
    is_harmless = isinstance(statement, ast.ShortWrite | ast.Take | ast.RestoreNamespace)
    return type(statement).__name__ in _WRITES and not is_harmless


@lru_cache(maxsize=1)
def unended(text: str) -> tuple[ast.Statement | None, ...]:
    """Return the statements of ``text`` if the last one has no ``;`` yet. One with a syntax error is None."""
    statements = list(parser.read_statements(iter((text,))))
    if not statements or is_ended(text[statements[-1].span.start :]):
        return ()
    return tuple([parsed.statement for parsed in statements])


def is_ended(text: str) -> bool:
    """Return whether only comments follow the last ``;`` of ``text``, or it has nothing else."""
    code = [text[token.start : token.end] for token in parser.tokens(text) if token.kind != "comment"]
    return code[-1:] in ([], [";"])


def lacks_end(text: str) -> bool:
    """Return whether the last statement of ``text`` is a write in SQL form and has no ``;`` yet."""
    return any(map(_is_sql_write, unended(text)[-1:]))


def question(client: Client, statement: ast.Statement, source: str, host: Host) -> str | None:
    """Return the question to ask before ``statement`` runs, or None if it does not change many pairs.

    To find out, count the pairs that it would change. If it has an error, raise it. ``host`` has the parameters.
    """
    write = statement.statement if isinstance(statement, ast.Explain) and statement.analyze else statement
    if isinstance(write, ast.PurgeRows):
        return _of_purge(client, write, source, dict(host.variables))
    if isinstance(write, ast.RestoreRevision):
        return _of_undo(client, write, dict(host.variables))
    for one in (*writes_in_with(write), write):
        if _changes_members(one) and (of_members := _of_members(client, one, source, dict(host.variables))):
            return of_members
    change = Change(_IN_USE, _OVERWRITES, named=1) if isinstance(write, ast.UpdateKey) else change_of(write)
    is_uncounted = False
    if _may_hide_changes(client, write, change):
        changes = side_effects.tried(client, write, source, dict(host.variables))
        if changes is None:
            is_uncounted = change is not None and _may_cascade(client, change)
        elif not all(one.total == one.upserted for one in changes):  # only the rows show which pairs UPSERT replaces
            return _of_changes(client, write, change, changes)
        elif not changes:
            return None
    asked = [text for one in (*writes_in_with(statement), statement) if (text := _question(client, one, source, host))]
    if asked and isinstance(write, ast.Update) and client.transaction_state != "open":
        # counting the pairs hasn't looked at SET; in a transaction, the dry run above has
        side_effects.check_update(client, write, source, dict(host.variables))
    if is_uncounted and not isinstance(write, ast.Alter | ast.Truncate):
        asked.append("this may change referencing tables, whose rows could not be counted")
    return "; ".join([text.removesuffix(_GO_ON) for text in asked]) + _GO_ON if asked else None


def _changes_members(write: ast.Statement) -> TypeGuard[ast.Update | ast.Delete]:
    return isinstance(write, ast.Update | ast.Delete) and write.members


def _of_members(client: Client, write: ast.Update | ast.Delete, source: str, parameters: dict[str, Any]) -> str | None:
    """Return the question before a statement changes many members, or has no condition."""
    if client.transaction_state == "failed":
        return None
    table = ast.Source(write.namespace, alias=write.alias, members=True)
    if _needs_trial(write):
        count = _tried(client, write, source, parameters)
    else:
        count = _number(client, ast.Select((COUNT,), source=table, where=write.where), source, parameters)
    if count < (1 if write.where is None else MANY):
        return None
    name = write.namespace.text
    verb = "deletes" if isinstance(write, ast.Delete) else "changes"
    return f"this {verb} {counted(count, 'member')} of {safe(name)}{_ending(client, {name: count})}{_GO_ON}"


def _of_purge(client: Client, purge: ast.PurgeRows, source: str, parameters: dict[str, Any]) -> str | None:
    """Return the question before a PURGE that erases several pairs. Nothing brings them back, so two are enough."""
    if client.foreign is not None or client.transaction_state in ("open", "failed"):  # the statement is refused
        return None
    count = client.run(ast.DryRun(purge), parameters or None, source=source).row_count
    if count < 2:
        return None
    name = purge.namespace.text
    pairs = counted(count, _noun(client, name))
    if purge.history:  # the dry run has a row for each version
        return f"this erases {counted(count, 'earlier value')} of {safe(name)}; that cannot be undone{_GO_ON}"
    return f"this erases {pairs} of {safe(name)}, including history; that cannot be undone{_GO_ON}"


def _of_undo(client: Client, undo: ast.RestoreRevision, parameters: dict[str, Any]) -> str | None:
    """Return the question before an undo that may revert more commits than the user has in mind.

    That is any undo without a range, and a range without WHERE that has commits of several users or applications.
    """
    if client.transaction_state == "failed":
        return None
    ending = " (ROLLBACK undoes it)" if client.transaction_state == "open" else ""
    is_write = ast.Compare("=", ast.Column(("expired",)), ast.Literal(0))
    if undo.first is None and undo.where is not None:
        commits = _commits_to_undo(client, ast.And((undo.where, is_write)), parameters)
        if commits is None:
            return f"this undoes all matching commits, which could not be counted{ending}{_GO_ON}"
        if not commits.origins:
            return None
        span = f"revision {commits.last}"
        if commits.first < commits.last:
            span = f"revisions {commits.first} to {commits.last}"
        return f"this undoes {counted(commits.origins.total(), 'commit')} in {span}: {commits.authors}{ending}{_GO_ON}"
    if undo.first is None or undo.last is None or undo.where is not None:
        return None
    in_range = ast.Between(ast.Column(("revision",)), undo.first, undo.last)
    commits = _commits_to_undo(client, ast.And((in_range, is_write)), parameters)
    if commits is None or len(commits.origins) < 2:
        return None
    count = commits.origins.total()
    return f"this undoes {count:,} commits: {commits.authors}; add WHERE to undo only some{ending}{_GO_ON}"


class _Commits(NamedTuple):
    """The oldest and newest revision of some commits, and their number for each user and application."""

    first: int
    last: int
    origins: Counter[tuple[str | None, str | None]]

    @property
    def authors(self) -> str:
        named = [
            f"{count:,} by {safe(user or 'the store')}" + (f" with application {safe(quote(name))}" if name else "")
            for (user, name), count in self.origins.most_common(_SEVERAL)
        ]
        return ", ".join(named) + (", and others" if len(self.origins) > _SEVERAL else "")


def _commits_to_undo(client: Client, condition: ast.Expression, parameters: dict[str, Any]) -> _Commits | None:
    """Summarize the commits that match a condition and aren't already undone. Return None if they can't be listed."""
    origins = Counter[tuple[str | None, str | None]]()
    first = last = 0
    listing = ast.ShowHistory(where=ast.And((condition, ast.Not(ast.Call("undone")))), verbose=True)
    with suppress(Error), outside(client) as other:  # the undo reports its own errors
        for revision, _, user, _, _, _, application, *_ in other.run(listing, parameters or None).rows:
            origins[user, application] += 1
            first = revision  # the newest commit comes first
            last = last or revision
        return _Commits(first, last, origins)
    return None


def _may_hide_changes(client: Client, write: ast.Statement, change: Change | None) -> bool:
    """Return whether to count the changes of a statement with a dry run."""
    if client.foreign is not None or client.transaction_state == "failed":
        return False
    if inner := writes_in_with(write):
        return change is not None or any(map(change_of, inner))
    if change is None or isinstance(write, ast.Import | ast.Restore | ast.DropNamespace | ast.KeyTransfer):
        return False
    if isinstance(write, ast.Alter):
        drops = any(one.action == "DROP_COLUMN" for one in write.actions)
        return not drops and (_committed(client, change.namespace) or 0) <= _TRIED_MAX
    if isinstance(write, ast.Truncate):
        return write.cascade and (_committed(client, change.namespace) or 0) <= _TRIED_MAX
    # to try a few keys is faster than DESCRIBE, and a transaction may have added foreign keys that only it can see
    if (change.named or _SEVERAL) < _SEVERAL or client.transaction_state == "open":
        return True
    return side_effects.replaces(write) or _may_cascade(client, change)


def _may_cascade(client: Client, change: Change) -> bool:
    with outside(client) as other:
        return side_effects.may_cascade(other, ast.Name(change.namespace.text or client.namespace))


def _of_changes(client: Client, write: ast.Statement, change: Change | None, changes: Changes) -> str | None:
    """Return the question that names the losses in each table, if they are many in one table or in all together."""
    losses = {one: one.total - one.inserted for one in changes if one.total > one.inserted}
    if change is not None and sum(losses.values()) <= (change.named or 0) < _SEVERAL:
        return None
    totals = {
        one: count if _changes_all(write, one.table) else _committed(client, ast.Name(one.table)) or 0
        for one, count in losses.items()
    }
    if sum(losses.values()) < MANY and not any(_are_many(losses[one], totals[one]) for one in losses):
        return None
    parts = []
    changes_verb = "overwrites" if isinstance(write, ast.Insert) else "changes"
    for one, count in losses.items():
        pairs = _share(count, totals[one], _noun(client, one.table))
        verb = "deletes" if one.deleted == count else "changes or deletes" if one.deleted else changes_verb
        parts.append(f"{verb} {pairs} of {safe(one.table)}")
    return f"this {', and '.join(parts)}{_ending(client, {one.table: count for one, count in losses.items()})}{_GO_ON}"


def _ending(client: Client, losses: Mapping[str, int]) -> str:
    """Return the words that say whether a change of so many pairs in each table can be undone."""
    is_open = client.transaction_state == "open"
    with outside(client) as other:
        reason = next(filter(None, [side_effects.why_final(other, *loss) for loss in losses.items()]), None)
    if reason is None:
        return " (ROLLBACK undoes it)" if is_open else ""
    return f"; {'after COMMIT ' if is_open else ''}that cannot be undone, because {safe(reason)}"


def _changes_all(write: ast.Statement, table: str) -> bool:
    """Return whether a statement reaches all pairs of a table. In a transaction, the committed ones may be more."""
    if isinstance(write, ast.Delete | ast.Update):
        return write.namespace.text == table and write.where is None and write.source is None
    return isinstance(write, ast.Truncate)


def _question(client: Client, statement: ast.Statement, source: str, host: Host) -> str | None:
    if isinstance(statement, ast.Drop) or (
        isinstance(statement, ast.Truncate) and (statement.others or statement.cascade)
    ):
        return None if client.transaction_state == "failed" else _of_several(client, statement)
    change, parameters = change_of(statement), dict(host.variables)
    if change is None or client.transaction_state == "failed" or (change.named or _SEVERAL) < _SEVERAL:
        return None
    if change.namespace is _IN_USE:
        change = change._replace(namespace=ast.Name(client.namespace))
    name, effect, write = safe(change.namespace.text), change.effect, change.write
    ending = " (ROLLBACK undoes it)" if client.transaction_state == "open" else ""
    total: int | None = None
    if isinstance(statement, ast.DropNamespace):
        count = _committed(client, change.namespace)
        if statement.purge or (count is not None and _forgets(client, change.namespace)):
            ending = "; after COMMIT that cannot be undone" if ending else "; that cannot be undone"
        if count is None and statement.purge:
            return f"this erases the data of all dropped namespaces named {name}{ending}{_GO_ON}"
    elif isinstance(statement, ast.Alter):
        count = _committed(client, change.namespace)
    elif isinstance(write, ast.Import):
        from kvql.files.overwriting import overwritten

        with outside(client) as other:
            count, is_exact = overwritten(replace(host, session=other), write)
        total = _committed(client, change.namespace) if count else 0
        effect = effect if is_exact else effect.replace("overwrites", "may overwrite")
    elif writes_in_with(write):  # its dry run has failed
        count, effect = _committed(client, change.namespace), effect.replace("{pairs}", "up to {pairs}")
    elif _needs_trial(write):
        total = _committed(client, change.namespace)
        count = _tried(client, write, source, parameters) if total or client.transaction_state == "open" else 0
    elif change.where is None:
        count = _number(client, ast.Count(change.namespace), source)
    else:
        table = ast.Source(change.namespace, alias=getattr(write, "alias", None))
        count = _number(client, ast.Select((COUNT,), source=table, where=change.where), source, parameters)
        total = _committed(client, change.namespace) if count else 0
    if not _are_many(count or 0, total or 0):
        return None
    noun = _noun(client, change.namespace.text)
    pairs = _share(count or 0, total or 0, noun)
    if not isinstance(statement, ast.DropNamespace):
        ending = _ending(client, {change.namespace.text: count or 0})
    if change.as_of is not None and change.where is None:
        earlier = ast.Select((COUNT,), source=ast.Source(change.namespace, change.as_of))
        then = _number(client, earlier, source, parameters)
        ending = f" with {counted(then, noun)}{ending}"
    return f"this {effect.format(pairs=pairs, namespace=name)}{ending}{_GO_ON}"


def _of_several(client: Client, statement: ast.Drop | ast.Truncate) -> str | None:
    """Return the question before a DROP or TRUNCATE that can reach several tables."""
    names = statement.names if isinstance(statement, ast.Drop) else (statement.namespace, *statement.others)
    counts, is_drop = [_committed(client, name) for name in names], isinstance(statement, ast.Drop)
    total = sum(filter(None, counts))
    if not total and (is_drop or not statement.cascade or None in counts):
        return None
    nouns = {_noun(client, name.text) for name, count in zip(names, counts, strict=True) if count is not None}
    noun = "pair" if "pair" in nouns else "row"
    pairs = _share(total, total, noun) if total else f"all {noun}s"
    shown = safe(", ".join([name.text for name in names]))
    effect = f"drops {shown} and deletes {pairs}" if is_drop else f"deletes {pairs} of {shown}"
    if statement.cascade and not is_drop:
        effect += ", and empties the referencing tables"
    # a dropped table keeps its pairs outside of the history
    losses = {name.text: 0 if is_drop else count for name, count in zip(names, counts, strict=True) if count}
    ending = "; that cannot be undone" if getattr(statement, "purge", False) else _ending(client, losses)
    return f"this {effect}{ending}{_GO_ON}"


def _are_many(count: int, total: int) -> bool:
    """Return whether ``count`` of the ``total`` pairs of a namespace are enough to ask."""
    return count >= max(total, 1) or count >= MANY or (count >= _SEVERAL and 2 * count > total)


def _share(count: int, total: int, noun: str) -> str:
    """Return the words for ``count`` of the ``total`` pairs or rows."""
    if not _are_many(count, total):
        return counted(count, noun)
    if count < total:
        return f"{count:,} of the {total:,} {noun}s"
    return f"the only {noun}" if count == 1 else f"all {count:,} {noun}s"


def _noun(client: Client, name: str) -> str:
    """Return "row" for a table, and otherwise "pair". The name must exist for the user's transaction."""
    if client.foreign is not None:
        return "pair"
    try:
        with outside(client) as other:
            columns = naming_columns(other, name)
    except Error as e:
        # only the open transaction sees a table that it has created
        is_own = e.sqlstate == NO_SUCH_NAMESPACE and client.transaction_state == "open"
        columns = naming_columns(client, name) if is_own else []
    return "row" if columns else "pair"


def _needs_trial(write: ast.Write | None) -> TypeGuard[ast.Write]:
    if isinstance(write, ast.Update | ast.Delete):
        # a SELECT could count wrongly: a join can have several rows for one pair, and WITH can hide the namespace
        return write.source is not None or write.with_ is not None
    return write is not None


def _tried(client: Client, write: ast.Write, source: str, parameters: dict[str, Any]) -> int:
    """Return the number of pairs that DRY RUN replaces or deletes."""
    plain = {name: value for name, value in (("batch_size", None), ("returning", ())) if hasattr(write, name)}
    trial = client.run(ast.DryRun(changed(write, **plain)), parameters or None, source=source)
    if isinstance(write, ast.KeyTransfer):  # the keys that it deletes live on under their new names
        return sum(row[0] == "UPDATE" for row in trial.rows)
    return sum(row[0] != "INSERT" for row in trial.rows)


def _named(where: ast.Expression | None) -> int | None:
    """Return the number of keys if a condition is only true for those that it names, as ``key = 'ann'`` is."""
    match where:
        case ast.And(terms):
            return min(filter(None, map(_named, terms)), default=None)
        case ast.Compare("=", ast.Column(("key",)), ast.Literal()):
            return 1
        case ast.In(ast.Column(("key",)), items, False, None) if all(isinstance(one, ast.Literal) for one in items):
            return len(items)
    return None


COUNT: Final = ast.Item(ast.Call("count", (ast.Star(),)))


def _number(client: Client, statement: ast.Statement, source: str, parameters: dict[str, Any] | None = None) -> int:
    ((count,),) = client.run(statement, parameters or None, source=source).rows
    return int(count)


def outside(client: Client) -> AbstractContextManager[Client]:
    """Return a connection outside of the user's transaction, whose COMMIT would otherwise fail if another user changed
    a counted pair meanwhile."""
    return client.sibling() if client.transaction_state == "open" else nullcontext(client)


def _committed(client: Client, namespace: ast.Name) -> int | None:
    """Return the number of pairs in a namespace, or None if it does not exist."""
    with outside(client) as other:
        return {name: count for name, _, count in other.run(ast.ShowNamespaces()).rows}.get(namespace.text)


def _forgets(client: Client, namespace: ast.Name) -> bool:
    with outside(client) as other:
        return side_effects.why_final(other, namespace.text, 0) is not None
