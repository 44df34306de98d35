"""Read the pages of ``docs/operations`` as one text. Their examples build on each other, in the order of the index."""

from __future__ import annotations

import re
from pathlib import Path

DOCS = Path(__file__).parents[2] / "docs"
INDEX = DOCS / "operations.md"
PAGES = [DOCS / link for link in re.findall(r"\]\((operations/[\w-]+\.md)\)", INDEX.read_text(encoding="utf-8"))]
TEXT = "\n".join(page.read_text(encoding="utf-8") for page in [INDEX, *PAGES])
