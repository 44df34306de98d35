"""Usage: python -m tests.machines WHEEL FOLDER    Use a wheel as on the machines of users.

FOLDER has an empty installation of Python that every user can read. pip chooses the packages without our locks, so
the result may change from day to day.
"""

import os
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

import pexpect

from tests.machines import uses
from tests.machines.machine import Machine

FIRST_STEPS = (uses.tutorial, uses.dict_and_cache, uses.text_files_and_parquet, uses.workbooks, uses.settings_files)
OPTIONAL = ("numpy", "google-re2", "uvloop")
"""The packages that pyproject.toml leaves out on some platforms."""


def pip(installation, *arguments):
    command = [installation / "bin" / "python", "-m", "pip", "--disable-pip-version-check", *arguments]
    subprocess.run(command, env={**os.environ, "PIP_ROOT_USER_ACTION": "ignore"}, check=True)


def failures_on(name, installation, steps, *, is_nameless=False):
    """Try each step, print the outcome, and return how many have failed."""
    count = 0
    with tempfile.TemporaryDirectory(dir=installation) as work:
        os.chmod(work, 0o755)
        for step in steps:
            try:
                step(Machine(installation, Path(work, step.__name__), is_nameless=is_nameless))
            except (AssertionError, pexpect.ExceptionPexpect):
                count += 1
                print(f"FAILED {name}: {step.__name__}\n{traceback.format_exc()}", flush=True)
            else:
                print(f"ok {name}: {step.__name__}", flush=True)
    return count


def main(wheel, installation):
    os.umask(0o022)
    pip(installation, "install", "-qq", "--no-compile", f"{wheel}[parquet,settings,xlsx]")
    pip(installation, "list", "--format=freeze")
    large = (uses.large_file, uses.store_with_columns)
    count = failures_on("the newest packages", installation, [*FIRST_STEPS, *large, uses.regular_expression])
    count += failures_on("no name and no home", installation, FIRST_STEPS, is_nameless=True)
    pip(installation, "uninstall", "--quiet", "--yes", *OPTIONAL)
    count += failures_on("no optional packages", installation, [*FIRST_STEPS, *large])
    return 1 if count else 0


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()))
