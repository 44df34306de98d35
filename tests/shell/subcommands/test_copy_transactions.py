"""After a failed commit, ``kvql copy`` retries, falls back to smaller commits or gives up, depending on the error."""

import pytest
from kvql_shell.subcommands.copy_transactions import ATTEMPTS, NoSingleCommit, in_one_commit, recoverable

from kvql import ast, errors
from kvql.client import connect


@pytest.fixture
def target():
    with connect(":memory:") as client:
        yield client


@pytest.mark.parametrize(
    ("sqlstate", "is_guarded", "attempts", "raised"),
    [
        (errors.CONFLICT, True, ATTEMPTS, NoSingleCommit),
        (errors.OUTCOME_UNKNOWN, False, ATTEMPTS, NoSingleCommit),
        (errors.OUTCOME_UNKNOWN, True, 1, NoSingleCommit),
        (errors.LIMIT, False, 1, NoSingleCommit),
        ("23503", False, 1, NoSingleCommit),
        (errors.PERMISSION_DENIED, False, 1, errors.Error),
    ],
)
def test_the_error_of_a_commit_decides_what_follows(target, monkeypatch, sqlstate, is_guarded, attempts, raised):
    run = target.run
    commits = []

    def fail_to_commit(statement):
        if not isinstance(statement, ast.Commit):
            return run(statement)
        commits.append(statement)
        raise errors.error(sqlstate, "the commit failed")

    monkeypatch.setattr(target, "run", fail_to_commit)
    with connect(":memory:") as source, pytest.raises(raised):
        in_one_commit(source, target, lambda: run("PUT a 1"), lambda _: True, is_guarded=is_guarded)
    assert (len(commits), list(run("COUNT").rows)) == (attempts, [(0,)])


@pytest.mark.parametrize(("sqlstate", "raised"), [(errors.CONFLICT, errors.Error), (errors.INVALID, NoSingleCommit)])
def test_a_copy_does_not_go_on_without_its_transaction(target, sqlstate, raised):
    target.run("BEGIN")
    with pytest.raises(raised), recoverable(target):
        target.run("ROLLBACK")
        raise errors.error(sqlstate, "the transaction was lost")
