"""The command ``kvql ui``, from its installation to the page."""

import os
import signal
import subprocess

import pytest
from playwright.sync_api import expect

import kvql
from tests.docs.test_documents import BLOCKS, ROOT
from tests.server.frontends.http.client import Http
from tests.server.frontends.http.ui import Ui
from tests.servers import BIN, WAIT_S, wait_until

pytestmark = pytest.mark.long


@pytest.mark.timeout(400)
def test_three_commands_of_the_readme_lead_to_a_chart(open_console, tmp_path):
    [block] = [one for one in BLOCKS if one.page == ROOT / "README.md" and "kvql ui" in one.text]
    *installing, last = block.text.splitlines()
    for name in ("kvql", "server", "shell", "examples", "pyproject.toml", "README.md", "LICENSE"):
        (tmp_path / name).symlink_to(ROOT / name)
    opened = tmp_path / "opened"
    # this browser only writes the link down; compiling the libraries would double the time
    browser = f"""sh -c 'printf $0 > {opened}' %s"""
    environment = {**os.environ, "PATH": f"{BIN}:{os.environ['PATH']}", "BROWSER": browser}
    for command in installing:
        subprocess.run(command, shell=True, cwd=tmp_path, env=environment | {"PIP_COMPILE": "0"}, check=True)
    with Ui(command=last.split(), cwd=tmp_path, env=environment) as ui:
        link = ui.link()
        console = open_console(link).ready()
        expect(console[".bars .track"]).to_have_count(9)
        wait_until(lambda: opened.exists() and opened.read_text())
        assert len(installing) == 2 and opened.read_text() == link


def test_a_link_works_once_and_others_can_write_meanwhile(open_console, tmp_path):
    with Ui(tmp_path / "shop") as ui:
        link = ui.link()
        console = open_console(link).ready()
        assert "token" not in console.page.url
        expect(open_console(link)["dialog"]).to_contain_text("needs a new link")
        console["button:has-text('Try an example')"].click()
        console["dialog button:has-text('Apply')"].click()
        console[".watching"].wait_for()
        with kvql.connect(tmp_path / "shop", autocommit=True) as other:
            other.execute("UPDATE shop SET age = 32 WHERE key = 'ann'")
        expect(console["#events li"]).to_contain_text(["age31→32"])
        expect(open_console(ui.link()).ready()["[role=gridcell]"].nth(1)).to_have_text("32")
        ui.process.send_signal(signal.SIGINT)
        assert ui.process.wait(WAIT_S) == 0
        console["#offline"].wait_for()


def test_a_server_as_the_target(open_console, admin, shop):
    server, _ = shop
    with Ui(server.url, *server.options, env=server.environment) as ui:
        console = open_console(ui.link()).ready()
        expect(console[".bars .track"]).to_have_count(9)
        console[".watching"].wait_for()
        client = ui.client()
        assert client.send("POST", "/v1/import", "id,n\nx,1\n", namespace="orders", clauses="KEY id").status == 200
        expect(console["#events .key"]).to_have_text(["x"])
        assert len(client.query("SELECT n FROM generate_series(1, 50000) n").rows) == 50_000
        assert Http(ui.port, admin.authorization).query("SELECT 1").status == 401


def test_a_file_as_the_target(tmp_path):
    (tmp_path / "fruit.csv").write_text("name,n\napple,1\n")
    with Ui(tmp_path / "fruit.csv") as ui:
        client = ui.client()
        watch = client.watch()
        client.run("UPDATE fruit SET n = 2")
        assert next(watch)["value"] == {"name": "apple", "n": 2}
        watch.close()
    assert (tmp_path / "fruit.csv").read_text() == "name,n\napple,1\n"
