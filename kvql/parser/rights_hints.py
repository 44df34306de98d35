"""Find the hint for a syntax error in a statement about users and rights, for example one in PostgreSQL's form.

The hint is the statement as KVQL writes it. It never contains a password. KVQL has fewer privileges than PostgreSQL, so
if the suggested statement grants or revokes more than the user asked for, the hint says so.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from kvql.language.names import prefix_pattern, sql_name
from kvql.parser.spelling import Proposal
from kvql.values import quote

_LENGTH_MAX: Final = 200
"""Only this many characters at the start of a statement are searched for a mistake.

So the hints stay short, and a long statement takes no more time than a short one.
"""
_NAME: Final = r""""(?:[^"]|"")+"|'(?:[^']|'')+'|[^\s;,'"()\[\]{}]+"""
_LIKE: Final = r"WHERE\s+KEY\s+LIKE\s+'(?:[^']|'')*'"
_TABLE: Final = r"""(?:"(?:[^"]|"")+"|[\w.$@-])+|'(?:[^']|'')+'"""
_END: Final = re.compile(r"(?:\s|--[^\n]*|WITH\s+GRANT\s+OPTION|CASCADE|RESTRICT|(?!))*+(?:;|\Z)", re.IGNORECASE)
"""Matches the rest of a GRANT or REVOKE if the suggested statement can safely leave it out."""
_CONDITION: Final = re.compile(r"\s*(?:WHERE|AND|OR|LIKE)\b", re.IGNORECASE)
_KEY_PREFIX: Final = re.compile(r"'([^*%]+?)(?:[*%]|(?<=[/:]))'")
"""Matches a string that is meant as a prefix of keys rather than as a name, such as ``'app/*'`` or ``'app/'``."""
_ROW_CHANGES: Final = frozenset({"INSERT", "UPDATE", "DELETE"})
_RIGHTS: Final = {
    "READ": "READ", "SELECT": "READ", "USAGE": "READ", "WRITE": "WRITE", "INSERT": "WRITE", "UPDATE": "WRITE",
    "DELETE": "WRITE", "ALL": "WRITE", "ADMIN": "ADMIN", "CREATE": "ADMIN", "TRUNCATE": "ADMIN",
}  # fmt: skip
"""For each right of KVQL or PostgreSQL, the nearest right of KVQL."""


def correction(statement: str) -> str | None:
    """Return the hint for a statement with a syntax error, or None if its mistake is not about users and rights."""
    for pattern, hint in _MISTAKES:
        found = pattern.match(statement, 0, _LENGTH_MAX)
        if found is not None and found.end() < _LENGTH_MAX:
            return hint(found)
    return None


def _named(written: str) -> str:
    """Return a name as KVQL writes it. ``written`` may stand in quotes."""
    if written[0] in "'\"":
        return sql_name(written[1:-1].replace(written[0] * 2, written[0]))
    return written


