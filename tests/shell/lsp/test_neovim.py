"""The set-up for Neovim in ``docs/guides/shell.md`` works."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests import needs
from tests.checkout import ROOT
from tests.shell.conftest import environment

pytestmark = pytest.mark.long

SESSION = """
local seen = {}
vim.wait(60000, function() return #vim.diagnostic.get(0) > 0 end)
local mistake = vim.diagnostic.get(0)[1]
seen.mistake = vim.api.nvim_buf_get_text(0, mistake.lnum, mistake.col, mistake.end_lnum, mistake.end_col, {})[1]
local function colour() return (vim.lsp.semantic_tokens.get_at_pos(0, 0, 0) or {})[1] end
vim.wait(60000, function() return colour() ~= nil end)
seen.colour = colour().type
local place = { textDocument = { uri = vim.uri_from_bufnr(0) }, position = { line = 1, character = 14 } }
seen.completion = vim.lsp.buf_request_sync(0, "textDocument/completion", place, 60000)[1].result.items[1].label
vim.lsp.buf.format({ timeout_ms = 60000 })
seen.lines = vim.api.nvim_buf_get_lines(0, 0, -1, true)
io.stdout:write(vim.json.encode(seen))
"""


def test_neovim(tmp_path: Path) -> None:
    nvim = needs.program("nvim", "conda-forge has the package nvim")
    page = (ROOT / "docs" / "guides" / "shell.md").read_text(encoding="utf-8")
    (setup,) = re.findall(r"```lua\n(.*?)```", page, re.DOTALL)
    (tmp_path / "init.lua").write_text(setup)
    (tmp_path / "session.lua").write_text(SESSION)
    (tmp_path / "lsp").mkdir()
    (tmp_path / "a.kvql").write_text("create table t(weight int);\nselect '😀', wieght from t\n", encoding="utf-8")
    done = subprocess.run(
        [nvim, "--headless", "-n", "-u", "init.lua", "a.kvql", "-c", "luafile session.lua", "-c", "qall!"],
        cwd=tmp_path,
        env=environment(tmp_path, PATH=f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=200,
    )
    assert done.stdout, done.stderr
    assert json.loads(done.stdout) == {
        "mistake": "wieght",
        "colour": "keyword",
        "completion": "weight",
        "lines": ["CREATE TABLE t (weight int);", "SELECT '😀', wieght FROM t;"],
    }
