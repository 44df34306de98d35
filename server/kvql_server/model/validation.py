"""Check that keys, names, values and times are valid. The server does this for every request.

For speed, the keys of a request are joined into one string and checked together, which takes about 0.1 µs per key. They
are only checked one by one if that fails, to find the invalid key.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import datetime
from decimal import Decimal
from itertools import repeat
from typing import Any, Final, Protocol

from kvql import errors
from kvql.errors import Error
from kvql.language.names import TABLE_NAME, is_data_file, sql_table
from kvql.protocol.origin import COMMENT_BYTES_MAX
from kvql.support.patterns import lazy_pattern
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql.values import (
    DECIMAL_DIGITS_MAX,
    KEY_BYTES_MAX,
    NAMESPACE_LENGTH_MAX,
    VALUE_BYTES_MAX,
    Json,
    Type,
    encoded_size,
)
from kvql.values.json_text import HEAD_MARK, JSON_NULL
from kvql.values.json_text import is_head as is_head
from kvql.values.limits import LARGE_VALUE_BYTES_MAX
from kvql.values.texts import shorten
from kvql.values.times import is_infinite

SAVEPOINT_LENGTH_MAX: Final = 64
ASSERTION_BYTES_MAX: Final = 1024
TTL_MS_MAX: Final = 36_525 * 86_400_000
"""The longest time to live of a pair, in milliseconds: a hundred years."""
PATTERN_BYTES_MAX: Final = 50_000
IDEMPOTENCY_KEY_BYTES_MAX: Final = 64

# characters that no key may contain: white space, control characters, bidirectional controls, and the dot
_FORBIDDEN: Final = re.compile(r"[\s\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069.]")
# invisible characters: those with Unicode's property Default_Ignorable_Code_Point, and letters that look empty
_INVISIBLE: Final = (
    r"\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b\u200e\u200f\u202a-\u202e\u2060-\u206f\u2800\u3164"
    r"\ufe00-\ufe0d\ufeff\uffa0\ufff0-\ufffb\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff"
)
_JOINERS: Final = r"\u200c\u200d\ufe0e\ufe0f"
_MAYBE_INVISIBLE: Final = f"[{_INVISIBLE}{_JOINERS}]"
"""It is slow to compile, and programs whose keys are ASCII never need it."""
# in namespaces with keys = 'text', a key must not begin or end with a space, and must not contain other white space,
# control characters or invisible characters
_FORBIDDEN_IN_TEXT: Final = lazy_pattern(
    rf"^ | \Z|[^\S ]|[\x00-\x1f\x7f-\x9f{_INVISIBLE}]"
    # Persian, Hindi and emoji need these invisible characters, which join others. After an ASCII character they are
    # forbidden, because they would only make two different keys look equal.
    rf"|(?<![^\x00-\x7f])[{_JOINERS}]"
)
_NAMESPACE: Final = lazy_pattern(r"[A-Za-z0-9]{1,64}")
_TABLE: Final = lazy_pattern(TABLE_NAME)
_SPACE: Final = lazy_pattern(r"\s")
_PART: Final = 4_096
"""The number of keys or values that are checked at a time. Between two parts, other threads can run."""
_FEW: Final = 8
"""Up to this many values are faster to check one by one."""
_BIDI: Final = frozenset("\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069")


# ── keys ──────────────────────────────────────────────────────────────────────────────────────────────────────────


class KeyRule(NamedTuple):
    """The rules for the keys of a namespace. Every statement that creates a key asks ``admits`` or ``admit``."""

    text: bool = False
    """Whether keys may contain dots, and spaces between other characters."""
    remedy: str = ""
    """The statement that allows dots and spaces in the keys of this namespace. It is shown as a hint."""
    new: bool = True
    """Whether the request may create the key. Only existing keys may contain invisible characters, because old releases
    allowed them."""

    def admits(self, keys: Sequence[str], is_new: bool = True, is_derived: bool = False) -> bool:
        """Return whether all keys may be written. A new rule for keys belongs here, and its message in ``key_error``.

        ``is_derived`` means that KVQL has computed the keys, from a primary key or a counter. Their characters and
        their length are then valid by construction."""
        return is_derived or keys_are_valid(keys, self.text, is_new)

    def admit(self, keys: Sequence[str], item: int = 0, is_new: bool = True, is_derived: bool = False) -> None:
        """Raise 22023 for the first key that may not be written. ``item`` is its position in the statement."""
        if self.admits(keys, is_new, is_derived):
            return
        for key in keys:
            if (error := key_error(key, item, self._replace(new=is_new))) is not None:
                raise error

    @property
    def admits_all_derived_keys(self) -> bool:
        """Whether a fast path may skip the check of derived keys. This is false as soon as any further field is set."""
        return self == KeyRule(self.text, self.remedy, self.new)


def _forbidden(key: str, text: bool, new: bool) -> re.Match[str] | None:
    """Return the first character that the key must not contain, or None."""
    if text:
        return _FORBIDDEN_IN_TEXT.search(key)
    found = _FORBIDDEN.search(key)
    return _FORBIDDEN_IN_TEXT.search(key) if found is None and new and not key.isascii() else found


def keys_are_valid(keys: Sequence[str], text: bool = False, new: bool = True) -> bool:
    """Return whether all keys are valid. This is fast, but does not find out which key is invalid. ``text`` allows dots
    and spaces in the keys; ``new`` forbids invisible characters."""
    if len(keys) == 1:
        key = keys[0]
        if not 0 < len(key) <= KEY_BYTES_MAX:
            return False
        if key.isascii():
            if key.isprintable() and " " not in key and (text or "." not in key):
                return True  # the patterns take much longer
            return (_FORBIDDEN_IN_TEXT if text else _FORBIDDEN).search(key) is None
        return _forbidden(key, text, new) is None and len(key.encode()) <= KEY_BYTES_MAX
    if len(keys) > _PART:
        return all(keys_are_valid(keys[at : at + _PART], text, new) for at in range(0, len(keys), _PART))
    lengths = set(map(len, keys))
    if not lengths or 0 in lengths:
        return False
    joined = "".join(keys)
    if text:
        # all characters are printable ASCII, so a key can only be invalid because it begins or ends with a space
        if joined.isascii() and joined.isprintable():
            if " " in joined and any(key[0] == " " or key[-1] == " " for key in keys):
                return False
        elif any(_FORBIDDEN_IN_TEXT.search(key) for key in keys):
            return False
    else:
        plain = joined.isprintable() and " " not in joined and "." not in joined
        if not plain and _FORBIDDEN.search(joined) is not None:
            return False
        seen = not new or joined.isascii() or re.search(_MAYBE_INVISIBLE, joined) is None
        if not seen and any(_FORBIDDEN_IN_TEXT.search(key) for key in keys):
            return False
    longest = max(lengths)
    if longest * 4 <= KEY_BYTES_MAX or (longest <= KEY_BYTES_MAX and joined.isascii()):
        return True
    return all(len(key.encode()) <= KEY_BYTES_MAX for key in keys)


def key_error(key: str, item: int, rule: KeyRule) -> Error | None:
    """Return the error that describes why a key is invalid, or None if it is valid. ``item`` is the key's position in
    the statement, from 1."""
    if not key:
        return _invalid("a key cannot be empty", None, item, pb.PART_KEY)
    found = _forbidden(key, rule.text, rule.new)
    if found is not None:
        message = f"invalid key {shorten(key)}: {_forbidden_in_key(found[0], rule)}"
        error = _invalid(message, None if rule.text else _key_hint(key, rule), item, pb.PART_KEY)
        has_remedy = not rule.text and rule.remedy and keys_are_valid((key,), text=True)
        return error.about(suggestion=rule.remedy) if has_remedy else error
    size = len(key.encode())
    if size > KEY_BYTES_MAX:
        return _invalid(
            f"invalid key {shorten(key)}: key is too long ({size:,} bytes; the limit is {KEY_BYTES_MAX})",
            None,
            item,
            pb.PART_KEY,
        )
    return None


def _forbidden_in_key(character: str, rule: KeyRule) -> str:
    """Return the part of an error message that says why a key must not contain this character."""
    code = f"(U+{ord(character):04X})"
    if character == ".":
        return "keys in this namespace cannot contain dots"
    if character == " " and rule.text:
        return "a key cannot start or end with a space"
    if character.isspace() and not "\x1c" <= character <= "\x1f":
        return (
            f"a key cannot contain whitespace other than spaces {code}"
            if rule.text
            else ("keys in this namespace cannot contain whitespace")
        )
    if character in _BIDI:
        return f"a key cannot contain bidirectional control characters {code}"
    if character < "\xa0":
        return f"a key cannot contain control characters {code}"
    return f"a key cannot contain invisible characters {code}"


def _key_hint(key: str, rule: KeyRule) -> str | None:
    """Return a hint for a key that is invalid only because it contains dots or spaces. It says how to allow them. If
    the part before the dot is a namespace, it says how to select that namespace."""
    hints = []
    if rule.remedy and keys_are_valid((key,), text=True):
        hints.append(f"to allow such keys: {rule.remedy}")
    namespace, _, name = key.partition(".")
    if _NAMESPACE.fullmatch(namespace) and name and not _FORBIDDEN.search(name):
        hints.append(f"if you meant key {name} in namespace {namespace}, first run USE {sql_table(namespace)}")
    return "; ".join(hints) or None


def check_keys(keys: Sequence[str], rule: KeyRule) -> None:
    """Raise error 22023 if a key of a statement is invalid. The error describes the first invalid key."""
    if not keys:
        raise _invalid("at least one key is required")
    if not keys_are_valid(keys, rule.text, rule.new):
        for item, key in enumerate(keys, 1):
            wrong = key_error(key, item, rule)
            if wrong is not None:
                raise wrong


# ── names ─────────────────────────────────────────────────────────────────────────────────────────────────────────

_SUBJECT_MAX: Final = 1024
"""How much of an invalid name an error carries. The name could be as large as the request."""


def is_namespace_name(name: str) -> bool:
    """Return whether CREATE NAMESPACE accepts this name. CREATE TABLE accepts more."""
    return _NAMESPACE.fullmatch(name) is not None


def is_table_name(name: str) -> bool:
    """Return whether a table, view or sequence can have this name. Every name of a namespace is allowed."""
    return _TABLE.fullmatch(name) is not None and (name.isascii() or re.search(_MAYBE_INVISIBLE, name) is None)


def check_table(name: str) -> None:
    """Raise error 22023 if the name for a new table, view or sequence is invalid."""
    if not is_table_name(name):
        hint = (
            f"a name must be 1 to {NAMESPACE_LENGTH_MAX} characters long, and can contain letters, digits and _, "
            "with spaces, - or $ between them"
        )
        raise _invalid(f"invalid name {shorten(name)}", hint, 0, pb.PART_NAMESPACE).about(subject=name[:_SUBJECT_MAX])


def check_known(name: str) -> None:
    """Raise error 22023 if neither a namespace nor a table can have this name."""
    if not is_table_name(name):
        check_namespace(name)


def check_namespace(name: str) -> None:
    """Raise error 22023 if the name is invalid for CREATE NAMESPACE, or for a write that creates a namespace."""
    if not is_namespace_name(name):
        raise namespace_error(name)


def namespace_error(name: str) -> Error:
    allowed = "".join(_NAMESPACE.findall(name)) if len(name) <= NAMESPACE_LENGTH_MAX else ""
    if is_data_file(name):
        hint = f"to read a file, put its name in single quotes after FROM: {shorten(name)}"
        return _invalid(f"invalid namespace name {shorten(name)}", hint, 0, pb.PART_NAMESPACE).about(
            subject=name[:_SUBJECT_MAX]
        )
    return _invalid(
        f"invalid namespace name {shorten(name)}",
        f"a name must consist of 1 to {NAMESPACE_LENGTH_MAX} letters and digits (A-Z, a-z, 0-9)"
        + (f"; for example {allowed}" if allowed else ""),
        0,
        pb.PART_NAMESPACE,
    ).about(subject=name[:_SUBJECT_MAX])


def check_savepoint(name: str) -> None:
    """Raise error 22023 if the name of a savepoint is invalid. All printable characters are allowed."""
    if not 0 < len(name) <= SAVEPOINT_LENGTH_MAX or not name.isprintable():
        raise _invalid(
            f"invalid savepoint name {shorten(name)}",
            f"a name must consist of 1 to {SAVEPOINT_LENGTH_MAX} printable characters",
            1,
            pb.PART_NAME,
        )


# ── values ────────────────────────────────────────────────────────────────────────────────────────────────────────


def head_error(namespace: str = "", item: int = 0) -> Error:
    """Return the error 42809 for a write that treats the summary of a collection as its content."""
    message = "the value of a collection is only a summary, and cannot be written: use MEMBERS OF"
    table = sql_table(namespace) if namespace else "namespace"
    hint = f"MEMBERS OF works with SELECT, UPDATE and DELETE, as in SELECT * FROM MEMBERS OF {table}"
    return errors.error(errors.WRONG_OBJECT, message, hint=hint, item=item, part=pb.PART_VALUE if item else 0)


class ValueLimit(NamedTuple):
    """The maximum size of a value in bytes, with the cause and the remedy for its error."""

    size: int = VALUE_BYTES_MAX
    cause: str = ""
    hint: str = "split the value across several keys, or increase the namespace's max_value_bytes option"


USUAL_LIMIT: Final = ValueLimit()
LARGEST_LIMIT: Final = ValueLimit(LARGE_VALUE_BYTES_MAX, hint="split the value across several keys")
_ROW_HINT: Final = (
    "increase the table's max_value_bytes option with ALTER TABLE; for new tables, use the setting with the same name"
)


class ValueRule(NamedTuple):
    """The rules for the values of a namespace. Every write passes its values to ``check``."""

    words_only: bool = False
    """Whether strings must not contain white space."""
    limit: ValueLimit = USUAL_LIMIT
    fields: Sequence[_Column] = ()
    """The declared columns, if the values are rows."""
    engine_limit: ValueLimit | None = None
    """The storage engine's limit, which applies to a row as it is stored, with two digits per byte of a ``bytea``."""

    def check(self, values: Sequence[Any], item: int = 0) -> None:
        """Raise an error for the first value that can't be stored. A new rule for values belongs here.

        ``item`` is the position in the statement that the error points to, counted from 1."""
        are_valid = len(values) > _FEW and _are_clearly_valid(values, self.words_only, self.limit)
        for value in () if are_valid else values:
            error = _value_error(value, self.words_only, item, self.fields, self.limit)
            if error is None and self.engine_limit is not None:
                error = _value_error(value, self.words_only, item, (), self.engine_limit)
            if error is not None:
                raise error


