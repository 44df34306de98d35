"""The frozen phrases: the parts of messages that released versions of KVQL depend on.

Before 0.9.0, errors and notices had no reason, so clients searched their text. That has two consequences:

- Those clients still search today's messages. The server therefore builds these messages from the constants below,
  which must never change. The rest of each message can. ``tests/release/programs/0.8.0/frozen_phrases.py`` checks
  every phrase with the 0.8.0 client.
- Older servers still send no reason. When the client decodes one of their messages, it infers the reason here.

This is the only module that may search a message or a hint, which ``tests/project/test_message_text.py`` enforces.
All other code uses ``sqlstate``, ``reason`` and the other facts.
"""

from __future__ import annotations

import re
from typing import Final

# Released clients look for these at the start of a message.
ABSENT_FIELD: Final = "no row has a field "
KEY_EXISTS: Final = "key already exists: "
KEY_NOT_FOUND: Final = "key does not exist: "
NAMESPACE_HAS: Final = "namespace {} has "
STORE_FULL: Final = "the store is full"
WOULD_EXCEED: Final = "this would exceed the limit: "

# This is the whole message.
THROTTLED: Final = "too many failed logins"

# This ends a message.
SKIPPING: Final = ", skipping"

# These can be anywhere in a message.
ALREADY_EXISTS: Final = "already exists"
DID_NOT_EXIST: Final = " did not exist "
FOR_TYPE: Final = "for type "
NO_DECLARED_FIELDS: Final = "has no declared fields"
TIME_FIELD: Final = "date/time field"

# This is in a hint. When it suggests metadata such as key.version, it must be the whole hint.
DID_YOU_MEAN: Final = "did you mean {}?"

# Released clients also look for names and SQL, which must therefore stay where they are:
# - the name after "namespace" or "table" in an error about a namespace, and the name or key that is invalid
# - the type JSON in an error about the arguments of a function or operator
# - RESTORE in the hint about a dropped namespace, and at the start of the hint about an undo's conflicts

_QUOTA_PREFIX: Final = "namespace not changed: "


def as_quota(row_limit_message: str) -> str:
    """Make the error for ``max_changed_rows`` match ``NAMESPACE_HAS``. It already says "user … has".

    Before 0.9.0, a client retries a failed COPY in smaller commits unless the error looks like a namespace's quota.
    """
    return _QUOTA_PREFIX + row_limit_message


def without_quota_prefix(message: str) -> str:
    """Reverse ``as_quota``, which only older clients need."""
    return message.removeprefix(_QUOTA_PREFIX)


# ── servers older than 0.9.0 ──────────────────────────────────────────────────────────────────────────────────────

# Each pattern matches the start of a released server's message. Its group, if it has one, is the subject.
# The codes and reasons are spelled out, because kvql.errors imports this module.
_OLD_ERRORS: Final = (
    ("02000", f"{KEY_NOT_FOUND}(.*)", "key_not_found"),
    ("23505", f"{KEY_EXISTS}(.*)", "key_exists"),
    ("53400", NAMESPACE_HAS.format("(.*?)") + r"(?:room for|[\d,]+ of) ", "namespace_quota"),
    ("53400", STORE_FULL, "store_full"),
    ("53400", THROTTLED, "login_throttled"),
    ("53400", "the commit would change ", "row_limit"),
    ("53400", "the history of .* is full", "history_full"),
    ("72000", f".*{DID_NOT_EXIST}", "not_yet_created"),
    ("55000", "cannot undo .* because of ", "undo_conflict"),
    ("42883", ".*JSON", "json_operand"),
    ("42804", "the value of key .* and has no ", "not_a_document"),
    ("22023", f"namespace (.*) {NO_DECLARED_FIELDS}", "no_declared_fields"),
    ("22023", "invalid (?:namespace )?name ['\"](.*)['\"]", ""),
    ("3F000", "(?:namespace|table) (.*) does not exist", ""),
    ("22", f".*(?:{FOR_TYPE}(?:date|timestamp)|{TIME_FIELD})", "invalid_time"),
    ("", r".*?(?:namespace|table) (\w+)", ""),
)
"""The start of a SQLSTATE, a pattern, and the reason. The first match wins."""
_OLD_NOTICES: Final = (
    ("00K01", r".* = (\d+)", "limited_user"),
    ("", f"{ABSENT_FIELD}(.*)", "absent_field"),
    ("", WOULD_EXCEED, "row_limit"),
    ("", f".*{SKIPPING}$", "skipped"),
)


def infer_facts(sqlstate: str, message: str, hint: str, *, is_notice: bool) -> tuple[str, str, str]:
    """Return the reason, subject and suggestion that a newer server would have sent. Each may be empty."""
    reason = subject = suggestion = ""
    for code, pattern, meaning in _OLD_NOTICES if is_notice else _OLD_ERRORS:
        if sqlstate.startswith(code) and (match := re.match(pattern, message, re.DOTALL)):
            reason = meaning
            subject = match[1] if match.lastindex else ""
            break
    if match := re.match(r"did you mean (.*?)\?", hint):
        suggestion = match[1]
    elif sqlstate == "3F000" and "RESTORE" in hint:
        reason = "namespace_dropped"
    elif reason == "undo_conflict" and hint.startswith("RESTORE"):
        suggestion = hint
    return reason, subject, suggestion


# ── composing messages ────────────────────────────────────────────────────────────────────────────────────────────
# These functions look for names, SQL and punctuation, which a rewording leaves alone. Use their results only
# to build another message.

_PLACEHOLDER: Final = r"\b(FROM|UPDATE) ns\b"


def with_path(message: str, path: str) -> str:
    """Put a file's path before a message, unless the message already names the file."""
    return message if path in message else f"{path}: {message}"


def is_question(hint: str) -> bool:
    return hint.endswith("?")


def suggesting(meant: str, hint: str | None) -> str:
    """Return the hint for a failed write to a namespace that does not exist, and whose name resembles ``meant``."""
    question = DID_YOU_MEAN.format(meant)
    if not hint:
        return f"the namespace does not exist yet; {question}"
    return hint if question in hint else f"{question} if not, " + hint


def with_namespace(hint: str | None, statement: str, namespace: str) -> str | None:
    """Replace ``ns``, the parser's placeholder for the current namespace. Return None if the hint doesn't have it."""
    if not hint or not re.search(_PLACEHOLDER, hint) or re.search(_PLACEHOLDER, statement):
        return None
    return re.sub(_PLACEHOLDER, lambda match: f"{match[1]} {namespace}", hint)


def without_indexes(message: str) -> str:
    """Remove subscripts such as ``[3]``, so that the messages about all the items of a list are the same."""
    return re.sub(r"\[[^]]*\]", "", message)
