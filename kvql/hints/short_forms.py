"""Correct guesses at the short forms: other words, a path or a pattern as a key, and a key as a namespace."""

from __future__ import annotations

import re
from typing import Final

from kvql import ast, errors
from kvql.errors import Error, Reason
from kvql.hints.etcdctl import delete_tree
from kvql.hints.reading import QUOTED, Binary, command_words, duration, json_path, literal, quote_root_pattern
from kvql.hints.writing import (
    SEPARATORS,
    Advice,
    Untranslatable,
    at_path,
    for_pattern,
    has_key,
    json_text,
    key_word,
    matches_glob,
    preview_of_delete,
    transfer,
    update,
)
from kvql.language.names import prefix_pattern
from kvql.node import changed
from kvql.parser import parse
from kvql.printer import unparse
from kvql.protocol import phrases
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote

_KEY: Final = rf"""(?P<key>{QUOTED}|[^\s,;='"(]+)"""
_PHRASES: Final = {
    r"(?:show|list) (?:collections|dbs|databases|buckets|keyspaces)": "SHOW NAMESPACES",
    r"list (?:tables|namespaces)|\.tables": "SHOW NAMESPACES",
    r"list(?: keys)?|keys|scan|tree": "SHOW KEYS",
    r"ls": "SHOW PREFIXES",
    r"memory stats": "SHOW STATUS",
    r"config get \*": "SHOW SETTINGS",
    r"client list": "SHOW SESSIONS",
    r"acl (?:list|users)": "SHOW USERS",
    r"(?:acl )?whoami": "SELECT current_user",
    r"(?:show|list) all|getall": "SHOW DATA",
    r"history": "SHOW HISTORY",
    r"\.schema": "DESCRIBE {}",
}
_WRITE: Final = re.compile(
    rf"""(?is)(?P<verb>PUT|UPSERT|UPDATE|SET) +{_KEY}(?: *= *| +)(?P<value>{QUOTED}|[\[{{].*[\]}}]|[^\s,;='"]+)"""
    r"(?: +(?:(?:WITH|USING) +)?(?P<unit>TTL|EX|PX|EXPIRES?(?: +IN)?)[ =]+'?(?P<ttl>[\w. ]+)'?)?"
)
_FILE_COMMAND: Final = re.compile(
    r"(?i)(?:etcdctl +)?(?P<verb>ls|list|tree|scan|count|(?:show +|list +)?keys|show +prefixes|cat|rm|rmdir|mv|cp)"
    r"(?P<operands> .+)"
)
_LIKE_GLOB: Final = re.compile(
    r"(?i)((?:SHOW +(?:KEYS|DATA|PREFIXES)|COUNT)(?: +FROM +\w+)?) +LIKE +([\w:/*-]*/\*[\w:/*-]*)"
)
_SET_PHRASE: Final = re.compile(
    r"(?i)SET +(?!(?:ROLE|SESSION|LOCAL|TRANSACTION|CONSTRAINTS|SCHEMA|NAMES|TIME|PASSWORD)\b)([\w:/-]+) +"
    r"(?!.*\b(?:TO|WHERE|FROM|[EP]X(?:AT)?|[NX]X|TTL|KEEPTTL|GET|EXPIRES?|IF\w+)\b)(\w[\w.!]*(?:(?:, ?| )\w[\w.!]*)+)"
)
"""Matches a SET whose value is several plain words, none of which can be an option or a part of SQL."""
_SETTING: Final = re.compile(
    r"(?i)SET +(?:kvql\.|(?:\w+_\w+|timezone|datestyle) *="
    r"|(?:ROLE|SESSION|LOCAL|TRANSACTION|CONSTRAINTS|SCHEMA|NAMES|TIME)\b)"
)
_KEYWORDS: Final = frozenset(
    {"FROM", "WHERE", "AS", "LIKE", "IN", "TTL", "COMMENT", "LIMIT", "KEY", "SET", "INTO", "TO", "IF"}
)


