"""Runs the client for Node.js, with the packages of tests/conformance."""

import json
import shutil
import subprocess

import pytest

from tests import needs
from tests.checkout import ROOT
from tests.servers import ADMIN, WAIT_S

EXAMPLE = ROOT / "examples" / "node"
INSTALLED = ROOT / "tests" / "conformance" / "node"


@pytest.mark.long
def test_the_client_writes_and_reads(server, tmp_path):
    node = needs.program("node", "apt-get install nodejs")
    if not (INSTALLED / "node_modules").exists():
        needs.missing("run: npm ci --prefix tests/conformance/node")
    own, installed = (json.loads((folder / "package.json").read_text()) for folder in (EXAMPLE, INSTALLED))
    assert own["dependencies"] == installed["dependencies"]
    copy = shutil.copytree(EXAMPLE, tmp_path / "examples" / "node", ignore=shutil.ignore_patterns("node_modules"))
    (copy / "node_modules").symlink_to(INSTALLED / "node_modules")
    (tmp_path / "proto").symlink_to(ROOT / "proto")
    command = [node, copy / "client.mjs", f"localhost:{server.port}", server.ca, ADMIN]
    output = subprocess.check_output(command, env=server.environment, text=True, timeout=WAIT_S)
    assert output == "apples 5n false\nopen true false\nsession { user: 'ann' } true\nrefused: 23505\n"
