"""``import kvql`` is fast. Stores in process need the package ``kvql-server``, and the error says so."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

import kvql
from kvql.transport import local


def run(code: str) -> str:
    return subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout.strip()


def test_importing_loads_nothing_heavy() -> None:
    loaded = run("import kvql, sys; dir(kvql); kvql.apilevel; print(*sys.modules)").split()
    assert not {"grpc", "lark", "google.protobuf", "asyncio", "kvql.client", "kvql_server"} & set(loaded)


def test_a_store_in_process_needs_no_network_and_no_loop() -> None:
    loaded = run("import kvql, sys; kvql.connect(':memory:').execute('PUT a 1'); print(*sys.modules)").split()
    assert "grpc" not in loaded and "lark" not in loaded


def test_the_first_statement_loads_the_code_for_statements() -> None:
    """The first prompt of the shell does not wait for it."""
    # keep the connection: a dropped one is closed in a thread, which loads the code
    loaded = run("import kvql, sys; connection = kvql.connect(':memory:'); print(*sys.modules)").split()
    assert "kvql_server.frontends.local" in loaded
    assert not {"kvql.parser", "kvql_server.executor", "kvql_server.sql.expressions", "importlib.metadata"} & set(
        loaded
    )


def count_ours(loaded: set[str]) -> int:
    """Count KVQL's modules. Each adds about 0.5 ms to the start, so try a local import before you raise a budget."""
    return sum(name.startswith("kvql") for name in loaded)


@pytest.mark.parametrize(
    ("work", "most", "absent"),
    [
        ("con.get('a')", 238, {"kvql.parser", "kvql_server.sql.expressions", "kvql_server.statements.write"}),
        ("con.get('b')", 238, {"kvql.parser", "kvql_server.sql.expressions"}),
        (
            "con.execute('UPSERT ? ?', ['a', {'n': 1}])",
            272,
            {"kvql.parser.syntax_errors", "kvql_server.sql.expressions"},
        ),
        ("con.execute('SELECT value WHERE key = ?', ['a'])", 406, {"numpy", "kvql_server.statements.write"}),
    ],
)
def test_a_program_loads_only_the_code_for_its_statement(
    tmp_path: Path, work: str, most: int, absent: set[str]
) -> None:
    with kvql.connect(tmp_path) as con:
        con.execute("PUT a 1")
    code = f"import kvql, sys; con = kvql.connect({str(tmp_path)!r}, autocommit=True); {work}; con.close()"
    loaded = set(run(f"{code}; print(*sys.modules)").split())
    assert not {"asyncio", "ssl", "grpc", "logging", "urllib.parse", *absent} & loaded
    assert count_ours(loaded) <= most


@pytest.mark.long
def test_a_dict_that_is_only_read_loads_no_parser_even_at_its_exit(tmp_path: Path) -> None:
    with kvql.open(tmp_path) as store:
        store["a"] = "x" * 100_000  # enough for a layer, which has a finalizer
    code = "import atexit, sys; atexit.register(lambda: print(*sys.modules)); import kvql"
    loaded = run(f"{code}; store = kvql.open({str(tmp_path)!r}); store['a']; store.get('b')").split()
    assert "kvql.mapping.store" in loaded
    assert not {"kvql.parser", "kvql.compiler.expressions", "kvql_server.sql.expressions", "asyncio"} & set(loaded)
    assert count_ours(set(loaded)) <= 257


def loaded_by_shell(home: Path, *arguments: str) -> tuple[str, set[str]]:
    """Return the output of the ``kvql`` command, and the modules that it has loaded."""
    code = """if True:
        import os, sys
        os._exit = lambda code: None
        from kvql_shell.start import main
        main()
        print(*sys.modules, file=sys.stderr)
    """
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("KVQL_", "XDG_"))}
    command = [sys.executable, "-c", code, *arguments]
    done = subprocess.run(command, env=kept | {"HOME": str(home)}, check=True, capture_output=True, text=True)
    return done.stdout, set(done.stderr.split())


@pytest.mark.long
def test_the_shell_loads_only_the_code_for_reading_a_key(tmp_path: Path) -> None:
    with kvql.open(tmp_path / "store") as store:
        store["a"] = 1
    output, loaded = loaded_by_shell(tmp_path, str(tmp_path / "store"), "-c", "GET a")
    assert output == "key\tvalue\na\t1\n"
    assert not {"asyncio", "grpc", "logging", "prompt_toolkit", "kvql_server.sql.expressions"} & loaded
    assert sys.platform != "linux" or "pathlib" not in loaded
    assert count_ours(loaded) <= 273


@pytest.mark.long
def test_printing_the_version_loads_almost_nothing(tmp_path: Path) -> None:
    output, loaded = loaded_by_shell(tmp_path, "--version")
    assert output == f"kvql {kvql.__version__}\n"
    assert not {"msgspec", "kvql.ast", "kvql_shell.main"} & loaded
    assert count_ours(loaded) <= 15


@pytest.mark.long
@pytest.mark.parametrize("setting", ["pass", "gc.disable()", "gc.set_threshold(0)", "gc.freeze()"])
def test_starting_rarely_collects_garbage_and_keeps_the_settings(tmp_path: Path, setting: str) -> None:
    code = f"""if True:
        import gc, kvql
        marker = []
        def settings():
            is_frozen = not any(one is marker for one in gc.get_objects())
            return gc.isenabled(), gc.get_threshold(), is_frozen
        {setting}
        before = settings()
        phases = []
        gc.callbacks.append(lambda phase, info: phases.append(phase))
        with kvql.connect({str(tmp_path)!r}, autocommit=True) as con:
            con.execute("SELECT value WHERE value > 0")
        print(settings() == before, phases.count("start"))
    """
    is_kept, collections = run(code).split()
    assert is_kept == "True"
    if setting != "gc.freeze()":
        assert int(collections) < 30  # about 120 if the collector runs during the imports


def test_a_timeout_does_not_count_imports() -> None:
    code = """if True:
        import sys, time, kvql
        now_s = time.monotonic
        time.monotonic = lambda: now_s() + 1000 * ("kvql_server.statements.read.select" in sys.modules)
        with kvql.connect(":memory:", autocommit=True) as con:
            con.execute("PUT a 1")
            print(con.execute("SELECT value", timeout=500).fetchall())
    """
    assert run(code) == "[(1,)]"


def test_loading_everything_needs_no_package_that_statements_do_without() -> None:
    loaded = run(
        "import kvql.support.imports, kvql_server, sys; kvql.support.imports.load_all(); print(*sys.modules)"
    ).split()
    assert "kvql_server.statements.write.merge" in loaded
    assert not {"click", "grpc", "lark", "numpy", "sqlalchemy"} & set(loaded)


def test_everything_public_is_there() -> None:
    for name in kvql.__all__:
        assert getattr(kvql, name) is not None
    with pytest.raises(AttributeError):
        kvql.nothing  # noqa: B018 - the access itself must fail


def test_without_the_server_folders_are_refused_by_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local, "SERVER", "kvql_nothing")
    with pytest.raises(kvql.NotSupportedError, match="requires the kvql_nothing module") as caught:
        kvql.connect(":memory:")
    assert "reinstall KVQL" in caught.value.hint
