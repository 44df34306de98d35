"""List the settings of a PostgreSQL client's session, for its startup, SET, SHOW and ``pg_settings``.

A value that would change results in PostgreSQL either does so here, or is refused.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from functools import lru_cache, partial
from typing import Final, NamedTuple

from kvql import errors
from kvql.language.dialects import POSTGRES
from kvql.language.names import quoted, sql_name
from kvql.language.tuning_settings import TUNING
from kvql.protocol.origin import APPLICATION_MAX
from kvql.result import Notice
from kvql.values.texts import shorten
from kvql.values.zones import zone_named
from kvql_server.request.context import Call
from kvql_server.request.search_path import schemas_in
from kvql_server.sql import setting_values
from kvql_server.sql.expressions.library.casts import TRUTHS
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.system.settings import Settings
from kvql_server.system.user_limits import IDLE_TIMEOUT, STATEMENT_TIMEOUT, Account

VERSION: Final = "15.0"
COMMENT: Final = "kvql.comment"
"""The setting with the comment of the session's commits."""
_LENGTH_MAX, _COUNT_MAX = 4_096, 200
_PATH_MAX: Final = 100
_UNITS: Final = {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1_000, "ms": 1, "": 1}
_ORDERS: Final = {"MDY": "MDY", "US": "MDY", "NONEUROPEAN": "MDY", "DMY": "DMY", "EURO": "DMY", "EUROPEAN": "DMY"}
_TYPES: Final = ("bool", "integer", "real", "enum", "string")
Reader = Callable[[str], str]


class _Unsupported(Exception):
    """Says which values are supported."""


class Setting(NamedTuple):
    """``read`` returns a value in its usual spelling, or raises ValueError. Without it, the setting is fixed. The
    server sends each change of a ``reported`` one to the client."""

    name: str
    default: str
    read: Reader | None = None
    reported: bool = False
    kind: str = ""
    """The type or the unit, if it does not follow from the other fields."""

    @property
    def unit(self) -> str | None:
        if self.read is _duration:
            return "ms"
        return None if self.kind in ("", *_TYPES) else self.kind

    def in_unit(self, value: str) -> str:
        """Return a value as ``pg_settings`` shows it."""
        if self.unit is None:
            return value
        return str(setting_values.count_of(self.unit, value))

    @property
    def type(self) -> str:
        if self.unit is not None:
            return "integer"
        if self.kind:
            return self.kind
        return "bool" if self.default in ("on", "off") else "integer" if self.default.isdigit() else "string"


def _truth(text: str) -> str:
    if text.lower() not in TRUTHS:
        raise ValueError
    return "on" if TRUTHS[text.lower()] else "off"


def _among(*words: str) -> Reader:
    return lambda text: words[words.index(text.lower())]


def _only(*words: str, read: Reader = str.lower) -> Reader:
    def checked(text: str) -> str:
        if read(text) not in words:
            raise _Unsupported(" or ".join(map(repr, words)))
        return read(text)

    return checked


def _encoding(text: str) -> str:
    name = re.sub("[^A-Z0-9]", "", text.upper())
    if name not in ("UTF8", "UNICODE", "SQLASCII"):  # the last one asks for no conversion
        raise _Unsupported("UTF8")
    return "SQL_ASCII" if name == "SQLASCII" else "UTF8"


def _date_style(text: str) -> str:
    orders = {_ORDERS.get(word) for word in text.upper().replace(",", " ").split() if word != "ISO"}
    if None in orders:
        raise _Unsupported("'ISO, MDY' or 'ISO, DMY'")
    [order] = orders or ["MDY"]
    return f"ISO, {order}"


def _zone(text: str) -> str:
    if re.fullmatch(r"[+-]?\d\d?(\.\d+)?", text):  # a number counts eastwards, unlike the offset in a name
        hours, minutes = divmod(round(abs(float(text)) * 60), 60)
        offset = f"{hours:02}:{minutes:02}".removesuffix(":00")
        text = f"<-{offset}>+{offset}" if text[0] == "-" else f"<+{offset}>-{offset}"
    return getattr(zone_named(text), "key", text.upper())


