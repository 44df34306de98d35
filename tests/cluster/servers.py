"""Three servers with one store in three members of etcd, each pair on its own host."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvql_server.engines.etcd import address
from kvql_server.engines.etcd.cluster import Cluster
from kvql_server.engines.etcd.members import EtcdMember
from kvql_server.system import certs, exits

from tests.cluster import clocks
from tests.cluster.members import EtcdCluster
from tests.cluster.network import Loopback
from tests.servers import BIN, USERS
from tools.processes import free_ports

COUNT: Final = 3
ENOUGH_BYTES: Final = 2 << 30
"""A quota of etcd that no run uses up."""
_MAY_END: Final = (0, exits.STOPPED, exits.FOLDER, -signal.SIGKILL, -signal.SIGTERM)
"""The exit codes of a server that was killed or replaced, or that could not reach etcd when it was started."""


class Servers:
    """The processes of a cluster. ``clocks`` has, for each server, by how many seconds its clock is ahead, and how fast
    it runs."""

    def __init__(
        self,
        folder: Path,
        network: Loopback,
        lease_s: int,
        *,
        quota_bytes: int = ENOUGH_BYTES,
        clocks: Sequence[tuple[float, float]] = ((0.0, 1.0),) * COUNT,
    ) -> None:
        self.folder = folder
        self.network = network
        self._lease_s = lease_s
        self._clocks = clocks
        self._quota_bytes = quota_bytes
        self.etcd = EtcdCluster(folder, COUNT, *self._quota(), network=network)
        self.ports = free_ports(COUNT)
        self.places = [f"{network.address(number)}:{port}" for number, port in enumerate(self.ports)]
        found = address.read(self._engine())
        self._keys = Cluster([EtcdMember(member, found) for member in found.members])
        certs.make(folder / "certs", ["localhost", *map(network.address, range(COUNT))])
        self.processes = [self.start(number) for number in range(COUNT)]

    def _quota(self) -> tuple[str, str]:
        return "--quota-backend-bytes", str(self._quota_bytes)

    def _engine(self) -> str:
        return self.etcd.url("shop", lease=self._lease_s, quota=self._quota_bytes)

    def start(self, number: int) -> subprocess.Popen[bytes]:
        data = self.folder / f"server-{number}"
        data.mkdir(exist_ok=True)
        (data / "users.json").write_text(json.dumps(USERS))
        clock = self._clocks[number]
        program = [str(BIN / "kvql-server")]
        if clock != (0.0, 1.0):
            program = [sys.executable, clocks.__file__, *map(str, clock)]
        with (self.folder / f"server-{number}.log").open("ab") as log:
            return subprocess.Popen(
                [
                    *self.network.on(number), *program, "start", "--data", str(data),
                    "--certs", str(self.folder / "certs"), "--listen", self.places[number],
                    "--engine", self._engine(), "--checkpoint-interval", "2",
                ],
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=log,
            )  # fmt: skip

    def leader(self) -> int | None:
        """Return the number of the server that leads, or None."""
        try:
            found = self._keys.get(b"shop/leader")
        except OSError:
            return None
        url = "" if found is None else json.loads(found)["url"]
        # the name of the host may differ: a server on 127.0.0.1 is called localhost
        return next((number for number, port in enumerate(self.ports) if url.endswith(f":{port}")), None)

    def revive(self) -> None:
        """Start the servers again that have ended."""
        for number, process in enumerate(self.processes):
            code = process.poll()
            if code is not None:
                assert code in _MAY_END, f"server {number} has ended with {code}"
                self.processes[number] = self.start(number)

    def raise_quota(self) -> None:
        """Use a larger quota for all processes that are started from now on."""
        self._quota_bytes = ENOUGH_BYTES
        self.etcd.options = self._quota()

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self._keys.close()
        self.etcd.stop()
