"""Find the releases in the manual's table of formats, and extract their files from git."""

import io
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
_TABLE = ROOT / "docs/reference/upgrading.md"


def commits() -> dict[str, str]:
    """Return the commit of each release, oldest first."""
    return dict(re.findall(r"^\| ([^|]*), commit ([0-9a-f]+) \|", _TABLE.read_text("utf-8"), re.MULTILINE))


def version_of(release: str) -> str:
    """Return a release's version number. Two releases were called 0.1.0, so the first one counts as 0.0.0."""
    return "0.0.0" if release == "the first 0.1.0" else release.split()[-1]


def tree_of(commit: str) -> Path:
    """Return a folder with the files of a commit. It is kept, so that Python compiles them only once."""
    tree = ROOT / "build/releases" / commit
    if tree.exists():
        return tree
    done = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True)
    if done.returncode:
        sys.exit(
            f"this check needs the git history, but it can't read the release at commit {commit} "
            f"({done.stderr.decode().strip()})\n"
            "In a shallow clone, run: git fetch --unshallow\n"
            "A source archive has no history, so clone the repository instead."
        )
    tree.parent.mkdir(parents=True, exist_ok=True)
    unfinished = Path(tempfile.mkdtemp(dir=tree.parent))
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as files:
        files.extractall(unfinished)
    _write_entry_points(unfinished)
    unfinished.rename(tree)
    return tree


def _write_entry_points(tree: Path) -> None:
    """Write the metadata that installing the release would create, because entry points differ between releases."""
    project = tomllib.loads((tree / "pyproject.toml").read_text("utf-8"))["project"]
    groups = {"console_scripts": project["scripts"], **project["entry-points"]}
    lines = []
    for group, entries in groups.items():
        lines.append(f"[{group}]")
        lines += [f"{name} = {target}" for name, target in entries.items()]
    folder = tree / "kvql-0.dist-info"
    folder.mkdir()
    (folder / "METADATA").write_text("Metadata-Version: 2.1\nName: kvql\nVersion: 0\n", "utf-8")
    (folder / "entry_points.txt").write_text("\n".join(lines), "utf-8")


def environment_of(tree: Path) -> dict[str, str]:
    """Return the environment in which Python runs the code of a tree, without the user's KVQL settings."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KVQL_")}
    environment["PYTHONPATH"] = os.pathsep.join(str(tree / part) for part in ("", "server", "shell"))
    return environment
