"""Read the server's settings. Command-line flags override environment variables, and these override the TOML file."""

from __future__ import annotations

import ipaddress
import os
import re
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeAlias, get_args, get_type_hints

from msgspec.structs import replace

from kvql.errors import Error
from kvql.files.text import settings as text_of
from kvql.language.names import nearest
from kvql.values import parse_interval, to_interval_micros
from kvql.values.limits import LARGE_VALUE_BYTES_MAX
from kvql_server.system import budget
from kvql_server.system.budget import BUDGET_VARIABLE, size_in
from kvql_server.system.settings import MEBIBYTE, MONGODB, Settings, with_message_limit

PREFIX: Final = "KVQL_SERVER_"
FILE: Final = "file"
Sources: TypeAlias = dict[str, dict[str, Any]]
"""The values that each source gives. A later source overrides the earlier ones."""
_HISTORY_MS_MAX: Final = 36_525 * 86_400_000
_HISTORY_MEMORY_MIN: Final = 4 * MEBIBYTE
_SPILL_MIN: Final = 16 * MEBIBYTE
_TYPE_NAMES: Final = {"bool": "true or false", "int": "an integer", "float": "a number", "str": "a string"}
_CHOICES: Final = {
    "values": ("any", "word"),
    "keys": ("word", "text"),
    "create_namespaces": ("everyone", "administrators"),
    "publish": ("administrators", "owners"),
    "log_format": ("text", "json"),
    "log_level": ("debug", "info", "warning", "error"),
    "engine": ("hashtable", "memory"),
}
_NEVER_EMPTY: Final = ("data", "certs", "history", "backup_to", "backup_key_file", "backup_keep", "backup_interval")
"""The settings for which an empty option or variable would silently move the store, or give it less protection."""
_OF_PLATFORM: Final = re.compile(
    r"_(?:SERVICE_HOST=|SERVICE_PORT(?:_\w+)?=|PORT=(?:tcp|udp|sctp)://|PORT_\d+_(?:TCP|UDP|SCTP)(?:_\w+)?="
    r"|NAME=/|ENV_\w+=)"
)
"""Finds, in ``NAME=value``, the variables that Kubernetes sets for a Service, and Docker for a linked container. They
have our prefix if that is called ``kvql-server`` or ``kvql-server-…``."""


class SettingsError(Exception):
    """Raised for an invalid setting. The message names the setting, and where it comes from."""


def load(flags: Mapping[str, Any], environment: Mapping[str, str] = os.environ, file: str | None = None) -> Settings:
    """Return the server's settings from flags, environment variables and a TOML file. Flags that are None are ignored.
    Raises SettingsError for unknown names and invalid values."""
    return combined(read_sources(flags, environment, file))


def for_command(flags: Mapping[str, Any], file: str | None = None) -> Settings:
    """Return the settings for a command other than ``start``. ``flags`` has an entry for each of its options.

    An empty variable is ignored unless the command has an option for that setting. It only matters to the server.
    """
    used = {PREFIX + name.upper() for name in flags}
    environment = {variable: text for variable, text in os.environ.items() if text or variable in used}
    return load(flags, environment, file)


def read_sources(flags: Mapping[str, Any], environment: Mapping[str, str], file: str | None) -> Sources:
    return {
        FILE: {} if file is None else _from_file(Path(file)),
        "environment": _from_environment(environment),
        "option": {name: value for name, value in flags.items() if value is not None},
    }


def combined(sources: Sources) -> Settings:
    names = Settings.__annotations__
    given = {name: value for values in sources.values() for name, value in values.items()}
    _reject_empty(sources)
    checked = {name: _checked(name, names[name], value) for name, value in given.items()}
    return Settings(**with_message_limit(checked))


def _reject_empty(sources: Sources) -> None:
    """Refuse the empty string that an unset shell variable leaves behind, unless another source overrides it."""
    for name, source in source_of_each(sources).items():
        if name in _NEVER_EMPTY and source != FILE and sources[source][name] == "":
            spelling = "--" + name.replace("_", "-") if source == "option" else PREFIX + name.upper()
            raise SettingsError(f"{spelling} is empty; check for an unset shell variable, or remove the setting")


