"""The commands ``kvql check``, ``fmt``, ``ping`` and ``copy``."""
