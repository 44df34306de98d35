"""Pickles from releases up to 0.6 refer to this module by name."""

from kvql.client.dbapi_types import TypeObject  # noqa: F401 - old pickles look it up here
