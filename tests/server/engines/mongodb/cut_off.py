"""Run a server that has lost MongoDB while a file exists, and notices it early: ``cut_off.py FILE kvql-server …``.

If the file's name ends in ``.stall``, the server stays in the state of the first seconds: it reports that it isn't
serving, but not yet that it is cut off.
"""

import sys
from pathlib import Path

if __name__ == "__main__":
    from kvql_server.engines.mongodb import database, driver, log
    from kvql_server.main import main

    cut, translated = Path(sys.argv[1]), driver.Driver._translated

    def unless_cut(self):
        if cut.exists():
            raise database.Silent("no response")
        return translated(self)

    driver.Driver._translated = unless_cut
    log.SILENT_S, log.PROBES_MAX, database.PATIENCE_S = 1, 2, 600
    if cut.suffix == ".stall":
        log.PROBES_MAX = 600
    del sys.argv[:2]
    main()
