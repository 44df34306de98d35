"""Write and read the lists of rights in columns such as ``relacl``. An item is ``grantee=letters/grantor``."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from kvql import errors
from kvql.language.full_names import parts_in
from kvql.values.texts import in_double_quotes
from kvql_server.catalog.auth import ADMIN, READ, WRITE
from kvql_server.sql.functions.texts import quote_ident
from kvql_server.sql.system_catalog.objects import Relation, Schema

PRIVILEGES: Final = {
    "a": "INSERT", "r": "SELECT", "w": "UPDATE", "d": "DELETE", "D": "TRUNCATE", "x": "REFERENCES", "t": "TRIGGER",
    "X": "EXECUTE", "U": "USAGE", "C": "CREATE", "T": "TEMPORARY", "c": "CONNECT", "s": "SET", "A": "ALTER SYSTEM",
}  # fmt: skip
"""By their letters, in PostgreSQL's order. A star after a letter means WITH GRANT OPTION."""
_OF_OWNER: Final = "arwdDxt"
_LETTERS: Final[dict[int, str]] = {READ: "r", WRITE: "arwdD", ADMIN: "".join([f"{letter}*" for letter in _OF_OWNER])}
_NAME: Final = r'(?:"[^"]*")+|[^"=/]*'
_ITEM: Final = rf"({_NAME})=([{''.join(PRIVILEGES)}*]*)/({_NAME})"
_ITEM_MAX: Final = 1024


class Privilege(NamedTuple):
    grantor: str
    grantee: str
    """Empty for PUBLIC."""
    name: str
    is_grantable: bool


def items(owner: str, letters: Mapping[str, str]) -> list[str]:
    """Return a list of rights. ``letters`` are those of each user or role."""
    return [f"{name and quote_ident(name)}={own}/{quote_ident(owner)}" for name, own in letters.items()]


def privileges_in(item: str) -> Iterator[Privilege]:
    found = re.fullmatch(_ITEM, item) if len(item) <= _ITEM_MAX else None
    if found is None:
        raise errors.error(errors.BAD_CAST, f"invalid input syntax for type aclitem: {in_double_quotes(item)}")
    grantee = parts_in(found[1], folds=False)[0]
    grantor = parts_in(found[3], folds=False)[0]
    for letter, name in PRIVILEGES.items():
        if letter in found[2]:
            yield Privilege(grantor, grantee, name, f"{letter}*" in found[2])


def rights_on(schema: Schema, table: Relation) -> dict[str, int]:
    """Return the highest right on a table for its owner, and for each account that the reader may see."""
    accounts = schema.accounts
    granted = [one for one in table.record.grants if one.to in accounts and accounts[one.to].id == one.id]
    rights = [(one.right, one.to) for one in granted]
    rights += [(one.right, name) for name, account in accounts.items() for one in account.grants]
    return {name: right for right, name in sorted(rights)} | {table.owner: ADMIN}


def of_table(schema: Schema, table: Relation) -> list[str] | None:
    """Return ``relacl``. As in PostgreSQL, it is NULL if only the owner has rights."""
    others = {name: _LETTERS[right] for name, right in rights_on(schema, table).items() if name != table.owner}
    return items(table.owner, {table.owner: _OF_OWNER, **others}) if others else None
