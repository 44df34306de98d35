"""Scripts and settings open as editors save them: with a byte order mark, in UTF-16, and with any line ends."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_server.catalog import users
from kvql_server.system import config as server_config
from kvql_server.tools.cli import user_commands
from kvql_shell import config
from kvql_shell.main import main

from kvql.files import text as texts
from tests.shell.conftest import Kvql

Save = Callable[[str], Path]
SCRIPT = "-- it's a start\nPUT a 'é'; /* it's\nlong */\n\nPUT b 2; -- more\nPUT c 3 4 (;\n"


@pytest.fixture(
    params=[("utf-8", "\r"), ("utf-8", "\r\n"), ("utf-16-le", "\r\n"), ("utf-16-be", "\n"), ("utf-16-le", "\r")],
    ids=repr,
)
def save(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Save:
    encoding, end = request.param
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))

    def write(text: str) -> Path:
        path = tmp_path / "saved.kvql"
        path.write_bytes(("\ufeff" + text.replace("\n", end)).encode(encoding))
        path.chmod(0o600)
        return path

    return write


@pytest.mark.parametrize(
    ("words", "place"),
    [
        (["run", "saved.kvql", ":memory:"], "saved.kvql:6:"),
        ([":memory:", "-f", "saved.kvql"], "saved.kvql:6:"),
        ([":memory:", "-c", "SOURCE 'saved.kvql'"], "saved.kvql:6:"),
        ([":memory:", "-c", "IMPORT FROM 'saved.kvql'"], "42601: line 6:"),
        (["check", "saved.kvql"], "saved.kvql:6:"),
        (["fmt", "saved.kvql"], "saved.kvql:6:"),
    ],
)
def test_errors_name_the_right_line(
    save: Save, words: list[str], place: str, capsys: pytest.CaptureFixture[str]
) -> None:
    save(SCRIPT)
    main(words)
    assert place in capsys.readouterr().err


@pytest.mark.long
def test_a_script_gives_the_same_pairs(save: Save, kvql: Kvql) -> None:
    data = save(SCRIPT.replace("PUT c 3 4 (;", "SHOW DATA;")).read_bytes()
    assert kvql(":memory:", "--no-header", input=data).stdout == "a\té\nb\t2\n"


def test_settings_and_passwords(save: Save) -> None:
    assert config.load({"KVQL_CONFIG": str(save('# é\nformat = "csv"\npager = "é"\n'))}).pager == "é"
    assert server_config._from_file(save('# é\nsync = "always"\n')) == {"sync": "always"}
    assert [one.name for one in users.read(save('[\n{"username": "ann", "password": "é"}\n]\n'))] == ["ann"]
    path = str(save("pä ss\nsecond line\n"))
    assert config.password_file(path) == user_commands._password_in(path) == "pä ss"


def test_a_piped_password(save: Save, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KVQL_PASSWORD", raising=False)
    with save("pä ss\n").open(encoding="utf-8") as piped:
        monkeypatch.setattr("sys.stdin", piped)
        assert user_commands._ask_password(None) == "pä ss"


def test_mistakes_in_settings_name_their_line(save: Save) -> None:
    with pytest.raises(config.ConfigError, match="line 3"):
        config.load({"KVQL_CONFIG": str(save("# a\n\nformat = \n"))})
    with pytest.raises(server_config.SettingsError, match="line 3"):
        server_config._from_file(save("# a\n\nsync = \n"))
    with pytest.raises(users.UsersFileError, match="line 3"):
        users.read(save("[\n\n}\n"))


class Trickle(io.BytesIO):
    """A pipe that gives one byte at a time."""

    def read1(self, size: int | None = -1, /) -> bytes:
        return super().read1(1)


@pytest.mark.parametrize("source", [io.BytesIO, Trickle])
@pytest.mark.parametrize(
    ("saved", "read"),
    [
        ("/* it's */\r-- a\rGET a;\r", "/* it's */\n-- a\nGET a;\n"),
        ("-- a\rGET a;\r\nGET b;\n", "-- a\nGET a;\nGET b;\n"),
        ("PUT a 'x\ry';\nPUT b 'x\r\ny';", "PUT a 'x\ry';\nPUT b 'x\r\ny';"),
        ("PUT a '--\r';", "PUT a '--\r';"),
        ("GET a;\r\nPUT b '\r';", "GET a;\r\nPUT b '\r';"),
    ],
)
def test_the_first_line_end_decides_what_a_cr_means(source: type[io.BytesIO], saved: str, read: str) -> None:
    assert "".join(texts.script(source(saved.encode("utf-16")))) == read
