"""Runs the examples of ``docs/guides/agents.md`` in their order, on one server."""

import json
import re
import shlex
import subprocess
import sys

import psycopg
import pytest

from tests.docs.test_documents import ROOT, logged_in, transcript
from tests.golden.harness import KVQL
from tests.server.frontends.postgres.port import started
from tests.servers import PASSWORDS

PAGE = (ROOT / "docs/guides/agents.md").read_text(encoding="utf-8")
BLOCKS = re.findall(r"^```([a-z-]+)(?: user=(\w+))?\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


@pytest.mark.long
def test_the_examples(tmp_path):
    passwords = PASSWORDS | dict(re.findall(r"USER (\w+) PASSWORD '([^']*)'", PAGE))
    shown = []
    real = []
    with started() as server:
        for label, user, text in BLOCKS:
            local = text.replace(":5432", f":{server.postgres_port}").replace(":7443", f":{server.port}")
            if label == "kvql-server":
                shown.append(text.strip())
                real.append(transcript(text, logged_in(server, user, passwords[user]), tmp_path))
            elif label == "py":
                subprocess.run([sys.executable, "-c", local], check=True)
            elif label == "json":
                with psycopg.connect(json.loads(local)["mcpServers"]["kvql"]["args"][-1]) as connection:
                    assert connection.execute("SELECT current_user").fetchone() == ("agent",)
            elif text.startswith("kvql "):
                (server.folder / "cleanup.kvql").write_text("DELETE FROM customers WHERE id > 300;")
                environment = server.environment | {"KVQL_PASSWORD": passwords["agent"]}
                command = [KVQL, *shlex.split(local)[1:]]
                done = subprocess.run(
                    command, cwd=server.folder, env=environment, capture_output=True, text=True, check=True
                )
                assert "customer 500" in done.stdout
                assert "would exceed the limit" in done.stderr
            else:
                assert text == "kvql-server start --postgres localhost:5432\n"
    assert real == shown
