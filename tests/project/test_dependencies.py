"""On macOS, the bounds in pyproject.toml keep pip from releases that it would have to compile."""

from __future__ import annotations

import tomllib

import pytest
from packaging.requirements import Requirement

from tests.checkout import ROOT

DEPENDENCIES = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["dependencies"]


def allows(name: str, version: str, platform: str, machine: str) -> bool:
    environment = {"sys_platform": platform, "platform_machine": machine, "python_version": "3.13"}
    bounds = [one for one in map(Requirement, DEPENDENCIES) if one.name == name]
    return all(version in one.specifier for one in bounds if one.marker is None or one.marker.evaluate(environment))


@pytest.mark.parametrize(("name", "machine", "with_wheel", "without"), [
    ("cryptography", "x86_64", "48.0.1", "49.0.0"),
    ("argon2-cffi-bindings", "x86_64", "25.1.0", "26.2.0"),
    ("google-re2", "x86_64", "1.1.20251105", "1.1.20261208"),
    ("google-re2", "arm64", "1.1.20251105", "1.1.20261208"),
])  # fmt: skip
def test_macos_gets_releases_with_wheels(name: str, machine: str, with_wheel: str, without: str) -> None:
    assert allows(name, with_wheel, "darwin", machine) and not allows(name, without, "darwin", machine)
    assert allows(name, without, "linux", "x86_64")
