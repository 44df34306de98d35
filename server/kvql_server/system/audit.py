"""Write the server's log: one event per line, as text or JSON. Text that comes from clients is escaped, so that a
client cannot add false lines to the log.

Security events, such as logins and denied requests, go to the logger ``kvql.audit``. They have the fields actor, peer
(the client's address), what, result, detail, transaction and revision. They never contain values of pairs, passwords or
tokens. Long fields are shortened, because clients choose some of them.

An audited statement that lacks a privilege has the result ``failed 42501``. The revision of a transaction is in its
``commit`` event, and a statement with BATCHES reports its last revision. EXPLAIN and DRY RUN aren't recorded, and
neither is an ordinary write that creates a namespace.
"""

from __future__ import annotations

import json
import logging
import sys
from datetime import UTC, datetime
from typing import Any, Final

_AUDIT: Final = logging.getLogger("kvql.audit")
_LENGTH_MAX: Final = 300
_FREQUENT: Final = frozenset({"login", "refresh", "logout"})
"""Events that each client causes. If they succeed, they are not shown on a terminal."""


def event(
    action: str,
    result: str,
    *,
    actor: str = "",
    peer: str = "",
    what: str = "",
    detail: str = "",
    transaction: str = "",
    revision: int = 0,
) -> None:
    """Log a security event: the user ``actor``, whose client has the address ``peer``, did ``action`` to the object
    ``what``. ``result`` is ``ok``, ``denied``, ``throttled`` or ``failed …``. ``detail`` says how, and ``transaction``
    is the id of the transaction whose COMMIT decides whether the change takes effect. ``revision`` is the commit."""
    fields = {
        "actor": actor, "peer": peer, "what": what, "result": result, "detail": detail, "transaction": transaction,
    }  # fmt: skip
    level = logging.INFO if result == "ok" else logging.WARNING
    shown: dict[str, str | int] = {name: _short(value) for name, value in fields.items() if value}
    if revision:
        shown["revision"] = revision
    _AUDIT.log(level, action, extra={"fields": shown})


class _Lines(logging.Formatter):
    """Formats a log entry as text: ``2026-01-02T03:04:05.678Z INFO kvql.audit login actor="ann" result="ok"``."""

    def format(self, record: logging.LogRecord) -> str:
        parts = [_time(record), record.levelname, record.name, _plain(record.getMessage())]
        parts += [f"{name}={json.dumps(value)}" for name, value in _fields(record).items()]
        if record.exc_info:
            parts.append(f"exception={json.dumps(self.formatException(record.exc_info))}")
        return " ".join(parts)


class _JsonLines(logging.Formatter):
    """Formats a log entry as one line with a JSON object."""

    def format(self, record: logging.LogRecord) -> str:
        out: dict[str, Any] = {
            "time": _time(record),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
        }
        out |= _fields(record)
        if record.exc_info:
            out["exception"] = self.formatException(record.exc_info)
        return json.dumps(out)


def _fields(record: logging.LogRecord) -> dict[str, Any]:
    return getattr(record, "fields", {})


def _time(record: logging.LogRecord) -> str:
    return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _plain(text: str) -> str:
    """Replace characters that would end the line, move the cursor or be invisible. The log shows escape sequences
    instead."""
    return text if text.isprintable() else text.encode("unicode_escape").decode()


def _short(text: str) -> str:
    return text if len(text) <= _LENGTH_MAX else text[:_LENGTH_MAX] + "…"


def start_logging(form: str, level: str) -> None:
    """Set up logging to standard error. ``form`` is the format of the lines: ``text`` or ``json``.

    If ``level`` is empty, it is ``info``. On a terminal, successful logins are then left out: people who try the server
    out would see several lines for each client.
    """
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(_JsonLines() if form == "json" else _Lines())
    if not level and sys.stderr.isatty():
        handler.addFilter(lambda record: record.levelno > logging.INFO or record.msg not in _FREQUENT)
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel((level or "info").upper())
