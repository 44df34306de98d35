"""Draw ratios as bars in an SVG picture. The scale is logarithmic, so half and double the speed are equally long."""

from __future__ import annotations

import math
from collections.abc import Sequence
from html import escape
from typing import Final, NamedTuple

_WIDTH: Final = 860
_LEFT: Final = 460
"""The titles end a little before this position, and the scale begins at it."""
_RIGHT: Final = 790
_TOP: Final = 62
_LINE: Final = 28
_FASTER: Final = "#2a7f62"
_SLOWER: Final = "#c8642c"


class Bar(NamedTuple):
    title: str
    ratio: float
    label: str
    spread: Sequence[float]
    """The lowest and the highest ratio, or nothing."""


def draw(title: str, bars: Sequence[Bar]) -> str:
    """Return a picture with a bar from 1 to each ratio, and a thin line for its spread."""
    ratios = [ratio for bar in bars for ratio in (bar.ratio, *bar.spread)]
    lowest = min(-1, math.floor(math.log10(min(ratios))))
    highest = max(1, math.ceil(math.log10(max(ratios))))
    bottom = _TOP + _LINE * len(bars)

    def place(ratio: float) -> int:
        return round(_LEFT + (math.log10(ratio) - lowest) / (highest - lowest) * (_RIGHT - _LEFT))

    equal = place(1)
    parts = [
        f'<rect width="{_WIDTH}" height="{bottom + 30}" rx="6" fill="#fff"/>',
        _text(16, 28, title, 'font-weight="bold" font-size="15"'),
        _text(equal - 8, _TOP - 10, "← KVQL is slower", f'text-anchor="end" fill="{_SLOWER}"'),
        _text(equal + 8, _TOP - 10, "faster →", f'fill="{_FASTER}"'),
    ]
    for power in range(lowest, highest + 1):
        x = place(10.0**power)
        parts.append(f'<path d="M{x} {_TOP}V{bottom}" stroke="{"#ddd" if power else "#222"}"/>')
        parts.append(_text(x, bottom + 18, f"{10.0**power:g}×", 'text-anchor="middle" fill="#555"'))
    for number, bar in enumerate(bars):
        y = _TOP + _LINE * number + _LINE // 2
        colour = _FASTER if bar.ratio >= 1 else _SLOWER
        parts.append(_text(_LEFT - 14, y + 4, bar.title, 'text-anchor="end"'))
        parts.append(f'<path d="M{equal} {y}H{place(bar.ratio)}" stroke="{colour}" stroke-width="16"/>')
        if bar.spread:
            low, high = map(place, bar.spread)
            parts.append(f'<path d="M{low} {y - 4}v8m0 -4H{high}m0 -4v8" stroke="#222" fill="none"/>')
        parts.append(_text(_WIDTH - 16, y + 4, bar.label, 'text-anchor="end" font-weight="bold"'))
    size = f'width="{_WIDTH}" height="{bottom + 30}" viewBox="0 0 {_WIDTH} {bottom + 30}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13" fill="#222">'
    return "\n".join([head, *parts, "</svg>\n"])


def _text(x: int, y: int, text: str, style: str) -> str:
    return f'<text x="{x}" y="{y}" {style}>{escape(text.replace("`", ""))}</text>'