def translate_command(text: str, namespace: str) -> Advice | None:
    """Translate a fixed phrase, or a command that treats keys as files, such as ``ls config/``."""
    for phrase, statement in _PHRASES.items():
        if re.fullmatch(phrase, " ".join(text.lower().split()).removeprefix("redis-cli ")):
            return Advice(statement.format(namespace))
    if re.fullmatch(r"(?i)(?:redis-cli +)?CONFIG +GET +\S+", text.strip()):
        return Advice("SHOW SETTINGS", "KVQL's settings have their own names; to list them,")
    found = _FILE_COMMAND.fullmatch(text.strip())
    if found is None:
        return None
    verb = found["verb"].upper().split()[-1]
    # after a statement of KVQL, such as COUNT, /* begins a comment
    words = command_words(quote_root_pattern(found["operands"]) if verb in ("LS", "LIST") else found["operands"])
    is_recursive = any(re.fullmatch(r"-[a-zA-Z]*[rR][a-z]*|--recursive", word) for word in words)
    words = [word for word in words if not re.fullmatch(r"-[rRfpl]+|--recursive|--sort", word)]
    if any(word.upper() in _KEYWORDS or word.startswith("-") for word in words):
        return None
    match verb, words:
        case "LS", [] | ["/"] if not is_recursive:
            return Advice("SHOW PREFIXES")
        case "LS", [prefix] if re.search("[:/]", prefix) and "*" not in prefix and not is_recursive:
            return Advice(f"SHOW PREFIXES LIKE {quote(prefix_pattern(prefix))}")
        case "LS" | "TREE", [] | ["/"]:
            return Advice("SHOW KEYS")
        case "LIST" | "LS" | "TREE" | "SCAN" | "KEYS" | "COUNT", [pattern] if re.search("[*:/]", pattern):
            test = matches_glob(pattern if "*" in pattern else f"{pattern}*")
            return Advice(f"SELECT {'count(*)' if verb == 'COUNT' else 'key'} FROM {namespace} WHERE {test}")
        case "PREFIXES", [pattern] if re.fullmatch(r"[^?\[]*[*:/.][^?\[]*", pattern):
            like = matches_glob(pattern if "*" in pattern else f"{pattern}*", "")
            return Advice(f"SHOW PREFIXES{like}")
        case "LS" | "TREE", [name]:
            return Advice(f"SELECT key FROM {namespace} WHERE key ^= {quote(name)}", "for the keys with this prefix,")
        case "CAT", [key]:
            return _for_pattern("GET", key, namespace) if "*" in key else Advice(f"GET {key_word(key)}")
        case "MV" | "CP", [old, new]:
            if is_recursive and not old.endswith((*SEPARATORS, "*")):
                old += "/"
            return transfer("RENAME" if verb == "MV" else "COPY", old, new)
        case "RM" | "RMDIR", [path] if "*" in path:
            return _for_pattern("DELETE", path, namespace)
        case "RM" | "RMDIR", [path] if is_recursive or verb == "RMDIR":
            remark = "to delete all the keys below it," if verb == "RMDIR" else ""
            return Advice(delete_tree(namespace, path), remark)
    return None


