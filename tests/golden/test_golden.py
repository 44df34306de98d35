"""Run every golden script through every interface on every engine (see ``harness``).

The quick tests run each script once: in a folder, or on a server if it needs one.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import cycle, product
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.golden import harness
from tests.server.engines.mongodb.suites import comparable, sample
from tests.servers import ADMIN, Server
from tests.spilling import spill_early

LOCAL = [p for p in harness.scripts() if not harness.read(p).server and not harness.read(p).sessions]
REMOTE = [
    p for p in harness.scripts() if harness.read(p).server or harness.read(p).sessions or p.parent.name == "scenarios"
]
SESSIONS = [p for p in harness.scripts() if harness.read(p).sessions and not harness.read(p).server]
ENGINES = ["hashtable", "memory"]
ALWAYS_IN_MONGODB = ("purge_rows", "purge_history", "document_checks", "users")
"""The scripts that run on MongoDB even if they are not in the sample."""
OPEN_AND_SHARE = """
import sys
from kvql.client import connect
for folder in sys.stdin:
    with connect(folder.strip()):
        print("open", flush=True)
        sys.stdin.readline()
"""
"""Opens one folder after the other. An empty line closes the folder."""


def in_etcd(paths: list[Path]) -> list[tuple[Path, str]]:
    """Return the cases for a store in etcd. Its engine is that of ``hashtable``, with other files."""
    return [(path, "etcd") for path in paths]


def in_mongodb(paths: list[Path]) -> list[Any]:
    """Return the cases for two servers with a store in MongoDB, which refuses the option ``history_bytes``."""
    possible = dict.fromkeys([*sample(paths, 8), *[path for path in paths if path.stem in ALWAYS_IN_MONGODB]])
    return [(path, "mongodb") for path in possible if "history_bytes" not in harness.read(path).text]


def _same(transcript: str, expected: str, engine: str) -> None:
    if engine in ("etcd", "mongodb"):  # tests/docs/test_engines_table.py checks this notice
        transcript = re.sub(r"NOTICE: (.* dropped), but its values remain .*(\nHINT: .*VACUUM.*)?", r"\1", transcript)
        transcript = re.sub(r"NOTICE: purged values remain .*\n(HINT: .*defragment etcd\n)?", "", transcript)
    if engine == "mongodb":
        transcript, expected = comparable(transcript), comparable(expected)
    assert transcript == expected


def _session(server: Server, script: harness.Script, name: str) -> Any:
    is_other = script.users and name != ADMIN
    return server.connect(user=name, password=harness.PASSWORD) if is_other else server.connect()


def name(value: Path | str) -> str:
    return value if isinstance(value, str) else f"{value.parent.name}/{value.stem}"


@pytest.fixture
def target(engine: str, tmp_path: Path) -> str:
    return ":memory:" if engine == "memory" else str(tmp_path / "store")


def _check(script: harness.Script, blocks: list[harness.Block], request: pytest.FixtureRequest) -> None:
    if request.config.getoption("--golden-rewrite"):
        script.transcript.write_text(harness.transcript(blocks), encoding="utf-8")
    assert harness.transcript(blocks) == script.expected()


@pytest.mark.usefixtures("without_syncs")
@pytest.mark.parametrize("path", LOCAL, ids=name)
def test_in_a_folder(path: Path, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    script = harness.read(path)
    _check(script, harness.through_api(script, lambda _: kvql.connect(tmp_path / "store", autocommit=True)), request)


@pytest.mark.parametrize("path", LOCAL, ids=name)
def test_with_bulk_commits(path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each transaction with several writes moves them to a file, and commits them as layers."""
    spill_early(monkeypatch, 1)
    script = harness.read(path)
    blocks = harness.through_api(script, lambda _: kvql.connect(tmp_path / "store", autocommit=True))
    assert harness.transcript(blocks) == script.expected()


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("path", LOCAL, ids=name)
def test_in_memory_and_by_the_command(path: Path, engine: str, tmp_path: Path) -> None:
    """The shell and ``kvql run`` print what the API returns."""
    script = harness.read(path)
    blocks = harness.through_api(script, lambda _: kvql.connect(":memory:", autocommit=True))
    assert harness.transcript(blocks) == script.expected()

    real = path.parent.name == "scenarios"
    run = harness.as_process if real else harness.in_process
    # the scripts create pairs, so each run needs an empty store
    targets = [":memory:"] * 2 if engine == "memory" else [str(tmp_path / "shell"), str(tmp_path / "script")]
    for folder in targets:
        kvql.connect(folder).close()  # else the shell says that it reads a folder without a store
    shown = run(harness.shell_arguments(script, targets[0]), script.text)
    assert harness.as_statement(script.named(shown)) == harness.without_lines("".join(b.shown() for b in blocks))
    shown = run(harness.run_arguments(script, targets[1]), "")
    assert harness.as_statement(script.named(shown)) == harness.without_lines(
        "".join(b.shown(messages=False) for b in blocks)
    )


