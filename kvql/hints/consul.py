"""Translate the commands of ``consul kv``, with or without these two words before them."""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from typing import Final

from kvql.hints.etcdctl import WITH_METADATA
from kvql.hints.reading import command_words, integer, typed
from kvql.hints.writing import Advice, Untranslatable, constant, has_key, key_word, where
from kvql.values import quote

FROM_FILE: Final = "to store a file, run this outside the shell: kvql TARGET upsert KEY < FILE"
_OPTIONS: Final = {
    "get": {"recurse", "keys", "detailed", "separator"},
    "put": {"cas", "modify-index", "base64"},
    "delete": {"recurse", "cas", "modify-index"},
    "export": set(),
    "import": set(),
}
_COMMAND: Final = re.compile(
    rf"(?is)(?P<tool>(?:consul +)?kv +)?(?P<command>(?:{'|'.join(_OPTIONS)})(?: .*?)?)(?: +> *(?P<file>[\w./~-]+))?"
)
_OPTION: Final = re.compile(rf" -(?:{'|'.join(sorted(set().union(*_OPTIONS.values())))})(?![\w-])")
_WATCH: Final = re.compile(r"(?:consul +)?watch +-type[ =](?:key +-key|keyprefix +-(prefix))[ =]([^\s'\"]+)")


def translate(text: str, namespace: str) -> Advice | None:
    text = text.strip()
    if watch := _WATCH.fullmatch(text):
        return Advice(f"WATCH {namespace}{where(_under(watch[2]) if watch[1] else [has_key(watch[2])])}")
    found = _COMMAND.fullmatch(text)
    if found is None or not (found["tool"] or _OPTION.search(text)):
        return None
    # ``command_words`` accepts quotes only around a whole word
    verb, *words = command_words(re.sub(r"""(?<= -separator=)(["'])(\S?)\1""", r"\2", found["command"]))
    verb = verb.lower()
    options = {}
    while words and re.match(r"--?[a-z]", words[0]):
        name, _, value = words.pop(0).lstrip("-").partition("=")
        if name not in _OPTIONS[verb] or value == "false":
            raise Untranslatable(f"the option -{name}")
        options[name] = value
    if len(words) == 2 and words[1] in ("-recurse", "-keys", "-detailed") and words[1][1:] in _OPTIONS[verb]:
        options[words.pop()[1:]] = ""
    if len(words) > (2 if verb == "put" else 1) or (found["file"] and verb != "export"):
        return None
    key = words[0] if words else ""
    match verb:
        case "get":
            return Advice(_get(namespace, key, options))
        case "put":
            return Advice(_put(namespace, key, words[1] if len(words) == 2 else "", options))
        case "delete" if "recurse" in options:
            return Advice(f"DELETE FROM {namespace}{where(_under(key) + _unchanged(options))}")
        case "delete" if key:
            return Advice(f"DELETE FROM {namespace}{where([has_key(key), *_unchanged(options)])}")
        case "export" if found["file"]:
            return Advice(f"EXPORT {namespace}{where(_under(key))} TO {quote(found['file'])}")
        case "export":
            return Advice(f"SELECT * FROM {namespace}{where(_under(key))}")
        case "import" if key.startswith("@"):
            overwrite = "ON CONFLICT DO UPDATE SET value = excluded.value"
            return Advice(f"IMPORT FROM {quote(key[1:])} INTO {namespace} {overwrite}")
    return None


def _decoded(word: str) -> str:
    """Return the constant for a value in base64."""
    try:
        data = base64.b64decode(word, validate=True)
    except ValueError:
        raise Untranslatable("a value that is not valid base64", "to store it as it is, omit -base64") from None
    with suppress(UnicodeDecodeError):
        if b"\0" not in data:
            return constant(typed(data.decode()))
    return f"x'{data.hex()}'"


def _under(prefix: str) -> list[str]:
    """Return the conditions for the keys with a prefix. In Consul, ``/`` is the root of all keys."""
    return [] if prefix in ("", "/") else [f"key ^= {quote(prefix)}"]


def _unchanged(options: dict[str, str]) -> list[str]:
    """Return the conditions for a check-and-set operation."""
    if not options.keys() & {"cas", "modify-index"}:
        return []
    return [f"key.revision = {integer(options.get('modify-index', ''))}"]


def _get(namespace: str, key: str, options: dict[str, str]) -> str:
    if "keys" in options:
        rows = f"FROM {namespace}{where(_under(key))}"
        separator = options.get("separator", "/")
        if not separator or "recurse" in options:
            return f"SELECT key {rows}"
        # one level of the tree: each key up to the first separator after the prefix
        level = f"^.{{{len(key)}}}.*?(?:{re.escape(separator)}|$)"
        return f"SELECT DISTINCT substring(key FROM {quote(level)}) AS key {rows} ORDER BY 1"
    columns = WITH_METADATA if "detailed" in options else "*"
    if "recurse" in options:
        return f"SELECT {columns} FROM {namespace}{where(_under(key))}"
    if not key:
        raise Untranslatable
    return f"SELECT {columns} FROM {namespace} WHERE {has_key(key)}" if options else f"GET {key_word(key)}"


def _put(namespace: str, key: str, word: str, options: dict[str, str]) -> str:
    if word.startswith("@") or word == "-":
        raise Untranslatable(f"the value {word}", FROM_FILE)
    if not key:
        raise Untranslatable
    value = _decoded(word) if "base64" in options else constant(typed(word))
    if options.get("modify-index") == "0":
        # Not PUT, which the prompt would turn into UPSERT if the key exists.
        return f"INSERT VALUES ({quote(key)}, {value})"
    if conditions := _unchanged(options):
        return f"UPDATE {namespace} SET value = {value}{where([has_key(key), *conditions])}"
    return f"UPSERT {key_word(key)} {value}"