def translate(text: str, namespace: str) -> Advice | None:
    """Guess the short form that a text with a syntax error was meant to be."""
    text = text.strip()
    if (found := _WRITE.fullmatch(text)) and not _SETTING.match(text):
        return _write(found, namespace)
    if found := re.fullmatch(r"(?is)((?:DRY RUN +)?IMPORT) +('.+)", text):
        return Advice(f"{found[1].upper()} FROM {found[2]}")
    if found := re.fullmatch(r"(?is)SHOW +HISTORY +(?:FOR|FROM|IN|ON) +([\w.]+ +(?:WHERE|LIMIT) .+)", text):
        return Advice(f"SHOW HISTORY OF {found[1]}")
    if found := re.fullmatch(r"(?i)(?:SHOW +)?DIFF +(?:BETWEEN +)?(\w+)(?: +AND| +TO| *,)? +(\w+)", text):
        return (
            None
            if found[1].upper() in ("FROM", "REVISION", "VERBOSE")
            else Advice(f"SHOW DIFF FROM {found[1]} TO {found[2]}")
        )
    if found := _SET_PHRASE.fullmatch(text):
        statement = f"UPSERT {key_word(found[1])} {quote(found[2])}"
        return Advice(statement, "a value with spaces or commas must be in single quotes;")
    if found := _LIKE_GLOB.fullmatch(text):
        return Advice(f"{found[1]} {matches_glob(found[2]).removeprefix('key ')}", "LIKE uses % as its wildcard;")
    verb, *words = command_words(text) or [""]
    verb = verb.upper()
    if any(re.match("--|-[a-z]", word) for word in words):
        return None
    if verb == "SHOW" and words and words[0].upper() == "HISTORY":
        verb = words.pop(0).upper()
    if verb == "HISTORY":
        words = [word for word in words if word.upper() not in ("OF", "FOR", "KEY")]
    match verb, words:
        case "RENAME" | "MOVE", [old, "TO" | "to", new] if old.upper() not in ("KEY", "PREFIX"):
            return transfer("RENAME", old, new)
        case "RENAME" | "COPY", [kind, old, "TO" | "to", new] if kind.upper() == "PREFIX" and old.endswith("*"):
            return transfer(verb, old, new)._replace(remark="a prefix has no wildcards;")
        case "COPY", [old, "TO" | "to", new] if re.search("[:/]", old):  # otherwise it is rather a table
            return transfer("COPY", old, new)
        case _ if any(word.upper() in _KEYWORDS for word in words):
            return None
        case "HISTORY", [key]:
            return _of_key(key, f"SHOW HISTORY OF {namespace} WHERE {has_key(key)}")
        case "GET" | "HAS" | "DELETE" | "PERSIST", [key] if "*" in key:
            return _for_pattern(verb, key, namespace)
        case "EXPIRE", [key, *time] if "*" in key:
            return _for_pattern(verb, key, namespace, duration(" ".join(time)))
        case "EXPIRE", [key, *time]:
            return Advice(f"EXPIRE {key_word(key)} {duration(' '.join(time))}")
        case "GET", [key, path] if re.search(r"[$.\[]", path) or (":" in key and path.isidentifier()):
            statement = f"SELECT {at_path(json_path(path))} WHERE {has_key(key)}"
            return Advice(statement, "multiple keys must be separated by commas; to read a field,")
        case "GET" | "DELETE" | "REMOVE" | "UNSET", [key] if re.search(r"[.\[]", key):
            return _at_path(verb, key, "", namespace)
        case "DELETE" | "REMOVE" | "UNSET" | "RM", [key]:
            return Advice(f"DELETE {key_word(key)}")
        case "GET", [first, end] if text.startswith("get ") and _may_be_range(first, end):
            remark = f"for these two keys, use GET {key_word(first)}, {key_word(end)}; for the range, as in etcdctl,"
            return Advice(f"SELECT * FROM {namespace} WHERE key >= {quote(first)} AND key < {quote(end)}", remark)
        case "GET" | "HAS" | "DELETE", [_, *_] if all(re.fullmatch(r"[\w:/-]+", word) for word in words):
            remark = "a key with spaces must be in single quotes; for several keys," if len(words) > 1 else ""
            return Advice(f"{verb} {', '.join(map(key_word, words))}", remark)
    return None


def _may_be_range(first: str, end: str) -> bool:
    return first < end and (first[0] == end[0] or len(first) == len(end) == 1)


def _for_pattern(verb: str, pattern: str, namespace: str, ttl: str = "NULL") -> Advice:
    """Return the advice for a short form whose key contains ``*``."""
    test = matches_glob(pattern)
    if verb == "DELETE":
        return preview_of_delete(namespace, test)
    if verb in ("EXPIRE", "PERSIST"):
        return for_pattern(update(namespace, [f"key.ttl = {ttl}"], [], [test]))
    return for_pattern(f"SELECT {'key' if verb == 'HAS' else '*'} FROM {namespace} WHERE {test}")


def _write(found: re.Match[str], namespace: str) -> Advice | None:
    verb = found["verb"].upper().replace("SET", "UPSERT")
    key = command_words(found["key"])[0]
    value = found["value"]
    if {found["key"].upper(), value.upper()} & _KEYWORDS or (value[0] not in "'\"[{" and "--" in value):
        return None
    if value[0] in "[{":
        value = json_text(literal(value))
    elif value[0] == '"':
        (word,) = command_words(value, allows_bytes=True)
        value = word if isinstance(word, Binary) else quote(word)
    statement = f"{verb} {key_word(key)} {value}"
    if found["ttl"]:
        ttl = duration(found["ttl"] + ("ms" if found["unit"].upper() == "PX" else ""))
        return Advice(f"{statement} TTL {ttl}")
    if re.search(r"[.\[]", key):
        return _at_path(*_operands(parse(statement)[0]), namespace)
    return Advice(statement)


def _of_key(key: str, statement: str) -> Advice:
    return Advice(statement, f"if {key_word(key)} is a key,")


