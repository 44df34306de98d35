"""Run the scripts and examples whose output a release has recorded, and record each difference for ``checking``.

These cases run only in the folder that ``checking`` assembles, where the manual and the scripts are the release's.
"""

import json
import os
import re
import subprocess

import pytest

import kvql
from tests.docs import operations, test_consoles
from tests.docs.test_documents import BLOCKS, ROOT, TOUR, blocks, logged_in
from tests.golden import harness, test_golden
from tests.release import differences
from tests.servers import BIN, PASSWORDS
from tools.reference import examples


@pytest.fixture
def record(record_property):
    def record(found):
        for difference in found:
            record_property("difference", json.dumps(difference))

    return record


def compared(path, released, ran):
    return differences.between_transcripts(str(path.relative_to(ROOT)), released, ran)


def session(page, text, connect):
    statements = re.findall(r"^> (.*?;)$", text, re.MULTILINE | re.DOTALL)
    script = harness.Script(page, "\n".join(statements).replace("\n  ", "\n"))
    return compared(page, text, harness.through_api(script, connect))


@pytest.mark.parametrize("path", test_golden.LOCAL, ids=test_golden.name)
def test_script_in_a_folder(path, tmp_path, record):
    script = harness.read(path)
    ran = harness.through_api(script, lambda _: kvql.connect(tmp_path / "store", autocommit=True))
    record(compared(path, script.expected(), ran))


@pytest.mark.parametrize("path", test_golden.REMOTE, ids=test_golden.name)
def test_script_on_a_server(path, server_of, record):
    script = harness.read(path)
    server = server_of("hashtable")
    server.drop_namespaces()
    ran = harness.through_api(script, lambda name: test_golden._session(server, script, name))
    record(compared(path, script.expected(), ran))


@pytest.mark.parametrize("block", blocks("kvql-session"))
def test_session(block, record):
    record(session(block.page, block.text, lambda _: examples.connect(block.setup)))


def test_tour(record):
    tour = "\n".join(block.text for block in TOUR)
    # only the shell asks questions, and says how to undo a change
    tour = re.sub(r"^(.*\[y/N\] y|to undo it: .*|nothing was changed)\n", "", tour, flags=re.MULTILINE)
    record(session(ROOT / "README.md", tour, lambda _: examples.connect()))


def test_operations(server, record):
    passwords = dict(PASSWORDS)
    for user, text in re.findall(r"^```kvql-server user=(\w+)\n(.*?)^```", operations.TEXT, re.MULTILINE | re.DOTALL):
        record(session(ROOT / "docs/operations.md", text, logged_in(server, user, passwords[user])))
        passwords |= re.findall(r"USER (\w+) PASSWORD '([^']*)'", text)


# the page about files has moved between releases
@pytest.mark.parametrize("page", ["README.md", next(ROOT.glob("docs/**/files.md")).relative_to(ROOT).as_posix()])
def test_commands(page, tmp_path, record):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    environment = {**os.environ, "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}", "HOME": str(tmp_path)}
    text = "".join(block.text for block in BLOCKS if (block.page, block.label) == (ROOT / page, "console"))
    for part in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]:
        command, _, released = part.partition("\n")
        if command.startswith("cat ") and not (tmp_path / command[4:]).exists():
            (tmp_path / command[4:]).write_text(released, encoding="utf-8")
        line = ["sh", "-c", f'{command} 2>&1 || echo "exit code $?"']
        done = subprocess.run(line, cwd=tmp_path, env=environment, input="", capture_output=True, encoding="utf-8")
        today = test_consoles.timeless(done.stdout)
        if differences.without_advice(today) != differences.without_advice(released):
            record([differences.between_outputs(page, command, released, today)])
