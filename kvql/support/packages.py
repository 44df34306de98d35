"""Tell the user how to install a missing package.

A hint gives a command for the tool that manages this installation. KVQL isn't published on a package index, so only
a command for pip may name an extra: pip looks it up in the installed KVQL. Other commands name the missing packages.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_PACKAGE_OF_MODULE: Final = {
    "argon2": "argon2-cffi",
    "dotenv": "python-dotenv",
    "google": "protobuf",
    "google.protobuf": "protobuf",
    "google.rpc": "googleapis-common-protos",
    "grpc": "grpcio",
    "grpc_health": "grpcio-health-checking",
    "grpc_reflection": "grpcio-reflection",
    "jwt": "PyJWT",
    "ruamel": "ruamel.yaml",
    "tomli_w": "tomli-w",
}
"""The packages whose name differs from that of the module that they provide."""


def install_hint(*packages: str, extra: str | None = None) -> str:
    """Return advice that ends with the command that installs ``packages``, such as ``run: pip install pandas``.

    ``extra`` is the extra of KVQL that consists of these packages."""
    names = " ".join(packages)
    if getattr(sys, "frozen", False):
        return f"rebuild this application after running: pip install {names}"
    installer = _installer()
    if extra and installer == "pip install":
        names = f"'kvql[{extra}]'"
    return f"run: {installer} {names}"


def _installer() -> str:
    # pipx and `uv tool` each leave a file in the environments that they create, and neither puts pip there
    name = os.path.basename(sys.prefix)
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")):
        return f"pipx inject {name}"
    if os.path.exists(os.path.join(sys.prefix, "uv-receipt.toml")):
        return f'uv pip install --python "$(uv tool dir)/{name}"'
    from importlib.util import find_spec

    return "pip install" if find_spec("pip") else "uv pip install"


def package_of(error: ModuleNotFoundError) -> str | None:
    """Return the package that provides the missing module, or None if the module is a part of KVQL."""
    module = error.name or ""
    top = module.partition(".")[0]
    if not top or top == "kvql" or top.startswith("kvql_"):
        return None
    return _PACKAGE_OF_MODULE.get(module) or _PACKAGE_OF_MODULE.get(top, top)


@contextmanager
def needed_for(purpose: str) -> Iterator[None]:
    """Explain a failed import of a package that only a minimal installation of KVQL lacks."""
    try:
        yield
    except ModuleNotFoundError as e:
        package = package_of(e)
        if package is None:
            raise
        raise ModuleNotFoundError(
            f"{purpose} requires the {package} package; {_advice(package)}", name=e.name
        ) from None


def _advice(package: str) -> str:
    return f"reinstall KVQL without --no-deps, or {install_hint(package)}"


def report_missing(command: str, error: ModuleNotFoundError) -> int:
    """Print which package a command lacks, and return its exit code. Raise ``error`` if KVQL itself is incomplete."""
    package = package_of(error)
    if package is None:
        raise error
    sys.stderr.write(f"{command}: the package {package} is missing; {_advice(package)}\n")
    return 1
