"""The entry point of ``kvql``. It configures the process before anything else is imported."""

from __future__ import annotations

import gc
import os
import sys

from kvql import __version__
from kvql.support.imports import fit_address_space, lacks_memory


def _print_version() -> bool:
    """Print the version without loading the shell. Return False if that fails, so that the shell reports the error."""
    try:
        os.write(1, f"kvql {__version__}{os.linesep}".encode())
    except OSError:
        return False
    return True


def main() -> int:
    if sys.argv[1:] == ["--version"] and _print_version():
        return 0
    # Let the garbage collector run less often. Scripts create many objects but few reference cycles. With the default
    # thresholds, the search for cycles takes 40 % of a script's time and 8 % of the time of the imports.
    gc.set_threshold(100_000, 20, 100)
    try:
        fit_address_space()
        from kvql_shell.main import main

        return main()
    except KeyboardInterrupt:
        return 130  # the exit code for Ctrl-C, as in ``exits``
    except ModuleNotFoundError as e:
        from kvql.support import packages

        return packages.report_missing("kvql", e)
    except Exception as e:
        if not lacks_memory(e):
            raise
    print("kvql: out of memory; raise the memory limit for this process (ulimit -v)", file=sys.stderr)
    return 1
