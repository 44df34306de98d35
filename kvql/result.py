"""The result of a statement: rows, columns, counts and notices. The client and the server both use it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Literal, NamedTuple, Self, Unpack

from msgspec import Struct

from kvql.changes import Changes
from kvql.errors import Error, Reason, SentFacts
from kvql.values import Type


class ResultColumn(NamedTuple):
    """The name and type of a column of a result. ``type`` is None if the column can contain values of several types."""

    name: str
    type: Type | None = None

    @property
    def declared(self) -> str:
        """The type of SQL that the column was declared with or cast to, such as ``date``, or an empty text."""
        return ""


class _DeclaredColumn(ResultColumn):
    """Programs unpack a column into two values and compare it with such tuples, so ``declared`` is no third one."""

    _declared = ""

    @property
    def declared(self) -> str:
        return self._declared

    def __repr__(self) -> str:
        return repr(ResultColumn(*self))


def column_of(name: str, kind: Type | None, declared: str) -> ResultColumn:
    if not declared:
        return ResultColumn(name, kind)
    column = _DeclaredColumn(name, kind)
    column._declared = declared
    return column


class _NoticeTuple(NamedTuple):
    message: str
    hint: str | None = None
    sqlstate: str = "00000"


class Notice(_NoticeTuple):
    """A message to the user that is not an error. ``sqlstate`` is 00000, or the code of a warning.

    A notice unpacks into ``message``, ``hint`` and ``sqlstate``. Its other attributes aren't part of the tuple.
    """

    reason: str | None = None
    """A constant from ``kvql.errors.Reason``, or None. Compare this instead of searching the message."""
    subject: str | None = None
    """The field or other name that the notice is about, if its reason has one."""
    suggestion: str | None = None
    """The name that the hint suggests instead of the subject, or the corrected statement for a likely mistake."""

    def about(self, **facts: Unpack[SentFacts]) -> Self:
        """Return a copy of the notice with these facts added."""
        notice = self._replace()
        vars(notice).update(facts)
        return notice

    def _replace(self, /, **changes: Any) -> Self:
        """Return a copy with some fields changed. The inherited method would drop the facts."""
        notice = super()._replace(**changes)
        vars(notice).update(vars(self))
        return notice

    __replace__ = _replace

    @property
    def severity(self) -> Literal["NOTICE", "WARNING"]:
        """``WARNING`` if the answer or the change may not be what the user meant, and otherwise ``NOTICE``."""
        return "WARNING" if isinstance(self, WarningNotice) else "NOTICE"


class WarningNotice(Notice):
    """A notice that the answer may be wrong. Programs unpack a notice into three values, so it has no fourth."""

    __slots__ = ()


def skip_notice(why: str) -> Notice:
    """Create the notice that IF EXISTS or IF NOT EXISTS gives instead of an error."""
    return Notice(f"{why}, skipping").about(reason=Reason.SKIPPED)


def metadata_meant(notice: Notice) -> str | None:
    """Return ``key.ttl`` for a notice which says that no row has a field ``ttl``, and suggests the metadata."""
    if notice.reason != Reason.ABSENT_FIELD or notice.subject is None:
        return None
    return notice.suggestion if notice.suggestion == f"key.{notice.subject.lower()}" else None


class Result(Struct):
    """The result of one successful statement, or of several statements that were sent in one message.

    ``columns`` is None for a statement that returns no rows. ``rows`` are tuples of values, and may be an iterator that
    can be read only once. ``row_count`` is the number of changed pairs or of returned rows, or -1 if it is unknown.
    ``revision`` is the number of the newest commit that the statement made or read. ``namespace`` is set by USE.
    ``changes`` counts the changed pairs in each table, cascades included. ``committed`` is the revision of the last
    commit that the statement made, or 0. ``of_tables`` means that USE or a write in SQL form concerned only tables,
    so that its pairs are rows. ``last_id`` is the integer primary key of the last row that an INSERT wrote.
    ``is_secret`` means that the statement used a secret namespace, and is only known after the last row.

    For several statements in one message, ``completed`` and ``failed`` count them, and ``errors`` contains their
    errors. ``revisions`` are the numbers of the commits that they made, in order, if these are known. ``denied``
    counts the failures that are due to a missing privilege. It is only for the audit log, and isn't sent to clients.
    """

    columns: tuple[ResultColumn, ...] | None = None
    rows: Iterable[tuple[Any, ...]] = ()
    row_count: int = -1
    notices: list[Notice] = []
    revision: int = 0
    namespace: str | None = None
    completed: int = 0
    failed: int = 0
    errors: list[Error] = []
    revisions: Sequence[int] = ()
    changes: Changes = ()
    committed: int = 0
    of_tables: bool = False
    last_id: int | None = None
    denied: int = 0
    is_secret: bool = False