def _grant(m: re.Match[str]) -> str | None:
    names = [word.split()[0].upper() for word in m["rights"].split(",") if word.strip()]
    if not names or not _RIGHTS.keys() >= set(names):
        return None
    if m["more"]:
        return "use a separate statement for each user, or create a role for them"
    verb = m["verb"].upper()
    link = "TO" if verb == "GRANT" else "FROM"
    kind = (m["kind"] or "").upper()
    if m["all"] and m["all"].upper() not in ("TABLES", "NAMESPACES"):
        return f"privileges apply to tables and namespaces, not to {m['all'].lower()}"
    if kind == "DATABASE":
        return f"a store has no databases; {verb.lower()} privileges on a table, or ON ALL TABLES IN SCHEMA"
    if kind == "SCHEMA":
        return "schemas only support the USAGE and CREATE privileges; for its tables, use ON ALL TABLES IN SCHEMA"
    if m["who"].upper() == "PUBLIC":
        # PostgreSQL means every user. In KVQL's statement, the word would be the name of one user or role.
        advice = "; use a role instead" if verb == "GRANT" else ", so there is nothing to revoke"
        return f"PUBLIC can't have privileges on tables{advice}"
    if _CONDITION.match(m.string, m.end()) or ((m["where"] or m["prefix"]) and m["late"]):
        return f"the only condition that {verb} accepts is WHERE KEY LIKE 'prefix%', which must come before {link}"
    write = "use a separate statement for each table:" if m["others"] else "use"
    namespace = "*" if m["all"] else m["namespace"]
    where = m["where"] or m["late"]
    if m["prefix"]:
        where = f"WHERE KEY LIKE {quote(prefix_pattern(m['prefix']))}"
    if not where and (keys := _KEY_PREFIX.fullmatch(namespace)):
        prefix = keys[1].replace("''", "'")
        namespace = "ns"  # see ``phrases.with_namespace``
        where = f"WHERE KEY LIKE {quote(prefix_pattern(prefix))}"
    elif namespace.startswith("'"):
        namespace = _named(namespace)
    rights = sorted({_RIGHTS[name] for name in names})
    if verb == "REVOKE" and "ALL" in names:
        rights = ["READ", "WRITE"] if where else ["READ", "WRITE", "ADMIN"]
    scope = f"{namespace} {where}" if where else namespace
    statement = f"{verb} {', '.join(rights)} ON NAMESPACE {scope} {link} {_named(m['who'])}"
    remarks = _excess(verb, set(names))
    if not _END.match(m.string, m.end()):
        remarks.append("nothing is allowed after the user name")
    return Proposal.of("; ".join([*remarks, f"{write} {statement}"]), statement)


def _excess(verb: str, asked: set[str]) -> list[str]:
    """Explain what the nearest privileges of KVQL cover beyond those that were asked for."""
    if "ADMIN" in asked or (verb == "REVOKE" and "ALL" in asked):
        return []
    if beyond := sorted(asked & {"CREATE", "TRUNCATE"}):
        return [
            f"{beyond[0]} requires ADMIN, which also lets the user change rows, drop the table and grant privileges"
        ]
    if asked & {"WRITE", "ALL"}:
        return []
    changes = asked & _ROW_CHANGES
    if changes and changes != _ROW_CHANGES:
        return ["separate INSERT, UPDATE and DELETE privileges are not supported: WRITE covers all three, plus reading"]
    if asked & {"READ", "SELECT"}:
        return []
    return (
        ["WRITE also covers reading"] if changes else ["a table has no USAGE privilege: READ covers reading its rows"]
    )


def _grant_nowhere(m: re.Match[str]) -> str:
    right = m["right"].upper()
    namespace = "*" if right == "ADMIN" else "…"
    scope = "for all tables and the whole store, " if right == "ADMIN" else ""
    return f"{scope}use {m['verb'].upper()} {right} ON NAMESPACE {namespace} {m['to'].upper()} {_named(m['who'])}"


def _compiled(pattern: str) -> re.Pattern[str]:
    for placeholder, meaning in (("NAME_", _NAME), ("TABLE_", _TABLE), ("LIKE_", _LIKE)):
        pattern = pattern.replace(placeholder, f"(?:{meaning})")
    return re.compile(pattern, re.IGNORECASE)


