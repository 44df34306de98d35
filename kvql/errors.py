"""The errors that users see. Each has a code (SQLSTATE), a message, a hint, and the position in the statement.

Create them with ``error``, which chooses the exception class of PEP 249 for the code. Messages are in lower case,
without a full stop, and quote the input; hints say what to do. Never show the text of other Python exceptions to users.
"""

from __future__ import annotations

import unicodedata
from typing import Final, TypedDict, Unpack

from kvql.span import Position, Span, position

SYNTAX: Final = "42601"
UNKNOWN_COLUMN: Final = "42703"
UNKNOWN_FUNCTION: Final = "42883"
UNDEFINED_PARAMETER: Final = "42P02"
DUPLICATE_COLUMN: Final = "42701"
AMBIGUOUS_COLUMN: Final = "42702"
DUPLICATE_ALIAS: Final = "42712"
UNKNOWN_TABLE: Final = "42P01"
TYPE_MISMATCH: Final = "42804"
GROUPING: Final = "42803"
INVALID_REFERENCE: Final = "42P10"
INVALID_RECURSION: Final = "42P19"
WINDOWING: Final = "42P20"
NO_SUCH_NAMESPACE: Final = "3F000"
DUPLICATE_NAMESPACE: Final = "42P06"
NO_SUCH_OBJECT: Final = "42704"
DUPLICATE_USER: Final = "42710"
DUPLICATE_INDEX: Final = "42P07"
STILL_NEEDED: Final = "2BP01"
KEY_EXISTS: Final = "23505"
NOT_NULL: Final = "23502"
CHECK_VIOLATION: Final = "23514"
FOREIGN_KEY_VIOLATION: Final = "23503"
GENERATED_ALWAYS: Final = "428C9"
SEQUENCE_LIMIT: Final = "2200H"
NOT_READY: Final = "55000"
OBJECT_IN_USE: Final = "55006"
WRONG_OBJECT: Final = "42809"
CHECK_OPTION: Final = "44000"
INVALID_DEFINITION: Final = "42P16"
RESERVED_NAME: Final = "42939"
TOO_LONG: Final = "22001"
NO_SUCH_KEY: Final = "02000"
INVALID: Final = "22023"
INVALID_REGEX: Final = "2201B"
BAD_CAST: Final = "22P02"
OVERFLOW: Final = "22003"
TIME_OVERFLOW: Final = "22008"
INVALID_ESCAPE: Final = "22025"
DIVISION_BY_ZERO: Final = "22012"
NO_TRANSACTION: Final = "25P01"
TRANSACTION_ABORTED: Final = "25P02"
ACTIVE_TRANSACTION: Final = "25001"
READ_ONLY: Final = "25006"
NO_SUCH_SAVEPOINT: Final = "3B001"
ASSERTION_FAILED: Final = "P0004"
MORE_THAN_ONE_ROW: Final = "21000"
CONFLICT: Final = "40001"
OUTCOME_UNKNOWN: Final = "40003"
DEADLOCK: Final = "40P01"
COMPACTED: Final = "72000"
PERMISSION_DENIED: Final = "42501"
LOGIN_FAILED: Final = "28P01"
TOKEN_INVALID: Final = "28000"
DISK_FULL: Final = "53100"
OUT_OF_MEMORY: Final = "53200"
LIMIT: Final = "53400"
TOO_COMPLEX: Final = "54001"
LOCK_NOT_AVAILABLE: Final = "55P03"
CANCELLED: Final = "57014"
SHUTTING_DOWN: Final = "57P01"
UNAVAILABLE: Final = "57P03"
CONNECTION_LOST: Final = "08006"
CANNOT_CONNECT: Final = "08001"
NOT_SUPPORTED: Final = "0A000"
OTHER_SYSTEM: Final = "58000"
NO_SUCH_FILE: Final = "58P01"
WARNING: Final = "01000"
SLIP: Final = "01K01"
SUMMARY: Final = "01K02"
"""The code of the notice that a result has the summary of a collection in the place of its members."""
DOUBT: Final = "01K03"
"""The code of a notice that doubts a result which may be right. Give it the severity NOTICE, so that nothing fails."""
LIMITED_USER: Final = "00K01"
"""The code of the notice with which SHOW NAMESPACES says that the user has ``max_changed_rows``."""
WIDE_INTEGER: Final = "00K10"
"""The code of the notice that PostgreSQL clients can't read a stored number, because it is too large for its type."""
STILL_WRONG: Final = "01K04"
"""The code of an undo's notice about pairs whose wrong values a later write has used."""
LATER_KEPT: Final = "01K05"
"""The code of an undo's notice about pairs that keep later values."""
DOUBTS: Final = (DOUBT, STILL_WRONG, LATER_KEPT)
CALL_IN_PROGRESS: Final = "HY010"
CORRUPTED: Final = "XX001"
INTERNAL: Final = "XX000"


