"""The ``kvql`` command: an interactive shell, a script runner and a few tools. It is an ordinary client.

Start with ``main``, which parses the ``arguments``, reads the ``config`` and opens the ``session``. The package
``scripts`` runs statements, ``render`` turns their results into text, and ``display`` prints it.

At a terminal, ``prompt`` is the line editor, and ``commands`` runs whatever the user enters: a statement, or one of the
shell's own commands.

``subcommands`` has the tools, such as ``kvql copy`` and ``kvql migrate``. ``script_check`` and ``script_format`` do the
work of ``kvql check`` and ``kvql fmt``, and ``lsp`` offers both to editors.
"""

import os
from typing import Final

UNSET_AT_START: Final = [name for name in ("GRPC_VERBOSITY", "OPENBLAS_NUM_THREADS") if name not in os.environ]
"""The variables that KVQL sets for its own libraries. The program of ``kvql exec`` must not inherit them."""
