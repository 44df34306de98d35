"""The choice of the files for the source package."""

import os
import shutil

from hatchling.builders.sdist import SdistBuilder

from tests.checkout import ROOT


def test_the_tools_of_ci_are_not_searched(tmp_path):
    """Wine has a link to the root. A folder that is first reached through a link would be left out."""
    for name in ("pyproject.toml", ".gitignore"):
        shutil.copy(ROOT / name, tmp_path)
    for name in ("build", "kvql"):
        (tmp_path / name).mkdir()
    (tmp_path / "kvql/a.py").touch()
    os.symlink(tmp_path / "kvql", tmp_path / "build/z:")
    assert "kvql/a.py" in [file.relative_path for file in SdistBuilder(str(tmp_path)).recurse_project_files()]
