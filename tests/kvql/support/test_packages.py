"""A hint for a missing package gives a command that works for this installation."""

import re
import sys

import pytest

from kvql.support import packages
from tests.checkout import ROOT


@pytest.mark.parametrize(("marker", "command"), [
    ("pipx_metadata.json", "pipx inject kvql redis hiredis"),
    ("uv-receipt.toml", 'uv pip install --python "$(uv tool dir)/kvql" redis hiredis'),
    ("pyvenv.cfg", "pip install redis hiredis"),
])  # fmt: skip
def test_the_hint_uses_the_tool_that_manages_the_installation(marker, command, tmp_path, monkeypatch):
    (tmp_path / "kvql").mkdir()
    (tmp_path / "kvql" / marker).touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path / "kvql"))
    assert packages.install_hint("redis", "hiredis") == f"run: {command}"


def test_only_pip_is_asked_for_an_extra(monkeypatch):
    assert packages.install_hint("pyarrow", extra="parquet") == "run: pip install 'kvql[parquet]'"
    monkeypatch.setitem(sys.modules, "pip", None)
    assert packages.install_hint("pyarrow", extra="parquet") == "run: uv pip install pyarrow"


def test_an_environment_without_pip_gets_uv(monkeypatch):
    monkeypatch.setitem(sys.modules, "pip", None)
    assert packages.install_hint("lupa") == "run: uv pip install lupa"


def test_a_frozen_program_must_be_built_again(monkeypatch):
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    assert packages.install_hint("lupa") == "rebuild this application after running: pip install lupa"


def test_a_missing_module_is_explained_by_the_name_of_its_package():
    message = r"^this requires the grpcio package; .*pip install grpcio$"
    with pytest.raises(ModuleNotFoundError, match=message), packages.needed_for("this"):
        raise ModuleNotFoundError(name="grpc")


def test_a_missing_module_of_kvql_is_not_blamed_on_a_package():
    with pytest.raises(ModuleNotFoundError, match=r"^original$"), packages.needed_for("this"):
        raise ModuleNotFoundError("original", name="kvql_server.gone")


@pytest.mark.long
def test_no_other_module_writes_an_install_command():
    sources = [path for top in ("kvql", "server", "shell") for path in (ROOT / top).rglob("*.py")]
    writers = [path.name for path in sources if re.search(r"pip install|kvql\[\w+\]", path.read_text(encoding="utf-8"))]
    assert writers == ["packages.py"]
