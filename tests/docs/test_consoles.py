"""Runs the blocks ``console`` of README and some other pages in a shell, in their order, and compares the output.

``$ cat FILE`` shows a file. If it does not exist yet, it is created with the text that the block shows.
"""

import os
import re
import subprocess

import pytest

from tests import needs
from tests.docs.test_documents import BLOCKS, ROOT
from tests.servers import BIN

PAGES = [
    ROOT / "README.md",
    ROOT / "docs/guides/files.md",
    ROOT / "docs/guides/shell.md",
    ROOT / "docs/guides/scripts.md",
    ROOT / "docs" / "guides" / "json.md",
    ROOT / "docs" / "reference" / "scripts.md",
]


def timeless(text):
    return re.sub(r" in [0-9.]+ s\b", " in 0.0 s", text)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_commands_print_what_the_page_shows(page, tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    environment = {**os.environ, "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}", "HOME": str(tmp_path)}
    text = "".join([block.text for block in BLOCKS if (block.page, block.label) == (page, "console")])
    for part in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]:
        command, _, shown = part.partition("\n")
        if command.startswith("cat ") and not (tmp_path / command[4:]).exists():
            (tmp_path / command[4:]).write_text(shown, encoding="utf-8")
        done = subprocess.run(
            ["sh", "-c", command],
            cwd=tmp_path,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
        )
        assert (re.sub(r"(?<=--if-revision )\d+", "…", timeless(done.stdout)), done.returncode) == (shown, 0), command


@pytest.mark.long
def test_the_guide_moves_a_database_of_sqlite(tmp_path):
    needs.program("sqlite3", "apt-get install sqlite3")
    test_commands_print_what_the_page_shows(ROOT / "docs" / "guides" / "moving.md", tmp_path)
