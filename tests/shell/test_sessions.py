"""Golden sessions at a prompt: what a user sees on terminals of two sizes.

``recording`` describes the scripts in ``sessions``. ``make golden`` writes the transcripts; read the diff as you read
code.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kvql_server.frontends import local
from kvql_server.system.clock import SystemClock

import kvql
from tests.servers import Server
from tests.shell.recording import FirstShell, Recording, fill, play
from tools.make_pictures import PICTURES, screen, svg

HERE = Path(__file__).parent / "sessions"
SIZES = ((110, 35), (60, 20))
PASSWORD = "staple-horse-1"


@pytest.fixture
def old_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Fill a store half an hour ago, and return the arguments that open it."""
    with monkeypatch.context() as patch:
        patch.setattr(local, "SystemClock", partial(SystemClock, lambda: time.time_ns() - 1800 * 10**9))
        with kvql.connect(str(tmp_path / "store"), autocommit=True) as connection:
            fill(connection)
    return ["./store"]


def on_server(server: Server) -> Any:
    """Fill a server and create the user ann. Return a connection of another user."""
    other = server.connect()
    fill(other)
    other.execute(f"CREATE USER ann PASSWORD '{PASSWORD}'")
    other.execute("GRANT READ, WRITE, ADMIN ON NAMESPACE * TO ann")
    return other


@pytest.mark.long
@pytest.mark.parametrize("size", SIZES, ids=str)
@pytest.mark.parametrize("script", sorted(HERE.glob("*.txt")), ids=lambda path: path.stem)
def test_session(
    script: Path, size: tuple[int, int], environ: Callable[..., dict[str, str]], tmp_path: Path, request: Any
) -> None:
    text, other = script.read_text(encoding="utf-8"), None
    if "!other " in text:
        server = request.getfixturevalue("server")
        other = on_server(server)
        # the target has a name, because the prompt would otherwise show a port that differs from run to run
        config = tmp_path / ".config/kvql/config.toml"
        config.parent.mkdir(parents=True)
        config.write_text(f'[targets]\nprod = "kvql://ann@localhost:{server.port}/main"\n')
        arguments = ["@prod", *server.options]
    else:
        arguments = request.getfixturevalue("old_store")
    env = environ(LOGNAME="ann", PAGER="cat", KVQL_PASSWORD=PASSWORD)
    begin = f"{arguments[0].lstrip('@./')} ann@main >"
    if "!first " in text:
        other = FirstShell(arguments, env, tmp_path, forks=True)
        other.wait_for(begin)
    t = Recording(arguments, env, tmp_path, *size)
    t.wait_for("ann@main >")
    start = t.text().index(begin)
    play(t, text, other)
    # the time that a statement takes differs from run to run, and the line that shows it may overwrite the ^C
    shown = re.sub(r"(in|for) \d+(\.\d)? s\b", r"\1 … s", t.text()[start:].replace("cancels^C", "cancels")) + "\n"
    shown = re.sub(r"^time: .*\n", "", shown, flags=re.MULTILINE)  # only entries that took long have this line
    shown = re.sub(r"^ \d\d:\d\d:\d\d ", " hh:mm:ss ", shown, flags=re.MULTILINE)
    shown = re.sub(r"expires in 59m.{4}", "expires in 1h     ", shown)
    t.child.close(force=True)
    if "!first " in text:
        other.child.close(force=True)
    transcript = script.with_suffix(f".{size[0]}x{size[1]}.out")
    if request.config.getoption("--golden-rewrite"):
        transcript.write_text(shown, encoding="utf-8")
    assert shown == transcript.read_text(encoding="utf-8")


def test_the_screens_in_the_documents_are_real() -> None:
    """Each block ``kvql-terminal`` is a part of a transcript. The line ``⋮`` stands for lines that are left out."""
    transcripts = "".join(path.read_text(encoding="utf-8") for path in HERE.glob("*.out"))
    page = (HERE.parents[2] / "docs/guides/shell.md").read_text(encoding="utf-8")
    blocks = re.findall(r"^```kvql-terminal\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert blocks
    for block in blocks:
        assert re.search(re.escape(block).replace("\\ ⋮\\\n", "(?:.*\n)+?"), transcripts), block


@pytest.mark.long
@pytest.mark.parametrize("name", ["shell.svg", "prompt.svg"])
def test_the_pictures_in_the_documents_are_real(name: str) -> None:
    picture = (HERE.parents[2] / "docs/pictures" / name).read_text(encoding="utf-8")
    assert picture == svg(screen(PICTURES[name])), "run: make pictures"