_SHOWN_MAX: Final = 160
"""How many characters of a line with a mistake an error message shows, if the width of the terminal is unknown."""


class Reason:
    """The values of ``Error.reason`` and ``Notice.reason``, which distinguish situations that share a SQLSTATE.

    Unlike a message, a reason never changes. A newer server may send reasons that aren't listed here.
    """

    ABSENT_FIELD: Final = "absent_field"
    """No row has the field that the statement reads. The subject is the field."""
    ALREADY_UNDONE: Final = "already_undone"
    """An undo left out changes that an earlier undo had reverted."""
    CHANGES_CANCEL_OUT: Final = "changes_cancel_out"
    """A diff of several commits may leave out changes, because one commit reversed those of another."""
    EXPIRY_CHANGES: Final = "expiry_changes"
    """A DRY RUN would change expiry times, which its rows don't show."""
    HISTORY_FULL: Final = "history_full"
    """A limited user's commit would push earlier commits out of the history."""
    INVALID_TIME: Final = "invalid_time"
    """A value isn't a valid date or timestamp."""
    JSON_OPERAND: Final = "json_operand"
    """A function or operator doesn't accept its arguments, one of which is JSON."""
    KEY_EXISTS: Final = "key_exists"
    """A pair with this key already exists. The subject is the key."""
    KEY_NOT_FOUND: Final = "key_not_found"
    """There is no pair with this key. The subject is the key."""
    LAST_COPY: Final = "last_copy"
    """An undo would delete a copy whose original is gone. The suggestion is the SQL that keeps the copy."""
    LIMITED_USER: Final = "limited_user"
    """The user has ``max_changed_rows`` or ``max_unreviewed_rows``. The subject is the lower limit, in digits."""
    LOGIN_THROTTLED: Final = "login_throttled"
    """The password wasn't checked, because too many logins have failed."""
    MEMBERS_NOT_SHOWN: Final = "members_not_shown"
    """A diff shows new or deleted collections only as summaries. The hint is a query that returns their members."""
    NAMESPACE_DROPPED: Final = "namespace_dropped"
    """The namespace was dropped, but can be restored. The subject is its name."""
    NAMESPACE_QUOTA: Final = "namespace_quota"
    """A write would exceed a namespace's ``max_keys`` or ``max_bytes``. The subject is its name."""
    NEWER_DOCUMENTS: Final = "newer_documents"
    """An undo has reverted a change to the shape of documents, but newer documents still have that shape."""
    NOT_A_DOCUMENT: Final = "not_a_document"
    """An UPDATE sets a field of a value that has no fields."""
    NOT_YET_CREATED: Final = "not_yet_created"
    """AS OF refers to a time before the namespace was created."""
    NO_DECLARED_FIELDS: Final = "no_declared_fields"
    """The statement needs a table, but names a namespace without columns."""
    NO_ROOM_FOR_UNDO: Final = "no_room_for_undo"
    """The history of a commit doesn't fit. An error means that it was refused, and a notice that it can't be undone."""
    OTHER_KEYS: Final = "other_keys"
    """The condition of an undo names keys, but its commits have changed others too."""
    PARTIAL_CALL: Final = "partial_call"
    """An undo would cover only some commits of a bulk call. The suggestion is the SQL that undoes the whole call."""
    REPORT_INCOMPLETE: Final = "report_incomplete"
    """An undo ran out of time while it looked for the commits that read a wrong value."""
    REVERTED_TWICE: Final = "reverted_twice"
    """An undo might correct a number that is already corrected. The suggestion is the SQL that doesn't."""
    REVIEW_NEEDED: Final = "review_needed"
    """A commit would exceed the user's ``max_unreviewed_rows``."""
    ROWS_REJECTED: Final = "rows_rejected"
    """A row of a file couldn't be read or stored. The subject is the file that lists such rows, if there is one."""
    ROW_LIMIT: Final = "row_limit"
    """A commit would exceed the user's ``max_changed_rows``."""
    SKIPPED: Final = "skipped"
    """A statement or clause did nothing, because of IF EXISTS or IF NOT EXISTS."""
    STORE_FULL: Final = "store_full"
    """A write would exceed the store's ``max_bytes``."""
    STRING_COMPARED_WITH_NUMBER: Final = "string_compared_with_number"
    """A string that spells a number was compared with a number."""
    UNCHECKED_COMMITS: Final = "unchecked_commits"
    """An undo can't check some later commits, because they were made outside a transaction."""
    UNDECIDED_COLUMN: Final = "undecided_column"
    """A statement depends on a column of a file whose meaning is unclear. The subject is the column."""
    UNDO_CONFLICT: Final = "undo_conflict"
    """An undo conflicts with later commits. The suggestion, if any, is the SQL to run instead."""
    UNRECORDED_UNDO: Final = "unrecorded_undo"
    """An undo by an older release may already have reverted some of the commits."""
    UNREVIEWED_HISTORY_LOST: Final = "unreviewed_history_lost"
    """Some unreviewed changes are no longer in the history. The subject is the user who made them."""
    UNTYPED_COLUMNS: Final = "untyped_columns"
    """CREATE TABLE … AS reads a file without the option ``typed``."""
    VALUES_HIDDEN: Final = "values_hidden"
    """A DRY RUN shows ``(hidden)`` in place of the values of a secret namespace."""
    WRITE_LOCK_BUSY: Final = "write_lock_busy"
    """In embedded mode, another thread or process still holds the write lock, and you have set no statement timeout."""


