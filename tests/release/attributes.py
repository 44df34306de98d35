"""Find the new attribute names of the classes that users subclass.

Even a private addition can break a subclass: if KVQL starts to use ``self._backend``, it collides with every subclass
that already has an attribute of that name.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.release.releases import python_path


def _names_in(tree):
    command = [sys.executable, "-P", Path(__file__).with_name("list_attributes.py")]
    return set(subprocess.check_output(command, env=os.environ | {"PYTHONPATH": python_path(tree)}, text=True).split())


def added(release, today):
    """Return the names, such as ``kvql.Store._backend``, that only the second tree has."""
    return sorted(_names_in(today) - _names_in(release))


def complaints(names, upgrading):
    """Return a complaint for each new name that the upgrade notes don't announce."""
    found = []
    for name in names:
        short = ".".join(name.split(".")[-2:])
        if not re.search(rf"\b{re.escape(short)}\b", upgrading):
            found.append(
                f"{name} is new, and may collide with an attribute of a subclass\n"
                f"start a private name with __ or _kvql_, or mention `{short}` in the upgrade notes"
            )
    return found
