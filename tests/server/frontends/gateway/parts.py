"""Start a server, gateways, memcached nodes and nginx for tests, on free ports of this machine."""

from __future__ import annotations

import http.client
import os
import signal
import subprocess
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from tests import preloaded
from tests.servers import BIN, WAIT_S, Server
from tools import edge, processes

MISSING = "nginx or memcached is not installed; on Debian: apt-get install nginx-light memcached"
PASSWORD = "five words, and no name"


def _answers(port: int) -> bool:
    return edge.status(port, "/shop/absent") == 404


class Answer(NamedTuple):
    status: int
    body: bytes
    headers: dict[str, str]


def get(port: int, path: str, method: str = "GET", headers: dict[str, str] | None = None) -> Answer:
    """Send a request with exactly this path, and return the answer."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_S)
    try:
        connection.putrequest(method, path, skip_accept_encoding=True)
        for name, value in (headers or {}).items():
            connection.putheader(name, value)
        connection.endheaders()
        answer = connection.getresponse()
        return Answer(answer.status, answer.read(), {name.lower(): value for name, value in answer.getheaders()})
    finally:
        connection.close()


class Edge:
    """A server with the public namespace ``shop``, a gateway that fills three memcached nodes, and two nginx."""

    def __init__(self, folder: Path, *options: str) -> None:
        if not edge.program_path("nginx") or not edge.program_path("memcached"):
            pytest.skip(MISSING)
        self.folder = folder
        self.options = options
        self.server = Server(folder / "server", keeps_port=True)
        self.server.folder.mkdir()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.gateway, self.cache, self.memcached, *self.nodes = processes.free_ports(6)

    def start(self) -> Edge:
        self.server.start()
        with self.server.connect("shop") as admin:
            admin.execute("CREATE NAMESPACE shop WITH (public = TRUE, keys = 'text', types = 'name')")
            admin.execute("CREATE USER edge PASSWORD ?", [PASSWORD])
            admin.execute("GRANT gateway TO edge")
        for number in range(len(self.nodes)):
            self.start_node(number)
        self.start_gateway()
        places = [f"127.0.0.1:{port}" for port in self.nodes]
        for kind, port in (("cache", self.cache), ("memcached", self.memcached)):
            configuration = edge.nginx(self.folder / kind, kind, port, [f"127.0.0.1:{self.gateway}"], places)
            self.run(kind, [str(edge.program_path("nginx")), "-c", str(configuration)])
            processes.wait(partial(_answers, port), f"no {kind}")
        return self

    def run(self, name: str, command: list[str], **environment: str) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.processes[name] = preloaded.popen(command, stdout=log, stderr=log, env=os.environ | environment)

    def start_node(self, number: int) -> None:
        self.run(f"node-{number}", edge.memcached(self.nodes[number]))

    def start_gateway(self) -> None:
        places = ",".join(f"127.0.0.1:{port}" for port in self.nodes)
        command = self.gateway_command("edge", "--memcached", places, *self.options)
        self.run("gateway", command, KVQL_PASSWORD=PASSWORD)
        processes.wait(lambda: edge.status(self.gateway, "/shop/absent") == 404, "the gateway has no copy")

    def gateway_command(self, user: str, *options: str) -> list[str]:
        url, listen = f"kvql://{user}@localhost:{self.server.port}", f"127.0.0.1:{self.gateway}"
        return [str(BIN / "kvql-server"), "gateway", url, "--ca", str(self.server.ca), "--listen", listen, *options]

    def end(self, name: str, how: int = signal.SIGTERM) -> int:
        """End a process, and return its exit code."""
        process = self.processes.pop(name)
        process.send_signal(how)
        return process.wait(WAIT_S)

    def stop(self) -> None:
        for name in list(self.processes):
            self.processes[name].send_signal(signal.SIGCONT)
            self.end(name)
        self.server.stop()
