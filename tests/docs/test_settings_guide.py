"""Types ``docs/guides/settings.md`` into two terminals."""

from __future__ import annotations

import re
import socket
from contextlib import suppress

import pytest

from tests import needs
from tests.docs.test_server_page import ROOT, open_terminal  # noqa: F401 - pytest finds the fixture by this import
from tests.docs.test_tutorial import compare, run, steps
from tests.servers import BIN, wait_until
from tools.processes import free_ports

PAGE = (ROOT / "docs" / "guides" / "settings.md").read_text(encoding="utf-8")


def is_listening(port: int) -> bool:
    with suppress(OSError), socket.create_connection(("localhost", port)):
        return True
    return False


def test_each_failure_has_its_test() -> None:
    tests = "".join(path.read_text(encoding="utf-8") for path in (ROOT / "tests" / "kvql" / "replica").glob("test_*"))
    reference = (ROOT / "docs" / "reference" / "python.rst").read_text(encoding="utf-8")
    table = reference.partition("* - Failure\n")[2].partition("\n\n")[0]
    failures = re.findall(r"^   \* - ", table, re.MULTILINE)
    cases = (ROOT / "tests/kvql/replica/README.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| .* \| (`test_.*) \|$", cases, re.MULTILINE)
    assert len(rows) == len(failures) > 10
    assert not [name for row in rows for name in row.split(", ") if f"def {name.strip('`')}(" not in tests]


@pytest.mark.long
def test_the_guide_works_as_printed(open_terminal, tmp_path, request):  # noqa: F811 - it requests the imported fixture
    needs.program("curl", "apt-get install curl")
    server, client = open_terminal(), open_terminal()
    for terminal in (server, client):
        terminal.setwinsize(50, 200)
        run(terminal, f"cd; export PATH={BIN}:$PATH PAGER=cat")

    @request.addfinalizer
    def stop() -> None:
        run(client, "kill $(jobs -p); wait")
        server.sendcontrol("c")
        server.expect_exact("$ ")

    ports = dict(zip(("7443", "8000"), free_ports(2), strict=True))
    page = re.sub("|".join(ports), lambda port: str(ports[port[0]]), PAGE)
    for label, text in re.findall(r"^```(.+?)\n(.*?)^```", page, re.MULTILINE | re.DOTALL):
        if label == "sh server":
            server.send(text)
            wait_until(lambda: is_listening(ports["7443"]) and (tmp_path / "data" / "admin-password").exists())
        elif label.startswith("console"):
            if label == "console outage":
                server.sendcontrol("c")
                server.expect_exact("$ ")
            for command, shown in steps(text, "$ "):
                if command.startswith(("curl", "tail")):  # a person types more slowly than a change travels
                    wait_until(lambda command=command, shown=shown: run(client, command).strip() == shown.strip())
                else:  # the shell prints the numbers of its jobs
                    compare(shown, re.sub(r"^\[\d\].*\n?", "", run(client, command), flags=re.MULTILINE))
        elif label != "python":  # test_documents.py runs those
            _, name = label.split(" file=")
            (tmp_path / name).write_text(text, encoding="utf-8")
