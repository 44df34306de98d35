"""Run the programs of the last release against today's code (``make check-release``).

The release comes from git history. Its golden scripts, the examples of its manual and its tests of the Python API run
in a temporary folder, with today's fixtures around them. Further arguments go to pytest, such as ``-k pool``.

With ``--only-changed``, it leaves out the tests of the API that are still the same. CI has just run these.
"""

import sys

from tests.release.checking import main

sys.exit(main(sys.argv[1:]))
