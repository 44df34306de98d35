"""Ask the user before a statement at the prompt changes all pairs of a namespace.

Scripts, ``-c`` and pipes never ask.
"""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import ast
from kvql.node import changed
from kvql_shell.render.screen import safe

if TYPE_CHECKING:
    from kvql.client import Client

NEEDS_END: Final = "type ; to run this change"
"""The text that the prompt shows while ``lacks_end`` is true."""
ANSWERS: Final = frozenset({"y", "yes"})
"""The answers that mean yes. The user may also type them in upper case. All other answers mean no."""
QUIET_S: Final = 0.1
"""Before the shell asks a question, it waits until the user has typed nothing for this number of seconds.

Otherwise the next line of a pasted text could answer the question.
"""


class Change(NamedTuple):
    """A change of all pairs of a namespace, or of those that match the condition ``where``.

    ``effect`` is the part of the question that describes the change. RESTORE has the time of the earlier state in
    ``as_of``. ``write`` is the statement, if it is UPDATE or DELETE.
    """

    namespace: ast.Name
    effect: str
    where: ast.Expression | None = None
    as_of: ast.AsOf | None = None
    write: ast.Update | ast.Delete | None = None


def change_of(statement: ast.Statement | None) -> Change | None:
    """Return the change that ``statement`` makes, if it may change all pairs of a namespace. Otherwise return None."""
    match statement:
        case ast.Delete(namespace, where):
            return Change(namespace, "deletes {pairs} of {namespace}", where, write=statement)
        case ast.Truncate(namespace):
            return Change(namespace, "deletes {pairs} of {namespace}")
        case ast.Update(namespace, _, where):
            return Change(namespace, "changes {pairs} of {namespace}", where, write=statement)
        case ast.Restore(as_of, _, ast.Name() as namespace, where):
            return Change(namespace, "takes {pairs} of {namespace} back to an earlier state", where, as_of)
        case ast.DropNamespace(namespace):
            return Change(namespace, "drops {namespace} and deletes {pairs} of it")
        case ast.Explain(explained, True):
            return change_of(explained)
    return None


def lacks_end(text: str) -> bool:
    """Return whether the last statement of ``text`` may change all pairs of a namespace and has no ``;`` yet."""
    from kvql.parser import read_statements, tokens

    last = None
    for parsed in read_statements(iter((text,))):
        last = parsed
    if last is None or change_of(last.statement) is None:
        return False
    tail = text[last.span.start :]
    code = [tail[token.start : token.end] for token in tokens(tail) if token.kind != "comment"]
    return code[-1] != ";"


def question(client: Client, statement: ast.Statement, source: str, parameters: dict[str, Any]) -> str | None:
    """Return the question to ask before ``statement`` runs, or None if it does not change all pairs of a namespace.

    To find out, count the pairs that match the statement's condition. If the condition has an error, raise it.
    """
    change = change_of(statement)
    if change is None or client.transaction_state == "failed":
        return None
    joins = change.write is not None and change.write.source is not None
    if not joins and names_keys(change.where):
        return None
    name = safe(change.namespace.text)
    ending = " (ROLLBACK undoes it)" if client.transaction_state == "open" else ""
    if isinstance(statement, ast.DropNamespace):
        count, forgets = _committed(client, change.namespace)
        if statement.purge or forgets:
            ending = "; after COMMIT that is final" if ending else "; that is final"
        if count is None and statement.purge:
            return f"this removes what dropped namespaces called {name} held{ending}. Go on? [y/N] "
    elif change.where is None and not joins:
        count = _number(client, ast.Count(change.namespace), source)
    else:
        count = _matches(client, change, source, parameters)
        if count and count < (_committed(client, change.namespace)[0] or 0):
            return None
    if not count:
        return None
    if change.as_of is not None and change.where is None:
        earlier = ast.Select((COUNT,), source=ast.Source(change.namespace, change.as_of))
        then = _number(client, earlier, source, parameters)
        ending = f" with {'1 pair' if then == 1 else f'{then:,} pairs'}{ending}"
    pairs = "the only pair" if count == 1 else f"all {count:,} pairs"
    effect = change.effect.format(pairs=pairs, namespace=name)
    return f"this {effect}{ending}. Go on? [y/N] "


def _matches(client: Client, change: Change, source: str, parameters: dict[str, Any]) -> int:
    """Return the number of pairs that a change with a condition or with other sources selects."""
    write = change.write
    if write is not None and (write.source is not None or write.with_ is not None):
        # a SELECT could count wrongly: a join can have several rows for one pair, and WITH can hide the namespace
        trial = client.run(ast.DryRun(changed(write, batch_size=None, returning=())), parameters or None, source=source)
        return sum(1 for _ in trial.rows)
    query = ast.Select(
        (COUNT,), source=ast.Source(change.namespace, alias=write.alias if write else None), where=change.where
    )
    return _number(client, query, source, parameters)


def names_keys(where: ast.Expression | None) -> bool:
    """Return whether a condition is only true for keys that it names, as in ``key = 'ann' AND age > 40``."""
    match where:
        case ast.And(terms):
            return any(map(names_keys, terms))
        case ast.Compare("=", ast.Column(("key",)), ast.Literal()):
            return True
        case ast.In(ast.Column(("key",)), items, False, None):
            return all(isinstance(item, ast.Literal) for item in items)
    return False


COUNT: Final = ast.Item(ast.Call("count", (ast.Star(),)))


def _number(client: Client, statement: ast.Statement, source: str, parameters: dict[str, Any] | None = None) -> int:
    ((count,),) = client.run(statement, parameters or None, source=source).rows
    return int(count)


def _committed(client: Client, namespace: ast.Name) -> tuple[int | None, bool]:
    """Return the number of pairs in a namespace, and whether the namespace keeps no history.

    The number is None if the namespace does not exist. Count outside of the user's transaction. Otherwise COMMIT would
    fail if another user changed a pair meanwhile.
    """
    with client.sibling() if client.transaction_state == "open" else nullcontext(client) as other:
        counts = {name: count for name, _, count in other.run(ast.ShowNamespaces()).rows}
        if namespace.text not in counts:
            return None, False
        return counts[namespace.text], ("setting", "history", "0 seconds") in other.run(ast.Describe(namespace)).rows
