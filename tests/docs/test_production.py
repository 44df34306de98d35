"""Runs the guide's ``sh production`` blocks in a temporary folder, on loopback, and with SeaweedFS as S3.

Functions of the shell stand in for systemd and for the commands that need root or install packages.
"""

import os
import re
import signal
import subprocess
import tomllib
from contextlib import suppress

import pytest

from tests import needs
from tests.checkout import ROOT
from tests.server.tools.continuous_backup import seaweed
from tests.servers import BIN
from tools.processes import free_ports

PAGE = "".join((ROOT / f"docs/guides/{name}.md").read_text("utf-8") for name in ("server", "monitoring", "backup"))
STAND_INS = r"""
set -e -o pipefail
useradd() { :; }
chown() { :; }
python3() { :; }
runuser() { shift 3; "$@"; }
unit() { sed -n "s/^$1=[-+]\{0,1\}//p" /etc/systemd/system/kvql.service; }
systemctl() {
    case $1 in
    enable | start)
        (
            cd "$(unit WorkingDirectory)"
            exec env -i $(cat $(unit EnvironmentFile) 2>/dev/null) $(unit ExecStart) 2>>"$LOG" >/dev/null
        ) &
        server=$!
        until kvql-server health >/dev/null 2>&1; do kill -0 $server; command sleep 0.3; done
        eval "$(unit ExecStartPost)" ;;
    kill) # the server comes first, or it could log the end of its backup as an error
        kill -KILL $server $(sed -n 's/.*process \([0-9]*\) writes the backup.*/\1/p' "$LOG" | tail -n 1) ;;
    stop) kill $server 2>/dev/null || true; wait $server || true ;;
    *) return 1 ;;
    esac
}
# the machine may be too busy for a fixed pause
sleep() { until [[ $(kvql-server status data) == *" 0 s behind, checked"* ]]; do command sleep 0.3; done; }
"""


def test_the_page_names_extras_and_metrics_that_exist():
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    assert set(re.findall(r"pip install '\.\[(.*)\]'", PAGE)[0].split(",")) <= extras.keys()
    metrics = (ROOT / "docs/reference/metrics.md").read_text()
    assert all(f"| `{name}` |" in metrics for name in re.findall(r"`kvql_(\w+)`", PAGE))


def test_the_commands_that_create_a_key_never_overwrite_one(tmp_path):
    needs.program("openssl", "apt-get install openssl")
    commands = re.findall(r"^.*openssl rand .*/etc/kvql\.key.*$", PAGE, re.MULTILINE)
    assert commands
    for command in commands:
        (tmp_path / "kvql.key").write_text("the only key")
        done = subprocess.run(["bash", "-c", command.replace("/etc/", "")], cwd=tmp_path, capture_output=True)
        assert done.returncode and (tmp_path / "kvql.key").read_text() == "the only key"


@pytest.mark.long
def test_the_page_leads_to_a_restored_store(tmp_path, monkeypatch):
    needs.program("curl", "apt-get install curl")
    needs.program("openssl", "apt-get install openssl")
    for name, value in seaweed.KEYS.items():
        monkeypatch.setenv(name, value)
    for folder in ("etc/default", "etc/systemd/system", "deploy", "s3"):
        (tmp_path / folder).mkdir(parents=True)
    commands = "".join(re.findall(r"^```sh production\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL))
    grpc, http = free_ports(2)
    with seaweed.started(tmp_path / "s3") as s3:
        places = {
            "/opt/kvql/bin/pip": ":",
            "/opt/kvql": BIN.parent,
            "/etc/": f"{tmp_path}/etc/",
            "/var/lib/": f"{tmp_path}/lib/",
            "0.0.0.0": "127.0.0.1",
            "7443": grpc,
            "8080": http,
            "https://s3.example.com": f"http://127.0.0.1:{s3}",
            "my-bucket": seaweed.BUCKET,
            "my-key-id": seaweed.KEYS["AWS_ACCESS_KEY_ID"],
            "my-secret": seaweed.KEYS["AWS_SECRET_ACCESS_KEY"],
        }
        assert [text for text in places if text not in commands] == []

        def here(text):
            return re.sub("|".join(map(re.escape, places)), lambda found: str(places[found[0]]), text)

        (tmp_path / "deploy" / "kvql.service").write_text(here((ROOT / "deploy" / "kvql.service").read_text()))
        log = tmp_path / "server.log"
        with subprocess.Popen(
            ["bash", "-c", here(STAND_INS + commands + "systemctl stop kvql")],
            cwd=tmp_path,
            env={"PATH": os.defpath, "HOME": str(tmp_path), "LOG": str(log)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        ) as shell:
            try:
                output = shell.communicate(timeout=240)[0]
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == 0, output + log.read_text()
    monitored, rehearsed, restored = output.split(" and verified (revision ")
    assert "apples" in rehearsed and "pears" in rehearsed
    assert "kvql_backup_failed 0.0" in monitored and "no problems found (checked up to revision" in monitored
    assert re.findall(r"^\d+\W+(apples|pears)$", restored, re.MULTILINE) == ["apples", "apples", "pears"], restored
    assert " 0 s behind" in restored and "ERROR" not in log.read_text()
