"""``make test-changed`` finds the tests of the packages that have changed."""

import subprocess

import pytest

from tests import changed
from tests.checkout import ROOT


@pytest.mark.parametrize(("file", "expected"), [
    ("server/kvql_server/sql/vectors/expression_compiler.py", [changed.GOLDEN, "tests/server/sql/vectors"]),
    ("kvql/parser/build/gone.py", [changed.GOLDEN, "tests/kvql/parser/test_errors.py"]),
    ("shell/kvql_shell/prompt/names.py", [changed.GOLDEN, "tests/shell/prompt"]),
    ("tests/kvql/test_codec.py", ["tests/kvql/test_codec.py"]),
    ("tests/twin/intended.py", ["tests/twin"]),
    ("tests/golden/json/new.kvql", ["tests/golden/test_golden.py"]),
    ("tests/mutation/faults.py", ["tests/tools/test_mutation.py"]),
    ("tests/shell/subcommands/test_copy_command.py", ["tests/shell/subcommands/test_guarded_copy.py"]),
    (".ci/run", ["tests/tools/test_selection.py"]),
    ("docs/guides/dict.md", ["tests/docs"]),
    ("pyproject.toml", ["tests/project"]),
])  # fmt: skip
def test_a_file_selects_the_tests_of_its_package(file, expected):
    selected = changed.select([file])
    assert set(expected) <= set(selected)
    assert {"tests", "tests/kvql", "tests/server", "tests/shell"}.isdisjoint(selected)


def is_selected(test, file):
    return any(f"{test}/".startswith(f"{one}/") for one in changed.tests_for(file))


@pytest.mark.parametrize(("file", "test"), [
    ("kvql/mapping/store.py", "tests/kvql/test_dict_methods.py"),
    ("server/kvql_server/executor/limits/quotas.py", "tests/server/executor/test_quotas.py"),
    ("server/kvql_server/statements/check_access.py", "tests/rights/test_check_access.py"),
    ("server/kvql_server/transaction/read_digest.py", "tests/server/statements/undoing/test_client_reads.py"),
    ("server/kvql_server/sql/expressions/library/types/base.py",
     "tests/server/frontends/postgres/test_copy_columns.py"),
    ("server/kvql_server/statements/admin/grants.py", "tests/rights/test_taken_away.py"),
])  # fmt: skip
def test_a_module_selects_its_own_tests_in_other_folders(file, test):
    assert is_selected(test, file)
    assert not is_selected(test, "shell/kvql_shell/lsp/gone.py")


def test_no_test_is_selected_twice_or_after_its_removal():
    files = ["tests/server/sql/test_query_limits.py", "tests/server/sql/helper.py", "tests/kvql/test_gone.py"]
    assert changed.select(files) == ["tests/server/sql"]


def test_the_listed_tests_exist():
    assert all((ROOT / test.partition("::")[0]).exists() for tests in changed.OTHERS.values() for test in tests)


@pytest.mark.long
def test_committed_edited_and_new_files_have_changed(tmp_path, monkeypatch):
    def git(*arguments):
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *arguments], cwd=tmp_path, check=True)

    git("init", "-q")
    for names in (["same", "edited"], ["committed"]):
        for name in names:
            (tmp_path / name).write_text(name)
        git("add", ".")
        git("commit", "-qm", "a change")
    (tmp_path / "edited").write_text("again")
    (tmp_path / "new file").touch()
    monkeypatch.setattr(changed, "ROOT", tmp_path)
    assert sorted(changed.changed_files("HEAD~")) == ["committed", "edited", "new file"]
    with pytest.raises(SystemExit, match="nowhere"):
        changed.changed_files("nowhere")
