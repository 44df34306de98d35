"""Check ``kvql copy --if-revision``: the copy must make exactly the changes that its dry run has shown.

The dry run prints a *guard*, which is a digest of the differences followed by the target's revision. The digest covers
both sides, and the revision lets an error name the target's changes. A plain revision number only guards the target.

The check runs in the copy's own transaction, and reads each namespace in full. So if somebody writes between the check
and the commit, the commit conflicts, and the check in the next attempt finds the change.

A file whose table has a default such as ``now()`` never matches its dry run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from hashlib import blake2b, scrypt
from itertools import groupby
from typing import TYPE_CHECKING, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.files.description import views_of
from kvql.files.host import namespaces
from kvql.language.full_names import own_name
from kvql.language.names import listed
from kvql.parser.scripts import parse
from kvql_shell.scripts.undo import revision_now
from kvql_shell.subcommands import copy_views
from kvql_shell.subcommands.key_sample import KeySample

if TYPE_CHECKING:
    from kvql.client import Client

_HINT: Final = "nothing was changed; run the copy with --dry-run to review it again, and use the value that it prints"
_DIGEST_DIGITS: Final = 20
"""More than a revision number has. A guard only contains digits, so that scripts can treat it as one number."""


def guard_of(reviewed: object, revision: int) -> str:
    """Return the value for ``--if-revision``. It ends up in logs, so a slow hash protects any secrets."""
    quick = blake2b(repr(reviewed).encode()).digest()
    number = int.from_bytes(scrypt(quick, salt=b"kvql copy %d" % revision, n=1 << 13, r=8, p=1, dklen=16))
    smallest = 10 ** (_DIGEST_DIGITS - 1)
    return f"{smallest + number % (9 * smallest)}{revision}"


def has_digest(guard: str) -> bool:
    return len(guard) > _DIGEST_DIGITS


def revision_in(guard: str) -> int:
    return int(guard[_DIGEST_DIGITS:] if has_digest(guard) else guard)


def changed_since_review() -> Error:
    message = "the copy no longer matches its dry run: the source or the options have changed since then"
    return errors.error(errors.NOT_READY, message, hint=_HINT)


def check_unchanged(
    target: Client,
    revision: int,
    names: Sequence[str],
    views: Collection[str],
    materialized: Collection[str] = (),
    prefix: str = "",
) -> None:
    """Raise an error that lists the changes to these namespaces and views since ``revision``, if there are any.

    Also raise an error if the history no longer reaches back that far, because nothing can be proven then.
    ``materialized`` names those of the views that PURGE can erase, as it does tables. Only the keys that start
    with ``prefix`` are compared.
    """
    newest = revision_now(target)
    if revision > newest:
        message = f"the target has no revision {revision}: its newest revision is {newest}"
        raise errors.error(errors.NOT_READY, message, hint=_HINT)
    existing = set(namespaces(target))
    guarded = {*names, *views}
    existing_views = set(views_of(target, copy_views.KINDS))
    tables = existing - existing_views
    missing = sorted((set(names) - existing) | (set(materialized) - existing_views))
    lacks_view = not existing_views.issuperset(views)
    changed: dict[str, str] = {}
    for name, change, statements in _changed_definitions(target, revision):
        if change == "renamed" and name not in guarded and _is_unrelated_rename(name, statements, guarded):
            continue
        # A renamed table or view is listed under its new name, and an erased table without its name. Either may be
        # the one that is missing now.
        may_be_table = bool(missing) and change in ("renamed", "erased")
        may_be_view = lacks_view and change == "renamed" and name not in tables
        if name in guarded or may_be_table or may_be_view:
            changed[name] = change
    lines = []
    for name, change in sorted(changed.items()):
        lines.append(f"{listed(missing)} may have been erased" if change == "erased" else f"{name} was {change}")
    for name in names:
        # a namespace that came or went has no earlier state to compare with
        if name in existing and changed.get(name, "altered") == "altered":
            keys = _changed_keys(target, revision, name, prefix)
            if keys.total:
                lines.append(f"changed keys in {name}: {keys.listed()}")
    if lines:
        message = f"the target has changed since revision {revision}: {'; '.join(lines)}"
        raise errors.error(errors.NOT_READY, message, hint=_HINT)


def _changed_definitions(target: Client, revision: int) -> Iterator[tuple[str, str, str]]:
    """Yield each name whose definition has changed, the kind of change and the commit's statements, newest first."""
    for _, _, _, changes, _, statements, *_ in target.run("SHOW HISTORY WHERE revision > ?", (revision,)).rows:
        for name, counts in changes.to_python().items():
            change = counts.get("definition")
            if change is not None:
                yield name, change, statements or ""


def _is_unrelated_rename(new_name: str, statements: str, guarded: Collection[str]) -> bool:
    """Return whether a commit's statements explain a new name, and alter only what the copy doesn't include."""
    try:
        parsed = parse(statements)
    except Error:  # the history truncates long statements
        return False
    # the session's search path and case folding aren't recorded, so ignore the schema and the case
    names = {own_name(name).lower() for name in guarded}
    new_names: set[str] = set()
    for statement in parsed:
        if not isinstance(statement, ast.Alter) or statement.kind not in ("TABLE", "VIEW", "MATERIALIZED VIEW"):
            return False
        old_name = own_name(statement.name.text).lower()
        if old_name in names:
            return False
        for alteration in statement.actions:
            if alteration.action == "RENAME" and alteration.new_name is not None:
                new_names.add(own_name(alteration.new_name.text).lower())
            elif alteration.action == "SET_SCHEMA":
                new_names.add(old_name)
    # the rename itself may be missing, because SHOW HISTORY omits the statements on a table whose history has ended
    return own_name(new_name).lower() in new_names


def _changed_keys(target: Client, revision: int, name: str, prefix: str) -> KeySample:
    then = ast.DiffState(ast.Name(name), ast.AsOf(revision=ast.Literal(revision)))
    try:
        rows = target.run(ast.ShowDiff(then, verbose=True)).rows
        keys = (key for _, _, key, *_ in rows if key is not None and key.startswith(prefix))
        return KeySample.of(key for key, _ in groupby(keys))  # a key has one row for each changed field
    except Error as e:
        if e.sqlstate != errors.COMPACTED:
            raise
        message = f"cannot tell whether {name} has changed since revision {revision}: {e.message}"
        raise errors.error(errors.COMPACTED, message, hint=_HINT) from None