_MISTAKES: Final[tuple[tuple[re.Pattern[str], Callable[[re.Match[str]], str | None]], ...]] = tuple(
    (_compiled(pattern), hint)
    for pattern, hint in (
        (
            r"(?P<verb>GRANT|REVOKE)\s+(?P<rights>\w[\w\s,]*?)\s+ON\s+"
            r"(?:ALL\s+(?P<all>\w+)|(?:(?P<kind>NAMESPACE|TABLE|DATABASE|SCHEMA)\s+)?(?P<namespace>\*|TABLE_))"
            r"(?P<others>(?:\s*,\s*TABLE_)*)"
            r"(?:\s+(?P<where>LIKE_)|\s+(?:(?:WITH|FOR|KEY)\s+)?PREFIX\s+'(?P<prefix>[^']+)')?\s+(?:TO|FROM)\s+(?:(?:USER|ROLE|GROUP)\s+(?=[^\s;]))?(?P<who>NAME_)"
            r"(?P<more>\s*,)?(?:\s+(?P<late>LIKE_))?",
            _grant,
        ),
        (r"(?P<verb>GRANT|REVOKE)\s+(?P<right>READ|WRITE|ADMIN)\s+(?P<to>TO|FROM)\s+(?P<who>NAME_)", _grant_nowhere),
        (
            r"(?P<verb>GRANT|REVOKE)\s+ROLE\s+(?P<role>NAME_)\s+(?P<to>TO|FROM)\s+(?P<who>NAME_)",
            lambda m: Proposal.use(f"{m['verb'].upper()} {_named(m['role'])} {m['to'].upper()} {_named(m['who'])}"),
        ),
        (
            r"CREATE\s+USER\s+(?P<who>NAME_)\s+(?:WITH\s+)?PASSWORD\s+'[^']*'\s+(?:WITH\s+)?(?:ADMIN|SUPERUSER)",
            lambda m: f"create the user first, then run GRANT ADMIN ON NAMESPACE * TO {_named(m['who'])}",
        ),
        (
            r"(?P<verb>CREATE|ALTER)\s+USER\s+(?:IF\s+NOT\s+EXISTS\s+)?(?P<who>NAME_)"
            r"(?:\s+(?:WITH|SET|ENCRYPTED|IDENTIFIED|BY|PASSWORD|=)(?!\w))*(?:\s*'|\s*\Z)",
            lambda m: f"use {m['verb'].upper()} USER {_named(m['who'])} PASSWORD '…'",
        ),
        (
            r"CREATE\s+ROLE\s+(?P<who>NAME_)\s+(?:WITH\s+)?(?:LOGIN|PASSWORD)(?!\w)",
            lambda m: f"a role can't log in; use CREATE USER {_named(m['who'])} PASSWORD '…'",
        ),
        (
            r"DROP\s+(?P<kind>USER|ROLE)\s+(?:IF\s+EXISTS\s+)?(?P<who>NAME_)",
            lambda m: Proposal.use(f"DROP {m['kind'].upper()} {_named(m['who'])}"),
        ),
        (
            r"SHOW\s+GRANTS\s+(?:ON|FOR\s+NAMESPACE)(?!\w)",
            lambda _: "use SHOW GRANTS; it lists all tables and namespaces",
        ),
        (
            r"SHOW\s+GRANTS\s+(?:(?:TO|OF|FROM|FOR)\s+)?(?:(?:USER|ROLE)\s+)?(?P<who>NAME_)",
            lambda m: Proposal.use(f"SHOW GRANTS FOR {_named(m['who'])}"),
        ),
        (
            r"ALTER\s+(?P<kind>NAMESPACE|TABLE)\s+(?P<namespace>TABLE_)\s+"
            r"(?:SET\s+)?OWNER\s+(?:(?:TO|=)\s+)?(?P<who>NAME_)",
            lambda m: Proposal.use(f"ALTER {m['kind'].upper()} {m['namespace']} OWNER TO {_named(m['who'])}"),
        ),
        (
            r"CHECK\s+ACCESS\s+(?!AS\s)(?:FOR\s+)?(?P<who>NAME_)\s+(?P<verb>GET|HAS|SHOW|COUNT|SELECT|PUT|UPSERT|UPDATE|"
            r"INSERT|DELETE)(?!\w)",
            lambda m: f"use CHECK ACCESS AS {_named(m['who'])} {m['verb'].upper()} …",
        ),
        (r"SET\s+PASSWORD(?!\w)", lambda _: "use ALTER USER … PASSWORD '…'"),
    )
)  # fmt: skip
