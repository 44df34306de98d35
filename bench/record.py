"""Keep the newest result of each benchmark in ``figures.json``, with its commit and its machine."""

from __future__ import annotations

import datetime
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
from dataclasses import asdict, dataclass
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from bench.measure import Figure

ROOT = Path(__file__).parent.parent
FIGURES = ROOT / "bench" / "figures.json"
_WRITTEN = ("bench/figures.json", "docs/reference/benchmarks.md", "docs/charts", "README.md")
"""A run changes these files, so they do not make the next run dirty."""


@dataclass(frozen=True)
class Run:
    """When and where a benchmark was measured."""

    date: str
    commit: str
    machine: str
    versions: str


@dataclass(frozen=True)
class Result:
    run: Run
    method: str
    steal: float
    figures: list[Figure]


def machine() -> str:
    """Return the processor, memory and system on one line, without the name of the machine."""
    model = platform.machine()
    cpuinfo = Path("/proc/cpuinfo")
    if cpuinfo.exists() and (found := re.search(r"model name\s*:\s*(.+)", cpuinfo.read_text())):
        model = found[1]
    memory = ""
    if hasattr(os, "sysconf") and "SC_PHYS_PAGES" in os.sysconf_names:
        memory = f", {os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGE_SIZE') / 2**30:.0f} GiB"
    return f"{os.cpu_count()} × {model}{memory}, {platform.system()}"


def cpu_ticks() -> tuple[int, int]:
    """Return how long this virtual machine has waited for its host, and how long it has computed. Only Linux reports
    this."""
    stat = Path("/proc/stat")
    if not stat.exists():
        return 0, 0
    user, nice, system, _, _, irq, softirq, steal = map(int, stat.read_text().split()[1:9])
    return steal, user + nice + system + irq + softirq


def steal(before: tuple[int, int]) -> float:
    """Return the share of time that the host took away since ``cpu_ticks`` returned ``before``. Above 1 %, the 99th
    percentiles mostly show the host."""
    waited, computed = (now - then for now, then in zip(cpu_ticks(), before, strict=True))
    return waited / computed if computed else 0.0


def python_build() -> str:
    """Describe the interpreter. Its build options affect KVQL's speed, but hardly that of the other databases."""
    facts = re.findall(r"packaged by [^|]*[^| ]", sys.version)
    facts.append(platform.python_compiler().strip())
    if options := sysconfig.get_config_var("CONFIG_ARGS"):  # Windows doesn't record them
        facts.append("with PGO" if "--enable-optimizations" in options else "without PGO")
        facts.append("with LTO" if "--with-lto" in options else "without LTO")
    return f"{platform.python_implementation()} {platform.python_version()} ({', '.join(facts)})"


def versions() -> str:
    """Return the versions of Python, the packages and the other databases."""
    parts = [python_build()]
    for package in ("grpcio", "protobuf", "lark", "redis", "sqlglot", "numpy", "apsw", "duckdb", "diskcache"):
        try:
            parts.append(f"{package} {version(package)}")
        except PackageNotFoundError:
            continue
    for command in (["redis-server", "--version"], ["sqlite3", "--version"]):
        if shutil.which(command[0]):
            text = subprocess.run(command, capture_output=True, text=True, check=True).stdout
            if found := re.search(r"\d+\.\d+\.\d+", text):
                parts.append(f"{command[0]} {found[0]}")
    return ", ".join(parts)


def revision(root: Path = ROOT) -> str:
    """Return the commit that is measured, with ``-dirty`` if a tracked file differs from it."""

    def git(*arguments: str) -> str:
        done = subprocess.run(["git", *arguments], capture_output=True, text=True, cwd=root, check=True)
        return done.stdout.strip()

    try:
        changed = git("status", "--porcelain", "--untracked-files=no", "--", ".", *(f":!{one}" for one in _WRITTEN))
        return git("rev-parse", "--short", "HEAD") + ("-dirty" if changed else "")
    except (FileNotFoundError, subprocess.CalledProcessError):  # no git, or no checkout
        return "unknown"


def this_run() -> Run:
    return Run(datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d"), revision(), machine(), versions())


def rounded(value: float, digits: int = 3) -> float:
    return float(f"{value:.{digits}g}")


def number(value: float, digits: int = 3) -> str:
    """Round to some significant digits, and write them without an exponent."""
    return f"{rounded(value, digits):,.9f}".rstrip("0").rstrip(".")


def table(figures: list[Figure]) -> str:
    """Return all figures of a benchmark, for the terminal."""
    lines = ["| work | KVQL | compared with (ratio) |", "|---|---|---|"]
    for figure in figures:
        peers = []
        for name, value in figure.peers.items():
            ratio = f" ({number(figure.ratio(name))}×)" if figure.value and value else ""
            peers.append(f"{name} {number(value)}{ratio}")
        lines.append(f"| {figure.name} | {number(figure.value)} {figure.unit} | {' · '.join(peers)} |")
    return "\n".join(lines)


def load(path: Path = FIGURES) -> dict[str, Result]:
    results = {}
    for name, found in json.loads(path.read_text(encoding="utf-8")).items():
        figures = [Figure(**figure) for figure in found["figures"]]
        results[name] = Result(Run(**found["run"]), found["method"], found["steal"], figures)
    return results


def save(name: str, result: Result, path: Path = FIGURES) -> None:
    """Replace the result of one benchmark. The file has a line for each figure, so that its changes can be read."""
    entries = []
    for key, one in sorted((load(path) | {name: result}).items()):
        facts = {"run": asdict(one.run), "method": one.method, "steal": one.steal}
        lines = [f'  "{fact}": {_json(value)},' for fact, value in facts.items()]
        figures = ",\n".join(f"   {_json(asdict(figure))}" for figure in one.figures)
        entries.append("\n".join([f' "{key}": {{', *lines, '  "figures": [', figures, "  ]", " }"]))
    path.write_text("{\n" + ",\n".join(entries) + "\n}\n", encoding="utf-8")


def _json(value: object) -> str:
    """Return JSON on one line, whose numbers have five significant digits."""
    shortened = json.loads(json.dumps(value), parse_float=lambda text: rounded(float(text), 5))
    return json.dumps(shortened, ensure_ascii=False)