class SentFacts(TypedDict, total=False):
    """The facts that errors and notices carry over gRPC. They must not reveal more than the message and the hint."""

    reason: str | None
    """A constant from ``Reason``."""
    subject: str | None
    """The key, field or namespace that the message is about."""
    suggestion: str | None
    """The name or statement that the hint suggests instead."""


class Facts(SentFacts, total=False):
    """The facts of an error that code must not read from its wording. Only ``committed``, ``is_secret`` and the
    inherited ones are sent over gRPC."""

    is_secret: bool
    """Whether the statement may contain a value of a secret namespace, so that the error must not quote its text."""
    has_no_values: bool
    """Whether the message and the hint are known to quote no value of a pair."""
    committed: int
    """If a batch of writes has failed partway, the revision of the last commit that it made."""
    cause: str
    """The part of the message that says what went wrong, for use in another message."""
    file_line: int
    """The line of the data file that has the offending row."""
    specific_sqlstate: str
    """The SQLSTATE on the PostgreSQL port, if PostgreSQL has a more specific one than KVQL."""
    postgres_message: str
    """The message on the PostgreSQL port, if it differs. Clear it when you change the message for all ports."""
    table: str
    column: str
    constraint: str
    detail: str
    """The offending values, if the hint has them. Drivers of PostgreSQL look for them in a field of their own."""
    routine: str
    """The name of the function in PostgreSQL's source by which drivers recognise the error."""
    written_view: str
    """The view that a write has named in the place of a table."""
    script_only: str
    """The statement or clause that only scripts and the shell support, such as ``IMPORT``."""
    variable: str
    """The name of the parameter that has no value."""
    key_variable: str
    """The name of the parameter that is used as a key, but is not a string."""
    is_large_commit: bool
    """Whether a commit was refused for its size, so that smaller ones can succeed."""
    is_misread: bool
    """Whether the grammar has accepted a keyword as a name, so that the real syntax error is just before it."""
    has_final_hint: bool
    """The hint offers a spelling for each meaning of the statement, so no translation should replace it."""
    is_translated: bool
    """Whether ``kvql.hints`` has replaced the hint."""
    retry_after_s: int
    """The seconds after which the same request may succeed, if waiting helps."""
    setting: str
    """The name of the setting that has the limit which was reached."""


class Warning(Exception):
    """The class for important messages to the user that are not errors. PEP 249 requires it."""


class ResultWarning(Warning, UserWarning):
    """An operation succeeded, but its result may not be what you intended.

    For example, rows of a file were rejected, a name looks misspelled, or KVQL can't prove that an undo was complete.
    """

    severity = "NOTICE"
    """``WARNING`` if the statement's notice has that severity, which would stop a script under ``--strict``."""


class TransactionWarning(Warning, RuntimeWarning):
    """A rollback came too late, because the statements had already been committed."""


class CacheWarning(Warning, RuntimeWarning):
    """The result of a memoized function was returned, but not stored."""


