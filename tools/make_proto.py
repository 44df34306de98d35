"""Generate messages, gRPC stubs and their types from the files in proto/: those of KVQL's own protocol, and the
messages of etcd.

``--check`` generates into a temporary folder, and fails if the committed files differ.

Generated code refuses a protobuf library that is older than its generator. So the generator is deliberately old: it
matches the lowest protobuf version in pyproject.toml. requirements/proto.txt pins it, and it gets a folder of its own,
because it can't be installed beside the current protobuf.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LOCK = ROOT / "requirements/proto.txt"
MESSAGES = ("_pb2.py", "_pb2.pyi")
STUBS = ("_pb2_grpc.py", "_pb2_grpc.pyi")


def _generator() -> Path:
    """Return the folder with the pinned grpcio-tools, and install it there on first use."""
    version = hashlib.sha256(LOCK.read_bytes() + sys.version.encode()).hexdigest()[:12]
    folder = ROOT / "build/protoc" / version
    if not (folder / "installed").exists():
        install = [sys.executable, "-m", "uv", "pip", "install", "--quiet", "--python", sys.executable]
        subprocess.run([*install, "--no-deps", "--require-hashes", "--target", folder, "-r", LOCK], check=True)
        (folder / "installed").touch()
    return folder


def generate(out: Path) -> dict[str, bytes]:
    """Run protoc. Return the generated files by their path in the project."""
    _run(out, "proto", "kvql/v1/kvql.proto", "--grpc_python_out", "--mypy_grpc_out=quiet")
    _run(out, "proto/etcd", "etcd.proto")
    made = {f"kvql/v1/kvql{suffix}": out / f"kvql/v1/kvql{suffix}" for suffix in MESSAGES + STUBS}
    made |= {f"server/kvql_server/engines/etcd/etcd{suffix}": out / f"etcd{suffix}" for suffix in MESSAGES}
    return {name: path.read_bytes() for name, path in made.items()}


def _run(out: Path, folder: str, source: str, *more: str) -> None:
    """Generate messages from ``source`` in ``folder``. ``more`` names further outputs, such as stubs."""
    # let protoc find the plugins of mypy-protobuf, which are in the folder of this Python
    scripts = Path(sys.executable).parent
    arguments = [
        *(sys.executable, "-m", "grpc_tools.protoc"),
        f"-I{ROOT / folder}",
        f"--plugin=protoc-gen-mypy={scripts / 'protoc-gen-mypy'}",
        f"--plugin=protoc-gen-mypy_grpc={scripts / 'protoc-gen-mypy_grpc'}",
        f"--python_out={out}",
        f"--mypy_out=quiet:{out}",
        *(f"{option}{':' if '=' in option else '='}{out}" for option in more),
        source,
    ]
    if subprocess.run(arguments, env={**os.environ, "PYTHONPATH": str(_generator())}).returncode != 0:
        sys.exit("protoc failed")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--check", action="store_true", help="only compare; exit 1 where the committed files differ")
    check = parser.parse_args().check
    with tempfile.TemporaryDirectory() as folder:
        made = generate(Path(folder))
    stale = [name for name, text in made.items() if not (ROOT / name).exists() or (ROOT / name).read_bytes() != text]
    if check:
        if stale:
            sys.exit(f"generated code differs from the files in proto/: {', '.join(stale)}; run: make proto")
        return
    for name in stale:
        (ROOT / name).write_bytes(made[name])
        print(f"wrote {name}")


if __name__ == "__main__":
    main()
