"""Find the releases in the manual, and take their files from git."""

import io
import os
import re
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
_INDEX = ROOT / "docs/reference/upgrading.md"


def commits() -> dict[str, str]:
    """Return the commit of each version, oldest first."""
    return dict(re.findall(r"^\| ([^|]*), commit ([0-9a-f]{8}) \|", _INDEX.read_text("utf-8"), re.MULTILINE))


def newest_page():
    """Return the page for upgrading to today's code."""
    return _INDEX


def tree_of(commit: str) -> Path:
    """Return a folder with the files of a commit. It stays, so that Python compiles them only once."""
    tree = ROOT / "build/releases" / commit
    if not tree.exists():
        done = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True)
        if done.returncode:
            sys.exit(f"this check needs the whole git history: {done.stderr.decode().strip()}")
        tree.parent.mkdir(parents=True, exist_ok=True)
        unfinished = Path(tempfile.mkdtemp(dir=tree.parent))
        with tarfile.open(fileobj=io.BytesIO(done.stdout)) as files:
            files.extractall(unfinished)
        unfinished.rename(tree)
    return tree


def python_path(tree):
    """Return the PYTHONPATH that selects the code of a tree."""
    return os.pathsep.join(str(tree / part) for part in ("", "server", "shell"))


def content(path):
    """Return the bytes of a file, or none if it was removed."""
    return path.read_bytes() if path.exists() else b""
