"""Usage: python -m bench.page    Write the benchmarks page, its charts and the table in README.

``page.toml`` has the text of the page, and chooses its rows. ``figures.json`` has the figures.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench import charts, record
from bench.measure import Figure, advantage
from bench.record import ROOT, Result, number, rounded

PLAN: Final = tomllib.loads(Path(__file__).with_name("page.toml").read_text(encoding="utf-8"))
Results = Mapping[str, Result]


class Row(NamedTuple):
    """A figure beside one peer. Without a peer, the figure stands alone."""

    title: str
    figure: Figure
    peer: str
    peer_title: str
    in_readme: str
    clock: str = ""

    def ratio(self) -> float:
        """Return the quotient of the two figures as the page shows them."""
        theirs = rounded(self.figure.peers[self.peer])
        return advantage(rounded(self.figure.value), theirs, more_is_better=self.figure.more_is_better)

    def spread(self) -> list[float]:
        return self.figure.spreads.get(self.peer, [])


def benchmarks_of(sections: list[dict[str, Any]]) -> list[str]:
    """Return the names of the benchmarks that some sections of the page need."""
    return list(dict.fromkeys(row["benchmark"] for section in sections for row in section["rows"]))


def rows_of(section: dict[str, Any], results: Results) -> Iterator[Row]:
    """Yield the rows of a section, without those whose benchmark has never run."""
    for entry in section["rows"]:
        if entry["benchmark"] not in results:
            continue
        figures = {figure.name: figure for figure in results[entry["benchmark"]].figures}
        chosen = [figures[entry["figure"]]] if "figure" in entry else figures.values()
        for figure in chosen:
            peer = entry.get("peer", next(iter(figure.peers), ""))
            peer_title = entry.get("peer_title", PLAN["peers"].get(peer, peer))
            yield Row(
                entry.get("title", figure.name),
                figure,
                peer,
                peer_title,
                entry.get("in_readme", ""),
                entry.get("clock", ""),
            )


def times(ratio: float) -> str:
    return f"{number(ratio, digits=2)}×"


def table(rows: list[Row]) -> str:
    lines = ["| work | KVQL | compared with | its figure | ratio | spread |", "|---|--:|---|--:|--:|--:|"]
    for row in rows:
        cells = [row.title, f"{number(row.figure.value)} {row.figure.unit}", "", "", "", ""]
        if row.peer:
            theirs = f"{number(row.figure.peers[row.peer])} {row.figure.unit}"
            spread = " to ".join(map(times, row.spread())) or "–"
            cells[2:] = [row.peer_title, theirs, times(row.ratio()), spread]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def chart(title: str, rows: list[Row]) -> str:
    """Draw the rows that compare speed. Sizes, whose units end with B, do not fit the scale's labels."""
    speeds = [row for row in rows if row.peer and not row.figure.unit.endswith("B")]
    bars = [
        charts.Bar(f"{row.title} ({row.peer_title})", row.ratio(), times(row.ratio()), row.spread()) for row in speeds
    ]
    return charts.draw(title, bars)


def _grouped(results: Results, fact: Callable[[Result], str], sentence: str) -> str:
    """State a fact once if all results share it, and otherwise list the benchmarks for each of its values."""
    groups: dict[str, list[str]] = {}
    for name, result in results.items():
        groups.setdefault(fact(result), []).append(f"`{name}`")
    if len(groups) == 1:
        return f"All figures were measured {sentence} {next(iter(groups))}."
    lines = [f"- {sentence} {value}: {', '.join(names)}" for value, names in groups.items()]
    return "\n".join(["The figures come from different runs. They were measured:\n", *lines])


def origin(results: Results) -> str:
    """Return the commits and machines of the results."""
    paragraphs = [
        _grouped(results, lambda result: result.run.commit, "at commit"),
        _grouped(results, lambda result: f"{result.run.machine}, with {result.run.versions}", "on"),
    ]
    if any(result.run.commit.endswith("-dirty") for result in results.values()):
        paragraphs.append("`-dirty` means that a tracked file differed from the commit.")
    disturbed = [f"`{name}` {100 * result.steal:.0f} %" for name, result in results.items() if result.steal > 0.01]
    if disturbed:
        sentence = "This virtual machine also waited for its host, which lengthens the times of both sides"
        paragraphs.append(f"{sentence}. As a share of its computing time: {', '.join(disturbed)}.")
    return "\n\n".join(paragraphs)


def readme(rows: list[Row]) -> str:
    lines = ["| Workload | Compared with | Measured in | Ratio |", "|---|---|---|--:|"]
    lines += [
        f"| {row.in_readme} | {row.peer_title} | {row.clock} | {times(row.ratio())} |" for row in rows if row.in_readme
    ]
    old = (ROOT / "README.md").read_text(encoding="utf-8")
    (found,) = re.findall(r"^\| Workload \|.*\n(?:\|.*\n)+", old, re.MULTILINE)
    return old.replace(found, "\n".join(lines) + "\n")


def files(results: Results) -> dict[Path, str]:
    """Return the content of each file that is made from the figures."""
    made = {}
    parts = [PLAN["head"].strip()]
    all_rows = []
    for section in PLAN["section"]:
        rows = list(rows_of(section, results))
        if not rows:
            continue
        all_rows += rows
        parts += [f"## {section['title']}", section["text"].strip()]
        if "chart" in section:
            made[ROOT / "docs" / "charts" / f"{section['chart']}.svg"] = chart(section["title"], rows)
            parts.append(f"![The ratios of the table below, as bars](../charts/{section['chart']}.svg)")
        command = f'To measure this, run `make bench ROW="{" ".join(benchmarks_of([section]))}"`.'
        parts += [table(rows), section.get("advice", "").strip(), command]
    shown = {name: results[name] for name in benchmarks_of(PLAN["section"]) if name in results}
    parts += [PLAN["method"].strip(), origin(shown)]
    made[ROOT / "docs" / "reference" / "benchmarks.md"] = "\n\n".join(filter(None, parts)) + "\n"
    made[ROOT / "README.md"] = readme(all_rows)
    return made


def write() -> None:
    for path, text in files(record.load()).items():
        path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    write()