def _are_clearly_valid(values: Sequence[Any], words_only: bool, limit: ValueLimit) -> bool:
    """Return whether a quick look at the whole batch proves that ``_value_error`` would find nothing."""
    if (objects := getattr(values, "texts", None)) is not None:  # ``ObjectColumns``, which are neither heads nor null
        return max(map(len, objects)) * 4 <= VALUE_BYTES_MAX
    if len(values) > _PART:
        return all(
            _are_clearly_valid(values[at : at + _PART], words_only, limit) for at in range(0, len(values), _PART)
        )
    kinds = set(map(type, values))
    if kinds == {Json}:
        texts = [value.text for value in values]
        if any(map(str.startswith, texts, repeat(HEAD_MARK))) and any(map(is_head, values)):
            return False
        return max(map(len, texts)) * 4 <= VALUE_BYTES_MAX and JSON_NULL.text not in texts
    if kinds == {str}:
        joined = "".join(values)
        are_short = len(joined) * 4 <= limit.size or len(max(values, key=len)) * 4 <= limit.size
        return are_short and (not words_only or _SPACE.search(joined) is None)
    return kinds <= {int, bool, float, type(None)}


def _spelling_bytes(row: Json, fields: Sequence[_Column]) -> int:
    """Return how much longer a row is because it spells each byte of its ``bytea`` columns with two digits."""
    from kvql.values.sql_types import named

    types = {one.name: named(one.type) for one in fields}
    names = [name for name, sql in types.items() if (sql.element or sql).stored is Type.BYTES]
    members = row.load() if names else {}
    waiting = [members.get(name) for name in names]
    for one in waiting:  # the list grows
        if type(one) is list:
            waiting += one
    return sum([len(one) // 2 for one in waiting if type(one) is str])


class _Column(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def type(self) -> str: ...


def _value_error(value: Any, words_only: bool, item: int, fields: Sequence[_Column], limit: ValueLimit) -> Error | None:
    """Return the error that says why a value cannot be stored, or None. ``item`` is the value's position in the
    statement, from 1. ``fields`` are the columns, if it is a row."""
    kind = type(value)
    if kind is int or kind is bool or kind is float or value is None:
        return None
    if kind is Json and value.text == JSON_NULL.text:
        return errors.error(errors.INVALID, "the value of a pair cannot be JSON null", hint="store SQL NULL instead")
    if kind is Json and value.text.startswith(HEAD_MARK) and is_head(value):
        return head_error(item=item)
    if words_only and kind is str and _SPACE.search(value) is not None:
        return _invalid(
            f"invalid value {shorten(value)}: strings in this namespace cannot contain whitespace",
            "the namespace or the server was set up with values = 'word'",
            item,
            pb.PART_VALUE,
        )
    if kind is not str and kind is not bytes and limit.size < VALUE_BYTES_MAX:
        limit = USUAL_LIMIT  # a lower limit only applies to strings and bytes
    if (kind is str or kind is Json) and len(value if kind is str else value.text) * 4 <= limit.size:
        return None
    if kind is datetime and is_infinite(value):
        return _invalid(
            "an infinite timestamp can be stored only in a declared column", "store NULL instead", item, pb.PART_VALUE
        )
    size = encoded_size(value)
    if size > limit.size and fields and kind is Json:
        size -= _spelling_bytes(value, fields)
    if size > limit.size:
        message = f"value is too large ({size:,} bytes; the limit is {limit.size:,}{limit.cause})"
        hint = _ROW_HINT if fields and not limit.cause and limit.size < LARGEST_LIMIT.size else limit.hint
        return _invalid(message, hint, item, pb.PART_VALUE)
    if kind is Decimal and len(value.as_tuple().digits) > DECIMAL_DIGITS_MAX:
        return errors.error(
            errors.OVERFLOW,
            f"decimal value has too many digits (the limit is {DECIMAL_DIGITS_MAX:,})",
            item=item,
            part=pb.PART_VALUE,
        )
    return None


# ── times, comments, patterns, idempotency keys ───────────────────────────────────────────────────────────────────


def check_ttl(ttl_ms: int) -> None:
    """Raise error 22023 unless the time to live is from 1 ms to 100 years."""
    if ttl_ms < 1:
        raise _invalid(f"invalid time to live {ttl_ms} ms", "the minimum TTL is 1ms", 0, pb.PART_TTL)
    if ttl_ms > TTL_MS_MAX:
        raise _invalid(
            "invalid time to live: the maximum is 100 years (36525d)",
            "omit TTL if the pair should never expire",
            0,
            pb.PART_TTL,
        )


def check_comment(comment: str) -> None:
    """Raise error 22023 if a user's comment on a change of data is too long."""
    if comment and len(comment.encode()) > COMMENT_BYTES_MAX:
        raise _invalid(f"comment is too long (the limit is {COMMENT_BYTES_MAX:,} bytes)")


def check_assertion(message: str) -> None:
    """Raise error 22023 if the message of an ASSERT is too long."""
    if len(message.encode()) > ASSERTION_BYTES_MAX:
        raise _invalid(f"ASSERT message is too long (the limit is {ASSERTION_BYTES_MAX:,} bytes)")


def check_pattern(pattern: str) -> None:
    """Raise error 22023 if a LIKE pattern is too long. The cost of matching grows with the length of the pattern."""
    if len(pattern.encode()) > PATTERN_BYTES_MAX:
        raise _invalid(f"pattern is too long (the limit is {PATTERN_BYTES_MAX:,} bytes)", None, 0, pb.PART_PATTERN)


def check_idempotency_key(key: bytes) -> None:
    if len(key) > IDEMPOTENCY_KEY_BYTES_MAX:
        raise _invalid(f"idempotency key is too long (the limit is {IDEMPOTENCY_KEY_BYTES_MAX} bytes)")


def _invalid(message: str, hint: str | None = None, item: int = 0, part: int = 0) -> Error:
    return errors.error(errors.INVALID, message, hint=hint, item=item, part=part)


# ── users ─────────────────────────────────────────────────────────────────────────────────────────────────────────

USER_NAME_LENGTH_MAX: Final = 128


def is_user_name(name: str) -> bool:
    """Return whether a user or role can have this name: 1 to 128 characters, no white space or control character."""
    return 1 <= len(name) <= USER_NAME_LENGTH_MAX and name.isprintable() and not any(c.isspace() for c in name)


def check_user_name(name: str) -> None:
    """Raise error 22023 if ``name`` is not allowed as the name of a user or role."""
    if not is_user_name(name):
        raise errors.error(
            errors.INVALID,
            f"a user or role name must be 1 to {USER_NAME_LENGTH_MAX} characters long and cannot contain whitespace",
            item=1,
            part=pb.PART_NAME,
        )
