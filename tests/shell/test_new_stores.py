"""A typing error does not create a store, and no store is created inside another one."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

import kvql as kvql_module
from tests.servers import BIN, WAIT_S

Kvql = Callable[..., subprocess.CompletedProcess[str]]


@pytest.mark.long
@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("help", "did you mean kvql --help?"),
        ("version", "did you mean kvql --version?"),
        ("strat", "did you mean kvql-server start?"),
        ("runn", "did you mean kvql run?"),
        ("localhost", "did you mean kvql://localhost?"),
        ("shpo", "did you mean the folder shop?"),
        ("GET a", "use: kvql -c 'GET a'"),
        ("SELECT 4/2", "use: kvql -c 'SELECT 4/2'"),
        ("count", "use: kvql -c count"),
        ("unheard", "to create a store with this name, use ./unheard"),
    ],
)
def test_a_word_that_names_nothing_creates_nothing(kvql: Kvql, tmp_path: Path, word: str, meant: str) -> None:
    (tmp_path / "shop").mkdir()
    (tmp_path / "a.kvql").write_text("PUT a 1;")
    for arguments in ((word,), (word, "-c", "PUT a 1"), ("run", "a.kvql", word), ("ping", word)):
        done = kvql(*arguments)
        assert (done.returncode, done.stdout) == (1, ""), done.stderr
        assert meant in done.stderr
    assert kvql("-c", "PUT a 1", env={"KVQL_URL": word}).returncode == 1
    assert sorted(os.listdir(tmp_path)) == ["a.kvql", "shop"]


def test_a_server_without_its_scheme_keeps_its_password(kvql: Kvql, tmp_path: Path) -> None:
    done = kvql("ann:hush@server", "-c", "COUNT")
    assert (done.returncode, "hush" in done.stderr) == (1, False)
    assert "to connect to a server, use kvql://user@host:7443/namespace" in done.stderr
    with pytest.raises(kvql_module.OperationalError) as refused:
        kvql_module.connect("ann:hush@server")
    assert "hush" not in str(refused.value)
    assert os.listdir(tmp_path) == []


@pytest.mark.long
def test_a_new_store_on_purpose(kvql: Kvql, tmp_path: Path) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;")
    (tmp_path / "made").mkdir()
    for store, *arguments in (
        ("one", "./one", "-c", "PUT a 1"),
        ("two", "--create", "two", "-c", "PUT a 1"),
        ("three", "run", "--create", "a.kvql", "three"),
        ("deep/four", "deep/four", "-c", "PUT a 1"),
        ("made", "made", "-c", "PUT a 1"),
    ):
        assert kvql(*arguments).returncode == 0
        assert kvql(store, "--no-header", "-c", "GET a").stdout == "a\t1\n", "it opens with its plain name"


@pytest.mark.long
def test_the_source_of_a_copy_is_not_created(kvql: Kvql, tmp_path: Path) -> None:
    done = kvql("copy", "shpo", ":memory:")
    assert (done.returncode, os.listdir(tmp_path)) == (2, [])
    assert "folder shpo does not exist" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize(
    "login", [("--password", "wrong"), ("--password-file", "a.kvql"), ("--ca", "ca"), ("--plain-text",)]
)
def test_a_login_needs_a_server(kvql: Kvql, tmp_path: Path, login: tuple[str, ...]) -> None:
    (tmp_path / "a.kvql").write_text("PUT a 1;")
    for command in (("-c", "PUT a 1"), ("run", "a.kvql"), ("ping",)):
        done = kvql(*command, *login)
        assert (done.returncode, done.stdout) == (1, "")
        assert "login options were given without a server to connect to" in done.stderr


@pytest.mark.long
@pytest.mark.parametrize("store", [":memory:", "./shop"])
def test_a_login_for_a_store_without_a_server_is_ignored_with_a_warning(kvql: Kvql, store: str) -> None:
    done = kvql(store, "--user", "nobody", "--no-header", "-c", "PUT a 1; GET a")
    assert (done.returncode, done.stdout) == (0, "a\t1\n")
    assert f"WARNING: {store} is not a server, so these login options are ignored: --user\n" in done.stderr


@pytest.mark.long
def test_no_store_inside_another_one(kvql: Kvql, tmp_path: Path) -> None:
    assert kvql("./monday", "-c", "PUT a 1").returncode == 0
    (tmp_path / "a.kvql").write_text("PUT a 1;")
    before = sorted(os.listdir(tmp_path / "monday"))
    for arguments in (("monday/builds", "-c", "COUNT"), ("run", "a.kvql", "monday/builds")):
        done = kvql(*arguments)
        assert done.returncode == 2
        assert f"it is inside the store in {tmp_path}/monday;" in done.stderr
        assert f"HINT: to open namespace builds in that store, use kvql+file:{tmp_path}/monday?ns=builds" in done.stderr
    with pytest.raises(kvql_module.OperationalError, match="it is inside the store"):
        kvql_module.connect(tmp_path / "monday" / "deeper" / "builds")
    server = subprocess.run(
        [BIN / "kvql-server", "start", "--data", "monday/builds", "--plain-text", "--listen", "127.0.0.1:0"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
    )
    assert server.returncode == 15
    assert "it is inside the store in" in server.stderr
    assert sorted(os.listdir(tmp_path / "monday")) == before


def test_a_store_that_is_inside_another_one_already_opens(tmp_path: Path) -> None:
    """Earlier releases created such stores, and they contain data."""
    inner = tmp_path / "outer" / "inner"
    for folder in (inner, tmp_path / "outer", inner):
        with kvql_module.connect(folder, autocommit=True) as con:
            con.execute("UPSERT a 1")


def test_the_manifest_of_another_program_is_not_a_store(tmp_path: Path) -> None:
    (tmp_path / "MANIFEST").write_text("# file GENERATED by distutils, do NOT edit\nsetup.py\n")
    kvql_module.connect(tmp_path / "shop").close()
