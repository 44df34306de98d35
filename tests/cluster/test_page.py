"""docs/guides/scaling.md: run its etcd commands as they are printed."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests import checkout
from tests.cluster.members import MISSING

pytestmark = pytest.mark.long


PAGE = (checkout.ROOT / "docs/guides/scaling.md").read_text(encoding="utf-8")


def test_the_tour(tmp_path: Path) -> None:
    if shutil.which("etcd") is None:
        pytest.skip(MISSING)
    checkout.prepare(tmp_path)
    blocks = re.findall(r"^```sh cluster\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    assert len(blocks) == 4
    outputs = []
    try:
        for block in blocks:
            done = subprocess.run(["sh", "-ec", block], cwd=tmp_path, text=True, capture_output=True, check=False)
            assert not done.returncode, f"{block}\n{done.stdout}{done.stderr}"
            outputs.append(done.stdout)
    finally:
        subprocess.run(["make", "cluster-down"], cwd=tmp_path, check=False, capture_output=True)
    assert re.search(r"price\s+6$", outputs[1].strip())
    assert "started again: server-1\n" in outputs[2]
    assert not list((tmp_path / "data" / "cluster").glob("*.pid"))
