"""``make edge`` and ``make edge-down``: a server, two gateways, three memcached nodes and two nginx on this machine.

Everything is in the folder ``data/edge``. The ports for HTTP begin at 8081, or at the variable KVQL_EDGE_PORT. All
others are free ones.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
import sys
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from kvql_server.catalog import first_start, users
from kvql_server.system import certs

import kvql
from tools import processes

_BIN: Final = Path(sys.executable).parent
_FOLDER: Final = Path("data/edge")
_DEPLOY: Final = Path(__file__).resolve().parent.parent / "deploy" / "edge"
_PROGRAMS: Final = ("nginx", "memcached")


def main(arguments: Sequence[str]) -> int:
    if arguments == ["down"]:
        processes.stop(_FOLDER)
        return 0
    if not has_programs():
        return 2
    if list(_FOLDER.glob("*.pid")):
        print("the edge is running already; stop it with: make edge-down", file=sys.stderr)
        return 2
    first = first_port()
    try:
        start(_FOLDER, first)
    except TimeoutError as e:
        processes.stop(_FOLDER)
        print(f"{e}; the logs are in {_FOLDER}", file=sys.stderr)
        return 1
    print(
        f"The namespace prices is public at:\n"
        f"  http://localhost:{first}/prices/    nginx with its own cache\n"
        f"  http://localhost:{first + 1}/prices/    nginx with memcached\n"
        f"  http://localhost:{first + 2}/prices/    a gateway\n"
        f"To write to it: {_FOLDER / 'shell'}\nTo stop everything: make edge-down"
    )
    return 0


def start(folder: Path, first: int) -> None:
    """Start everything. Raises TimeoutError if a process does not answer."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    [server] = processes.free_ports(1)
    _start_server(folder, server)
    start_gateways(folder, first, f"localhost:{server}", "/prices/made")


def start_gateways(folder: Path, first: int, servers: str, path: str) -> None:
    """Start memcached, the gateways and nginx in front of some servers, and wait until they all serve ``path``."""
    spare, *nodes = processes.free_ports(4)
    gateways = [f"127.0.0.1:{first + 2}", f"127.0.0.1:{spare}"]
    places = [f"127.0.0.1:{port}" for port in nodes]
    for number, port in enumerate(nodes, 1):
        processes.run(folder, f"memcached-{number}", memcached(port))
    url = f"kvql://edge@{servers}"
    for number, (address, options) in enumerate(zip(gateways, (["--memcached", ",".join(places)], []), strict=True), 1):
        command = [str(_BIN / "kvql-server"), "gateway", url, "--listen", address, *options]
        secret = {"KVQL_PASSWORD": (folder / "edge-password").read_text(), "KVQL_CA": str(folder / "certs" / "ca.pem")}
        processes.run(folder, f"gateway-{number}", command, secret)
    for number, kind in enumerate(("cache", "memcached")):
        configuration = nginx(folder / f"nginx-{kind}", kind, first + number, gateways, places)
        processes.run(folder, f"nginx-{kind}", [program_path("nginx") or "", "-c", str(configuration)])
    for port in (first, first + 1, first + 2, spare):
        processes.wait(lambda port=port: status(port, path) == 200, f"nothing answers at port {port}")  # type: ignore[misc]  # mypy cannot infer lambdas with defaults


