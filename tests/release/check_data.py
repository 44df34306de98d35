"""What each release wrote opens completely with the current code.

Every release is extracted from git, and runs the scripts in ``programs``. This module needs the git history, so pytest
only collects it when ``make check-release`` names it.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import kvql
from tests.release.programs.stored_data import EXPORTS, is_at_least, namespaces, rows, statements
from tests.release.releases import ROOT, commits, environment_of, tree_of, version_of
from tests.servers import BIN

PROGRAMS = Path(__file__).with_name("programs")
COMMITS = {version_of(release): commit for release, commit in commits().items()}
MEMBERS = "SELECT key, CASE WHEN key.type <> 'LIST' THEN member END, score, value FROM MEMBERS OF lists"
"""An import renumbers the items of a list, so only their order counts."""

pytestmark = [pytest.mark.long, pytest.mark.parametrize("version", COMMITS)]


def run(command, folder, tree=ROOT):
    """Run a command with the code of a tree, and return its output."""
    done = subprocess.run(command, cwd=folder, env=environment_of(tree), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def compare(connection, expected):
    for query, wanted in expected.items():
        assert rows(connection, query) == wanted, query


def use(connection, version):
    for statement in statements("use", version):
        if not statement.startswith("FAILS "):
            connection.execute(statement)
            continue
        _, code, text = statement.split(" ", 2)
        with pytest.raises(kvql.Error) as caught:
            connection.execute(text)
        assert caught.value.sqlstate == code, text


def check_store(folder, expected, version):
    """Compare a store before and after its upgrade, and then check that its definitions and history still work."""
    with kvql.connect(folder, autocommit=True, read_only=True) as connection:
        compare(connection, expected)
    with kvql.connect(folder, autocommit=True) as connection:
        compare(connection, expected)
        connection.execute("CREATE ROLE upgraded")
        connection.execute("DROP ROLE upgraded")
        connection.execute("VACUUM")
    with kvql.connect(folder, autocommit=True) as connection:
        compare(connection, expected)
        use(connection, version)
    run([BIN / "kvql-server", "verify", folder], folder.parent)


def definition(connection, name, version):
    """Return the statements that define a namespace, as far as a release's exports record them."""
    found = [statement for (statement,) in connection.execute(f"SHOW CREATE TABLE {name}")]
    if is_at_least(version, "0.3"):
        return found
    return [statement for statement in found if not statement.startswith("CREATE INDEX")]


def check_exports(folder, version):
    """Import each export into a new store, and compare the result with the store that it came from."""
    with (
        kvql.connect(folder / "store", autocommit=True, read_only=True) as source,
        kvql.connect(":memory:", autocommit=True, files=folder / "exports") as target,
    ):
        for name in namespaces(source):
            target.execute(f"IMPORT FROM '{name}.kvql' INTO {name}")
        for name in namespaces(source):
            query = f"SELECT key, value::text, key.type, key.expires_at FROM {name}"
            assert rows(target, query) == rows(source, query), query
            if name != "plans":  # a materialized view is exported as a table
                assert definition(target, name, version) == definition(source, name, version)
        if is_at_least(version, "0.6"):
            assert target.execute(MEMBERS).fetchall() == source.execute(MEMBERS).fetchall()
        for name, formats in EXPORTS.items():
            for extension in (one for one, first in formats.items() if is_at_least(version, first)):
                target.execute(f"DELETE FROM {name} WHERE TRUE")
                target.execute(f"IMPORT FROM '{name}.{extension}' INTO {name}")
                query = f"SELECT key, * FROM {name}"
                assert rows(target, query) == rows(source, query), extension


@pytest.mark.guarantee("upgrades")
def test_the_store_its_backups_and_its_exports(version, tmp_path):
    tree = tree_of(COMMITS[version])
    output = run([sys.executable, PROGRAMS / "stored_data.py", version], tmp_path, tree)
    assert output.startswith(str(tree)), "the data must be written by the release"
    expected = json.loads((tmp_path / "expected.json").read_text("utf-8"))
    if is_at_least(version, "0.2"):
        check_exports(tmp_path, version)
    check_store(tmp_path / "store", expected, version)
    check_store(tmp_path / "backup", expected, version)
    if is_at_least(version, "0.5"):
        run([BIN / "kvql-server", "restore", (tmp_path / "continuous").as_uri(), "restored"], tmp_path)
        check_store(tmp_path / "restored", expected, version)


def test_objects_and_pickles(version, tmp_path):
    command = [sys.executable, PROGRAMS / "stored_objects.py", version]
    run(command, tmp_path, tree_of(COMMITS[version]))
    run([*command, "read"], tmp_path)
