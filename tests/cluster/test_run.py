"""The short form of ``tests.cluster.run``: two random faults."""

from __future__ import annotations

import subprocess
import sys
import warnings

import pytest

from tests.cluster import members, network

pytestmark = pytest.mark.long


@pytest.mark.guarantee("etcd")
@pytest.mark.timeout(400)
def test_a_cluster_under_faults() -> None:
    command = [sys.executable, "-m", "tools.soak", "--only", "cluster", "--seconds", "1", "--turn-seed"]
    done = subprocess.run([*command, "1"], text=True, stdout=subprocess.PIPE, check=False)
    print(done.stdout)
    assert not done.returncode
    if members.MISSING in done.stdout:
        pytest.skip(members.MISSING)
    if network.MISSING in done.stdout:
        warnings.warn(network.MISSING, stacklevel=1)