def _at_path(verb: str, dotted: str, value: str, namespace: str) -> Advice | None:
    found = re.fullmatch(r"([^.\[@]+)((?:\.[^\W\d]\w*|\[(?:-?[0-9]+|\*)\])+)", dotted)
    if found is None:
        return None
    key = found[1]
    path = at_path(json_path(found[2]))
    tests = [has_key(key)]
    if verb in ("GET", "HAS"):
        statement = f"SELECT {path}{' IS NOT MISSING' if verb == 'HAS' else ''} WHERE {tests[0]}"
    elif value:
        statement = update(namespace, [f"{path} = {value}"], [], tests)
    else:
        statement = update(namespace, [], [path], tests)
    return Advice(statement, f"{'to set' if value else 'for'} a field of {key_word(key)},")


def _operands(statement: ast.Statement) -> tuple[str, str, str]:
    """Return the verb, the key and the value of a short form with one constant key and no clauses."""
    match statement:
        case ast.Get((ast.Literal(str(key)),)):
            return "GET", key, ""
        case ast.Has((ast.Literal(str(key)),)):
            return "HAS", key, ""
        case ast.DeleteKeys((ast.Literal(str(key)),), None):
            return "DELETE", key, ""
        case ast.Put((pair,), None, None, None) | ast.Upsert((pair,), None, None) | ast.UpdateKey(pair, None):
            if isinstance(pair.key, ast.Literal) and isinstance(pair.value, ast.Literal):
                return "UPSERT", str(pair.key.value), unparse(pair.value)
    raise Untranslatable


def correct(error: Error, text: str, namespace: str) -> Advice | None:
    """Correct a statement whose key or namespace the server has refused."""
    if error.sqlstate not in (errors.INVALID, errors.NO_SUCH_KEY, errors.NO_SUCH_NAMESPACE):
        return None
    statement = parse(text)[0]
    if isinstance(statement, ast.Update | ast.Select | ast.ShowHistory | ast.Watch):
        return _key_as_namespace(error, statement, namespace)
    if isinstance(statement, ast.Expire | ast.Persist) and error.sqlstate == errors.NO_SUCH_KEY:
        return translate(text, namespace) if "*" in text else None
    verb, key, value = _operands(statement)
    if error.sqlstate == errors.INVALID and error.part == pb.PART_KEY:
        advice = _at_path(verb, key, value, namespace)
        # the server's hint shows how to allow such keys
        return advice and advice._replace(remark="; ".join(filter(None, [error.hint, advice.remark])))
    if error.sqlstate != errors.NO_SUCH_KEY or "*" not in key or value:
        return None
    return _for_pattern(verb, key, namespace)


def _reads_fields(select: ast.Select) -> bool:
    items = [item.expression for item in select.items]
    return all(isinstance(one, ast.Column | ast.Index) and unparse(one) not in ("key", "value") for one in items)


def _key_as_namespace(
    error: Error, statement: ast.Update | ast.Select | ast.ShowHistory | ast.Watch, namespace: str
) -> Advice | None:
    holder = statement.source if isinstance(statement, ast.Select) else statement
    name = getattr(holder, "namespace", None)
    if name is None or name.text == namespace or name.text != error.facts.get("subject") or "." in name.text:
        return None
    if getattr(holder, "joins", None) or getattr(holder, "source", None):
        return None
    if error.sqlstate == errors.INVALID:
        is_likely = bool(re.search("[:/]", name.text))
    elif getattr(holder, "members", False):
        is_likely = True
    else:
        is_likely = statement.where is None and (not isinstance(statement, ast.Select) or _reads_fields(statement))
    if not is_likely or error.reason == Reason.NAMESPACE_DROPPED:
        return None
    test: ast.Expression = ast.Compare("=", ast.Column(("key",)), ast.Literal(name.text))
    if statement.where is not None:
        test = ast.And((test, statement.where))
    meant = changed(holder, namespace=ast.Name(namespace.strip('"')))
    if isinstance(statement, ast.Select):
        meant = changed(statement, source=meant)
    advice = _of_key(name.text, unparse(changed(meant, where=test)))
    if error.hint and error.sqlstate == errors.NO_SUCH_NAMESPACE:  # the name may be meant as a namespace after all
        return advice._replace(remark=f"{error.hint}{'' if phrases.is_question(error.hint) else ';'} {advice.remark}")
    return advice
