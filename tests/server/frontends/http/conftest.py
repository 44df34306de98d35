"""One server with HTTP for the tests of this folder, and ``kvql ui`` as the second way to the same routes."""

import pytest

from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.http.ui import Ui
from tests.servers import Server

SETTINGS = """
http_hosts = "db.example.com, *.inner.example"
http_origins = "https://app.example.com"
metrics = true
slow_statement_s = 0.2
import_bytes_max = 5_000_000
"""


@pytest.fixture(scope="session")
def web(tmp_path_factory):
    folder = tmp_path_factory.mktemp("web")
    (folder / "settings.toml").write_text(SETTINGS)
    server = Server(folder, arguments=(*HTTP, "--redis", "127.0.0.1:0", "--config", "settings.toml")).start()
    yield server
    assert server.stop() == 0
    assert " ERROR " not in server.logs[-1].read_text()


@pytest.fixture(scope="session")
def ui_client(tmp_path_factory):
    ui = Ui(tmp_path_factory.mktemp("ui") / "store")
    yield ui.client()
    assert ui.stop() == 0


def emptied(client):
    for name, kind, _ in client.query("SHOW TABLES").rows:
        if kind == "view":
            client.run(f"DROP VIEW IF EXISTS {name} CASCADE")
    for name, *_ in client.query("SHOW NAMESPACES").rows:
        client.run(f"DROP NAMESPACE {name} PURGE")
    return client


@pytest.fixture
def admin(web):
    return emptied(Http(web.http_port, basic()))


@pytest.fixture(params=["server", "ui"])
def client(request):
    return (
        request.getfixturevalue("admin") if request.param == "server" else emptied(request.getfixturevalue("ui_client"))
    )