def _start_server(folder: Path, port: int) -> None:
    """Start the server, and create the public namespace prices and the user edge."""
    command = [
        str(_BIN / "kvql-server"), "start", "--data", str(folder / "store"), "--certs", str(folder / "certs"),
        "--listen", f"localhost:{port}", "--create",
    ]  # fmt: skip
    log = processes.run(folder, "server", command)
    processes.wait(lambda: "connect" in log.read_text(), "the server does not answer")
    password, authority = folder / "store" / first_start.PASSWORD, folder / "certs" / certs.CA
    with kvql.connect(
        f"kvql://{users.ADMINISTRATOR}@localhost:{port}/prices",
        password=password.read_text().strip(),
        ca=str(authority),
        autocommit=True,
    ) as connection:
        connection.execute("CREATE NAMESPACE IF NOT EXISTS prices")
        connection.execute("ALTER NAMESPACE prices SET (keys = 'text', public = TRUE)")
        connection.execute("UPSERT made (now())")
        create_user(folder, connection)
    connect = first_start.shell_command(
        f"kvql://localhost:{port}", users.ADMINISTRATOR, authority.parent, password, "prices"
    )
    processes.script(folder / "shell", f'{connect} "$@"')


# ── for tests and measurements too ────────────────────────────────────────────────────────────────────────────────


def create_user(folder: Path, connection: kvql.Connection) -> None:
    """Create the user edge, as whom the gateways log in, and keep its password in the folder."""
    secret = secrets.token_urlsafe(15)
    (folder / "edge-password").touch(mode=0o600)
    (folder / "edge-password").write_text(secret)
    known = [name for name, *_ in connection.execute("SHOW USERS")]
    connection.execute(f"{'ALTER' if 'edge' in known else 'CREATE'} USER edge PASSWORD ?", [secret])
    connection.execute("GRANT gateway TO edge")


def has_programs() -> bool:
    """Return whether nginx and memcached are installed. If not, say how to install them."""
    for program in _PROGRAMS:
        if program_path(program) is None:
            print(f"{program} is missing; on Debian and Ubuntu: apt-get install nginx-light memcached", file=sys.stderr)
            return False
    return True


def first_port() -> int:
    return int(os.environ.get("KVQL_EDGE_PORT", "8081"))


def program_path(name: str) -> str | None:
    """Return the path of a program. On Debian, nginx is in a folder that only root has in PATH."""
    return shutil.which(name, path=f"{os.environ.get('PATH', '')}:/usr/sbin")


def memcached(port: int) -> list[str]:
    """Return the command that runs a memcached node."""
    as_root = ["-u", "nobody"] if os.geteuid() == 0 else []
    return ["memcached", "-l", "127.0.0.1", "-p", str(port), "-U", "0", *as_root]


def nginx(folder: Path, kind: str, port: int, gateways: Sequence[str], nodes: Sequence[str] = ()) -> Path:
    """Write a complete configuration for nginx that uses ``deploy/edge/nginx-KIND.conf``, and return its path."""
    folder.mkdir(exist_ok=True)
    text = (_DEPLOY / f"nginx-{kind}.conf").read_text()
    first, *others = gateways
    text = re.sub(
        r"server 127\.0\.0\.1:8080 (.+);",
        lambda found: f"server {first} {found[1]};" + "".join(f" server {one} {found[1]} backup;" for one in others),
        text,
    )
    for old, new in (
        ("listen 80;", f"listen 127.0.0.1:{port};"),
        ("server 127.0.0.1:11211 max_fails=0;", " ".join(f"server {node} max_fails=0;" for node in nodes)),
        ("/var/cache/nginx-kvql", str((folder / "cache").absolute())),
    ):
        text = text.replace(old, new)
    (folder / "kvql.conf").write_text(text)
    temporary = "".join(
        f"{name}_temp_path {folder.absolute()}/{name};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    whole = folder / "nginx.conf"
    whole.write_text(
        f"{'user root;' if os.geteuid() == 0 else ''} daemon off; worker_processes 1; pid {folder.absolute()}/pid;\n"
        f"error_log stderr; events {{ worker_connections 1024; }}\n"
        f"http {{ access_log off; {temporary} include {folder.absolute()}/kvql.conf; }}\n"
    )
    return whole.absolute()


def status(port: int, path: str) -> int:
    """Return the status of the answer to a GET, or 0 if nothing answers."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=5) as answer:
            return int(answer.status)
    except urllib.error.HTTPError as e:
        return e.code
    except OSError:
        return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