class ReplicaWarning(Warning, RuntimeWarning):
    """A replica can't reach its server, has switched to a restored store, or can't copy its table."""


class Error(Exception):
    """The base class of all KVQL errors. ``str(error)`` returns the same text that the shell prints.

    - ``sqlstate``, ``message``, ``hint``: the error code, what went wrong, and what to do about it.
    - ``reason``: a constant from ``Reason`` that is more specific than the code, or None. Compare the code or the
      reason instead of searching the message, whose wording may change.
    - ``source``, ``span``: the text of the statement or script, and the location of the mistake in it, if known.
    - ``statement``: the zero-based index of the row that failed in ``executemany``, or of the statement that failed in
      a batch or script.
    - ``line``, ``column``: the position of the mistake in the statement or script, counted from 1, if known.
    - ``file``: for ``executescript``, the script's path, if it has one.
    - ``part``, ``item``: two numbers that identify the offending key, value or name. The server uses these because it
      never sees the text of a statement.
    - ``skipped``: the statement wasn't executed, because an earlier one failed.
    - ``unsent``: the statement never reached the server.
    - ``rolled_back``: the server didn't respond in time, so the client is rolling back the transaction.
    """

    def __init__(
        self,
        message: str,
        *,
        sqlstate: str = INTERNAL,
        hint: str | None = None,
        span: Span | None = None,
        source: str | None = None,
        statement: int | None = None,
        item: int = 0,
        part: int = 0,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.sqlstate = sqlstate
        self.hint = hint
        self.span = span
        self.source = source
        self.statement = statement
        self.item = item
        self.part = part
        self.skipped = False
        self.unsent = False
        self.rolled_back = False
        self.facts: Facts = {}
        self.file: str | None = None
        self.first: Position | None = None
        """The position in its script at which ``source`` starts."""

    @property
    def reason(self) -> str | None:
        """A constant from ``Reason`` that is more specific than the error code, or None."""
        return self.facts.get("reason")

    @property
    def line(self) -> int | None:
        """The line number of the error, or None if its position isn't known."""
        place = self._position()
        return None if place is None else place.line

    @property
    def column(self) -> int | None:
        """The column number of the error within its line, or None if its position isn't known."""
        place = self._position()
        return None if place is None else place.column

    def _position(self) -> Position | None:
        """Return the position of the mistake in the whole text, or else that of its statement in a script."""
        if self.span is None or self.source is None:
            return self.first
        line, column = position(self.source, self.span.start)
        if self.first is None:
            return Position(line, column)
        return Position(self.first.line + line - 1, column + (self.first.column - 1 if line == 1 else 0))

    def about(self, **facts: Unpack[Facts]) -> Error:
        """Add facts to the error, and return it."""
        self.facts = self.facts | facts
        return self

    def without_frames(self) -> Error:
        """Drop KVQL's own frames from the traceback, unless the fault is KVQL's. Return the error."""
        return self if self.sqlstate == INTERNAL else self.with_traceback(None)

    def limited_by(self, setting: str) -> Error:
        """Name the setting of a limit, in the facts and after the hint. Return the error."""
        self.hint = f"{self.hint}{setting_note(setting)}"
        return self.about(setting=setting)

    def at(self, span: Span | None, source: str | None = None) -> Error:
        """Add the position of the mistake (``span``) and the whole text (``source``) to the error. Return the error.

        A position or text that the error already has is kept.
        """
        if self.span is None:
            self.span = span
        if self.source is None:
            self.source = source
        return self

    def render(self, *, where: str | None = None, first: Position | None = None, columns: int | None = None) -> str:
        """Return the text that the shell prints: the code, the message, the line with the mistake, and the hint.

        Below the line, the signs ``^^^`` mark the mistake. ``where`` is a file name to print with line and column, as
        in ``ERROR 42601 at shop.kvql:3:5: …``. If ``source`` is only a part of that file, ``first`` is the position at
        which it starts. If the line is longer than ``columns`` characters, only the part around the mistake is shown.
        """
        if where is None and first is None:
            where, first = self.file, self.first
        place = ""
        lines: list[str] = []
        start = first or Position(1, 1)
        if self.span is not None and self.source is not None:
            line, column = position(self.source, self.span.start)
            shown = Position(start.line + line - 1, column + (start.column - 1 if line == 1 else 0))
            if where is not None:
                place = f" at {where}:{shown.line}:{shown.column}"
            if not self.facts.get("is_secret"):
                lines = _caret(self.source, self.span, shown.line, column, columns)
        elif where is not None:
            place = f" at {where}" if first is None else f" at {where}:{start.line}:{start.column}"
        elif self.first is not None:
            place = f" at line {start.line}"
        out = [f"ERROR {self.sqlstate}{place}: {self.message}", *lines]
        if self.hint:
            out.append(f"HINT: {self.hint}")
        return join_lines(*out)

    def __str__(self) -> str:
        return self.render()

    def __reduce__(self) -> tuple[object, ...]:
        return (_rebuild, (type(self), self.message, self.__dict__.copy()))


def setting_note(setting: str) -> str:
    """Return what ``Error.limited_by`` adds to a hint."""
    return f" (see the {setting} setting)"


def _rebuild(cls: type[Error], message: str, state: dict[str, object]) -> Error:
    made = cls(message)
    made.__dict__.update(state)
    return made


class InterfaceError(Error):
    """The API was used incorrectly, for example on a closed connection."""


class DatabaseError(Error):
    """Base class of the errors that the database reports."""


class DataError(DatabaseError):
    """A key or value is invalid, a number is too large, or a number is divided by zero (SQLSTATE class 22)."""


class OperationalError(DatabaseError):
    """The statement failed because of the connection, the login, a conflict, a limit, a timeout or the disk."""


class IntegrityError(DatabaseError):
    """A key already exists (SQLSTATE class 23), or the condition of an ASSERT statement is false (P0004)."""


class InternalError(DatabaseError):
    """The transaction does not allow the statement (SQLSTATE class 25), or the store is damaged (class XX)."""


class ProgrammingError(DatabaseError):
    """The statement has a syntax error, uses an unknown name, or lacks a permission (SQLSTATE classes 21, 42, 3F)."""


class NotSupportedError(DatabaseError):
    """The statement uses something that KVQL does not support (SQLSTATE 0A000)."""


class KeyNotFound(DatabaseError, KeyError):
    """The key doesn't exist or has expired (SQLSTATE 02000). This exception is also a ``KeyError``."""


_CLASSES: Final[dict[str, type[Error]]] = {
    "02": KeyNotFound,
    "08": OperationalError,
    "0A": NotSupportedError,
    "21": ProgrammingError,
    "22": DataError,
    "23": IntegrityError,
    "25": InternalError,
    "28": OperationalError,
    "3B": InternalError,
    "3F": ProgrammingError,
    "40": OperationalError,
    "42": ProgrammingError,
    "44": ProgrammingError,
    "53": OperationalError,
    "54": OperationalError,
    "55": OperationalError,
    "57": OperationalError,
    "58": OperationalError,
    "72": OperationalError,
    "P0": IntegrityError,
    "XX": InternalError,
}


def error(
    sqlstate: str,
    message: str,
    *,
    hint: str | None = None,
    span: Span | None = None,
    source: str | None = None,
    statement: int | None = None,
    item: int = 0,
    part: int = 0,
) -> Error:
    """Create an error with the exception class that belongs to its SQLSTATE, as psycopg does."""
    cls = _CLASSES.get(sqlstate[:2], DatabaseError)
    return cls(
        message, sqlstate=sqlstate, hint=hint, span=span, source=source, statement=statement, item=item, part=part
    )


def time_overflow(message: str, span: Span | None = None) -> Error:
    """Create the error for a time or an interval that is out of range (22003, and 22008 for PostgreSQL's clients)."""
    return error(OVERFLOW, message, span=span).about(specific_sqlstate=TIME_OVERFLOW)


def invalid_input(type_name: str, shown: str, hint: str | None = None) -> Error:
    """Create the error for a string that isn't a valid value of a type (22P02). ``shown`` is the string in quotes."""
    made = error(BAD_CAST, f"invalid input syntax for type {type_name}: {shown}", hint=hint)
    suffix = "" if type_name == "json" else f": {_double_quoted(shown)}"
    made.about(postgres_message=f"invalid input syntax for type {type_name}{suffix}")
    return made.about(reason=Reason.INVALID_TIME) if type_name.startswith(("date", "timestamp")) else made


def time_field_out_of_range(sqlstate: str, shown: str) -> Error:
    """Create the error for a date or time with an impossible part, such as month 13."""
    problem = "date/time field value out of range"
    made = error(sqlstate, f"{problem}: {shown}")
    return made.about(reason=Reason.INVALID_TIME, postgres_message=f"{problem}: {_double_quoted(shown)}")


def _double_quoted(literal: str) -> str:
    """Quote a plain string literal the way PostgreSQL's messages do. Leave other values and E'…' strings unchanged."""
    if not literal.startswith("'"):
        return literal
    return '"' + literal[1:-1].replace("''", "'") + '"'


def join_lines(*texts: str) -> str:
    """Join texts as lines, and indent the second and all further lines of each text.

    Without the indentation, a server could send a message with a line that looks like an error of its own: ``ERROR …``.
    """
    return "\n".join(text.replace("\n", "\n  ") for text in texts)


def cancelled() -> Error:
    """Create the error for a statement that the user cancelled (57014)."""
    return error(CANCELLED, "canceling statement due to user request")


class _OutOfMemory(OperationalError, MemoryError):
    """Programs may also catch this as what Python has raised."""


def out_of_memory(cause: BaseException, hint: str = "") -> Error:
    """Create the error for a process that has got no more memory (53200), and free what the failed calls have held."""
    cause.__traceback__ = cause.__context__ = None
    hint = hint or "give the process more memory (ulimit -v), or work on fewer rows at a time"
    return _OutOfMemory("out of memory", sqlstate=OUT_OF_MEMORY, hint=hint)


def busy(message: str, *, wait_s: int = 0, hint: str = "") -> Error:
    """Create the error for a limit that waiting lifts (53400). ``wait_s`` says how long, if that is known."""
    hint = hint or (f"try again in {wait_s} s" if wait_s else "try again later")
    return error(LIMIT, message, hint=hint).about(retry_after_s=wait_s or 1)


def throttled(wait_s: int) -> Error:
    """Create the error for a login whose password is not checked, because too many have failed (53400)."""
    return busy("too many failed logins", wait_s=wait_s).about(reason=Reason.LOGIN_THROTTLED)


def is_throttled(refusal: Error) -> bool:
    """Return whether ``throttled`` has made the error. Other limits have the same code."""
    return refusal.reason == Reason.LOGIN_THROTTLED


def overdue() -> Error:
    """Create the error for a statement that has exceeded its time limit (57014)."""
    return error(CANCELLED, "canceling statement due to statement timeout")


def skipped() -> Error:
    """Create the error for a request that is not carried out, because an earlier one in its lane has failed."""
    made = error(CANCELLED, "statement was skipped because an earlier statement failed")
    made.skipped = True
    return made


_CUT: Final = "..."
_ROOM_MIN: Final = 20


def _width(text: str) -> int:
    """Return the number of terminal columns that ``text`` needs. Wide East Asian characters need two, accents none."""
    return sum(0 if unicodedata.combining(c) else 2 if unicodedata.east_asian_width(c) in "WF" else 1 for c in text)


def _window(text: str, place: int, columns: int) -> tuple[int, int]:
    """Return the start and the end of the piece of ``text`` around ``place`` that is at most ``columns`` wide."""
    start = end = place
    grown = True
    while grown:
        grown = False
        if end < len(text) and (size := max(1, _width(text[end]))) <= columns:
            end, columns, grown = end + 1, columns - size, True
        if start > 0 and (size := max(1, _width(text[start - 1]))) <= columns:
            start, columns, grown = start - 1, columns - size, True
    return start, end


def _caret(source: str, span: Span, line: int, column: int, columns: int | None) -> list[str]:
    """Return the line of ``source`` that contains the mistake, and a line with the sign ``^`` below the mistake."""
    # imported only when an error is shown, because this module compiles slow regular expressions
    from kvql.support.redaction import mask

    source = mask(source)
    start = span.start - (column - 1)
    end = source.find("\n", span.start)
    text = source[start : end if end >= 0 else len(source)].rstrip("\r")
    first, last = column - 1, max(column, min(span.end - start, len(text)))
    head = f"LINE {line}: "
    room = _SHOWN_MAX if columns is None else max(columns - len(head), _ROOM_MIN)
    if len(text) > room or _width(text) > room:
        cut, stop = _window(text, first, room - 2 * len(_CUT))
        lead, tail = _CUT if cut else "", _CUT if stop < len(text) else ""
        first, last = first - cut + len(lead), min(last, stop) - cut + len(lead)
        text = lead + text[cut:stop] + tail
    # replace control characters: they would move the sign ^, and escape sequences in a key could attack the terminal
    text = "".join(" " if unicodedata.category(c) in ("Cc", "Cf") else c for c in text)
    return [head + text, " " * (len(head) + _width(text[:first])) + "^" * max(1, _width(text[first:last]))]
