"""Name the extensions of PostgreSQL that are built into KVQL, and the parts of its full-text search, which is not."""

from __future__ import annotations

import re
from typing import Final

from kvql import errors
from kvql.support.records import NamedTuple


class Extension(NamedTuple):
    version: str
    comment: str


EXTENSIONS: Final = {
    "pgcrypto": Extension("1.3", "hashes and random bytes"),
    "uuid-ossp": Extension("1.1", "functions that make UUIDs"),
    "pg_trgm": Extension("1.6", "the similarity of texts"),
    "btree_gin": Extension("1.3", "indexes USING gin on plain columns"),
    "btree_gist": Extension("1.7", "indexes USING gist on plain columns"),
    "unaccent": Extension("1.1", "a function that removes accents"),
}
LANGUAGE: Final = "plpgsql"
"""Each database of PostgreSQL has this extension, so files with a schema name it even if they define no function."""
BUILT_IN: Final = (*EXTENSIONS, "pg_stat_statements", "fuzzystrmatch")
"""KVQL has only a small part of the last two extensions, so ``pg_extension`` doesn't list them."""
_OF_TEXT_SEARCH: Final = (
    r"(?:\w*to_)?ts(?:vector|query)|reg(?:config|dictionary)|setweight|ts_(?:rank|rank_cd|headline|rewrite|lexize)"
)


def check_not_text_search(name: str) -> None:
    """Raise 0A000 if an unknown type or function belongs to full-text search."""
    if len(name) <= 64 and re.fullmatch(_OF_TEXT_SEARCH, name):
        message = f"full-text search is not supported: {name}"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="search with ILIKE or a regular expression")
