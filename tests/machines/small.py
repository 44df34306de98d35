"""Usage: python -m tests.machines.small WHEEL    Use a wheel in other people's projects.

Check the minimal installation with the oldest protobuf, a program that PyInstaller has frozen, and a sample of the
tests with the oldest grpcio and protobuf that pyproject.toml allows.
"""

import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from packaging.requirements import Requirement

from tests.checkout import ROOT

PROGRAM = Path(__file__).with_name("embedded_program.py")
TEST_TOOLS = ("pytest", "pytest-asyncio", "pytest-timeout", "hypothesis", "pymongo", "pexpect", "pyte")
TESTS_AT_THE_FLOORS = (
    "tests/kvql/test_codec.py",
    "tests/kvql/transport/test_fork.py",
    "tests/kvql/transport/test_watch_resume.py",
    "tests/kvql/transport/test_wire.py",
)


def floor(name):
    """Return a requirement for exactly the lowest version of a dependency."""
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["dependencies"]
    [requirement] = [one for one in map(Requirement, dependencies) if one.name == name]
    [version] = [bound.version for bound in requirement.specifier if bound.operator == ">="]
    return f"{name}=={version}"


def uv(*arguments):
    subprocess.run([sys.executable, "-m", "uv", "--quiet", *arguments], check=True)


def run_in_new_folder(*command):
    with tempfile.TemporaryDirectory() as folder:
        return subprocess.run(command, cwd=folder, capture_output=True, text=True)


def check_program(*command):
    done = run_in_new_folder(*command)
    assert (done.returncode, done.stdout) == (0, "embedded mode works\n"), done.stderr


def minimal_installation(wheel, venv):
    python = venv / "bin/python"
    uv("pip", "install", "--python", python, "--no-deps", wheel, "msgspec", floor("protobuf"), "webencodings")
    check_program(python, "-P", PROGRAM)
    connecting = run_in_new_folder(python, "-c", "import kvql.transport.wire")
    assert "connecting to a server requires the grpcio package" in connecting.stderr, connecting.stderr
    serving = run_in_new_folder(venv / "bin/kvql-server", "--version")
    assert serving.stderr.startswith("kvql-server: the package"), serving.stderr


def frozen_program(wheel, venv):
    uv("pip", "install", "--python", venv, "pyinstaller")
    subprocess.run([venv / "bin/pyinstaller", "--log-level=ERROR", PROGRAM], cwd=venv, check=True)
    check_program(venv / "dist" / PROGRAM.stem / PROGRAM.stem)


def oldest_dependencies(wheel, venv):
    uv("pip", "install", "--python", venv, wheel, floor("grpcio"), floor("protobuf"), *TEST_TOOLS)
    subprocess.run([venv / "bin/python", "-m", "pytest", "-q", *TESTS_AT_THE_FLOORS], cwd=ROOT, check=True)


def main(wheel):
    with tempfile.TemporaryDirectory() as folder:
        venv = Path(folder, "venv")
        uv("venv", "--python", sys.executable, venv)
        # each step adds packages to the environment of the previous one
        for step in (minimal_installation, frozen_program, oldest_dependencies):
            step(wheel, venv)
            print(f"ok: {step.__name__}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).resolve())
