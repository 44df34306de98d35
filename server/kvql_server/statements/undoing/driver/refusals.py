"""Write the errors for an undo that would do damage.

Each hint has two statements: the one that does the safe thing, which is also the error's suggestion, and the same undo
with WITH (FORCE), which skips all of these checks.
"""

from __future__ import annotations

import sys
from collections.abc import Collection
from typing import Final

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.names import counted, listed, sql_table
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.text import text
from kvql_server.sql.expressions.trees import Node, terms_of, walk
from kvql_server.statements.show_history.named_keys import NamedKeys
from kvql_server.statements.undoing.driver import advice
from kvql_server.statements.undoing.driver.renamed_keys import RenamedKeys
from kvql_server.statements.undoing.driver.report import Tally

_Command = pb.RestoreRevisionCommand
_NAMED_MAX: Final = 10


def other_keys(command: _Command, named: NamedKeys, renamed: RenamedKeys, chosen: Collection[int]) -> Error | None:
    """Return an error if the commits have changed more than the pairs that the condition names."""
    others = {one: f"the definition of {listed(names[:_NAMED_MAX])}" for one, names in named.other_definitions.items()}
    for revision, count in named.other_keys.items():
        if rest := count - len(renamed.get(revision, ())):
            others[revision] = " and ".join(filter(None, [counted(rest, "other key"), others.get(revision)]))
    revisions = sorted([one for one in others if one in chosen])
    if not revisions:
        return None
    details = [f"revision {one} also changed {others[one]}" for one in revisions[-_NAMED_MAX:]]
    if older := revisions[:-_NAMED_MAX]:
        details.append(f"the same goes for {counted(len(older), 'older commit')}")
    message = f"the condition names keys, but an undo reverts whole commits: {'; '.join(details)}"
    terms = terms_of(tree_of(command.where))
    # a condition on keys alone matches their whole history, of which the user wants to take back the last change
    has_no_start = command.whole_history and all(_columns(term) <= {"key"} for term in terms)
    first = max(chosen) if has_no_start else min(chosen)
    by_table = {table: set(keys) for table, keys in named.by_table.items()}
    for table, key in [place for revision, places in renamed.items() if revision >= first for place in places]:
        by_table[table].add(key)  # or the pair would end up under both keys
    restores = [
        f"RESTORE FROM {sql_table(table)} WHERE {_key_condition(terms, keys, keys - named.by_table[table])} "
        f"AS OF REVISION {first - 1}"
        for table, keys in sorted(by_table.items())
    ]
    purposes = f"return only those keys to their state before revision {first}", f"undo all of {_title(chosen)}"
    return _refusal(command, Reason.OTHER_KEYS, message, "; ".join(restores), purposes)


def _title(revisions: Collection[int]) -> str:
    if len(revisions) > _NAMED_MAX:
        return f"the {counted(len(revisions), 'matching commit')} from revision {min(revisions)} to {max(revisions)}"
    return f"{'revision' if len(revisions) == 1 else 'revisions'} {listed([str(one) for one in sorted(revisions)])}"


def _columns(term: Node) -> set[str]:
    """Return the columns that a term reads. A term without any, such as ``undone()``, has an empty name."""
    names = {node.parts[0].strip('"').lower() for node in walk([term], lambda _: True) if node.op == pb.OP_COLUMN}
    return names or {""}


def _key_condition(terms: list[Node], keys: set[str], unnamed: set[str]) -> str:
    """Return a condition on the rows of a table that selects some keys. The terms match all but the ``unnamed``."""
    about_keys = [term for term in terms if "key" in _columns(term)]
    if len(keys) > _NAMED_MAX and not unnamed and all(_columns(term) == {"key"} for term in about_keys):
        return " AND ".join([f"({text(term, most=sys.maxsize)})" for term in about_keys])
    spelled = ", ".join(map(quote, sorted(keys)))
    return f"key = {spelled}" if len(keys) == 1 else f"key IN ({spelled})"


def partial_calls(command: _Command, title: str, calls: list[int], chosen_count: int) -> Error:
    """Return the error for bulk calls that would be undone in part. ``calls`` has one revision of each."""
    what = "the bulk call that made it" if chosen_count == 1 else counted(len(calls), "bulk call")
    message = f"cannot undo {title}, because that would revert only part of {what}"
    conditions = [f"same_call({revision})" for revision in calls]
    if chosen_count > 1:
        conditions.insert(0, _condition_of(command))
    safe = f"RESTORE REVISION WHERE {' OR '.join(conditions)}{_clauses(command)}"
    purposes = f"undo the whole {'call' if len(calls) == 1 else 'calls'}", "undo only this part"
    return _refusal(command, Reason.PARTIAL_CALL, message, safe, purposes)


def _condition_of(command: _Command) -> str:
    """Return a condition that selects the same commits as the range and the WHERE clause together."""
    terms = []
    if not command.whole_history:
        terms.append(f"revision BETWEEN {command.first} AND {max(command.first, command.last)}")
    if command.HasField("where"):
        terms.append(f"({text(command.where, most=sys.maxsize)})")
    return " AND ".join(terms)


def reverted_twice(command: _Command, title: str) -> Error:
    message = f"cannot undo {title}: its changes are already undone, and would be reverted twice"
    safe = f"RESTORE REVISION WHERE revision IN ({command.first}){_clauses(command)}"
    return _refusal(command, Reason.REVERTED_TWICE, message, safe, ("undo only what is left", "revert them again"))


def restored_counters(command: _Command, title: str, rows: Tally) -> Error:
    message = (
        f"cannot undo {title}: {counted(rows.count, 'row')} may be corrected twice, "
        f"first by RESTORE … AS OF and now by COUNTERS: {rows.places}"
    )
    safe = advice.selecting(command) + advice.clauses((), command.KEEP_LATER)
    purposes = "undo the rest and keep the current numbers", "subtract the amounts anyway"
    return _refusal(command, Reason.REVERTED_TWICE, message, safe, purposes)


def last_copies(command: _Command, title: str, copies: Tally) -> Error:
    message = (
        f"cannot undo {title}, because that would remove the last copy of data whose original was deleted later, "
        f"in {counted(copies.count, 'row')}: {copies.places}"
    )
    safe = advice.selecting(command) + advice.clauses(_counters(command), command.MERGE)
    return _refusal(command, Reason.LAST_COPY, message, safe, ("keep the copies and undo the rest", "remove them too"))


def _refusal(command: _Command, reason: str, message: str, safe: str, purposes: tuple[str, str]) -> Error:
    forced = advice.selecting(command) + _clauses(command) + advice.FORCE
    hint = f"to {purposes[0]}, run {safe}; to {purposes[1]}, run {forced}"
    return errors.error(errors.NOT_READY, message, hint=hint).about(reason=reason, suggestion=safe)


def _counters(command: _Command) -> list[tuple[str, str]]:
    return [(one.namespace, one.column) for one in command.counters]


def _clauses(command: _Command) -> str:
    return advice.clauses(_counters(command), command.on_conflict)
