"""Let PyInstaller find KVQL's hook, through the entry point ``pyinstaller40`` in pyproject.toml."""

import os


def hook_folders() -> list[str]:
    return [os.path.dirname(__file__)]
