"""docs/guides/scaling.md: run its gateway commands as they are printed."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests import checkout
from tests.server.frontends.gateway.parts import MISSING
from tests.servers import wait_until
from tools import edge, processes

PAGE = (checkout.ROOT / "docs/guides/scaling.md").read_text(encoding="utf-8")


@pytest.mark.long
def test_the_tour(tmp_path: Path) -> None:
    """Other programs may use the ports of the page, so this test uses others."""
    if not edge.program_path("nginx") or not edge.program_path("memcached"):
        pytest.skip(MISSING)
    checkout.prepare(tmp_path)
    first = three_free_ports()
    blocks = re.findall(r"^```sh edge\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    assert len(blocks) == 6

    def run(block: str) -> str:
        for number in range(3):
            block = block.replace(f"localhost:{8081 + number}", f"localhost:{first + number}")
        environment = os.environ | {"KVQL_EDGE_PORT": str(first)}
        done = subprocess.run(
            ["sh", "-ec", block], cwd=tmp_path, env=environment, text=True, capture_output=True, check=False
        )
        assert not done.returncode, f"{block}\n{done.stdout}{done.stderr}"
        return done.stdout

    try:
        run(blocks[0])
        wait_until(lambda: run(blocks[1]).split() == ["5", "5", "5"])
        wait_until(lambda: run(blocks[2]).split()[-1] == "6")
        wait_until(lambda: run(blocks[3]).strip().endswith("<h1>Apples</h1>"))
        assert run(blocks[4]).split() == ["6"]
    finally:
        run(blocks[5])
    assert not list((tmp_path / "data" / "edge").glob("*.pid"))


def three_free_ports() -> int:
    """Return the first of three ports that follow each other, and that no program uses."""
    while True:
        [port] = processes.free_ports(1)
        if not edge.status(port + 1, "/") and not edge.status(port + 2, "/"):
            return port
