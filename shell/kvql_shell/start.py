"""The entry point of ``kvql``. It configures the process before anything else is imported."""

from __future__ import annotations

import gc
import sys

from kvql.support.imports import fit_address_space, lacks_memory


def main() -> int:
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
    print("kvql: out of memory; let the process have more (ulimit -v)", file=sys.stderr)
    return 1
