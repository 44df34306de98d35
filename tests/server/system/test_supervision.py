"""The server behaves as systemd, Docker and Kubernetes expect."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner
from kvql_server.main import main
from kvql_server.system import config, systemd
from kvql_server.system.settings import Settings

from tests.servers import WAIT_S, Server

HANGS_UP_DURING_IMPORTS = """
import os, signal, sys
from importlib.metadata import entry_points
sys.addaudithook(lambda event, given: event == "import" and given[0] == "click" and os.kill(os.getpid(), signal.SIGHUP))
entry_points(group="console_scripts")["kvql-server"].load()()
"""


@pytest.mark.parametrize("service", ["KVQL_SERVER", "KVQL_SERVER_HTTP", "KVQL_SERVER_0"])
def test_the_variables_of_a_service_are_ignored(service: str) -> None:
    given = {
        "SERVICE_HOST": "10.0.0.1", "SERVICE_PORT": "7443", "SERVICE_PORT_GRPC_TLS": "7443",
        "PORT": "tcp://10.0.0.1:7443", "PORT_7443_TCP": "tcp://10.0.0.1:7443", "PORT_7443_TCP_PROTO": "tcp",
        "PORT_7443_TCP_PORT": "7443", "PORT_53_UDP_ADDR": "10.0.0.1", "NAME": "/app/kvql-server", "ENV_LANG": "C",
    }  # fmt: skip
    environment = {f"{service}_{name}": value for name, value in given.items()}
    assert config.load({}, environment | {"KVQL_SERVER_SESSIONS_MAX": "7"}) == Settings(sessions_max=7)


@pytest.mark.parametrize("name", ["KVQL_SERVER_PORT", "KVQL_SERVER_SESSION_MAX"])
def test_a_mistake_still_stops_the_start(name: str) -> None:
    with pytest.raises(config.SettingsError, match=name):
        config.load({}, {name: "7443"})


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract sockets")
def test_an_abstract_socket(monkeypatch: pytest.MonkeyPatch) -> None:
    name = f"kvql-test-{os.getpid()}"
    monkeypatch.setenv("NOTIFY_SOCKET", f"@{name}")
    systemd.notify(systemd.STOPPING)  # nobody listens yet
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{name}")
        systemd.notify(systemd.READY)
        assert manager.recv(100, socket.MSG_DONTWAIT) == b"READY=1"


def health(timeout_s: float = WAIT_S) -> int:
    return CliRunner().invoke(main, ["health", "--timeout", str(timeout_s)], catch_exceptions=False).exit_code


@pytest.mark.long
def test_an_early_hangup_readiness_and_health(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Server(tmp_path).prepare()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KVQL_SERVER_LISTEN", "localhost:0")
    monkeypatch.setenv("NOTIFY_SOCKET", "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("notify")
        manager.settimeout(WAIT_S)
        server = subprocess.Popen([sys.executable, "-c", HANGS_UP_DURING_IMPORTS, "start"])
        try:
            assert manager.recv(100) == b"READY=1"
            assert health() == 0
            server.send_signal(signal.SIGSTOP)
            os.waitpid(server.pid, os.WUNTRACED)
            assert health(0.2) == 1
            server.send_signal(signal.SIGCONT)
            server.terminate()
            assert manager.recv(100) == b"STOPPING=1"
            assert server.wait(WAIT_S) == 0
        finally:
            server.kill()
            server.wait()
