"""Let a test do enough for its proof in every run, and repeat itself only in ``make soak``."""

import os

VARIABLE = "KVQL_TEST_SOAK"
IN_SOAK = VARIABLE in os.environ


def enough(usual, *, soak):
    """Choose a number of seeds, rounds or rows, or a list of cases."""
    return soak if IN_SOAK else usual