def for_server(sources: Sources) -> Settings:
    """Combine the sources, and lower the defaults that a server with little memory can't afford.

    Only settings that trade memory for disk are lowered. Lowering a limit would make statements fail.
    """
    settings = combined(sources)
    memory = budget.server_share()
    with suppress(ValueError):  # an invalid budget is reported when the store is opened
        memory = min(memory, budget.server_budget())
    lowered = {"history_memory_bytes": min(settings.history_memory_bytes, max(memory // 8, _HISTORY_MEMORY_MIN))}
    # a query that fits below the usual threshold must not fail because its temporary file doesn't fit
    if memory // 4 < settings.spill_bytes and budget.can_spill_sooner(settings.temp_bytes_max):
        lowered["spill_bytes"] = max(memory // 4, _SPILL_MIN)
    given = source_of_each(sources)
    return replace(settings, **{name: value for name, value in lowered.items() if name not in given})


def source_of_each(sources: Sources) -> dict[str, str]:
    return {name: source for source, values in sources.items() for name in values}


def _from_environment(environment: Mapping[str, str]) -> dict[str, Any]:
    given: dict[str, Any] = {}
    names = Settings.__annotations__
    for variable, text in environment.items():
        if variable.startswith(PREFIX):
            name = variable[len(PREFIX) :].lower()
            if name not in names:
                if _OF_PLATFORM.search(f"{variable}={text}"):
                    continue
                _reject_memory_budget(name, variable)
                meant = nearest(name, Settings.__struct_fields__)
                advice = f"; did you mean {PREFIX}{meant.upper()}?" if meant else ""
                raise SettingsError(f"the environment variable {variable} does not match any setting{advice}")
            given[name] = _parse(name, names[name], text, variable)
    return given


def _from_file(path: Path) -> dict[str, Any]:
    try:
        given = tomllib.loads(text_of(path.read_bytes()))
    except OSError as e:
        raise SettingsError(f"cannot read the settings file {path}: {e.strerror}") from None
    except ValueError as e:
        raise SettingsError(f"{path} is not valid TOML: {e}") from None
    for name, value in given.items():
        if name not in Settings.__struct_fields__:
            _reject_memory_budget(name, str(path))
            meant = nearest(name, Settings.__struct_fields__)
            advice = f'; did you mean "{meant}"?' if meant else ""
            raise SettingsError(f'{path}: unknown setting "{name}"{advice}')
        if _is_size(name) and isinstance(value, str):
            given[name] = _parse_size(name, value, str(path))
    return given


def _reject_memory_budget(name: str, where: str) -> None:
    """Explain how to set ``memory_bytes``, which SHOW SETTINGS lists although it isn't a field of Settings."""
    if name == "memory_bytes":
        raise SettingsError(f"{where}: {name} can only be set with the environment variable {BUDGET_VARIABLE}")


def _is_size(name: str) -> bool:
    return name.endswith(("_bytes", "_bytes_max"))


def _parse_size(name: str, text: str, where: str) -> int:
    with suppress(ValueError):
        return int(text)  # unlike size_in, this accepts forms such as 4_000_000
    try:
        return size_in(text)
    except ValueError as e:
        raise SettingsError(f"{where}: invalid value for {name}: {e}") from None


def _parse(name: str, kind: Any, text: str, where: str) -> Any:
    if _is_size(name):
        return _parse_size(name, text, where)
    try:
        if kind.startswith("bool"):
            return {"1": True, "true": True, "yes": True, "0": False, "false": False, "no": False}[text.lower()]
        return {"int": int, "float": float}.get(kind, str)(text)
    except (KeyError, ValueError):
        raise SettingsError(f"{where}: invalid value for {name}: {text!r}") from None


def _checked(name: str, kind: Any, value: Any) -> Any:
    if name == "engine" and isinstance(value, str):
        value = value.rstrip(":")  # accept ``memory:`` as another way to write ``memory``
    kind = kind.removesuffix(" | None")
    choices = _CHOICES.get(name)
    if kind.startswith("Literal"):
        choices = get_args(get_type_hints(Settings)[name])
        kind = "str"  # read the value as text here; whether the setting allows it is checked below
    if kind == "float" and type(value) is int:
        value = float(value)
    if type(value).__name__ != kind:
        raise SettingsError(f"setting {name} must be {_TYPE_NAMES[kind]}, not {value!r}")
    if name == "history" and value:
        history_ms(value)
    if name == "max_value_bytes" and value > LARGE_VALUE_BYTES_MAX:
        raise SettingsError(f"setting {name} must not exceed {LARGE_VALUE_BYTES_MAX:,} (16MB)")
    if name == "engine" and isinstance(value, str) and value.startswith(("etcd:", *MONGODB)):
        return value  # the URL is checked when the store is opened
    if choices is not None and value not in choices:
        raise SettingsError(f"setting {name} must be one of {', '.join(choices)}, not {value!r}")
    if value == 0 and (name == "sessions_reserved" or getattr(Settings(), name) == 0):
        return value
    if kind in ("int", "float") and not value > 0:
        raise SettingsError(f"setting {name} must be greater than 0")
    return value


def history_ms(text: str) -> int:
    """Return the milliseconds of the setting ``history``."""
    with suppress(Error):
        if 0 <= (ms := to_interval_micros(parse_interval(text)) // 1000) <= _HISTORY_MS_MAX:
            return ms
    raise SettingsError(f"setting history must be a duration of at most 100 years, such as 30d, 1h or 0s, not {text!r}")


def address(listen: str, setting: str = "listen") -> tuple[str, int]:
    """Split the address to listen on, ``HOST:PORT``, into host and port. For a Unix socket, which only
    ``listen`` can name, return its path and -1."""
    if setting == "listen" and listen.startswith("unix:"):
        return listen.removeprefix("unix:"), -1
    host, colon, port = listen.rpartition(":")
    if not colon or not port.isdecimal() or int(port) > 65535 or not host:
        raise SettingsError(f"setting {setting} must be HOST:PORT, not {listen!r}")
    return host.strip("[]"), int(port)


def is_loopback(host: str, port: int) -> bool:
    """Return whether only programs on the same machine can reach this address."""
    if port < 0 or host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False