@pytest.mark.guarantee("serializability")
@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("path", SESSIONS, ids=name)
def test_sessions_in_process(path: Path, engine: str, target: str) -> None:
    """Several connections share one store and one thread. Their transactions interleave as on a server."""
    script = harness.read(path)
    with kvql.connect(target, autocommit=True) as first:
        blocks = harness.through_api(script, lambda _: kvql.Connection(first._client.sibling(), autocommit=True))
    assert harness.transcript(blocks) == script.expected()


@pytest.fixture(scope="module")
def sharing() -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-c", OPEN_AND_SHARE]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield process


@pytest.mark.long
@pytest.mark.parametrize("path", LOCAL + SESSIONS, ids=name)
def test_beside_another_program(path: Path, sharing: subprocess.Popen[str], tmp_path: Path) -> None:
    """Another process has opened the folder, too."""
    assert sharing.stdin is not None and sharing.stdout is not None
    print(tmp_path / "store", file=sharing.stdin, flush=True)
    assert sharing.stdout.readline() == "open\n"
    script = harness.read(path)
    try:
        blocks = harness.through_api(script, lambda _: kvql.connect(str(tmp_path / "store"), autocommit=True))
    finally:
        print(file=sharing.stdin, flush=True)
    assert harness.transcript(blocks) == script.expected()


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "engine"), [*zip(LOCAL, cycle(ENGINES), strict=False), *in_etcd(LOCAL), *in_mongodb(LOCAL)], ids=name
)
def test_the_same_over_tls(path: Path, engine: str, server_of: Callable[[str], Server]) -> None:
    """Scripts that run in process must give exactly the same output on a server. Half of them run on each engine,
    because other tests compare the engines."""
    script = harness.read(path)
    server = server_of(engine)
    server.drop_namespaces()
    blocks = harness.through_api(script, lambda _: server.connect("main"))
    _same(harness.transcript(blocks), script.expected(), engine)


@pytest.mark.parametrize("path", REMOTE, ids=name)
def test_on_a_server(path: Path, server_of: Callable[[str], Server], request: pytest.FixtureRequest) -> None:
    script = harness.read(path)
    server = server_of("hashtable")
    server.drop_namespaces()
    _check(script, harness.through_api(script, lambda name: _session(server, script, name)), request)


@pytest.mark.guarantee("serializability")
@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "engine"), [*product(REMOTE, ENGINES), *in_etcd(REMOTE), *in_mongodb(REMOTE)], ids=name
)
def test_over_tls(path: Path, engine: str, server_of: Callable[[str], Server]) -> None:
    script = harness.read(path)
    server = server_of(engine)
    server.drop_namespaces()
    blocks = harness.through_api(script, lambda name: _session(server, script, name))
    _same(harness.transcript(blocks), script.expected(), engine)
    if script.sessions or engine == "mongodb":
        return
    for arguments, stdin in (
        (harness.shell_arguments(script, server.url, server.options), script.text),
        (harness.run_arguments(script, server.url, server.options), ""),
    ):
        server.drop_namespaces()
        shown = harness.as_process(arguments, stdin, server.environment)
        messages = arguments[0] != "run"
        expected = harness.without_lines("".join(b.shown(messages=messages) for b in blocks))
        assert harness.as_statement(shown) == expected