def _search_path(text: str) -> str:
    if len(schemas_in(text)) > _PATH_MAX:
        raise _Unsupported(f"at most {_PATH_MAX} schemas")
    return text


@lru_cache(maxsize=64)
def milliseconds(text: str) -> int:
    found = re.fullmatch(r" *(\d{1,10}(?:\.\d+)?) *(d|h|min|s|ms|) *", text)
    if found is None:
        raise ValueError
    return round(float(found[1]) * _UNITS[found[2]])


def _duration(text: str) -> str:
    if (ms := milliseconds(text)) >= 2**31:
        raise ValueError
    return spelt(ms)


def spelt(ms: int) -> str:
    return next(f"{ms // size}{unit}" for unit, size in _UNITS.items() if not ms % size) if ms else "0"


def _choice(*words: str) -> Reader:
    """Like ``_among``, but if ``on`` is a value, all spellings of truth values count."""
    among = _among(*words)
    return lambda text: among(_truth(text) if "on" in words and text.lower() in TRUTHS else text)


def _tuning(name: str, kind: str, default: str) -> Setting:
    if kind == "enum":
        values = default.split("|")
        return Setting(name, values[0], _choice(*values), kind=kind)
    readers: dict[str, Reader] = {"bool": _truth, "real": setting_values.real, "string": str}
    read = readers.get(kind) or partial(setting_values.whole, "" if kind == "integer" else kind)
    return Setting(name, default, read, kind=kind)


def _locale(*names: str) -> Reader:
    """Accept the locales in which ``to_char`` writes what it writes in C."""
    return _only("C", "POSIX", "C.UTF-8", "C.utf8", *names, read=str)


