"""Pickles from releases up to 0.6 refer to this module by name."""

from kvql.mapping.aio_store import Store  # noqa: F401 - old pickles look it up here
