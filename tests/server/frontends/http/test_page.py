"""Runs the examples of docs/guides/http.md against a server, and compares the output."""

import re
import subprocess

import pytest

from tests import needs
from tests.docs.test_documents import BLOCKS, ROOT
from tests.servers import WAIT_S


def without_revisions(text):
    return re.sub(r'"revision":\d+', "", text)


@pytest.mark.long
def test_the_examples_print_what_the_page_shows(admin, web):
    needs.program("curl", "apt install curl")
    needs.program("node", "apt install nodejs")

    def run(*command):
        command = [part.replace("localhost:8080", f"127.0.0.1:{web.http_port}") for part in command]
        return subprocess.run(command, env=web.environment, capture_output=True, text=True, timeout=WAIT_S).stdout

    blocks = [block for block in BLOCKS if block.page == ROOT / "docs/guides/http.md"]
    assert {block.label for block in blocks} == {"text", "console", "js"}
    for block in blocks:
        if block.label == "js":
            assert run("node", "--input-type=module", "-e", block.text) == block.text.rpartition("// ")[2]
        for part in re.split(r"^\$ ", block.text, flags=re.MULTILINE)[1:]:
            command, _, shown = part.partition("\n")
            assert without_revisions(run("sh", "-c", command)) == without_revisions(shown)
