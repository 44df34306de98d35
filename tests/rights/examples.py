"""The policy of each statement, and an example of it. This file does not use the server's code.

``kvql.protocol.commands`` says which right a command needs. A statement that all may use is listed here with what it
allows, so a new command without a policy fails ``test_each_statement_has_a_policy_and_an_example``.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from kvql.protocol.commands import COMMANDS

RANKS: Final = {"READ": 1, "WRITE": 2, "ADMIN": 3, "ADMINISTRATOR": 4}
OWNER: Final = "OWNER"
"""The policy of statements that only the owner of a dropped namespace may use, and administrators."""

HASH: Final = "$argon2id$v=19$m=19456,t=2,p=1$6Nhu+3g3Jojvi7l+bEzkCQ$26fO8xM0TolOXe77hmx9whTJG0ovmbBw0FfFr3QTBZE"
"""The hash of a password, which the server need not compute each time."""
EXAMPLES: Final = {
    "Put": "PUT b9 1",
    "UpdateKey": "UPDATE b1 2",
    "Upsert": "UPSERT b1 2",
    "Get": "GET b1",
    "Has": "HAS b1",
    "DeleteKeys": "DELETE b1",
    "RenameKey": "RENAME KEY b1 TO b8",
    "CopyKey": "COPY KEY b1 TO b8",
    "RenamePrefix": "RENAME PREFIX b1 TO b8",
    "CopyPrefix": "COPY PREFIX b1 TO b8",
    "Expire": "EXPIRE b1 1h",
    "Persist": "PERSIST b1",
    "Push": "PUSH b9 1",
    "Pop": "POP b9",
    "Take": "TAKE FROM shop",
    "Count": "COUNT",
    "ShowHistory": "SHOW HISTORY OF shop",
    "ShowDiff": "SHOW DIFF FROM shop TO shop",
    "ShowKeys": "SHOW KEYS",
    "ShowPrefixes": "SHOW PREFIXES",
    "ShowData": "SHOW DATA",
    "ShowNamespaces": "SHOW NAMESPACES",
    "Use": "USE shop",
    "Select": "SELECT * FROM shop",
    "Begin": "BEGIN",
    "Commit": "COMMIT",
    "Rollback": "ROLLBACK",
    "Savepoint": "SAVEPOINT s",
    "Release": "RELEASE SAVEPOINT s",
    "CreateNamespace": "CREATE NAMESPACE shop",
    "DropNamespace": "DROP NAMESPACE shop",
    "Insert": "INSERT INTO shop VALUES ('b9', 1)",
    "Update": "UPDATE shop SET value = 2::int",
    "Delete": "DELETE FROM shop",
    "PurgeRows": "PURGE FROM shop WHERE value = 1",
    "Truncate": "TRUNCATE NAMESPACE shop",
    "Describe": "DESCRIBE shop",
    "ShowCreate": "SHOW CREATE TABLE shop",
    "Assert": "ASSERT (SELECT count(*) FROM shop) >= 0",
    "Restore": "RESTORE FROM shop AS OF TIMESTAMP now()",
    "RestoreRevision": "RESTORE REVISION 0",  # the rights depend on the commit: see test_undo.py
    "AlterNamespace": "ALTER NAMESPACE shop SET (history = '2h')",
    "Watch": "WATCH shop",
    "RestoreNamespace": "RESTORE NAMESPACE shop",
    "CreateIndex": "CREATE INDEX ON shop (city)",
    "DropIndex": "DROP INDEX IF EXISTS shop_city_idx ON shop",
    "Alter": "ALTER TABLE shop RENAME TO other",
    "Drop": "DROP TABLE shop CASCADE",
    "CommentOn": "COMMENT ON TABLE shop IS 'a'",
    "CreateView": "CREATE VIEW shop AS SELECT 1 AS n",
    "RefreshView": "REFRESH MATERIALIZED VIEW shop",
    "CreateSequence": "CREATE SEQUENCE shop",
    "CreateSchema": "CREATE SCHEMA shop",
    "CreateType": "CREATE TYPE shop AS ENUM ('a')",
    "GrantSchema": "GRANT USAGE ON SCHEMA public TO bob",
    "SetConstraints": "PRAGMA foreign_keys = ON",
    "Lock": "LOCK TABLE shop",
    "ShowTables": "SHOW TABLES",
    "Merge": "MERGE INTO shop USING (VALUES ('b1')) s (k) ON shop.key = s.k WHEN MATCHED THEN DELETE",
    "CreateUser": f"CREATE USER eve PASSWORD '{HASH}'",
    "AlterUser": "ALTER USER bob SET (memory = '64MB')",
    "AcceptChanges": "ALTER USER zoe ACCEPT CHANGES",
    "DropUser": "DROP USER zoe",
    "CreateRole": "CREATE ROLE guests",
    "DropRole": "DROP ROLE crew",
    "Grant": "GRANT READ ON NAMESPACE shop TO bob",
    "GrantRole": "GRANT crew TO bob",
    "ShowUsers": "SHOW USERS",
    "ShowRoles": "SHOW ROLES",
    "ShowGrants": "SHOW GRANTS",
    "ShowSessions": "SHOW SESSIONS",
    "ShowStatus": "SHOW STATUS",
    "ShowSettings": "SHOW SETTINGS",
    "CancelSession": "CANCEL s999999",
    "CheckAccess": "CHECK ACCESS AS bob GET b1",
    "Vacuum": "VACUUM",
    "RotateKey": "ALTER SYSTEM ROTATE KEY",
}
"""An example of each statement, by the name of its class in ``kvql.ast``. It uses the namespace shop."""

EVERYBODY: Final = {
    "ShowNamespaces": "",
    "Use": "",
    "Begin": "",
    "Commit": "",
    "Rollback": "",
    "Savepoint": "",
    "Release": "",
    "CreateNamespace": "READ",
    "CreateView": "READ",
    "CreateSequence": "READ",
    "CreateSchema": "",
    "CreateType": "",
    "GrantSchema": "",
    "SetConstraints": "",
    "ShowTables": "",
    "RestoreRevision": "",
    "RestoreNamespace": OWNER,
    "AlterUser": "ADMINISTRATOR",
    "ShowUsers": "",
    "ShowRoles": "",
    "ShowGrants": "",
    "ShowSessions": "",
    "ShowStatus": "ADMINISTRATOR",
    "ShowSettings": "ADMINISTRATOR",
    "CancelSession": "",
    "CheckAccess": "ADMINISTRATOR",
}
"""The policy of the examples whose commands have no right in ``kvql.protocol.commands``. Empty if they need none."""
STRICTER: Final = {"GrantRole": "ADMINISTRATOR"}
"""The policy of statements that need more than others of the same command."""
CREATE: Final = frozenset({"Put", "Upsert", "Insert", "Push", "CreateNamespace", "CreateView", "CreateSequence"})
"""Statements that create the namespace if it does not exist."""
COMMAND_OF: Final = {name: command for command, known in COMMANDS.items() for name in known.statements}


def policy(statement: str) -> str:
    """Return the right that the example of a statement needs."""
    if statement in STRICTER:
        return STRICTER[statement]
    return COMMANDS[COMMAND_OF[statement]].right or EVERYBODY[statement]


class Given(NamedTuple):
    """Statements that give ann a right on the namespace shop."""

    grants: tuple[str, ...]
    rank: int
    everywhere: bool = False
    """Whether the right also covers namespaces that are created later."""
    gateway: bool = False
    """Whether ann may create no namespaces, and the right does not come back with RESTORE NAMESPACE."""


GIVEN: Final = {
    "nothing": Given((), 0),
    "read": Given(("GRANT READ ON NAMESPACE shop TO ann",), 1),
    "write": Given(("GRANT WRITE ON NAMESPACE shop TO ann",), 2),
    "admin": Given(("GRANT ADMIN ON NAMESPACE shop TO ann",), 3),
    "read a prefix": Given(("GRANT READ ON NAMESPACE shop WHERE KEY LIKE 'b%' TO ann",), 1),
    "write a prefix": Given(("GRANT WRITE ON NAMESPACE shop WHERE KEY LIKE 'b%' TO ann",), 2),
    "a role": Given(("GRANT WRITE ON NAMESPACE shop TO staff", "GRANT staff TO ann"), 2),
    "a role that administers": Given(("GRANT staff TO ann", "GRANT ADMIN ON NAMESPACE shop TO staff"), 3),
    "a later role of the same name": Given(
        ("GRANT ADMIN ON NAMESPACE shop TO staff", "GRANT staff TO ann", "DROP ROLE staff", "CREATE ROLE staff"), 0
    ),
    "a right that was taken back": Given(
        ("GRANT WRITE ON NAMESPACE shop TO ann", "REVOKE WRITE ON NAMESPACE shop FROM ann"), 0
    ),
    "the role gateway, and the namespace is public": Given(
        ("GRANT gateway TO ann", "ALTER NAMESPACE shop SET (public = TRUE)"), 1, gateway=True
    ),
    "read everywhere": Given(("GRANT READ ON NAMESPACE * TO ann",), 1, everywhere=True),
    "everything": Given(("GRANT ADMIN ON NAMESPACE * TO ann",), 4, everywhere=True),
}

STATES: Final = {
    "of another user": (),
    "of ann": (),
    "dropped": ("boss: DROP NAMESPACE shop",),
    "created again by another user": ("boss: DROP NAMESPACE shop", "bob: CREATE NAMESPACE shop"),
    "renamed": ("boss: DROP NAMESPACE shop", "boss: RESTORE NAMESPACE shop AS store"),
    "with a new name": (
        "boss: DROP NAMESPACE shop",
        "boss: RESTORE NAMESPACE shop AS store",
        "boss: DROP NAMESPACE store",
        "boss: RESTORE NAMESPACE store AS shop",
    ),
}
"""The states of the namespace shop, each with the statements that follow the grants."""


def expected(statement: str, given: Given, state: str) -> str | None:
    """Return the SQLSTATE with which an example fails for ann, or None if she gets the answer of an administrator."""
    needs, rank = policy(statement), given.rank
    if given.gateway and statement in ("CreateSchema", "CreateType"):
        return "42501"  # they need the right to create namespaces
    if rank == RANKS["ADMINISTRATOR"] or not needs:
        return None
    if needs == "ADMINISTRATOR":
        return "42501"
    if needs == OWNER:
        return "3F000"
    if statement == "ShowHistory" and (state == "dropped" or (state == "renamed" and (given.gateway or not rank))):
        return "3F000"  # an administrator still finds the commits under this name
    if state in ("dropped", "renamed"):
        return "42501" if given.gateway and statement in CREATE else None
    if state == "of ann" and given.gateway and statement == "Alter":
        return "42501"  # a new name needs the right to create namespaces
    if state == "of ann":
        rank = RANKS["ADMIN"]
    elif (state == "created again by another user" and not given.everywhere) or (
        state == "with a new name" and given.gateway
    ):
        rank = 0
    if not rank:
        return "42501" if statement in CREATE else "3F000"
    return None if rank >= RANKS[needs] else "42501"
