"""Run SeaweedFS as an S3 on this machine, and a proxy that loses its answers."""

from __future__ import annotations

import json
import socket
import subprocess
import threading
from contextlib import contextmanager, suppress

from kvql_server.system.backup_options import S3Address
from kvql_server.tools.continuous_backup.errors import Away
from kvql_server.tools.continuous_backup.in_s3 import InS3

from tests import needs
from tests.servers import wait_until
from tools.processes import free_ports

KEYS = {"AWS_ACCESS_KEY_ID": "madeupkeyid", "AWS_SECRET_ACCESS_KEY": "made-up-secret-hush"}
BUCKET = "backups"


@contextmanager
def started(folder):
    """Yield the port of S3. ``KEYS`` must be in the environment."""
    program = needs.program("weed", "micromamba install -c conda-forge seaweedfs")
    credentials = {"accessKey": KEYS["AWS_ACCESS_KEY_ID"], "secretKey": KEYS["AWS_SECRET_ACCESS_KEY"]}
    identity = {"name": "tests", "credentials": [credentials], "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    names = [f"-{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = free_ports(len(names))
    command = [
        program, "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false",
        "-master.peers=none", "-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.preStopSeconds=0",
        "-s3", "-s3.config=s3.json", "-s3.port.iceberg=0",
        *(f"{name}={port}" for name, port in zip(names, ports, strict=True)),
    ]  # fmt: skip
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        place = InS3(S3Address(BUCKET, "ready", f"http://127.0.0.1:{ports[0]}", "us-east-1"))

        def is_ready():
            assert process.poll() is None, (folder / "log").read_text()
            with suppress(Away):
                # the first put creates the bucket, and the second one waits for its volumes
                return [place.put(name, bytes(10_000)) for name in ("one", "two")]

        wait_until(is_ready)
        yield ports[0]
    finally:
        process.kill()  # it needs half a minute after SIGTERM
        process.wait()


class Proxy:
    """Passes requests on. ``fate`` gets the first bytes of each, and returns "pass", "lose" or "freeze"."""

    def __init__(self, port):
        self.fate = lambda request: "pass"
        self._target = port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=self._listener.accept()[:1], daemon=True).start()

    def _serve(self, client):
        fates = ["pass"]

        def answer():
            with suppress(OSError):
                while (data := server.recv(1 << 16)) and fates[-1] != "lose":
                    client.sendall(data)
                client.shutdown(socket.SHUT_RDWR)

        with suppress(OSError), client, socket.create_connection(("127.0.0.1", self._target)) as server:
            threading.Thread(target=answer, daemon=True).start()
            while data := client.recv(1 << 16):
                if data.startswith((b"PUT /", b"GET /", b"HEAD /", b"POST /", b"DELETE /")):
                    fates.append(self.fate(data))
                if fates[-1] != "freeze":
                    server.sendall(data)
            server.shutdown(socket.SHUT_RDWR)

    def close(self):
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