WEAK_LEVELS: Final = ("read committed", "read uncommitted")
_isolation: Final = _among("serializable", "repeatable read", *WEAK_LEVELS)
_ON, _OFF = _only("on", read=_truth), _only("off", read=_truth)
_LEVELS: Final = ("debug5", "debug4", "debug3", "debug2", "debug1", "debug", "log", "notice", "warning", "error")
_TABLE: Final = (
    Setting("application_name", "", lambda text: text[:APPLICATION_MAX], True),
    Setting("bytea_output", "hex", _among("hex", "escape")),
    Setting("client_encoding", "UTF8", _encoding, True),
    Setting("client_min_messages", "notice", _among(*_LEVELS)),
    Setting("deadlock_timeout", "1s", _duration),  # it has no effect: a deadlock is found at once
    Setting("default_transaction_isolation", "serializable", _isolation),
    Setting("default_transaction_read_only", "off", _truth, True),
    Setting(IDLE_TIMEOUT, "0", _duration),
    Setting("idle_session_timeout", "0", _duration),
    Setting("lock_timeout", "0", _duration),
    Setting("pg_trgm.similarity_threshold", "0.3", setting_values.fraction, kind="real"),
    Setting("pg_trgm.strict_word_similarity_threshold", "0.5", setting_values.fraction, kind="real"),
    Setting("pg_trgm.word_similarity_threshold", "0.6", setting_values.fraction, kind="real"),
    Setting("row_security", "on", _truth),
    Setting("search_path", '"$user", public', _search_path),
    Setting(STATEMENT_TIMEOUT, "0", _duration),
    Setting("TimeZone", "UTC", _zone, True),
    Setting("transaction_isolation", "serializable", _isolation),
    Setting("transaction_read_only", "off", _truth),
    # other values of these would change results
    Setting("array_nulls", "on", _ON),
    Setting("backslash_quote", "safe_encoding", _only("safe_encoding", "on")),
    Setting("DateStyle", "ISO, MDY", _date_style, True),
    Setting("default_table_access_method", "heap", _only("heap")),
    Setting("default_tablespace", "", _only("", "pg_default")),
    Setting("default_with_oids", "off", _OFF),
    Setting("exit_on_error", "off", _OFF),
    Setting("extra_float_digits", "1", _only("1", "2", "3")),
    Setting("gin_fuzzy_search_limit", "0", _only("0")),
    Setting("IntervalStyle", "postgres", _only("postgres", "iso_8601"), True),
    Setting("lc_monetary", "C", _locale()),
    Setting("lc_numeric", "C", _locale("en_US.UTF-8", "en_US.utf8")),
    Setting("lc_time", "C", _locale("en_US.UTF-8", "en_US.utf8")),
    Setting("password_encryption", "scram-sha-256", _only("scram-sha-256")),
    Setting("quote_all_identifiers", "off", _OFF),
    Setting("role", "none", _only("none")),
    Setting("session_replication_role", "origin", _only("origin", "local")),
    Setting("standard_conforming_strings", "on", _ON, True),
    Setting("timezone_abbreviations", "Default", _only("Default", read=str.capitalize)),
    Setting("transform_null_equals", "off", _OFF),
    # these change no result
    *[_tuning(name, *both) for name, both in TUNING.items()],
    # these are fixed
    Setting("in_hot_standby", "off", None, True),
    Setting("integer_datetimes", "on", None, True),
    Setting("is_superuser", "off", None, True),
    Setting("lc_collate", "C"),
    Setting("lc_ctype", "C.UTF-8"),
    Setting("log_destination", "stderr"),
    Setting("max_connections", "1000"),
    Setting("max_identifier_length", "63"),
    Setting("max_index_keys", "32"),
    Setting("server_encoding", "UTF8", None, True),
    Setting("server_version", VERSION, None, True),
    Setting("server_version_num", "150000"),
    Setting("session_authorization", "", None, True),
)
SETTINGS: Final = {one.name.lower(): one for one in sorted(_TABLE, key=lambda one: one.name.lower())}
TIME_LIMITS: Final = (STATEMENT_TIMEOUT, IDLE_TIMEOUT)
"""The settings that the user's limits bound. Their value is empty until the session sets them."""
_DEFAULTS: Final = {key: one.default for key, one in SETTINGS.items()} | dict.fromkeys(TIME_LIMITS, "")


