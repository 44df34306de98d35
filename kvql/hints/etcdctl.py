"""Translate the commands of etcdctl. Their options look like comments, so the parser has a check to refuse them."""

from __future__ import annotations

import re
from typing import Final

from kvql.hints.reading import QUOTED, command_words, duration, integer, typed
from kvql.hints.writing import SEPARATORS, Advice, Query, Untranslatable, constant, has_key, key_word, where
from kvql.values import quote

_RANGE: Final = {"prefix", "from-key"}
_OPTIONS: Final = {
    "get": {*_RANGE, "rev", "limit", "keys-only", "print-value-only", "count-only", "order", "sort-by", "write-out"},
    "del": {*_RANGE, "prev-kv", "recursive", "dry-run"},
    "put": {"ttl", "prev-kv", "dry-run"},
    "watch": {*_RANGE, "rev", "prev-kv"},
}
_PHRASES: Final = {
    r"user list": Advice("SHOW USERS"),
    r"role list": Advice("SHOW ROLES"),
    r"(?:endpoint (?:status|health)|member list|alarm list)(?: --write-out=\w+)?": Advice(
        "SHOW STATUS", "for the state of this store,"
    ),
    r"txn(?: -i| --interactive)?": Advice("BEGIN", "to start a transaction, which you end with COMMIT,"),
}
_VERBS: Final = {"delete": "del", "rm": "del", "set": "put", "upsert": "put"}
_VALUED: Final = {"rev", "limit", "order", "sort-by", "write-out", "ttl", "lease"}
_UNSUPPORTED: Final = {"hex", "ignore-lease", "ignore-value", "min-mod-rev", "max-mod-rev", "recurse"}
"""Options that have no translation, but must not be ignored in silence."""
_COMMAND: Final = re.compile(rf"(?i)\s*(?:{'|'.join([*_OPTIONS, *_VERBS])}) (?!\s*FROM\s)")
_OPTION: Final = re.compile(rf"--(?:{'|'.join(sorted(_VALUED.union(_UNSUPPORTED, *_OPTIONS.values())))})(?![\w-])")
_COLUMNS: Final = {"keys-only": "key", "print-value-only": "value", "count-only": "count(*)"}
WITH_METADATA: Final = "key, value, key.revision, key.version, key.created_at, key.updated_at, key.ttl"
_ORDERS: Final = {
    "KEY": "key",
    "VALUE": "value",
    "VERSION": "key.version",
    "CREATE": "key.created_at",
    "MODIFY": "key.updated_at",
}
_NO_LEASES: Final = "each pair has its own time to live, as in PUT k v TTL 60s"


def _first_option(text: str) -> str | None:
    """Return the option with which the first comment of a short statement begins."""
    bare = re.sub(QUOTED, "''", text)
    found = _OPTION.match(bare, max(bare.find("--"), 0))
    return found[0] if found and _COMMAND.match(text) else None


def translate(text: str, namespace: str) -> Advice | None:
    command = re.sub(r"^\s*(?:ETCDCTL_API=3 +)?etcdctl +", "", text)
    if re.match(r"(?i)\s*lease\s", command):
        raise Untranslatable("a lease", _NO_LEASES)
    command = re.sub(r""" -w[ =](\w+)(?= [^'"]*$|$)""", r" --write-out=\1", command)
    for phrase, advice in _PHRASES.items():
        if re.fullmatch(phrase, command.strip().lower()):
            return advice
    if re.match(r"(?i)\s*snapshot save ", command):
        return dump(command_words(command)[-1].removesuffix(".db"))
    if not _COMMAND.match(command) or (command == text and not _first_option(text)):
        return None
    if re.search(r"""['"]--""", command):  # a quoted key would be taken for an option
        return None
    verb, *words = command_words(command)
    verb = _VERBS.get(verb.lower(), verb.lower())
    operands, options = _split(words)
    for name in sorted(options.keys() - _OPTIONS[verb]):
        raise Untranslatable(f"the option --{name}", _NO_LEASES if name == "lease" else "")
    preview = "DRY RUN " if "dry-run" in options else ""
    if verb == "put":
        return Advice(preview + _put(operands, options))
    if "recursive" in options:  # the version 2 API has directories
        return Advice(preview + delete_tree(namespace, *operands)) if len(operands) == 1 else None
    conditions = _range(operands, options) if operands or verb == "del" or "prefix" not in options else []
    if verb == "get":
        return Advice(_get(namespace, conditions, options))
    if verb == "del":
        returning = " RETURNING *" if "prev-kv" in options else ""
        return Advice(f"{preview}DELETE FROM {namespace}{where(conditions)}{returning}")
    start = f" FROM REVISION {integer(options['rev'])}" if "rev" in options else ""
    return Advice(f"WATCH {namespace}{where(conditions)}{start}")


def dump(name: str) -> Advice:
    """Return the advice for a command that saves a snapshot."""
    remark = "there is no need to save commits; for a dump of the current namespace,"
    return Advice(f"EXPORT TO {quote(name.removesuffix('.kvql') + '.kvql')}", remark)


def delete_tree(namespace: str, path: str) -> str:
    """Return the statement that deletes a directory, but not a key that merely begins with its name."""
    if path.endswith(SEPARATORS):
        return f"DELETE FROM {namespace} WHERE key ^= {quote(path)}"
    if not path or "*" in path:
        raise Untranslatable
    return f"DELETE FROM {namespace} WHERE {has_key(path)} OR key ^= {quote(path + '/')}"


def _split(words: list[str]) -> tuple[list[str], dict[str, str]]:
    operands = []
    options = {}
    rest = iter(words)
    for word in rest:
        name, _, value = word[2:].partition("=")
        if not word.startswith("--"):
            operands.append(word)
        elif name in _VALUED:
            options[name] = value or next(rest, "")
        elif value in ("", "true"):
            options[name] = ""
        elif value != "false":
            raise Untranslatable(word)
    return operands, options


def _range(operands: list[str], options: dict[str, str]) -> list[str]:
    match operands, sorted(_RANGE & options.keys()):
        case [""], [_]:
            return []
        case [key], ["prefix"]:
            return [f"key ^= {quote(key)}"]
        case [key], ["from-key"]:
            return [f"key >= {quote(key)}"]
        case [key], []:
            return [has_key(key)]
        case [first, end], []:
            return [f"key >= {quote(first)}", f"key < {quote(end)}"]
    raise Untranslatable


def _put(operands: list[str], options: dict[str, str]) -> str:
    if len(operands) != 2:
        raise Untranslatable
    key = operands[0]
    value = constant(typed(operands[1]))
    ttl = f" TTL {duration(options['ttl'])}" if "ttl" in options else ""
    if "prev-kv" in options:
        return f"INSERT OR REPLACE VALUES ({quote(key)}, {value}){ttl} RETURNING old.value"
    return f"UPSERT {key_word(key)} {value}{ttl}"


def _get(namespace: str, conditions: list[str], options: dict[str, str]) -> str:
    revision = integer(options.get("rev", "0"))
    query = Query([f"{namespace} AS OF REVISION {revision}" if revision else namespace], conditions)
    whole = WITH_METADATA if options.get("write-out") in ("json", "fields") else "*"
    query.items = next((column for name, column in _COLUMNS.items() if name in options), whole)
    query.limit = integer(options.get("limit", "0")) or None
    if options.keys() & {"order", "sort-by"}:
        column = _ORDERS.get(options.get("sort-by", "key").upper())
        if column is None:
            raise Untranslatable
        query.order = f"{column} DESC" if options.get("order", "").upper() == "DESCEND" else column
    return str(query)
