"""``make cluster`` and ``make cluster-down``: three members of etcd and three servers on this machine, for trying out.

Everything is in the folder ``data/cluster``: the store of etcd, logs, certificates, process ids, and a script ``shell``
that connects, and one that shows who leads. All ports are free ones.
"""

from __future__ import annotations

import shlex
import shutil
import sys
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvql_server.catalog import first_start, users
from kvql_server.system import certs

from tools import processes

COUNT: Final = 3
_BIN: Final = Path(sys.executable).parent
_FOLDER: Final = Path("data/cluster")


def main(arguments: Sequence[str]) -> int:
    if arguments == ["down"]:
        processes.stop(_FOLDER)
        return 0
    if shutil.which("etcd") is None:
        print("etcd is missing; on Debian and Ubuntu: sudo apt-get install etcd-server", file=sys.stderr)
        return 2
    if list(_FOLDER.glob("*.pid")):
        revived = processes.revive(_FOLDER)
        if revived:
            print(f"started again: {', '.join(revived)}")
            return 0
        print("the cluster is running already; stop it with: make cluster-down", file=sys.stderr)
        return 2
    try:
        start(_FOLDER)
    except TimeoutError as e:
        processes.stop(_FOLDER)
        print(f"{e}; the logs are in {_FOLDER}", file=sys.stderr)
        return 1
    print(f"three servers run until you say: make cluster-down\nto connect:\n  {_FOLDER / 'shell'}")
    return 0


def start(folder: Path) -> None:
    """Start etcd, then the server that will lead, then the others. Raises TimeoutError if one does not answer."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    clients, peers, servers = processes.free_ports(COUNT), processes.free_ports(COUNT), processes.free_ports(COUNT)
    members = ",".join(f"m{number}=http://127.0.0.1:{port}" for number, port in enumerate(peers, 1))
    shutil.rmtree(folder / "etcd", ignore_errors=True)
    for number, (client, peer) in enumerate(zip(clients, peers, strict=True), 1):
        client_url, peer_url = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
        command = [
            "etcd", "--name", f"m{number}", "--data-dir", str(folder / "etcd" / str(number)),
            "--listen-client-urls", client_url, "--advertise-client-urls", client_url,
            "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url, "--initial-cluster", members,
            "--auto-compaction-mode", "periodic", "--auto-compaction-retention", "5m", "--logger", "zap",
        ]  # fmt: skip
        processes.run(folder, f"etcd-{number}", command)
    processes.wait(lambda: _is_healthy(clients[0]), "etcd does not answer")
    certs.make(folder / "certs", ["localhost"])
    (folder / first_start.PASSWORD).unlink(missing_ok=True)
    store = f"etcd://{','.join(f'127.0.0.1:{port}' for port in clients)}/shop"
    for number, port in enumerate(servers, 1):
        command = [
            str(_BIN / "kvql-server"), "start", "--data", str(folder), "--certs", str(folder / "certs"),
            "--listen", f"localhost:{port}", "--engine", store, "--create",
        ]  # fmt: skip
        log = processes.run(folder, f"server-{number}", command)
        word = "to connect" if number == 1 else "standing by"
        processes.wait(lambda log=log, word=word: word in log.read_text(), f"server {number} does not answer")  # type: ignore[misc]  # mypy cannot infer lambdas with defaults
    places = ",".join(f"localhost:{port}" for port in servers)
    connect = first_start.shell_command(
        f"kvql://{places}", users.ADMINISTRATOR, folder / "certs", folder / first_start.PASSWORD
    )
    processes.script(folder / "shell", f'{connect} "$@"')
    processes.script(folder / "status", shlex.join([str((_BIN / "kvql-server").absolute()), "status", store]))


def _is_healthy(port: int) -> bool:
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/health", timeout=5) as answer:
            return b'"true"' in answer.read()
    except OSError:
        return False


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