class SessionSettings:
    """The values of one session, by their names in lower case. The dictionaries are replaced, never changed, so a
    transaction can go back to earlier ones."""

    def __init__(self, account: Account, server: Settings, process: int = 0, **fixed: str) -> None:
        self._account = account
        self._server = server
        self.warnings: dict[Notice, None] = {}
        """The warnings that the client has not got yet."""
        self.process = process
        """The number of the session for ``pg_backend_pid``."""
        self.follows_isolation = False
        """Whether a transaction gets the level that it asks for. Otherwise all are serializable."""
        self.values: Mapping[str, str] = _DEFAULTS | fixed
        self.lasting: Mapping[str, str] = self.values
        """The values after the end of the transaction."""
        self.first: Mapping[str, str] = self.values
        """The values to which RESET goes back."""

    def get(self, name: str) -> str:
        """Return a value. Raises error 42704 for an unknown name."""
        if name.lower() not in self.values:
            hint = "this is a server setting; see SHOW SETTINGS" if name.lower() in Settings.__struct_fields__ else None
            raise errors.error(errors.NO_SUCH_OBJECT, f'unrecognized configuration parameter "{name[:64]}"', hint=hint)
        if name.lower() in TIME_LIMITS:
            return _limit_text(self.time_limit_s(name.lower()))
        return self.values[name.lower()]

    def asked_s(self, key: str) -> float:
        """Return the time limit that the session has set. It is infinite if it has set none, or 0."""
        return milliseconds(self.values[key] or "0") / 1000 or math.inf

    def time_limit_s(self, key: str) -> float:
        """Return the time limit that holds. Only administrators can set a longer one than their user has."""
        most_s = self._account.time_limit_s(key, self._server)
        if not self.values[key]:
            return most_s
        return self.asked_s(key) if self._account.is_admin else min(self.asked_s(key), most_s)

    def _warn_if_bounded(self, key: str) -> None:
        if self.time_limit_s(key) < self.asked_s(key):
            user = quoted(self._account.user)
            message = f"{key} remains {self.get(key)}, which is the limit for user {user}"
            statement = f"ALTER USER {sql_name(self._account.user)} SET ({key} = '{self.values[key]}')"
            hint = f"an administrator can raise the limit: {statement}"
            self.warnings[Notice(message, hint, sqlstate=errors.WARNING)] = None

    def set(self, name: str, text: str | None, *, is_local: bool = False) -> str:
        """Change a value, or reset it if ``text`` is None, and return it. Programs may invent names with a dot."""
        key = name.lower()
        if "." not in key:
            self.get(name)
        if text and key in ("application_name", COMMENT):  # commits cut them anyway
            text = text[: _LENGTH_MAX - len(key)]
        is_full = key not in self.values and len(self.values) >= len(SETTINGS) + _COUNT_MAX
        if len(key) + len(text or "") > _LENGTH_MAX or is_full:
            message = f"custom settings are limited to {_COUNT_MAX} per session and {_LENGTH_MAX:,} characters each"
            raise errors.error(errors.LIMIT, message)
        setting = SETTINGS.get(key) or Setting(key, "", str)
        value = self.first.get(key, "") if text is None else _read(setting, text)
        if key == "datestyle" and (text or "").upper() == "ISO":  # the order stays
            value = self.values[key]
        if key in ("transaction_isolation", "default_transaction_isolation") and not self.follows_isolation:
            value = "serializable"
        self.values = {**self.values, key: value}
        if key in TIME_LIMITS and text is not None:
            self._warn_if_bounded(key)
        if not (is_local or key.startswith("transaction_")):
            self.lasting = {**self.lasting, key: value}
            if key.startswith("default_transaction_"):
                self.lasting = {**self.lasting, key.removeprefix("default_"): value}
        return value


def _limit_text(seconds: float) -> str:
    """Spell a time limit as PostgreSQL does, whose longest one has 2³¹ - 1 milliseconds."""
    return "0" if seconds == math.inf else spelt(min(max(1, round(seconds * 1000)), 2**31 - 1))


def _read(setting: Setting, text: str) -> str:
    if setting.read is None:
        raise errors.error("55P02", f'parameter "{setting.name}" cannot be changed')
    try:
        return setting.read(text)
    except ValueError:
        raise errors.error(errors.INVALID, f'invalid value for parameter "{setting.name}": {shorten(text)}') from None
    except _Unsupported as e:
        message = f"{setting.name} = {shorten(text)} is not supported"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=f"use {e}") from None


@lru_cache(maxsize=256)
def rules_for(zone: str, date_style: str, interval_style: str, bytea_output: str = "hex") -> Rules:
    own_zone = "" if zone == "UTC" else zone
    return Rules(POSTGRES, own_zone, date_style.endswith("DMY"), interval_style == "iso_8601", bytea_output == "escape")


def settings_of(call: Call) -> SessionSettings:
    """Return the settings of a request's session. Other ports have the defaults, with ``process`` 0, and keep no
    change."""
    found: SessionSettings | None = getattr(call.lane.group, "settings", None)
    if isinstance(found, SessionSettings):
        return found
    account = call.lane.account or Account(call.principal.name, 0)
    return SessionSettings(account, call.settings, session_authorization=call.principal.name)


def is_of_dump(call: Call) -> bool:
    """Return whether pg_dump has sent a statement."""
    return call.dialect.has_row_security_setting and settings_of(call).values["application_name"] == "pg_dump"


def needs_all_rows(call: Call) -> bool:
    """Return whether a query must fail if rights hide rows from it. pg_dump asks for that by ``row_security = off``."""
    return call.dialect.has_row_security_setting and settings_of(call).values["row_security"] == "off"
