"""Read the pages about operating a server as one text. Their ``kvql-server`` blocks run in this order."""

from __future__ import annotations

from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
NAMES = [
    "guides/server.md",
    "guides/security.md",
    "guides/backup.md",
    "guides/monitoring.md",
    "guides/troubleshooting.md",
    "reference/storage.md",
    "reference/recovery.md",
    "reference/cli.md",
]
PAGES = [DOCS / name for name in NAMES]
TEXT = "\n".join(page.read_text(encoding="utf-8") for page in PAGES)
