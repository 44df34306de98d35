"""The folders of ``tests`` have the names of the source's folders."""

from __future__ import annotations

import pytest

from tests.checkout import ROOT

SOURCES = {"kvql": "kvql", "server": "server/kvql_server", "shell": "shell/kvql_shell"}


def folders_with_tests(top):
    return {path.parent.relative_to(top) for path in top.rglob("test_*.py") if "node_modules" not in path.parts}


def has_source(folder):
    """A package that has moved leaves its folder behind, with only ``__pycache__`` in it."""
    return any(path.is_file() for path in folder.glob("*"))


@pytest.mark.parametrize("name", SOURCES)
def test_each_folder_of_tests_is_one_of_the_source(name):
    folders = folders_with_tests(ROOT / "tests" / name)
    assert len(folders) > 5
    assert [folder for folder in folders if not has_source(ROOT / SOURCES[name] / folder)] == []


def test_the_other_folders_are_explained():
    page = (ROOT / "docs/internals/testing.md").read_text(encoding="utf-8")
    tops = {folder.parts[0] for folder in folders_with_tests(ROOT / "tests")}
    assert [top for top in tops if f"`tests/{top}`" not in page] == []
