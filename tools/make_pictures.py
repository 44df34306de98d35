"""Draw the pictures in the documents from a real shell on a pseudo-terminal: ``make pictures``.

Run this after changing the shell's appearance or a statement below. Look at the pictures before you commit them.
"""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Sequence
from html import escape
from itertools import groupby
from pathlib import Path
from typing import Final

from pyte.screens import Char

ROOT: Final = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

import kvql  # noqa: E402 - needs the path from above
from tests.shell.recording import Recording, fill, play  # noqa: E402 - needs the path from above
from tests.shell.terminal import COLUMNS, LINES  # noqa: E402 - needs the path from above

PICTURES: Final = {
    "shell.svg": r"""
PUT ann {"age": 31, "city": "Ulm"}, bob {"age": 27, "city": "Bonn"}, eve {"age": 45, "city": "Ulm"};
SELECT city, count(*) AS people, max(age) AS oldest GROUP BY city;
UPDATE main SET age = age + 1 WHERE city = 'Ulm';
DELETE FROM main;
!wait [y/N]
!press n\r
SELECT key, age, city FROM main AS OF REVISION 1 WHERE age > 30;""",
    "completion.svg": r"""
USE orders;
!press SELECT key, total WHERE\x20
!press \t
!wait CASE""",
    "prompt.svg": r"""
USE orders;
SELECT * WHERE customer = 'Zoe' AND total > 897;
SELECT city, sum(total) AS turnover form orders GROUP BY city;
DRY RUN UPDATE orders SET status = 'paid' WHERE total > 898;""",
}
"""The pictures in ``docs``, each with its script. ``tests/shell/recording.py`` describes the scripts."""
CHARACTER, LINE, MARGIN = 8.43, 18, 14
TEXT: Final = "#dcdfe4"
BACKGROUND: Final = "#1e2127"
COLOURS: Final = {
    "red": "#e06c75", "green": "#98c379", "brown": "#e5c07b", "blue": "#61afef", "magenta": "#c678dd",
    "cyan": "#56b6c2", "brightblack": "#7f848e",
}  # fmt: skip


def main() -> None:
    """Play each script and draw the last screen."""
    for name, script in PICTURES.items():
        (ROOT / "docs/pictures" / name).write_text(svg(screen(script)), encoding="utf-8")
        print(f"docs/pictures/{name}")


def screen(script: str) -> list[list[Char]]:
    """Return what the terminal shows after the script, without the last prompt if it is empty."""
    with tempfile.TemporaryDirectory() as home:
        environment = {"PATH": os.environ["PATH"], "HOME": home, "TERM": "xterm-256color", "LANG": "C.UTF-8"}
        target = ":memory:"
        if "orders" in script:
            target = "./shop"
            with kvql.connect(f"{home}/shop", autocommit=True) as connection:
                fill(connection)
        terminal = Recording([target], environment | {"LOGNAME": "ann"}, Path(home), COLUMNS, LINES)
        play(terminal, script.strip(), None)
        terminal.child.close(force=True)
        text = "\n".join(line.rstrip() for line in terminal.screen.display).rstrip().split("\n")
        return [
            [terminal.screen.buffer[y][x] for x in range(COLUMNS)] for y in range(len(text) - text[-1].endswith(">"))
        ]


def svg(lines: Sequence[Sequence[Char]]) -> str:
    """Draw the screen as SVG, with one element for each group of adjacent characters in the same style."""
    full_width, height = COLUMNS * CHARACTER + 2 * MARGIN, len(lines) * LINE + 2 * MARGIN
    out = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {full_width:.0f} {height}" font-size="14" fill="{TEXT}"',
        ' font-family="ui-monospace, Menlo, Consolas, DejaVu Sans Mono, monospace" xml:space="preserve">',
        f'<rect width="100%" height="100%" rx="8" fill="{BACKGROUND}"/>',
    ]
    for number, line in enumerate(lines, 1):
        at = 0
        for (colour, background, bold, underlined), run in groupby(
            line, lambda char: (*_colours(char), char.bold, char.underscore)
        ):
            cells = [char.data for char in run]  # the second cell of a wide character is empty
            text, width = "".join(cells), len(cells) * CHARACTER
            x, y = MARGIN + at * CHARACTER, MARGIN + number * LINE - 5
            if background:
                out.append(f'<rect x="{x:.1f}" y="{y - 13}" width="{width:.1f}" height="{LINE}" fill="{background}"/>')
            if text.strip():
                look = f' fill="{colour}"' if colour else ""
                look += ' font-weight="bold"' if bold else ""
                look += ' text-decoration="underline"' if underlined else ""
                # a fixed width for each text keeps the columns aligned in every font
                length = f'textLength="{width:.1f}"'
                out.append(f'<text x="{x:.1f}" y="{y}" {length}{look}>{escape(text, quote=False)}</text>')
            at += len(cells)
    return "\n".join([*out, "</svg>", ""])


def _colours(char: Char) -> tuple[str | None, str | None]:
    """Return the colours of the text and of its background. None is the default."""
    text, background = (COLOURS.get(name, f"#{name}" if len(name) == 6 else None) for name in (char.fg, char.bg))
    return (background or BACKGROUND, text or TEXT) if char.reverse else (text, background)


if __name__ == "__main__":
    main()
