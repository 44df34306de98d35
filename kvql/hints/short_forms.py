"""Correct guesses at the short forms: other words, a path or a pattern as a key, and a key as a namespace."""

from __future__ import annotations

import re
from typing import Final

from kvql import ast, errors
from kvql.errors import Error, Reason
from kvql.hints.reading import QUOTED, command_words, duration, json_path, literal
from kvql.hints.writing import Advice, Untranslatable, at_path, has_key, json_text, key_word, matches_glob, update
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
    r"list(?: keys)?|ls|keys|scan": "SHOW KEYS",
    r"(?:show|list) all|getall": "SHOW DATA",
    r"history": "SHOW HISTORY",
    r"\.schema": "DESCRIBE {}",
}
_WRITE: Final = re.compile(
    rf"""(?is)(?P<verb>PUT|UPSERT|UPDATE|SET) +{_KEY}(?: *= *| +)(?P<value>{QUOTED}|[\[{{].*[\]}}]|[^\s,;='"]+)"""
    r"(?: +(?:(?:WITH|USING) +)?(?P<unit>TTL|EX|PX|EXPIRES?(?: +IN)?)[ =]+'?(?P<ttl>[\w. ]+)'?)?"
)
_SETTING: Final = re.compile(
    r"(?i)SET +(?:kvql\.|(?:\w+_\w+|timezone|datestyle) *="
    r"|(?:ROLE|SESSION|LOCAL|TRANSACTION|CONSTRAINTS|SCHEMA|NAMES|TIME)\b)"
)
_KEYWORDS: Final = frozenset(
    {"FROM", "WHERE", "AS", "LIKE", "IN", "TTL", "COMMENT", "LIMIT", "KEY", "SET", "INTO", "TO"}
)


def translate(text: str, namespace: str) -> Advice | None:
    """Translate a text with a syntax error."""
    text = text.strip()
    for phrase, statement in _PHRASES.items():
        if re.fullmatch(phrase, " ".join(text.lower().split())):
            return Advice(statement.format(namespace))
    if (found := _WRITE.fullmatch(text)) and not _SETTING.match(text):
        return _write(found, namespace)
    if found := re.fullmatch(r"(?is)((?:DRY RUN +)?IMPORT) +('.+)", text):
        return Advice(f"{found[1].upper()} FROM {found[2]}")
    verb, *words = command_words(text) or [""]
    verb = verb.upper()
    if any(word.startswith("--") for word in words):
        return None
    if verb == "SHOW" and words and words[0].upper() in ("HISTORY", "KEYS"):
        verb = words.pop(0).upper()
    if verb == "HISTORY":
        words = [word for word in words if word.upper() not in ("OF", "FOR", "KEY")]
    match verb, words:
        case "RENAME", [old, "TO" | "to", new] if old.upper() != "KEY":
            return Advice(f"RENAME KEY {key_word(old)} TO {key_word(new)}")
        case _ if any(word.upper() in _KEYWORDS for word in words):
            return None
        case "HISTORY", [key]:
            return _of_key(key, f"SHOW HISTORY OF {namespace} WHERE {has_key(key)}")
        case "LIST" | "LS" | "SCAN" | "KEYS" | "COUNT", [pattern] if re.search("[*:/]", pattern):
            test = matches_glob(pattern if "*" in pattern else f"{pattern}*")
            return Advice(f"SELECT {'count(*)' if verb == 'COUNT' else 'key'} FROM {namespace} WHERE {test}")
        case "EXPIRE", [key, *time]:
            return Advice(f"EXPIRE {key_word(key)} {duration(' '.join(time))}")
        case "GET", [key, path] if re.search(r"[$.\[]", path) or (":" in key and path.isidentifier()):
            statement = f"SELECT {at_path(json_path(path))} WHERE {has_key(key)}"
            return Advice(statement, "multiple keys must be separated by commas; to read a field,")
        case "GET" | "DELETE" | "REMOVE" | "UNSET", [key] if re.search(r"[.\[]", key):
            return _at_path(verb, key, "", namespace)
        case "DELETE" | "REMOVE" | "UNSET" | "RM", [key]:
            return Advice(f"DELETE {key_word(key)}")
        case "GET" | "HAS" | "DELETE", [_, *_] if all(re.fullmatch(r"[\w:/-]+", word) for word in words):
            remark = "a key with spaces must be in single quotes; for several keys," if len(words) > 1 else ""
            return Advice(f"{verb} {', '.join(map(key_word, words))}", remark)
    return None


def _write(found: re.Match[str], namespace: str) -> Advice | None:
    verb = found["verb"].upper().replace("SET", "UPSERT")
    key = command_words(found["key"])[0]
    value = found["value"]
    if {found["key"].upper(), value.upper()} & _KEYWORDS or (value[0] not in "'\"[{" and "--" in value):
        return None
    if value[0] in "[{":
        value = json_text(literal(value))
    elif value[0] == '"':
        value = quote(literal(value))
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
        case ast.Put((pair,), None, None) | ast.Upsert((pair,), None, None) | ast.UpdateKey(pair, None):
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
    verb, key, value = _operands(statement)
    if error.sqlstate == errors.INVALID and error.part == pb.PART_KEY:
        advice = _at_path(verb, key, value, namespace)
        # the server's hint shows how to allow such keys
        return advice and advice._replace(remark="; ".join(filter(None, [error.hint, advice.remark])))
    if error.sqlstate != errors.NO_SUCH_KEY or "*" not in key or value:
        return None
    rows = f"FROM {namespace} WHERE {matches_glob(key)}"
    if verb == "DELETE":
        return Advice(
            f"DRY RUN DELETE {rows}", "wildcards in keys are not expanded; to see what the pattern would delete,"
        )
    return Advice(f"SELECT * {rows}", "wildcards in keys are not expanded;")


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
