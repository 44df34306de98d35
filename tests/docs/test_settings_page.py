"""docs/reference/settings.md lists every setting, and the server accepts its example."""

from __future__ import annotations

import re
from pathlib import Path

from kvql_server.system import config
from kvql_server.system.settings import Settings

from tools import make_settings

TEXT = make_settings.PAGE.read_text(encoding="utf-8")


def test_the_page_is_up_to_date_and_has_every_setting() -> None:
    assert make_settings.page() == TEXT
    assert re.findall(r"^\| `(\w+)` \|", TEXT, re.MULTILINE) == list(Settings.__struct_fields__)


def test_the_example_is_accepted(tmp_path: Path) -> None:
    (example,) = re.findall(r"^```toml\n(.*?)^```", TEXT, re.MULTILINE | re.DOTALL)
    file = tmp_path / "settings.toml"
    file.write_text(example, encoding="utf-8")
    assert config.load({}, {}, str(file)) == Settings(listen="0.0.0.0:7443", max_bytes=4_000_000_000)
