"""Pickles from releases up to 0.6 refer to this module by name."""

from kvql.mapping.values import HistoryEntry, _decoded, unchanged, with_floats  # noqa: F401 - for pickles
