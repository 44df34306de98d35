"""Run the examples of ``docs/guides/postgres.md``."""

import re
import shlex
import subprocess
import sys

import pytest

from tests import needs
from tests.checkout import ROOT
from tests.server.frontends.postgres.port import environment
from tests.servers import PASSWORD, WAIT_S, Server

PAGE = (ROOT / "docs/guides/postgres.md").read_text(encoding="utf-8")


@pytest.mark.long
def test_the_page_works_as_printed(tmp_path):
    needs.program("psql", "install postgresql-client")
    start, psql = re.findall(r"```sh\n(.*)", PAGE)
    session = "".join(re.findall(r"```psql\n(.*?)```", PAGE, re.DOTALL))
    server = Server(tmp_path, arguments=tuple(start.replace("5432", "0").split()[2:])).start()
    try:
        output = subprocess.check_output(
            [*shlex.split(psql.replace("5432", str(server.postgres_port))), "-Xa", "-Pfooter=off"],
            input="".join(re.findall(r"=> (.*\n)", session)),
            env=environment({"password": PASSWORD}),
            cwd=tmp_path,
            text=True,
            timeout=WAIT_S,
        )
    finally:
        server.stop()
    assert [line.rstrip() for line in output.splitlines() if line] == session.replace("=> ", "").splitlines()


@pytest.mark.long
def test_make_shell_prints_a_command_that_connects(tmp_path):
    needs.program("psql", "install postgresql-client")
    command, env, pipe = [sys.executable, ROOT / "tools" / "dev_shell.py"], environment({}), subprocess.PIPE
    with subprocess.Popen(
        command, cwd=tmp_path, env=env | {"HOME": str(tmp_path)}, stdin=pipe, stderr=pipe, text=True
    ) as shell:
        printed = next(line.strip() for line in shell.stderr if "psql " in line)
        assert subprocess.check_output(["sh", "-c", printed + " -XAtc 'SELECT 7'"], env=env, timeout=WAIT_S) == b"7\n"
