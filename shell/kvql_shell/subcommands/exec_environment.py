"""Turn pairs into the environment of the program that ``kvql exec`` runs: ``web/db/host`` becomes ``DB_HOST``."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Mapping
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.names import resembles_summary
from kvql.values import Json, as_json
from kvql.values.json_text import shown_text
from kvql.values.texts import quote
from kvql_shell.config import Target

_LOADER_PREFIXES: Final = ("LD_", "DYLD_", "BASH_FUNC_", "GIT_CONFIG", "CORECLR_", "COR_PROFILER")
_LOADER_NAMES: Final = frozenset(
    """
    PATH PATHEXT HOME SHELL COMSPEC LIBPATH SHLIB_PATH GCONV_PATH LOCPATH NLSPATH GLIBC_TUNABLES XDG_CONFIG_HOME
    BASH_ENV BASHOPTS SHELLOPTS IFS CDPATH FPATH PS4 PROMPT_COMMAND ZDOTDIR
    OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES GIT_EXEC_PATH GIT_SSH GIT_SSH_COMMAND
    PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONUSERBASE PYTHONEXECUTABLE PYTHONPLATLIBDIR PYTHONPYCACHEPREFIX
    PYTHONBREAKPOINT PYTHONINSPECT PYTHONWARNINGS NODE_OPTIONS NODE_PATH
    PERL5LIB PERLLIB PERL5OPT PERL5DB RUBYLIB RUBYOPT GEM_HOME GEM_PATH BUNDLE_GEMFILE
    CLASSPATH JAVA_HOME JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS
    DOTNET_STARTUP_HOOKS DOTNET_ROOT PHPRC PHP_INI_SCAN_DIR LUA_INIT LUA_PATH LUA_CPATH
    """.split()  # noqa: SIM905 - a list would have one line for each name
)
"""The variables with which anybody who can write a key could choose the code that the program runs."""
_SEPARATORS: Final = "/:._-"
_VARIABLE_BYTES_MAX: Final = 128 << 10
"""Linux's limit for ``NAME=value`` (MAX_ARG_STRLEN in ``man 2 execve``)."""


def inherited(environ: Mapping[str, str], target: Target) -> dict[str, str]:
    """Return the caller's environment without the passwords that are meant for ``kvql``."""
    kept = dict(environ)
    kept.pop("KVQL_PASSWORD", None)
    if target.parsed.kind == "redis":
        kept.pop("REDISCLI_AUTH", None)
    for name, value in kept.items():
        if name == "KVQL_URL" or value == target.text:
            kept[name] = re.sub(r"(://[^/:]*):[^/]*@", r"\1@", value, count=1)
    return kept


def variables(pairs: Iterable[tuple[str, Any]], prefix: str, namespace: str) -> dict[str, str]:
    """Return a variable for each pair. All the keys start with ``prefix``. Errors never quote a value."""
    values = dict(pairs)
    if not values:
        what = f"keys that start with {quote(prefix)}" if prefix else "keys"
        hint = "check the target and the prefix, and that you have permission to read the keys"
        raise errors.error(errors.NO_SUCH_KEY, f"namespace {namespace} has no {what}", hint=hint)
    start = len(_with_separator(prefix, values))
    keys: dict[str, str] = {}
    for key in sorted(values):
        name = re.sub(r"\W", "_", key[start:]).upper()
        if not name:
            raise _refused(f"key {quote(key)} has no name without the prefix", "use a shorter prefix")
        if name in keys:
            raise _refused(f"keys {quote(keys[name])} and {quote(key)} would both set {name}", "rename one of them")
        if name in _LOADER_NAMES or name.startswith(_LOADER_PREFIXES):
            message = f"key {quote(key)} would set {name}, which controls how programs are loaded"
            raise _refused(message, "rename the key, or set the variable before you run kvql")
        keys[name] = key
    return {name: _text(name, key, values[key]) for name, key in keys.items()}


def _with_separator(prefix: str, keys: Iterable[str]) -> str:
    """Complete a prefix such as ``web`` to ``web/``. Refuse it if it also matches a key such as ``webhook/url``."""
    if not prefix[-1:].isalnum():
        return prefix
    following = {key[len(prefix) : len(prefix) + 1] for key in keys}
    separators = sorted(following.intersection(_SEPARATORS), key=_SEPARATORS.index)
    if not separators:
        return prefix
    whole = prefix + separators[0]
    if len(following) > 1:
        other = min(key for key in keys if not key.startswith(whole))
        raise _refused(f"prefix {quote(prefix)} also matches key {quote(other)}", f"use the prefix {quote(whole)}")
    return whole


def _text(name: str, key: str, value: Any) -> str:
    if type(value) is Json and '"collection"' in value.text and resembles_summary(Json(shown_text(value)).load()):
        message = f"key {quote(key)} is a collection, which cannot be passed as a variable"
        raise _refused(message, "store it as a JSON array or object, or move it outside the prefix")
    text = value if type(value) is str else as_json(value)
    data = text.encode()
    if b"\0" in data:
        raise _refused(f"the value of {quote(key)} contains a NUL character, which a variable cannot hold", None)
    if sys.platform == "linux" and len(name.encode()) + len(data) + 2 > _VARIABLE_BYTES_MAX:
        raise _refused(f"the value of {quote(key)} is too large for a variable (the limit is 128 KiB)", None)
    return os.fsdecode(data)  # the program gets UTF-8 in any locale


def check_size(command: Iterable[str], environment: Mapping[str, str]) -> None:
    """Refuse an environment with which the system wouldn't start the program."""
    if os.name != "posix":
        return
    texts = [*command, *map("=".join, environment.items())]
    size = sum([len(os.fsencode(text)) + 9 for text in texts])  # each has a NUL and a pointer
    limit = os.sysconf("SC_ARG_MAX")
    if size > limit > 0:
        message = f"the environment is too large ({size:,} bytes; the limit is {limit:,})"
        raise _refused(message, "choose fewer keys with --prefix")


def _refused(message: str, hint: str | None) -> Error:
    return errors.error(errors.INVALID, message, hint=hint)
