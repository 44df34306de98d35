"""Pickles from releases up to 0.6 refer to this module by name."""

from kvql.language.full_names import BesideWith, InPublic  # noqa: F401 - old pickles look it up here
